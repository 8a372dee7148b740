//! A file that gets its name only when it is complete and synced to disk. Only its owner can read it.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;
use tenure_store::redaction::without_passwords;

use crate::failure::{Exit, Failure};

/// Dropping it removes what was written.
pub(crate) struct PendingFile {
    target: PathBuf,
    overwrite: bool,
    pub(crate) temporary: NamedTempFile,
}

impl PendingFile {
    /// `overwrite` is the command's flag of that name.
    pub(crate) fn create(target: &Path, overwrite: bool) -> Result<Self, Failure> {
        if !overwrite && target.exists() {
            return Err(exists(target));
        }
        let temporary = tempfile::Builder::new().prefix(".tenure-").tempfile_in(directory(target));
        let temporary = temporary.map_err(|error| cannot_write(target, &error))?;
        Ok(PendingFile { target: target.to_owned(), overwrite, temporary })
    }

    pub(crate) fn with_text(mut self, text: &str) -> Result<Self, Failure> {
        let written = self.temporary.write_all(text.as_bytes());
        written.map_err(|error| cannot_write(&self.target, &error))?;
        Ok(self)
    }

    pub(crate) fn persist(self) -> Result<(), Failure> {
        let PendingFile { target, overwrite, temporary } = self;
        let cannot = |error| cannot_write(&target, &error);
        temporary.as_file().sync_all().map_err(cannot)?;
        let named = if overwrite {
            temporary.persist(&target)
        } else {
            temporary.persist_noclobber(&target)
        };
        named.map_err(|failed| match failed.error.kind() {
            io::ErrorKind::AlreadyExists => exists(&target),
            _ => cannot(failed.error),
        })?;
        File::open(directory(&target)).and_then(|directory| directory.sync_all()).map_err(cannot)
    }
}

pub(crate) fn cannot_write(file: &Path, error: &io::Error) -> Failure {
    let file = without_passwords(&file.to_string_lossy());
    Failure::new(Exit::Given(74), format!("cannot write {file}: {error}"))
}

fn directory(file: &Path) -> &Path {
    file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn exists(file: &Path) -> Failure {
    Failure::usage(format!("{} exists (to replace it: --overwrite)", file.display()))
}
