//! The requests that can share a call: reads and writes.

use std::collections::BTreeSet;

use tenure_store::{Found, Key, KeyWrite, Store, StoreError, Written};

/// A result for each request of a batch. `None`: it was skipped.
type Responses<T> = Result<Vec<Option<T>>, StoreError>;

pub(crate) trait Batchable: Clone + Send + Sync + 'static {
    type Response: Send;
    const IS_WRITE: bool;

    fn value_bytes(&self) -> usize;

    fn send(
        &self,
        store: &dyn Store,
    ) -> impl Future<Output = Result<Self::Response, StoreError>> + Send;

    /// Keys may repeat.
    fn send_all(
        requests: Vec<Self>,
        store: &dyn Store,
    ) -> impl Future<Output = Responses<Self::Response>> + Send;
}

/// A read.
impl Batchable for Key {
    type Response = Found;
    const IS_WRITE: bool = false;

    fn value_bytes(&self) -> usize {
        0
    }

    async fn send(&self, store: &dyn Store) -> Result<Found, StoreError> {
        store.get(self).await
    }

    /// Reads of one key share a result, which is from after the arrival of each.
    async fn send_all(keys: Vec<Key>, store: &dyn Store) -> Responses<Found> {
        let mut distinct = keys.clone();
        distinct.sort_unstable();
        distinct.dedup();
        let found = store.get_batch(&distinct).await?;
        Ok(keys.iter().map(|key| found[distinct.binary_search(key).ok()?].clone()).collect())
    }
}

impl Batchable for KeyWrite {
    type Response = Written;
    const IS_WRITE: bool = true;

    fn value_bytes(&self) -> usize {
        self.value.as_ref().map_or(0, |value| value.len())
    }

    async fn send(&self, store: &dyn Store) -> Result<Written, StoreError> {
        self.send_alone(store).await
    }

    /// Skips all but the first write of a key.
    async fn send_all(writes: Vec<KeyWrite>, store: &dyn Store) -> Responses<Written> {
        let (mut results, mut keys) = (vec![None; writes.len()], BTreeSet::new());
        let firsts = writes.into_iter().enumerate().filter(|(_, it)| keys.insert(it.key.clone()));
        let (indexes, writes): (Vec<_>, Vec<_>) = firsts.unzip();
        let written = store.write_batch(&writes).await?;
        assert_eq!(written.len(), writes.len(), "a batch has a result for each write");
        indexes.into_iter().zip(written).for_each(|(index, written)| results[index] = written);
        Ok(results)
    }
}
