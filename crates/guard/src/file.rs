//! Files that are replaced as a whole. Readers see the old content or the new one, and never that of a stale
//! holder.
//!
//! ```no_run
//! # fn run(grant: tenure::Grant) -> Result<(), Box<dyn std::error::Error>> {
//! use tenure_guard::file::Marks;
//!
//! let marks = Marks::open("/srv/reports/.marks")?;
//! marks.write(grant.full_name(), grant.token(), "/srv/reports/today.csv", b"total\n995\n")?;
//! # Ok(())
//! # }
//! ```

mod marks_file;

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use parking_lot::Mutex;
use tempfile::NamedTempFile;

use crate::{Fenced, LockName, NotAccepted, Token};

use marks_file::MarksFile;

/// A marks file on a local disk. Any number of processes on one machine may share it; network file systems
/// are not safe.
#[derive(Clone, Debug)]
pub struct Marks {
    marks_file: Arc<Mutex<MarksFile>>,
}

impl Marks {
    /// Opens a marks file, and creates it if it is missing.
    ///
    /// # Errors
    /// The file cannot be read or written, is damaged, or has another format.
    pub fn open(path: impl Into<PathBuf>) -> io::Result<Self> {
        let path = path.into();
        let marks_file = MarksFile::open(path.clone()).map_err(|error| with_path(&path, error))?;
        Ok(Marks { marks_file: Arc::new(Mutex::new(marks_file)) })
    }

    /// Replaces `file` with a file of this content if the token is not stale. Blocks while the disk syncs.
    ///
    /// All programs that write `file` must use the same marks file.
    pub fn write(
        &self,
        lock: &LockName,
        token: Token,
        file: impl AsRef<Path>,
        content: &[u8],
    ) -> Result<(), NotAccepted> {
        let directory = directory(file.as_ref());
        let unavailable = |error| unavailable(with_path(file.as_ref(), error));
        // The slow part is done before the marks are locked.
        let new = write_temporary_file(file.as_ref(), directory, content).map_err(unavailable)?;
        self.marks_file.lock().with_lock(|marks_file| {
            marks_file.accept(lock, token)?;
            new.persist(&file).map_err(|failed| unavailable(failed.error))?;
            // Without this sync the old content may be back after a loss of power.
            File::open(directory).and_then(|directory| directory.sync_all()).map_err(unknown)
        })
    }
}

#[async_trait]
impl Fenced for Marks {
    async fn accept(&self, lock: &LockName, token: Token) -> Result<(), NotAccepted> {
        let (marks_file, lock) = (self.marks_file.clone(), lock.clone());
        let accepting =
            move || marks_file.lock().with_lock(|marks_file| marks_file.accept(&lock, token));
        tokio::task::spawn_blocking(accepting).await.map_err(|gone| unavailable(gone.into()))?
    }
}

fn directory(file: &Path) -> &Path {
    match file.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    }
}

/// Writes and syncs the content in a temporary file beside `file`, ready to be renamed.
fn write_temporary_file(
    file: &Path,
    directory: &Path,
    content: &[u8],
) -> io::Result<NamedTempFile> {
    // Users who could read the old file can read the new one.
    let permissions = fs::metadata(file).map(|old| old.permissions());
    let mut new = tempfile::Builder::new()
        .prefix(".tenure-")
        .permissions(Permissions::from_mode(0o666))
        .tempfile_in(directory)?;
    if let Ok(permissions) = permissions {
        new.as_file().set_permissions(permissions)?;
    }
    new.write_all(content)?;
    new.as_file().sync_all()?;
    Ok(new)
}

/// The error with the path of its file. Errors of the operating system have none.
fn with_path(path: &Path, error: io::Error) -> io::Error {
    if error.to_string().contains(&*path.to_string_lossy()) {
        return error;
    }
    io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}

fn unavailable(error: io::Error) -> NotAccepted {
    NotAccepted::Unavailable(error.into())
}

fn unknown(error: io::Error) -> NotAccepted {
    NotAccepted::Unknown(error.into())
}
