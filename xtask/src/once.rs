//! Files in the target directory that several jobs need at the same time.

use std::fs::{self, File};
use std::path::Path;

use crate::step::{Outcome, at};

/// Calls `make` to create the path, unless it exists and was made from the same `inputs`. Other processes wait meanwhile.
pub(crate) fn make(path: &Path, inputs: &str, make: impl FnOnce(&Path) -> Outcome) -> Outcome {
    let _lock = lock(path)?;
    let stamp = path.with_added_extension("made");
    if !path.exists() || fs::read_to_string(&stamp).ok().as_deref() != Some(inputs) {
        fs::write(&stamp, "unfinished").map_err(at(&stamp))?;
        make(path)?;
        fs::write(&stamp, inputs).map_err(at(&stamp))?;
    }
    Ok(())
}

/// Waits until no other process works on this path. That lasts until the file is dropped.
pub(crate) fn lock(path: &Path) -> Result<File, String> {
    let path = path.with_added_extension("lock");
    fs::create_dir_all(path.parent().expect("it is in a directory")).map_err(at(&path))?;
    let file = File::create(&path).map_err(at(&path))?;
    file.lock().map_err(at(&path))?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_is_repeated_only_after_a_failure_or_for_other_inputs() {
        let directory = tempfile::tempdir().unwrap();
        let is_made = |inputs, outcome: Outcome| {
            let mut is_made = false;
            drop(make(&directory.path().join("a"), inputs, |path| {
                fs::write(path, "").unwrap();
                is_made = true;
                outcome
            }));
            is_made
        };
        assert!(is_made("1", Ok(())));
        assert!(!is_made("1", Ok(())));
        assert!(is_made("2", Err("failed".to_owned())));
        assert!(is_made("1", Ok(())));
    }
}
