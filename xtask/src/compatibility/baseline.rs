//! The last release. It comes from the git history, and what is built of it stays in `target/compatibility`.

use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};

use crate::step::{at, cargo, git, list_files, program_path, remove_directory, run_command, shell};
use crate::{Outcome, once, pins};

pub(super) const SUITE: &str = "testing/compatibility";

/// The last release.
pub(super) const RELEASE: &str = "7137d38f08c4e3b219d027a24d0a432ea48da1e0";
const NAME: &str = RELEASE.split_at(8).0;

pub(super) struct Baseline {
    /// The checkout of the present version.
    pub(super) repository: PathBuf,
    /// For all that is made of it.
    pub(super) directory: PathBuf,
}

impl Baseline {
    /// # Errors
    /// If the history lacks the commit, with what to do.
    pub(super) fn find(root: &Path) -> Result<Self, String> {
        git(root, &["cat-file", "-e", RELEASE]).map_err(|_| {
            format!(
                "the commit {NAME} is not in the git history: use a clone of the repository, and in a shallow one run \
                 `git fetch --depth=1 origin {RELEASE}` or `git fetch --unshallow`"
            )
        })?;
        let directory = program_path("compatibility", NAME);
        Ok(Baseline { repository: root.to_owned(), directory })
    }

    /// Returns a path in its directory, after [`once::make`].
    pub(super) fn make_once(
        &self,
        name: &str,
        inputs: &str,
        make: impl FnOnce(&Path) -> Outcome,
    ) -> Result<PathBuf, String> {
        let path = self.directory.join(name);
        once::make(&path, inputs, make).map(|()| path)
    }

    /// Changes with each change in `testing/compatibility`, and with the versions of its tools.
    pub(super) fn suite_digest(&self) -> Result<String, String> {
        let suite = self.repository.join(SUITE);
        let mut hasher = DefaultHasher::new();
        for file in list_files(&suite)? {
            let path = suite.join(file);
            fs::read(&path).map_err(at(&path))?.hash(&mut hasher);
        }
        pins::TEXT.hash(&mut hasher);
        Ok(hasher.finish().to_string())
    }

    /// Makes a new copy of its source, which the caller may change.
    pub(super) fn extract(&self, name: &str) -> Result<PathBuf, String> {
        let source = self.directory.join(name);
        remove_directory(&source)?;
        fs::create_dir_all(&source).map_err(at(&source))?;
        // If git fails, so does tar.
        let mut extract = shell(&self.repository, r#"git archive "$COMMIT" | tar -xC "$SOURCE""#);
        extract.env("COMMIT", RELEASE).env("SOURCE", &source);
        run_command(extract).map(|()| source)
    }

    /// Builds its program once: not optimised, with the Redis port and two drivers.
    pub(super) fn build_program(&self) -> Result<PathBuf, String> {
        const FEATURES: &str = "redis-port,tenure/postgres,tenure/sqlite";
        self.make_once("tenure", FEATURES, |program| {
            let target = self.directory.join("build");
            let mut build =
                cargo(&self.extract("source")?, &["build", "--locked", "--package", "tenure-cli"]);
            build.args(["--no-default-features", "--features", FEATURES]);
            build.arg("--target-dir").arg(&target);
            run_command(build)?;
            fs::rename(target.join("debug/tenure"), program).map_err(at(program))?;
            remove_directory(&target)
        })
    }
}

/// Gives the crates of a workspace a version of their own. Otherwise cargo would take them for the present ones.
pub(super) fn with_other_version(manifest: &str) -> String {
    manifest.replacen("\nversion = \"", &format!("\nversion = \"0.0.0-baseline-{NAME}."), 1)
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
        let error = Baseline::find(copy.path()).err().unwrap();
        assert!(error.contains("git fetch --unshallow"));
    }
}
