//! The files of a log in a real directory. On macOS the standard library syncs with `F_FULLFSYNC`, which also empties
//! the cache of the drive.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock, statvfs};

use super::{Disk, DiskFile};
use crate::error::OpenError;

const LOCK_FILE: &str = "log.lock";
/// Zeros that are written at once. Linux caches a file in folios as large as its first writes, and on ext4 each later
/// write and sync visits all blocks of its folio.
const ZEROS_BYTES: usize = 16 * 1024;
/// Zeros that are synced at once. A sync of the log waits behind them.
const UNSYNCED_ZEROS_BYTES_MAX: u64 = 2 << 20;
/// How long to wait for the lock of a process, or of another node in this process, that is about to end.
const LOCK_WAIT_MAX: Duration = Duration::from_millis(500);
const LOCK_RETRY: Duration = Duration::from_millis(10);

/// A real directory, locked for this process as long as the value exists.
#[derive(Debug)]
pub(crate) struct Directory {
    path: PathBuf,
    // Closing the file releases the lock.
    _lock: Option<File>,
    names: File,
    is_writable: bool,
}

impl Directory {
    /// Opens a directory exclusively. Creates it if needed.
    pub(crate) fn open(path: &Path) -> Result<Self, OpenError> {
        let failed = |what, error: io::Error| OpenError::Io { what, path: path.into(), error };
        super::create_directory(path).map_err(|error| failed("create the directory", error))?;
        let lock = private_file()
            .create(true)
            .truncate(false)
            .open(path.join(LOCK_FILE))
            .map_err(|error| failed("open the lock file in", error))?;
        take_lock(&lock, FlockOperation::NonBlockingLockExclusive, path)?;
        let names = File::open(path).map_err(|error| failed("open", error))?;
        Ok(Directory { path: path.into(), _lock: Some(lock), names, is_writable: true })
    }

    /// Opens a directory that no node uses, also on a read-only mount. Its files are opened for reading only.
    pub(crate) fn open_read_only(path: &Path) -> Result<Self, OpenError> {
        let failed = |what, error: io::Error| OpenError::Io { what, path: path.into(), error };
        let lock = match File::open(path.join(LOCK_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            lock => Some(lock.map_err(|error| failed("open the lock file in", error))?),
        };
        if let Some(lock) = &lock {
            take_lock(lock, FlockOperation::NonBlockingLockShared, path)?;
        }
        let names = File::open(path).map_err(|error| failed("open", error))?;
        Ok(Directory { path: path.into(), _lock: lock, names, is_writable: false })
    }
}

fn take_lock(lock: &File, operation: FlockOperation, dir: &Path) -> Result<(), OpenError> {
    let begun = Instant::now();
    loop {
        match flock(lock, operation) {
            Ok(()) => return Ok(()),
            Err(rustix::io::Errno::WOULDBLOCK) if begun.elapsed() < LOCK_WAIT_MAX => {
                std::thread::sleep(LOCK_RETRY);
            }
            Err(rustix::io::Errno::WOULDBLOCK) => return Err(OpenError::InUse { dir: dir.into() }),
            Err(error) => {
                return Err(OpenError::Io { what: "lock", path: dir.into(), error: error.into() });
            }
        }
    }
}

// The log contains leases, which are secrets: only the owner can read it.
fn private_file() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true).mode(0o600);
    options
}

impl Disk for Directory {
    fn list(&self) -> io::Result<Vec<(String, u64)>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let metadata = match entry.metadata() {
                Ok(metadata) => metadata,
                // The file was renamed or removed since its name was read: another thread prepares the next segment.
                Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            };
            // All names of the log are UTF-8.
            if let (true, Ok(name)) = (metadata.is_file(), entry.file_name().into_string()) {
                files.push((name, metadata.len()));
            }
        }
        Ok(files)
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(private_file().write(self.is_writable).open(self.path.join(name))?))
    }

    fn create(&self, name: &str, bytes: u64) -> io::Result<Box<dyn DiskFile>> {
        let file = private_file().create(true).truncate(true).open(self.path.join(name))?;
        // Not fallocate: its blocks are unwritten extents, and the first write to each needs a journal commit. The
        // zeros avoid that.
        let zeros = vec![0; ZEROS_BYTES];
        let mut offset = 0;
        while offset < bytes {
            let chunk = (bytes - offset).min(ZEROS_BYTES as u64);
            file.write_all_at(&zeros[..usize::try_from(chunk).expect("at most 16 KiB")], offset)?;
            offset += chunk;
            if offset.is_multiple_of(UNSYNCED_ZEROS_BYTES_MAX) {
                file.sync_all()?;
            }
        }
        file.sync_all()?;
        Ok(Box::new(file))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))
    }

    fn sync_names(&self) -> io::Result<()> {
        self.names.sync_all()
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let stat = statvfs(&self.path)?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize))
    }
}

impl DiskFile for File {
    fn bytes(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[test]
    fn listing_survives_concurrent_renames() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Directory::open(dir.path()).unwrap();
        disk.create("still", 0).unwrap();
        disk.create("there", 0).unwrap();
        let done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    disk.rename("there", "here").unwrap();
                    disk.rename("here", "there").unwrap();
                }
            });
            let listed = (0..20_000).map(|_| disk.list());
            let failed = listed.filter(|files| {
                !files.as_ref().is_ok_and(|files| files.iter().any(|(name, _)| name == "still"))
            });
            let failed = failed.count();
            done.store(true, Ordering::Relaxed);
            assert_eq!(failed, 0);
        });
    }
}
