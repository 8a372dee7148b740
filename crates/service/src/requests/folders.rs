//! Searches all locks below a prefix, and folds their names into folders.

use futures::future::BoxFuture;
use tenure_api::{Folder, FolderEntry, Folders, FoldersQuery};
use tenure_core::{FoundLock, LockName, LockView, Search};

use super::fields::{page_limit, visible_prefixes};
use crate::{Error, Identity, Service};

const SEPARATORS: [char; 2] = ['/', ':'];
/// Fewer locks are listed one by one.
const FOLDER_LOCKS_MIN: usize = 4;

impl Service {
    /// A page of the folders and locks that the key covers.
    pub fn folders<'a>(
        &'a self,
        identity: &'a Identity,
        query: FoldersQuery,
    ) -> BoxFuture<'a, Result<Folders, Error>> {
        Box::pin(async move {
            let limit = page_limit(query.limit)?;
            let prefix = query.prefix.as_ref().map_or("", |prefix| prefix.as_str());
            let prefixes = visible_prefixes(identity, prefix)?;
            let search = query.search.as_deref().and_then(Search::new);
            let after = query.after.as_ref().map_or("", LockName::as_str);
            let mut folding = Folding::new(prefix);
            let add = |lock| {
                folding.add(lock);
                folding.entries.len() <= limit
            };
            self.backend.scan(&prefixes, after, search.as_ref(), add).await?;
            self.page_with_locks(folding.finish(), limit).await
        })
    }

    async fn page_with_locks(&self, entries: Vec<Entry>, limit: usize) -> Result<Folders, Error> {
        let mut shown = Vec::new();
        let mut holders = 0;
        let mut previous = None;
        for (index, Entry { folder, last }) in entries.into_iter().enumerate() {
            if index == limit || holders >= LockView::PAGE_HOLDERS_MAX {
                return Ok(Folders::builder().entries(shown).next(previous).build());
            }
            let lock = match folder {
                Some(_) => None,
                None => self.backend.listed_lock(&last).await?.map(|lock| self.listed_view(lock)),
            };
            holders += lock.as_ref().map_or(0, |lock| lock.holders.len());
            previous = Some(last);
            // A lock can have been removed since it was found.
            if folder.is_some() || lock.is_some() {
                shown.push(FolderEntry::builder().folder(folder).lock(lock).build());
            }
        }
        Ok(Folders::builder().entries(shown).next(None).build())
    }
}

/// A folder with the last name in it, or one lock.
#[derive(Debug, PartialEq, Eq)]
struct Entry {
    folder: Option<Folder>,
    last: LockName,
}

/// Folds names that arrive in order.
#[derive(Default)]
struct Folding {
    /// Length of the requested prefix.
    prefix_bytes: usize,
    entries: Vec<Entry>,
    /// The folder that further names can belong to, with its first names and its last one.
    open: Folder,
    names: Vec<LockName>,
}

impl Folding {
    fn new(prefix: &str) -> Self {
        Folding { prefix_bytes: prefix.len(), ..Folding::default() }
    }

    fn add(&mut self, lock: FoundLock) {
        let name = lock.name.as_str();
        if self.names.is_empty() || !name.starts_with(&self.open.prefix) {
            self.close_folder();
            let Some(folder) = folder_of(&lock.name, self.prefix_bytes) else {
                return self.entries.push(Entry { folder: None, last: lock.name });
            };
            self.open.prefix = folder.to_owned();
        }
        self.open.locks += 1;
        self.open.held += usize::from(lock.is_held);
        self.open.waiters += lock.waiters;
        self.names.truncate(FOLDER_LOCKS_MIN - 1);
        self.names.push(lock.name);
    }

    fn close_folder(&mut self) {
        let (mut folder, names) = (std::mem::take(&mut self.open), std::mem::take(&mut self.names));
        match names.as_slice() {
            [first, .., last] if folder.locks >= FOLDER_LOCKS_MIN => {
                folder.prefix = common_folder(first.as_str(), last.as_str()).to_owned();
                self.entries.push(Entry { folder: Some(folder), last: last.clone() });
            }
            _ => self.entries.extend(names.into_iter().map(|last| Entry { folder: None, last })),
        }
    }

    fn finish(mut self) -> Vec<Entry> {
        self.close_folder();
        self.entries
    }
}

/// The first folder of a name below a prefix of this length.
pub(crate) fn folder_of(name: &LockName, prefix_bytes: usize) -> Option<&str> {
    let separator = name.as_str().get(prefix_bytes..)?.find(SEPARATORS)?;
    Some(&name.as_str()[..=prefix_bytes + separator])
}

/// The deepest folder that has both names, so that a reader need not open folders with one entry.
fn common_folder<'a>(first: &'a str, last: &str) -> &'a str {
    let mut folders = first.rmatch_indices(SEPARATORS).map(|(at, _)| &first[..=at]);
    folders.find(|folder| last.starts_with(folder)).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fold(prefix: &str, names: &str) -> Vec<String> {
        let mut folding = Folding::new(prefix);
        for name in names.split(' ') {
            folding.add(FoundLock {
                name: LockName::new(name).unwrap(),
                is_held: true,
                waiters: 0,
            });
        }
        let describe = |entry: Entry| match entry.folder {
            Some(folder) => format!("{} {} to {}", folder.prefix, folder.locks, entry.last),
            None => entry.last.to_string(),
        };
        folding.finish().into_iter().map(describe).collect()
    }

    #[test]
    fn four_names_make_the_deepest_common_folder() {
        let names = "a a/1 a/2 a/3 b/ü:1 b/ü:2 b/ü:3 b/ü:4 b/ü:5 c";
        assert_eq!(fold("", names), ["a", "a/1", "a/2", "a/3", "b/ü: 5 to b/ü:5", "c"]);
    }

    #[test]
    fn names_fold_below_the_prefix() {
        assert_eq!(fold("a/", "a/ a/1 a/2 a/3"), ["a/", "a/1", "a/2", "a/3"]);
        assert_eq!(fold("a/", "a/x/1/a a/x/1/b a/x/2 a/x/3"), ["a/x/ 4 to a/x/3"]);
    }
}
