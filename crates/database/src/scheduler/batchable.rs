//! The requests that can share a call: reads and writes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_store::{Expected, Found, Key, KeyWrite, PING_WAIT, Store, StoreError, Written};

use super::{Hedger, WriteAttempt};

/// A result for each request of a batch. `None`: it was skipped, and must be sent alone.
type Responses<T> = Result<Vec<Option<T>>, StoreError>;

pub(crate) trait Batchable: Clone + Send + Sync + 'static {
    type Response: Send;
    /// What executes these requests.
    type Target: Send + Sync;
    const IS_WRITE: bool;

    fn value_bytes(&self) -> usize;

    /// How long it takes until a call has its connections checked, and silent ones are out of use.
    fn silence_max(target: &Self::Target) -> Duration;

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

/// Sends writes. A key has at most one in flight that could wait for its row, since each of them would occupy a slot.
pub(crate) struct Writer {
    hedger: Arc<Hedger>,
    in_flight: Mutex<BTreeSet<Key>>,
}

/// Keys that count as in flight until this is dropped.
struct InFlight<'a> {
    writer: &'a Writer,
    keys: Vec<Key>,
}

/// A read.
impl Batchable for Key {
    type Response = Found;
    type Target = Hedger;
    const IS_WRITE: bool = false;

    fn value_bytes(&self) -> usize {
        0
    }

    fn silence_max(hedger: &Hedger) -> Duration {
        hedger.read_is_late_after() + PING_WAIT
    }

    async fn send(&self, hedger: &Hedger) -> Result<Found, StoreError> {
        hedger.read(self.clone(), |store, key| async move { store.get(&key).await }).await
    }

    /// Reads of one key share a result, which is from after the arrival of each.
    async fn send_all(keys: Vec<Key>, hedger: &Hedger) -> Responses<Found> {
        let distinct: Arc<[Key]> = BTreeSet::from_iter(&keys).into_iter().cloned().collect();
        let found = hedger
            .read(distinct.clone(), |store, keys| async move { store.get_batch(&keys).await });
        let found = found.await?;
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

    fn silence_max(writer: &Writer) -> Duration {
        writer.hedger.write_is_late_after() + PING_WAIT
    }

    async fn send(&self, writer: &Writer) -> Result<WriteAttempt, StoreError> {
        let mut in_flight = InFlight { writer, keys: Vec::new() };
        if !in_flight.add(self) {
            return Ok(WriteAttempt::Blocked);
        }
        let writes = Arc::from([self.clone()]);
        let written = if writer.skips_if_locked(self) {
            writer.hedger.write(writes, write_batch).await?
        } else {
            writer.hedger.write(writes, write_alone).await?
        };
        Ok(written[0])
    }

    async fn send_all(writes: Vec<KeyWrite>, writer: &Writer) -> Responses<WriteAttempt> {
        let mut in_flight = InFlight { writer, keys: Vec::new() };
        let mut results = vec![Some(WriteAttempt::Blocked); writes.len()];
        let mut keys = BTreeSet::new();
        let mut is_free = |write: &KeyWrite| keys.insert(write.key.clone()) && in_flight.add(write);
        let free = writes.into_iter().enumerate().filter(|(_, write)| is_free(write));
        let (indexes, writes): (Vec<_>, Vec<_>) = free.unzip();
        if writes.is_empty() {
            return Ok(results);
        }
        let writes = Arc::<[KeyWrite]>::from(writes);
        let written = writer.hedger.write(writes.clone(), write_batch).await?;
        assert_eq!(written.len(), writes.len(), "a batch has a result for each write");
        for ((index, write), written) in indexes.into_iter().zip(&*writes).zip(written) {
            let needs_own_call =
                matches!(written, WriteAttempt::Blocked) && !writer.skips_if_locked(write);
            results[index] = (!needs_own_call).then_some(written);
        }
        Ok(results)
    }
}

async fn write_batch(store: Arc<dyn Store>, writes: Arc<[KeyWrite]>) -> Responses<Written> {
    store.write_batch(&writes).await
}

async fn write_alone(store: Arc<dyn Store>, writes: Arc<[KeyWrite]>) -> Responses<Written> {
    Ok(vec![Some(writes[0].send_alone(&*store).await?)])
}

impl Writer {
    pub(crate) fn new(hedger: Arc<Hedger>) -> Self {
        Writer { hedger, in_flight: Mutex::default() }
    }

    fn skips_if_locked(&self, write: &KeyWrite) -> bool {
        write.expected != Expected::Absent && self.hedger.store.skips_locked_rows()
    }
}

impl InFlight<'_> {
    /// False: the write must wait for one of its key that is in flight.
    fn add(&mut self, write: &KeyWrite) -> bool {
        if self.writer.skips_if_locked(write) {
            return true;
        }
        let is_free = self.writer.in_flight.lock().insert(write.key.clone());
        if is_free {
            self.keys.push(write.key.clone());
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
