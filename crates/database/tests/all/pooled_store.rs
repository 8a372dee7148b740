//! A store in memory that serves few calls at once, like a driver with a pool.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use tenure_store::{
    CallLimits, Capabilities, Change, Cursor, Event, Expected, Found, Key, Listed, Memory, Page,
    Prefix, Store, StoreError, Topic, WatchError, Written,
};
use tokio::sync::{Notify, Semaphore};

const CONNECTIONS: usize = 5;

pub(crate) struct PooledStore {
    pub(crate) memory: Memory,
    pub(crate) lock_reads: AtomicUsize,
    /// Including those that conflict.
    pub(crate) deletions: AtomicUsize,
    /// Calls that are running or were interrupted.
    pub(crate) unfinished: AtomicUsize,
    /// Ends the open watches.
    pub(crate) resync: Arc<Notify>,
    connections: Semaphore,
    call_time: Duration,
}

impl PooledStore {
    pub(crate) fn new(call_time: Duration) -> Arc<Self> {
        Arc::new(PooledStore {
            memory: Memory::new(),
            lock_reads: 0.into(),
            deletions: 0.into(),
            unfinished: 0.into(),
            resync: Arc::default(),
            connections: Semaphore::new(CONNECTIONS),
            call_time,
        })
    }

    async fn call(&self) -> &Memory {
        let _connection = self.connections.acquire().await;
        self.unfinished.fetch_add(1, Relaxed);
        // Paused clock.
        tokio::time::sleep(self.call_time).await;
        self.unfinished.fetch_sub(1, Relaxed);
        &self.memory
    }
}

#[async_trait]
impl Store for PooledStore {
    fn capabilities(&self) -> Capabilities {
        let calls = CallLimits { calls_max: CONNECTIONS, ..CallLimits::default() };
        Capabilities { calls, ..self.memory.capabilities() }
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        self.lock_reads.fetch_add(usize::from(key.as_str().starts_with("locks/")), Relaxed);
        self.call().await.get(key).await
    }

    async fn write_if(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        self.deletions.fetch_add(usize::from(value.is_none()), Relaxed);
        self.call().await.write_if(key, value, expected).await
    }

    async fn list(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError> {
        self.call().await.list(prefix, page).await
    }

    fn watch(
        &self,
        prefix: Prefix,
        from: Cursor,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        self.memory.watch(prefix, from).take_until(self.resync.clone().notified_owned()).boxed()
    }

    async fn publish(&self, topic: &Topic, message: Bytes) -> Result<(), StoreError> {
        self.call().await.publish(topic, message).await
    }

    fn subscribe(&self, topics: Vec<Topic>) -> BoxStream<'static, Event> {
        self.memory.subscribe(topics)
    }
}
