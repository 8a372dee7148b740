//! The namespace of one run in a user's database.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::conformance::ROOT;
use crate::{Interceptor, Key, Prefix, Request, Store, intercept};

/// A unique prefix, and the keys that were written below it.
pub(super) struct Namespace {
    name: String,
    prefix: Prefix,
    written: Mutex<BTreeSet<Key>>,
}

impl Namespace {
    /// A namespace with this random number.
    pub(super) fn new(number: u64) -> Arc<Self> {
        let name = format!("vet-{number:016x}");
        let prefix = Prefix::new(&format!("{ROOT}{name}/")).expect("a short word is a valid key");
        Arc::new(Namespace { name, prefix, written: Mutex::default() })
    }

    /// The name that identifies the run.
    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// The first part of all its keys.
    pub(super) fn prefix(&self) -> &Prefix {
        &self.prefix
    }

    /// The keys that were written, including deleted ones.
    pub(super) fn written(&self) -> BTreeSet<Key> {
        self.written.lock().clone()
    }

    /// Wraps `store`, so that a request outside this namespace panics.
    pub(super) fn restrict(self: &Arc<Self>, store: Arc<dyn Store>) -> Arc<dyn Store> {
        intercept(store, self.clone())
    }

    /// Writing outside the namespace would be a bug of `vet`, and could destroy data of the user.
    fn assert_inside(&self, text: &str) {
        assert!(text.starts_with(self.prefix.as_str()), "`{text}` is outside of {}", self.prefix);
    }
}

impl Interceptor for Namespace {
    fn allows_batches(&self) -> bool {
        true
    }

    fn inspect(&self, request: Request<'_>) {
        match request {
            Request::Get(key) => self.assert_inside(key.as_str()),
            Request::Write { key, .. } => {
                self.assert_inside(key.as_str());
                self.written.lock().insert(key.clone());
            }
            Request::List(prefix) | Request::Watch(prefix) => self.assert_inside(prefix.as_str()),
            Request::Publish(topic) => self.assert_inside(topic.as_str()),
            Request::Subscribe(topics) => {
                topics.iter().for_each(|topic| self.assert_inside(topic.as_str()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Expected, Memory};

    #[tokio::test]
    #[should_panic(expected = "outside")]
    async fn a_key_outside_the_namespace_panics() {
        let store = Namespace::new(1).restrict(Arc::new(Memory::new()));
        let key = Key::new("locks/deploy").unwrap();
        let _ = store.write_if(&key, None, Expected::Absent).await;
    }
}
