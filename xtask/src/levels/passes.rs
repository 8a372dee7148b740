//! Remembers in `target/passed` with which inputs each job has passed, so that a run can be continued.

use std::collections::BTreeMap;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::inputs::Inputs;
use crate::jobs::file_name;
use crate::step::{at, program_path};
use crate::tidy::Tree;

pub(super) struct Passes {
    root: PathBuf,
    directory: PathBuf,
    read_at: SystemTime,
    pub(super) tree: Tree,
    jobs: BTreeMap<String, Inputs>,
}

impl Passes {
    /// Reads the working tree. Call it before the build.
    pub(super) fn read(root: &Path) -> Result<Self, String> {
        let (directory, read_at) = (program_path("passed", ""), SystemTime::now());
        fs::create_dir_all(&directory).map_err(at(&directory))?;
        let tree = Tree::read_without_packages(root)?;
        Ok(Passes { root: root.to_owned(), directory, read_at, tree, jobs: BTreeMap::new() })
    }

    pub(super) fn add(&mut self, job: &str, sources: &str) -> &Inputs {
        self.jobs.entry(job.to_owned()).or_insert(Inputs::of(&self.tree, sources))
    }

    pub(super) fn job_names(&self) -> impl Iterator<Item = &str> {
        self.jobs.keys().map(String::as_str)
    }

    pub(super) fn has_passed(&self, job: &str) -> bool {
        let stored = fs::read_to_string(self.directory.join(file_name(job)));
        stored.is_ok_and(|stored| Some(stored) == self.digest(job))
    }

    pub(super) fn record(&self, job: &str, has_passed: bool) {
        let (path, digest) =
            (self.directory.join(file_name(job)), self.digest(job).filter(|_| has_passed));
        if let Err(error) = fs::write(&path, digest.unwrap_or_default()) {
            eprintln!("{}", at(&path)(error));
        }
    }

    /// `None` if an input was edited during the run: the job may have read either version.
    fn digest(&self, job: &str) -> Option<String> {
        let mut hasher = DefaultHasher::new();
        for file in self.tree.files.iter().filter(|file| self.jobs[job].contains(&file.path)) {
            if self.root.join(&file.path).metadata().ok()?.modified().ok()? > self.read_at {
                return None;
            }
            (&file.path, file.digest).hash(&mut hasher);
        }
        Some(hasher.finish().to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pass_lasts_until_an_input_changes_or_the_job_fails() {
        let directory = tempfile::tempdir().unwrap();
        let mut passes =
            Passes { directory: directory.path().into(), ..Passes::read(&crate::root()).unwrap() };
        passes.add("job", "deny.toml");
        for (changed, lasts) in [("rustfmt.toml", true), ("deny.toml", false)] {
            passes.record("job", true);
            passes.tree.files.iter_mut().find(|file| file.path == changed).unwrap().digest ^= 1;
            assert_eq!(passes.has_passed("job"), lasts, "{changed}");
        }
        passes.record("job", true);
        passes.record("job", false);
        assert!(!passes.has_passed("job"));
        passes.read_at = SystemTime::UNIX_EPOCH;
        passes.record("job", true);
        passes.read_at = SystemTime::now();
        assert!(!passes.has_passed("job"), "its inputs were edited during the run");
    }
}
