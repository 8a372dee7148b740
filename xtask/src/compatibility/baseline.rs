//! The earlier version. It comes from the git history, and what is built of it stays in `target/compatibility`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::step::{at, cargo, program_path, remove_directory, run_command};

const COMMIT: &str = "fff79699daa09ffa7ee597eed9d1033491985596";

pub(super) struct Baseline {
    repository: PathBuf,
    /// For all that is made of it.
    pub(super) directory: PathBuf,
}

impl Baseline {
    /// # Errors
    /// If the history lacks its commit, with what to do.
    pub(super) fn find(root: &Path) -> Result<Self, String> {
        let name = &COMMIT[..8];
        let mut exists = Command::new("git");
        exists.args(["cat-file", "-e", COMMIT]).current_dir(root).stderr(Stdio::null());
        run_command(exists).map_err(|_| {
            format!(
                "the commit {name} is not in the git history: use a clone of the repository, and in a shallow one run \
                 `git fetch --unshallow`"
            )
        })?;
        Ok(Baseline { repository: root.to_owned(), directory: program_path("compatibility", name) })
    }

    /// Makes a new copy of its source, which the caller may change.
    pub(super) fn extract(&self, name: &str) -> Result<PathBuf, String> {
        let source = self.directory.join(name);
        remove_directory(&source)?;
        fs::create_dir_all(&source).map_err(at(&source))?;
        let archive = source.join("source.tar");
        let mut git = Command::new("git");
        git.args(["archive", COMMIT, "--output"]).arg(&archive).current_dir(&self.repository);
        run_command(git)?;
        let mut tar = Command::new("tar");
        tar.arg("-xf").arg(&archive).current_dir(&source);
        run_command(tar)?;
        Ok(source)
    }

    /// Builds its program once: as for the demo, and with SQLite.
    pub(super) fn build_program(&self) -> Result<PathBuf, String> {
        let (program, target) = (self.directory.join("tenure"), self.directory.join("build"));
        if !program.exists() {
            let mut build =
                cargo(&self.extract("source")?, &["build", "--locked", "--package", "tenure-cli"]);
            build.args([
                "--profile",
                "demo",
                "--no-default-features",
                "--features",
                "tenure/sqlite",
            ]);
            build.arg("--target-dir").arg(&target);
            run_command(build)?;
            fs::rename(target.join("demo/tenure"), &program).map_err(at(&program))?;
            remove_directory(&target)?;
        }
        Ok(program)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_history_is_explained() {
        let copy = tempfile::tempdir().unwrap();
        assert!(Baseline::find(copy.path()).err().unwrap().contains("git fetch --unshallow"));
    }
}
