//! An earlier version. It comes from the git history, and what is built of it stays in `target/compatibility`.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::step::{at, cargo, program_path, read_output, remove_directory, run_command};
use crate::{Outcome, pins};

pub(super) const SUITE: &str = "testing/compatibility";

/// The last release.
pub(super) const RELEASE: &str = "a1009fda73b2d9baefb55928a5717e5b04c67127";
/// The last release with format version 9.
pub(super) const FORMAT_9_RELEASE: &str = "d57079c4fec183e86dd9b646fe7ef7aa994ab3f3";
/// The last release with format version 8.
pub(super) const FORMAT_8_RELEASE: &str = "815a5ace98fc34aeb1a393d270b1040412da3bc3";
/// The last build with format version 4.
pub(super) const EARLY_BUILD: &str = "fff79699daa09ffa7ee597eed9d1033491985596";

pub(super) struct Baseline {
    pub(super) commit: &'static str,
    /// The checkout of the present version.
    pub(super) repository: PathBuf,
    /// For all that is made of it.
    pub(super) directory: PathBuf,
}

impl Baseline {
    /// # Errors
    /// If the history lacks the commit, with what to do.
    pub(super) fn find(root: &Path, commit: &'static str) -> Result<Self, String> {
        let name = &commit[..8];
        let mut exists = Command::new("git");
        exists.args(["cat-file", "-e", commit]).current_dir(root).stderr(Stdio::null());
        run_command(exists).map_err(|_| {
            format!(
                "the commit {name} is not in the git history: use a clone of the repository, and in a shallow one run \
                 `git fetch --depth=1 origin {commit}` or `git fetch --unshallow`"
            )
        })?;
        let directory = program_path("compatibility", name);
        Ok(Baseline { commit, repository: root.to_owned(), directory })
    }

    pub(super) fn name(&self) -> &str {
        &self.commit[..8]
    }

    /// Returns a path in its directory. Calls `make` with it, unless that has succeeded before for the same `inputs`.
    /// Other processes wait meanwhile.
    pub(super) fn make_once(
        &self,
        name: &str,
        inputs: &str,
        make: impl FnOnce(&Path) -> Outcome,
    ) -> Result<PathBuf, String> {
        let (path, stamp) =
            (self.directory.join(name), self.directory.join(format!("{name}.made")));
        let _lock = self.lock(name)?;
        if read(&stamp).ok().as_deref() != Some(inputs) {
            write(&stamp, "unfinished")?;
            make(&path)?;
            write(&stamp, inputs)?;
        }
        Ok(path)
    }

    /// Waits until no other process works on what has this name. That lasts until the file is dropped.
    pub(super) fn lock(&self, name: &str) -> Result<File, String> {
        let path = self.directory.join(format!("{name}.lock"));
        fs::create_dir_all(&self.directory).map_err(at(&self.directory))?;
        let file = File::create(&path).map_err(at(&path))?;
        file.lock().map_err(at(&path))?;
        Ok(file)
    }

    /// The files of the present version in a directory of the repository, relative to it.
    pub(super) fn present_files(&self, directory: &str) -> Result<Vec<String>, String> {
        let directory = self.repository.join(directory);
        let mut git = Command::new("git");
        git.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]);
        git.current_dir(&directory);
        let listed = read_output(git)?;
        let files = listed.split('\0').filter(|file| directory.join(file).is_file());
        Ok(files.map(str::to_owned).collect())
    }

    /// Changes with each change in `testing/compatibility`, and with the versions of its tools.
    pub(super) fn suite_digest(&self) -> Result<String, String> {
        let (suite, mut hasher) = (SUITE, DefaultHasher::new());
        for file in self.present_files(suite)? {
            read(&self.repository.join(suite).join(file))?.hash(&mut hasher);
        }
        pins::read()?.hash(&mut hasher);
        Ok(hasher.finish().to_string())
    }

    /// Makes a new copy of its source, which the caller may change.
    pub(super) fn extract(&self, name: &str) -> Result<PathBuf, String> {
        let source = self.directory.join(name);
        remove_directory(&source)?;
        fs::create_dir_all(&source).map_err(at(&source))?;
        let archive = source.join("source.tar");
        let mut git = Command::new("git");
        git.args(["archive", self.commit, "--output"]).arg(&archive).current_dir(&self.repository);
        run_command(git)?;
        let mut tar = Command::new("tar");
        tar.arg("-xf").arg(&archive).current_dir(&source);
        run_command(tar)?;
        fs::remove_file(&archive).map_err(at(&archive))?;
        Ok(source)
    }

    /// Builds its program once: as for the demo, with the Redis port and two drivers.
    pub(super) fn build_program(&self) -> Result<PathBuf, String> {
        const FEATURES: &str = "redis-port,tenure/postgres,tenure/sqlite";
        self.make_once("tenure", FEATURES, |program| {
            let target = self.directory.join("build");
            let mut build =
                cargo(&self.extract("source")?, &["build", "--locked", "--package", "tenure-cli"]);
            build.args(["--profile", "demo", "--no-default-features", "--features", FEATURES]);
            build.arg("--target-dir").arg(&target);
            run_command(build)?;
            fs::rename(target.join("demo/tenure"), program).map_err(at(program))?;
            remove_directory(&target)
        })
    }
}

/// Gives the crates of a workspace a version of their own. Otherwise cargo would take them for the present ones.
pub(super) fn with_other_version(manifest: &str, baseline: &str) -> String {
    manifest.replacen("\nversion = \"", &format!("\nversion = \"0.0.0-baseline-{baseline}."), 1)
}

pub(super) fn read(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).map_err(at(path))
}

pub(super) fn write(path: &Path, text: &str) -> Outcome {
    fs::write(path, text).map_err(at(path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_history_is_explained() {
        let copy = tempfile::tempdir().unwrap();
        let error = Baseline::find(copy.path(), RELEASE).err().unwrap();
        assert!(error.contains("git fetch --unshallow"));
    }

    #[test]
    fn work_is_repeated_only_after_a_failure_or_for_other_inputs() {
        let directory = tempfile::tempdir().unwrap();
        let (repository, directory) = (PathBuf::new(), directory.path().to_owned());
        let baseline = Baseline { commit: RELEASE, repository, directory };
        let is_made = |inputs, outcome: Outcome| {
            let mut is_made = false;
            drop(baseline.make_once("a", inputs, |_| {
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
