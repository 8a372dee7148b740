//! A store in memory with batches. The last word of a key selects a fault of its writes.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use tenure_store::{
    BATCH_BYTES_MAX, CallLimits, Capabilities, Change, Cursor, Event, Expected, Found, Key,
    KeyWrite, Listed, Memory, Page, Prefix, Store, StoreError, Topic, WatchError, Written,
};
use tokio::time::sleep;

pub(super) const CALL_TIME: Duration = Duration::from_millis(4);
/// How long a write takes if its key is `stuck` or `skipped`, or its row is locked. A batch leaves out the last two.
pub(super) const STUCK_TIME: Duration = Duration::from_secs(3);
const KEYS_MAX: usize = 64;

pub(super) struct BatchingStore {
    driver: &'static str,
    memory: Memory,
    write_calls: Mutex<Vec<usize>>,
    locked_prefixes: Mutex<Vec<String>>,
    /// For so long, each write keeps all others waiting.
    commit_time: Mutex<Duration>,
    counters: tokio::sync::Mutex<()>,
    /// The rows that slow commits have locked.
    committing: Mutex<Vec<Key>>,
}

impl BatchingStore {
    pub(super) fn new(driver: &'static str) -> Arc<Self> {
        Arc::new(BatchingStore {
            driver,
            memory: Memory::new(),
            write_calls: Mutex::default(),
            locked_prefixes: Mutex::default(),
            commit_time: Mutex::default(),
            counters: Default::default(),
            committing: Mutex::default(),
        })
    }

    pub(super) fn slow_down(&self, commit_time: Duration) {
        *self.commit_time.lock() = commit_time;
    }

    /// Another transaction locks the rows with these prefixes, and no others.
    pub(super) fn lock_rows(&self, prefixes: impl IntoIterator<Item = String>) {
        *self.locked_prefixes.lock() = Vec::from_iter(prefixes);
    }

    fn is_skipped(&self, key: &Key) -> bool {
        let is_locked = |prefix: &String| key.as_str().starts_with(prefix);
        key.as_str().ends_with("skipped") || self.locked_prefixes.lock().iter().any(is_locked)
    }

    /// The number of writes in each call since the last time.
    pub(super) fn take_write_calls(&self) -> Vec<usize> {
        std::mem::take(&mut self.write_calls.lock())
    }

    async fn read(&self) -> &Memory {
        // Paused clock.
        sleep(CALL_TIME).await;
        &self.memory
    }

    async fn begin_write(&self, keys: &[&Key]) -> Result<(), StoreError> {
        self.write_calls.lock().push(keys.len());
        let has = |fault| keys.iter().any(|key| key.as_str().ends_with(fault));
        let is_slow = has("stuck") || keys.iter().any(|key| self.is_skipped(key));
        // Paused clock.
        sleep(if is_slow { STUCK_TIME } else { CALL_TIME }).await;
        if has("refused") { Err(StoreError::Refused("by a trigger".into())) } else { Ok(()) }
    }

    async fn commit(&self, keys: &[&Key]) {
        let commit_time = *self.commit_time.lock();
        if commit_time.is_zero() || keys.is_empty() {
            return;
        }
        self.committing.lock().extend(keys.iter().copied().cloned());
        let _counters = self.counters.lock().await;
        // Paused clock.
        sleep(commit_time).await;
        self.committing.lock().retain(|key| !keys.contains(&key));
    }
}

#[async_trait]
impl Store for BatchingStore {
    fn capabilities(&self) -> Capabilities {
        let calls = CallLimits {
            calls_max: 5,
            batch_keys_max: KEYS_MAX,
            skips_locked_rows: matches!(self.driver, "postgres" | "mysql"),
            commits_in_turn: self.driver == "postgres",
            favours_polling: self.driver == "mysql",
        };
        Capabilities { driver: self.driver, calls, ..self.memory.capabilities() }
    }

    async fn check_connections(&self) -> bool {
        self.capabilities().calls.skips_locked_rows
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        self.read().await.get(key).await
    }

    async fn get_batch(&self, keys: &[Key]) -> Result<Vec<Option<Found>>, StoreError> {
        let (memory, mut results) = (self.read().await, Vec::new());
        for key in keys {
            results.push(Some(memory.get(key).await?));
        }
        Ok(results)
    }

    async fn write_if(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        self.begin_write(&[key]).await?;
        self.commit(&[key]).await;
        self.memory.write_if(key, value, expected).await
    }

    async fn write_batch(&self, writes: &[KeyWrite]) -> Result<Vec<Option<Written>>, StoreError> {
        let bytes: usize = writes.iter().flat_map(|write| &write.value).map(Bytes::len).sum();
        assert!(writes.len() <= KEYS_MAX && bytes <= BATCH_BYTES_MAX);
        let keys = writes.iter().map(|write| &write.key);
        let is_free = |key: &&Key| !self.is_skipped(key) && !self.committing.lock().contains(key);
        let tried: Vec<_> = keys.filter(is_free).collect();
        self.begin_write(&tried).await?;
        self.commit(&tried).await;
        let mut results = Vec::new();
        for write in writes {
            let is_tried = tried.contains(&&write.key);
            results.push(if is_tried { Some(write.send_alone(&self.memory).await?) } else { None });
        }
        match tried.iter().any(|key| key.as_str().ends_with("unknown")) {
            true => Err(StoreError::Unknown("the response is lost".into())),
            false => Ok(results),
        }
    }

    async fn list(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError> {
        self.read().await.list(prefix, page).await
    }

    fn watch(
        &self,
        prefix: Prefix,
        from: Cursor,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        self.memory.watch(prefix, from)
    }

    async fn publish(&self, topic: &Topic, message: Bytes) -> Result<(), StoreError> {
        self.memory.publish(topic, message).await
    }

    fn subscribe(&self, topics: Vec<Topic>) -> BoxStream<'static, Event> {
        self.memory.subscribe(topics)
    }
}
