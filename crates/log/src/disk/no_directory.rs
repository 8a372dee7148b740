//! Stands in for the directory on other systems than Unix, which cannot sync the names of files as the log needs it.

use std::io;
use std::path::Path;

use super::{Disk, DiskFile};
use crate::error::OpenError;

/// A directory that cannot be opened.
#[derive(Debug)]
pub(crate) enum NoDirectory {}

impl NoDirectory {
    /// Always fails, and says what to use instead.
    pub(crate) fn open(path: &Path) -> Result<Self, OpenError> {
        let why = "a data directory needs Unix: connect to a server, or use the URL `memory:`";
        let error = io::Error::new(io::ErrorKind::Unsupported, why);
        Err(OpenError::Io { what: "store locks in", path: path.into(), error })
    }

    /// Fails as [`Self::open`] does.
    pub(crate) fn open_read_only(path: &Path) -> Result<Self, OpenError> {
        Self::open(path)
    }
}

impl Disk for NoDirectory {
    fn list(&self) -> io::Result<Vec<(String, u64)>> {
        match *self {}
    }

    fn open(&self, _: &str) -> io::Result<Box<dyn DiskFile>> {
        match *self {}
    }

    fn create(&self, _: &str, _: u64) -> io::Result<Box<dyn DiskFile>> {
        match *self {}
    }

    fn rename(&self, _: &str, _: &str) -> io::Result<()> {
        match *self {}
    }

    fn remove(&self, _: &str) -> io::Result<()> {
        match *self {}
    }

    fn sync_names(&self) -> io::Result<()> {
        match *self {}
    }

    fn free_bytes(&self) -> io::Result<u64> {
        match *self {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_names_the_directory_and_the_alternatives() {
        assert_eq!(
            NoDirectory::open_read_only(Path::new("locks")).unwrap_err().to_string(),
            "cannot store locks in locks: a data directory needs Unix: connect to a server, or use the URL `memory:`"
        );
    }
}
