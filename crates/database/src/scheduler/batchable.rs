//! The requests that can share a call: reads and writes.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_store::{Expected, Found, Key, KeyWrite, Store, StoreError, Written};

/// A result for each request of a batch. `None`: it was skipped, and must be sent alone.
type Responses<T> = Result<Vec<Option<T>>, StoreError>;

pub(crate) trait Batchable: Clone + Send + Sync + 'static {
    type Response: Send;
    /// What executes these requests.
    type Target: ?Sized + Send + Sync;
    const IS_WRITE: bool;

    fn value_bytes(&self) -> usize;

    fn send(
        &self,
        target: &Self::Target,
    ) -> impl Future<Output = Result<Self::Response, StoreError>> + Send;

    /// Keys may repeat.
    fn send_all(
        requests: Vec<Self>,
        target: &Self::Target,
    ) -> impl Future<Output = Responses<Self::Response>> + Send;
}

/// A store, and the keys that have a write in flight.
pub(crate) struct Writer {
    store: Arc<dyn Store>,
    in_flight: Mutex<BTreeSet<Key>>,
}

/// What became of a write that had a slot.
#[derive(Clone, Copy)]
pub(crate) enum WriteAttempt {
    Sent(Written),
    /// It changed nothing: another transaction has locked its row, or an earlier write of its key is in flight.
    Blocked,
}

/// Keys that count as in flight until this is dropped.
struct InFlight<'a> {
    writer: &'a Writer,
    keys: Vec<Key>,
}

/// A read.
impl Batchable for Key {
    type Response = Found;
    type Target = dyn Store;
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
    type Response = WriteAttempt;
    type Target = Writer;
    const IS_WRITE: bool = true;

    fn value_bytes(&self) -> usize {
        self.value.as_ref().map_or(0, |value| value.len())
    }

    async fn send(&self, writer: &Writer) -> Result<WriteAttempt, StoreError> {
        let mut in_flight = InFlight { writer, keys: Vec::new() };
        if !in_flight.add(&self.key) {
            return Ok(WriteAttempt::Blocked);
        }
        if !writer.skips_if_locked(self) {
            return self.send_alone(&*writer.store).await.map(WriteAttempt::Sent);
        }
        let written = writer.store.write_batch(std::slice::from_ref(self)).await?;
        Ok(written[0].map_or(WriteAttempt::Blocked, WriteAttempt::Sent))
    }

    async fn send_all(writes: Vec<KeyWrite>, writer: &Writer) -> Responses<WriteAttempt> {
        let mut in_flight = InFlight { writer, keys: Vec::new() };
        let mut results = vec![Some(WriteAttempt::Blocked); writes.len()];
        let free = writes.into_iter().enumerate().filter(|(_, it)| in_flight.add(&it.key));
        let (indexes, writes): (Vec<_>, Vec<_>) = free.unzip();
        if writes.is_empty() {
            return Ok(results);
        }
        let written = writer.store.write_batch(&writes).await?;
        assert_eq!(written.len(), writes.len(), "a batch has a result for each write");
        for ((index, write), written) in indexes.into_iter().zip(&writes).zip(written) {
            let is_locked = written.is_none() && writer.skips_if_locked(write);
            if !is_locked {
                results[index] = written.map(WriteAttempt::Sent);
            }
        }
        Ok(results)
    }
}

impl Writer {
    pub(crate) fn new(store: Arc<dyn Store>) -> Self {
        Writer { store, in_flight: Mutex::default() }
    }

    fn skips_if_locked(&self, write: &KeyWrite) -> bool {
        write.expected != Expected::Absent && self.store.skips_locked_rows()
    }
}

impl InFlight<'_> {
    /// False: the key has a write in flight already.
    fn add(&mut self, key: &Key) -> bool {
        let is_free = self.writer.in_flight.lock().insert(key.clone());
        if is_free {
            self.keys.push(key.clone());
        }
        is_free
    }
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        let mut in_flight = self.writer.in_flight.lock();
        for key in &self.keys {
            in_flight.remove(key);
        }
    }
}
