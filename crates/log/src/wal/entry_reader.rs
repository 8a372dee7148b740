//! Reads entries from the segments, and changes no file.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};

use super::frame::{FRAME_HEADER_BYTES, frame_at};
use super::index::{Index, Slot};
use super::record::{self, Step};
use super::segment::{Identity, segment_name};
use crate::disk::{Disk, DiskFile};

/// One for each peer that catches up, and for the state machine and a snapshot.
const OPEN_FRAMES_MAX: usize = 6;

/// The segments of a log, and where their entries are.
pub(crate) struct EntryReader {
    disk: Arc<dyn Disk>,
    identity: Identity,
    index: Arc<RwLock<Index>>,
    /// The frames in which the latest reads have ended. Readers take a few entries at a time, and a frame can have thousands.
    open_frames: Mutex<VecDeque<CheckedFrame>>,
}

struct CheckedFrame {
    /// Its segment and offset. No other frame is ever written there.
    place: (u64, u32),
    /// Each is encoded by itself.
    entries: Vec<Vec<u8>>,
}

type OpenSegment = Option<(u64, Box<dyn DiskFile>)>;

impl EntryReader {
    pub(crate) fn new(disk: Arc<dyn Disk>, identity: Identity, index: Arc<RwLock<Index>>) -> Self {
        EntryReader { disk, identity, index, open_frames: Mutex::default() }
    }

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
        let (mut open, mut file) = (None::<CheckedFrame>, None);
        // Held throughout, so that no purge frees the segments.
        let slots = self.index.read();
        for index in range {
            let Some(slot) = slots.slot(index) else { break };
            let frame = match open.take().filter(|frame| frame.has(slot)) {
                Some(frame) => frame,
                None => self.checked_frame(slot, &mut file).map_err(|error| at(slot, &error))?,
            };
            let bytes = frame.entries.get(slot.position as usize);
            let entry = bytes.and_then(|it| postcard::from_bytes::<record::Entry<'_>>(it).ok());
            let entry = entry
                .filter(|it| it.id.index == index)
                .ok_or_else(|| "it has different entries".to_owned());
            entry.and_then(|entry| each(&entry)).map_err(|why| at(slot, &unreadable(why)))?;
            open = Some(frame).filter(|it| slot.position as usize + 1 < it.entries.len());
        }
        if let Some(frame) = open {
            let mut frames = self.open_frames.lock();
            frames.push_front(frame);
            frames.truncate(OPEN_FRAMES_MAX);
        }
        Ok(())
    }

    fn checked_frame(&self, slot: Slot, file: &mut OpenSegment) -> io::Result<CheckedFrame> {
        let mut frames = self.open_frames.lock();
        if let Some(frame) =
            frames.iter().position(|it| it.has(slot)).and_then(|at| frames.remove(at))
        {
            return Ok(frame);
        }
        drop(frames);
        let bytes = self.read_frame(slot, file)?;
        let found = frame_at(&bytes, 0, self.identity.salt(slot.segment))
            .ok_or_else(|| unreadable("its checksum is wrong"))?;
        let Step::Append(entries) = record::decode(found.payload).map_err(unreadable)?.step else {
            return Err(unreadable("it has no entries"));
        };
        let entries = entries.iter().map(|it| postcard::to_stdvec(it).expect("it is plain data"));
        Ok(CheckedFrame { place: (slot.segment, slot.offset), entries: entries.collect() })
    }

    fn read_frame(&self, slot: Slot, file: &mut OpenSegment) -> io::Result<Vec<u8>> {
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

impl CheckedFrame {
    fn has(&self, slot: Slot) -> bool {
        self.place == (slot.segment, slot.offset)
    }
}

fn at(slot: Slot, error: &io::Error) -> io::Error {
    io::Error::new(
        error.kind(),
        format!("{} at byte {}: {error}", segment_name(slot.segment), slot.offset),
    )
}

fn unreadable(why: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("invalid frame in the log: {}", why.into()))
}
