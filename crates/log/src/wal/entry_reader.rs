//! Reads entries from the segments, and changes no file.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::RwLock;

use super::frame::{FRAME_HEADER_BYTES, frame_at};
use super::index::{Index, Slot};
use super::record::{self, Step};
use super::segment::{Identity, segment_name};
use crate::disk::{Disk, DiskFile};

/// The segments of a log, and where their entries are.
pub(crate) struct EntryReader {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) identity: Identity,
    pub(crate) index: Arc<RwLock<Index>>,
}

impl EntryReader {
    /// The range of entries that the log has.
    pub(crate) fn entries(&self) -> Range<u64> {
        self.index.read().range()
    }

    /// Reads entries from the disk and calls `each` for them, in order.
    pub(crate) fn read(
        &self,
        range: Range<u64>,
        mut each: impl FnMut(&record::Entry<'_>) -> Result<(), String>,
    ) -> io::Result<()> {
        let mut frame: Option<(Slot, Vec<u8>)> = None;
        let mut file: Option<(u64, Box<dyn DiskFile>)> = None;
        // Held throughout, so that no purge frees the segments.
        let slots = self.index.read();
        for index in range {
            let Some(slot) = slots.slot(index) else { break };
            let known = frame
                .take()
                .filter(|(at, _)| (at.segment, at.offset) == (slot.segment, slot.offset));
            let bytes = match known {
                Some((_, bytes)) => bytes,
                None => self.read_frame(slot, &mut file)?,
            };
            let found = frame_at(&bytes, 0, self.identity.salt(slot.segment))
                .ok_or_else(|| unreadable("its checksum is wrong"))?;
            let record = record::decode(found.payload).map_err(unreadable)?;
            let Step::Append(entries) = &record.step else {
                return Err(unreadable("it has no entries"));
            };
            let entry = entries
                .get(slot.position as usize)
                .filter(|entry| entry.id.index == index)
                .ok_or_else(|| unreadable("it has different entries"))?;
            each(entry).map_err(unreadable)?;
            frame = Some((slot, bytes));
        }
        Ok(())
    }

    fn read_frame(
        &self,
        slot: Slot,
        file: &mut Option<(u64, Box<dyn DiskFile>)>,
    ) -> io::Result<Vec<u8>> {
        if file.as_ref().is_none_or(|(number, _)| *number != slot.segment) {
            *file = Some((slot.segment, self.disk.open(&segment_name(slot.segment))?));
        }
        let (_, file) = file.as_ref().expect("it was just opened");
        let mut bytes = vec![0; FRAME_HEADER_BYTES];
        file.read_at(&mut bytes, u64::from(slot.offset))?;
        let payload = u32::from_le_bytes(bytes[4..8].try_into().expect("4 bytes")) as usize;
        if payload as u64 > file.bytes()? {
            return Err(unreadable("its length is wrong"));
        }
        bytes.resize(FRAME_HEADER_BYTES + payload, 0);
        let rest = u64::from(slot.offset) + FRAME_HEADER_BYTES as u64;
        file.read_at(&mut bytes[FRAME_HEADER_BYTES..], rest)?;
        Ok(bytes)
    }
}

fn unreadable(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("invalid frame in the log: {}", why.into()))
}
