//! The identity file: the identity of the log, and the number of its newest segment.
//!
//! ```text
//! page 0: the identity and the format version · pages 1 and 2: the number of the newest segment, written alternately
//! ```
//! The number is synced after the header of its segment and before the first frame in it. So a segment with this or a higher
//! number must exist: without the number, a log that lost its newest segment would look like a shorter one, and a log that
//! lost its only segment like a new one. The pages are overwritten in place, which needs no space on a full disk, and
//! alternately, so that an interrupted write leaves the number before.

use std::io;
use std::path::Path;

use tenure_core::FormatVersion;

use super::segment::{FirstPage, Identity, encode_identity, opened, read_identity, sealed};
use crate::disk::{Disk, DiskFile};
use crate::error::OpenError;

/// The name of the file.
pub(crate) const IDENTITY_FILE: &str = "log.id";
const TEMPORARY: &str = "log.id.tmp";

const BEGUN_MAGIC: &[u8; 8] = b"TENURBGN";
const PAGE_BYTES: usize = 4096;
const NUMBER_PAGES: [usize; 2] = [PAGE_BYTES, 2 * PAGE_BYTES];
const FILE_BYTES: usize = 3 * PAGE_BYTES;

/// Whether a directory has a log: then the node has run there before.
pub fn has_log(dir: &Path) -> bool {
    dir.join(IDENTITY_FILE).exists()
}

/// The open identity file.
pub(crate) struct IdentityFile {
    identity: Identity,
    format: FormatVersion,
    begun: Option<u64>,
    file: Box<dyn DiskFile>,
    // The page for the next segment number: not the one with the newest.
    next_page: usize,
}

impl IdentityFile {
    /// Creates the identity of a new log.
    pub(crate) fn create(disk: &dyn Disk, identity: Identity) -> io::Result<Self> {
        let created = Self::write(disk, identity, FormatVersion::FIRST, None)?;
        disk.sync_names()?;
        Ok(created)
    }

    /// Raises the format version. Those before 5 are not recorded, because their programs accept only the first here.
    pub(crate) fn require_format(
        &mut self,
        disk: &dyn Disk,
        format: FormatVersion,
    ) -> io::Result<()> {
        if format <= self.format || format < FormatVersion::SECTIONS {
            return Ok(());
        }
        *self = Self::write(disk, self.identity, format, self.begun)?;
        disk.sync_names()
    }

    /// Writes a temporary file and renames it, so that the file is never incomplete.
    fn write(
        disk: &dyn Disk,
        identity: Identity,
        format: FormatVersion,
        begun: Option<u64>,
    ) -> io::Result<Self> {
        let file = disk.create(TEMPORARY, 0)?;
        let mut bytes = encode_identity(identity, format);
        bytes.resize(NUMBER_PAGES[1], 0);
        bytes.extend(begun.map(number_page).unwrap_or_default());
        bytes.resize(FILE_BYTES, 0);
        file.write_at(&bytes, 0)?;
        file.sync()?;
        disk.rename(TEMPORARY, IDENTITY_FILE)?;
        Ok(IdentityFile { identity, format, begun, file, next_page: 0 })
    }

    /// Reads the identity of an existing log.
    pub(crate) fn open(disk: &dyn Disk, dir: &Path) -> Result<Self, OpenError> {
        let path = || dir.join(IDENTITY_FILE);
        let failed = |error| OpenError::Io { what: "read", path: path(), error };
        let damaged = |offset: usize, why: String| OpenError::Damaged {
            file: path(),
            offset: offset as u64,
            why,
        };
        let file = disk.open(IDENTITY_FILE).map_err(failed)?;
        let mut bytes = vec![0; FILE_BYTES];
        let size = file.bytes().map_err(failed)?.min(FILE_BYTES as u64);
        bytes.truncate(usize::try_from(size).expect("at most three pages"));
        file.read_at(&mut bytes, 0).map_err(failed)?;
        let page = &bytes[..bytes.len().min(PAGE_BYTES)];
        let (identity, format) = read_identity(page).map_err(|page| match page {
            FirstPage::Foreign(why) => OpenError::Foreign { file: path(), why },
            FirstPage::Broken(why) => damaged(0, why),
            FirstPage::Header(_) | FirstPage::Prepared => damaged(0, "it is empty".into()),
        })?;
        if bytes.len() < FILE_BYTES {
            return Err(damaged(bytes.len(), "it is incomplete".into()));
        }
        let (begun, next_page) = newest(&bytes).map_err(|why| damaged(NUMBER_PAGES[0], why))?;
        Ok(IdentityFile { identity, format, begun, file, next_page })
    }

    /// The identity of the log.
    pub(crate) fn identity(&self) -> Identity {
        self.identity
    }

    /// The format version that a program must know to read the entries.
    pub(crate) fn format(&self) -> FormatVersion {
        self.format
    }

    /// The newest segment that is known to have been begun.
    pub(crate) fn begun(&self) -> Option<u64> {
        self.begun
    }

    /// Records that a segment was begun, and syncs it. After an error the number may or may not be stored.
    pub(crate) fn set_begun(&mut self, number: u64) -> io::Result<()> {
        self.file.write_at(&number_page(number), NUMBER_PAGES[self.next_page] as u64)?;
        self.file.sync()?;
        self.begun = Some(number);
        self.next_page = 1 - self.next_page;
        Ok(())
    }
}

fn number_page(number: u64) -> Vec<u8> {
    sealed(BEGUN_MAGIC, &number.to_le_bytes())
}

// The newest segment number, and the page for the next one. An interrupted write corrupts one page only.
fn newest(file: &[u8]) -> Result<(Option<u64>, usize), String> {
    let pages = NUMBER_PAGES.map(|at| {
        let page = &file[at..at + PAGE_BYTES];
        let unused = page.iter().all(|byte| *byte == 0);
        if unused { Ok(None) } else { opened(BEGUN_MAGIC, page).map(u64::from_le_bytes).map(Some) }
    });
    match pages {
        [Err(_), Err(_)] => Err("both copies of the newest segment's number are corrupt".into()),
        [Err(_), Ok(second)] => Ok((second, 0)),
        [Ok(first), Err(_)] => Ok((first, 1)),
        [Ok(first), Ok(second)] => Ok((first.max(second), usize::from(first > second))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::fault::FaultDisk;

    const IDENTITY: Identity = Identity { log: 5, node: 1 };

    fn open(disk: &FaultDisk) -> Result<IdentityFile, OpenError> {
        IdentityFile::open(disk, Path::new("log"))
    }

    #[test]
    fn format_is_recorded_from_version_5_on_and_keeps_the_segment_number() {
        let disk = FaultDisk::default();
        let mut file = IdentityFile::create(&disk, IDENTITY).unwrap();
        for (number, required, recorded) in [(1, 4, 1), (2, 6, 6), (3, 5, 6)] {
            file.set_begun(number).unwrap();
            file.require_format(&disk, FormatVersion::new(required)).unwrap();
            let read = open(&disk).unwrap();
            assert_eq!((read.format().get(), read.begun()), (recorded, Some(number)));
        }
    }

    #[test]
    fn interrupted_write_leaves_the_previous_segment_number() {
        let disk = FaultDisk::default();
        let mut file = IdentityFile::create(&disk, IDENTITY).unwrap();
        assert_eq!(open(&disk).unwrap().begun(), None);
        for number in [1, 2, 5, 6, 7] {
            let (before, offset) = (file.begun(), NUMBER_PAGES[file.next_page]);
            file.set_begun(number).unwrap();
            let mut read = open(&disk).unwrap();
            assert_eq!((read.identity(), read.begun()), (IDENTITY, Some(number)));
            let torn = disk.copy();
            torn.edit(IDENTITY_FILE, |bytes| bytes[offset + 22..offset + PAGE_BYTES].fill(9));
            assert_eq!(open(&torn).unwrap().begun(), before);
            // A start stores the number again, in the other page.
            read.set_begun(number).unwrap();
            file = open(&disk).unwrap();
        }
    }

    #[test]
    fn new_segment_number_does_not_overwrite_the_previous_one() {
        let disk = FaultDisk::default();
        let mut file = IdentityFile::create(&disk, IDENTITY).unwrap();
        for number in 1..=4 {
            let offset = NUMBER_PAGES[file.next_page];
            file.set_begun(number).unwrap();
            disk.edit(IDENTITY_FILE, |bytes| bytes[offset] ^= 1);
            let before = Some(number - 1).filter(|before| *before > 0);
            assert_eq!(open(&disk).unwrap().begun(), before);
            disk.edit(IDENTITY_FILE, |bytes| bytes[offset] ^= 1);
        }
    }

    #[test]
    fn shortened_identity_file_is_rejected() {
        let disk = FaultDisk::default();
        IdentityFile::create(&disk, IDENTITY).unwrap();
        for cut in 0..FILE_BYTES {
            let torn = disk.copy();
            torn.edit(IDENTITY_FILE, |bytes| bytes.truncate(cut));
            assert!(matches!(open(&torn), Err(OpenError::Damaged { .. })), "cut at {cut}");
        }
    }
}
