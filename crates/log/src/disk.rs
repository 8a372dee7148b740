//! The file operations of a log, as an interface, so that tests can make each of them fail.

use std::io;
use std::path::Path;

#[cfg(unix)]
mod directory;
#[cfg(any(test, feature = "simulated"))]
#[cfg_attr(
    not(feature = "simulated"),
    expect(unreachable_pub, reason = "the simulation uses it as well")
)]
pub(crate) mod fault;
#[cfg(any(test, not(unix)))]
mod no_directory;

#[cfg(unix)]
pub(crate) use directory::Directory;
#[cfg(not(unix))]
pub(crate) use no_directory::NoDirectory as Directory;

/// Creates a data directory if there is none. It has secrets and is often in a project's folder, so Git must ignore it.
pub fn create_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    std::fs::create_dir_all(path)?;
    std::fs::write(path.join(".gitignore"), "*\n")
}

/// A directory of files.
pub(crate) trait Disk: Send + Sync {
    /// The names of all files, with their sizes in bytes.
    fn list(&self) -> io::Result<Vec<(String, u64)>>;
    /// Opens a file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>>;
    /// Creates a file of `bytes` zeros, written and synced, so that later writes into it need no space and change no
    /// metadata. Replaces a file of the same name.
    fn create(&self, name: &str, bytes: u64) -> io::Result<Box<dyn DiskFile>>;
    /// Renames a file. Replaces a file that has the new name.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes all creations, renames and removals so far survive a crash.
    fn sync_names(&self) -> io::Result<()>;
    /// Free space in bytes that the process may use.
    fn free_bytes(&self) -> io::Result<u64>;
}

/// An open file.
pub(crate) trait DiskFile: Send + Sync {
    /// The size in bytes.
    fn bytes(&self) -> io::Result<u64>;
    /// Fills `buffer` from `offset`. An error if the file ends before.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Writes all of `bytes` at `offset`. After an error, any part of it may have been written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Makes everything written so far survive a crash. After an error that is unknown, and a later success does not
    /// show it either.
    fn sync(&self) -> io::Result<()>;
}
