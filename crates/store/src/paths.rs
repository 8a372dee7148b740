//! Paths in settings and URLs. Clients, servers and drivers all read them by these rules.
//!
//! `~` is the home directory. A relative path starts at the file that has the setting, or else at the working
//! directory. Data that is where the operating system would look for the same text (below the working directory, with
//! `~` as a name) stays in use with a warning: otherwise locks would be forgotten and tokens issued twice.

use std::path::{Component, Path, PathBuf};

use percent_encoding::percent_decode_str;

use crate::redaction::{HIDDEN, shown_value, without_passwords};
use crate::url::{BadUrl, StoreUrl};
use crate::url_aliases::is_file_alias;

/// The options of database URLs that name a file.
const FILE_OPTIONS: [&str; 4] = ["ca", "cert", "key", "credentials"];

/// Names of open files, whose real directory is elsewhere.
const DESCRIPTORS: [&str; 3] = ["/dev/stdin", "/dev/fd", "/proc/self/fd"];

/// The user's directory for data that programs keep between their starts. `None`: the user has no home directory.
pub fn state_directory() -> Option<PathBuf> {
    let named = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let in_home = std::env::home_dir().map(|home| home.join(".local/state"));
    named.into_iter().chain(in_home).find(|path| path.is_absolute())
}

/// Makes full paths of those in settings.
#[derive(Clone, Debug)]
pub struct PathResolver {
    home: Option<PathBuf>,
    working: PathBuf,
    /// Where relative paths start.
    base: PathBuf,
    warnings: Vec<String>,
}

/// It is not clear where the data is. The message says what to do.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", without_passwords(.0))]
pub struct UnclearPath(String);

impl PathResolver {
    /// For flags, variables and arguments.
    pub fn of_process() -> Self {
        // Without a working directory, relative paths stay relative and fail where they are used.
        let working = std::env::current_dir().unwrap_or_default();
        let home = std::env::home_dir().filter(|home| home.is_absolute());
        PathResolver { home, base: working.clone(), working, warnings: Vec::new() }
    }

    /// For the settings in a file. A pipe or a device has no directory, so the working directory is used for them.
    pub fn beside(file: &Path) -> Self {
        let resolver = Self::of_process();
        let file = resolver.full(file);
        let is_descriptor = DESCRIPTORS.iter().any(|path| file.starts_with(path));
        match file.parent().filter(|_| file.is_file() && !is_descriptor) {
            Some(base) => PathResolver { base: base.to_owned(), ..resolver },
            None => resolver,
        }
    }

    /// The path with the home directory in place of `~`. A relative path stays relative.
    pub fn with_home(&self, written: &Path) -> PathBuf {
        match (written.strip_prefix("~"), &self.home) {
            (Ok(rest), Some(home)) => home.join(rest).components().collect(),
            _ => written.to_owned(),
        }
    }

    /// The full path, whatever exists. An empty path, which means "not set", stays empty.
    pub fn full(&self, written: &Path) -> PathBuf {
        joined(&self.base, &self.with_home(written))
    }

    /// The full path of a file or directory that is created if it is missing.
    ///
    /// # Errors
    /// Both places have data, or a directory would get a name such as `~ann`, `$HOME` or `postgres:`.
    pub fn data(
        &mut self,
        written: &Path,
        has_data: impl Fn(&Path) -> bool,
    ) -> Result<PathBuf, UnclearPath> {
        let (full, literal) = (self.full(written), joined(&self.working, written));
        let is_elsewhere = !is_same(&full, &literal) && has_data(&literal);
        let is_unexpanded = self.with_home(written).to_string_lossy().starts_with('~');
        let text = written.display();
        match (is_elsewhere, has_data(&full)) {
            (true, true) => Err(UnclearPath(format!(
                "`{text}` means {}, but there is also data in {}: write the full path of the one to use",
                full.display(),
                literal.display()
            ))),
            (true, false) => Ok(self.use_literal(written, &full, literal)),
            (false, false) if is_unexpanded => Err(UnclearPath(format!(
                "the home directory in `{text}` is not known: write the full path, or ./{text} for a name that \
                 begins with ~"
            ))),
            (false, false) if self.has_unexpanded_variable(written) => Err(UnclearPath(format!(
                "variables are not expanded in `{text}`: write ~ for the home directory, or the full path, or \
                 ./{text} for a name that begins with $"
            ))),
            (false, _) => self.reject_url(written).map(|()| full),
        }
    }

    /// Checks the path of a file or directory that is created if it is missing.
    ///
    /// # Errors
    /// It contains `://`, and nothing of that name exists.
    pub fn reject_url(&self, written: &Path) -> Result<(), UnclearPath> {
        match written.to_string_lossy().split_once("://") {
            Some((scheme, _)) if !self.full(written).exists() => Err(UnclearPath(format!(
                "`{}://{HIDDEN}` is a URL, but a path is needed",
                shown_value(scheme)
            ))),
            _ => Ok(()),
        }
    }

    /// The URL of a database with full paths for its files: that of SQLite, and those in options such as `ca`.
    ///
    /// # Errors
    /// As for [`PathResolver::data`].
    pub fn url(&mut self, url: &str) -> Result<String, UnclearPath> {
        let (base, query) = url.split_once('?').map_or((url, None), |(base, q)| (base, Some(q)));
        let mut resolved = match base.strip_prefix("sqlite:").and_then(decoded) {
            Some(path) if is_sqlite_file(&path) => {
                format!("sqlite:{}", encoded(&self.data(Path::new(&path), Path::exists)?))
            }
            _ => base.to_owned(),
        };
        for (index, pair) in query.iter().flat_map(|query| query.split('&')).enumerate() {
            resolved.push(if index == 0 { '?' } else { '&' });
            let file = pair
                .split_once('=')
                .filter(|(name, value)| FILE_OPTIONS.contains(name) || is_file_alias(name, value));
            match file.and_then(|(name, path)| Some((name, decoded(path)?))) {
                Some((name, path)) => {
                    resolved += &format!("{name}={}", encoded(&self.full(Path::new(&path))));
                }
                None => resolved += pair,
            }
        }
        Ok(resolved)
    }

    /// What the operator should correct, one sentence each.
    pub fn into_warnings(self) -> Vec<String> {
        self.warnings.iter().map(|warning| without_passwords(warning)).collect()
    }

    /// Logs these warnings (`path_warning`).
    pub fn log_warnings(self) {
        for notice in self.into_warnings() {
            tracing::warn!(event = "path_warning", notice);
        }
    }

    /// Whether the path begins with `$NAME` or `${NAME}`, and nothing of that name exists.
    fn has_unexpanded_variable(&self, written: &Path) -> bool {
        let Some(first) = written.iter().next() else { return false };
        let text = first.to_string_lossy();
        let name = text.strip_prefix("${").or(text.strip_prefix('$')).unwrap_or_default();
        name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
            && !self.base.join(first).exists()
    }

    fn use_literal(&mut self, written: &Path, full: &Path, literal: PathBuf) -> PathBuf {
        self.warnings.push(format!(
            "`{}` means {}, but {} exists and is used instead: write its full path, or move it",
            written.display(),
            full.display(),
            literal.display()
        ));
        literal
    }
}

/// The URL with full paths, as the drivers need it.
pub(crate) fn with_full_paths(url: &StoreUrl) -> Result<StoreUrl, BadUrl> {
    let (mut url, mut resolver) = (url.clone(), PathResolver::of_process());
    // A path that is not Unicode cannot be in a URL, but the relative one may still work.
    let replace = |written: &mut String, full: PathBuf| {
        if let Ok(full) = full.into_os_string().into_string() {
            *written = full;
        }
    };
    if url.driver == "sqlite" && url.hosts.is_empty() && is_sqlite_file(&url.path) {
        let unclear = |why| BadUrl::Part { part: "the path", why: format!("is unclear: {why}") };
        let full = resolver.data(Path::new(&url.path), Path::exists).map_err(unclear)?;
        replace(&mut url.path, full);
    }
    for (_, path) in url.options.iter_mut().filter(|(name, _)| FILE_OPTIONS.contains(&&***name)) {
        let full = resolver.full(Path::new(path));
        replace(path, full);
    }
    resolver.log_warnings();
    Ok(url)
}

/// Whether the text after `sqlite:` is a path, and not a host or one of the special names of SQLite.
fn is_sqlite_file(path: &str) -> bool {
    !path.is_empty() && !["//", ":", "file:"].iter().any(|special| path.starts_with(special))
}

/// The path without `.`, and without `..` where that keeps its meaning.
fn joined(directory: &Path, path: &Path) -> PathBuf {
    if path.as_os_str().is_empty() {
        return PathBuf::new();
    }
    let mut joined = PathBuf::new();
    for component in directory.join(path).components() {
        if component == Component::ParentDir && is_plain_directory(&joined) {
            joined.pop();
        } else {
            joined.push(component);
        }
    }
    joined
}

/// Whether `..` after this path leads to the directory that is written before its last name. After a symbolic link, it leads
/// to the parent of the link's target.
fn is_plain_directory(path: &Path) -> bool {
    path.is_absolute()
        && !path.ends_with("..")
        && path.symlink_metadata().is_ok_and(|found| found.is_dir())
}

fn is_same(one: &Path, other: &Path) -> bool {
    one == other || one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|o| one == o))
}

fn decoded(text: &str) -> Option<String> {
    percent_decode_str(text).decode_utf8().ok().map(Into::into)
}

fn encoded(path: &Path) -> String {
    path.to_string_lossy().replace('%', "%25").replace('?', "%3F").replace('&', "%26")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A resolver for a file in `etc`, with the directories `home` and `work` beside it.
    fn resolver(root: &Path) -> PathResolver {
        PathResolver {
            home: Some(root.join("home")),
            working: root.join("work"),
            base: root.join("etc"),
            warnings: Vec::new(),
        }
    }

    fn create(path: PathBuf) -> PathBuf {
        std::fs::create_dir_all(&path).unwrap();
        path
    }

    #[test]
    fn paths_start_at_the_home_directory_or_at_the_file() {
        let root = tempfile::tempdir().unwrap();
        let mut resolver = resolver(root.path());
        for (written, full) in
            [("~", "home"), ("~/a", "home/a"), ("./a", "etc/a"), ("./~/a", "etc/~/a")]
        {
            let found = resolver.data(Path::new(written), Path::exists);
            assert_eq!(found, Ok(root.path().join(full)), "{written}");
        }
        assert_eq!(resolver.full(root.path()), root.path());
        assert_eq!(resolver.full(Path::new("")), Path::new(""));
        assert!(resolver.into_warnings().is_empty());
    }

    #[test]
    fn data_below_the_working_directory_is_used_unless_both_places_have_some() {
        for (written, meant) in [("~/locks", "home/locks"), ("locks", "etc/locks")] {
            let root = tempfile::tempdir().unwrap();
            let (mut resolver, written) = (resolver(root.path()), Path::new(written));
            let literal = create(root.path().join("work").join(written));
            assert_eq!(resolver.data(written, Path::exists).as_ref(), Ok(&literal));
            let meant = create(root.path().join(meant));
            let refused = resolver.data(written, Path::exists).unwrap_err().to_string();
            assert_eq!(resolver.warnings.len(), 1);
            for said in resolver.warnings.iter().chain([&refused]) {
                let has = |path: &Path| said.contains(path.to_str().unwrap());
                assert!(has(&literal) && has(&meant), "{said}");
            }
        }
    }

    #[test]
    fn one_directory_under_two_paths_is_no_conflict() {
        let root = tempfile::tempdir().unwrap();
        let [.., locks] = ["etc", "work", "locks"].map(|name| create(root.path().join(name)));
        let mut resolver = resolver(root.path());
        assert!(is_same(&resolver.data(Path::new("../locks"), Path::exists).unwrap(), &locks));
        assert!(resolver.warnings.is_empty());
    }

    #[test]
    fn an_unknown_home_directory_is_not_created() {
        let root = tempfile::tempdir().unwrap();
        assert!(resolver(root.path()).data(Path::new("~ann/locks"), Path::exists).is_err());
        let mut homeless = PathResolver { home: None, ..resolver(root.path()) };
        assert!(homeless.data(Path::new("~/locks"), Path::exists).is_err());
        let literal = create(root.path().join("work/~/locks"));
        assert_eq!(homeless.data(Path::new("~/locks"), Path::exists), Ok(literal));
    }

    #[test]
    fn a_directory_named_like_a_variable_is_used_but_not_created() {
        for written in ["$HOME/locks", "${HOME}/locks", "$STATE_DIRECTORY"] {
            for directory in ["etc", "work"] {
                let root = tempfile::tempdir().unwrap();
                let (mut resolver, path) = (resolver(root.path()), Path::new(written));
                let refused = resolver.data(path, Path::exists).unwrap_err().to_string();
                assert!(refused.contains("not expanded") && refused.contains('~'), "{refused}");
                assert!(resolver.url(&format!("sqlite:{written}")).is_err());
                assert!(resolver.data(&Path::new(".").join(path), Path::exists).is_ok());
                let existing = create(root.path().join(directory).join(path));
                assert_eq!(resolver.data(path, Path::exists), Ok(existing));
            }
        }
        let root = tempfile::tempdir().unwrap();
        let mut resolver = resolver(root.path());
        create(root.path().join("etc/$HOME"));
        for written in ["$HOME/new", "$/locks", "$5/locks", "a/$HOME"] {
            assert!(resolver.data(Path::new(written), Path::exists).is_ok(), "{written}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn dots_are_removed_where_that_keeps_the_meaning() {
        let root = tempfile::tempdir().unwrap();
        let [etc, target] = ["etc", "far/away"].map(|name| create(root.path().join(name)));
        std::os::unix::fs::symlink(target, etc.join("link")).unwrap();
        for (written, full) in [
            ("../conf", "conf"),
            ("./a/./b", "etc/a/b"),
            ("../far/away/../../a", "a"),
            ("link/../a", "etc/link/../a"),
            ("link/../../a", "etc/link/../../a"),
            ("missing/../a", "etc/missing/../a"),
        ] {
            // Paths are compared without `.`, so compare their text.
            let found = resolver(root.path()).full(Path::new(written));
            assert_eq!(found.as_os_str(), root.path().join(full).as_os_str(), "{written}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn only_the_files_of_a_url_are_changed() {
        let mut resolver = resolver(Path::new("/no%where"));
        for (written, resolved) in [
            ("sqlite:a%3F.db?timeout=1", "sqlite:/no%25where/etc/a%3F.db?timeout=1"),
            ("sqlite:~/a.db", "sqlite:/no%25where/home/a.db"),
            ("etcd://u:p@h?ca=~/ca&key=/k&x", "etcd://u:p@h?ca=/no%25where/home/ca&key=/k&x"),
            ("sqlite://host/a", "sqlite://host/a"),
            ("sqlite::memory:", "sqlite::memory:"),
            ("sqlite:", "sqlite:"),
        ] {
            assert_eq!(resolver.url(written).unwrap(), resolved);
        }
    }
}
