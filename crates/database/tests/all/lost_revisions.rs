//! The database goes back to a state before the revision that a write expects.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use tenure_core::{Command, SubmitError};
use tenure_database::Scope;
use tenure_store::{
    Capabilities, Change, Cursor, Event, Expected, Found, Key, Listed, Page, Prefix, Store,
    StoreError, Topic, WatchError, Written,
};

use crate::fixture::*;

/// If it has a replica, it fails over during the next write.
struct ReplicatedStore {
    primary: Mutex<Arc<dyn Store>>,
    replica: Mutex<Option<Arc<dyn Store>>>,
}

impl ReplicatedStore {
    fn primary(&self) -> Arc<dyn Store> {
        self.primary.lock().clone()
    }
}

#[async_trait]
impl Store for ReplicatedStore {
    async fn write_if(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        if let Some(replica) = self.replica.lock().take() {
            *self.primary.lock() = replica;
            return Err(StoreError::Unknown("the connection was closed".into()));
        }
        self.primary().write_if(key, value, expected).await
    }

    fn capabilities(&self) -> Capabilities {
        self.primary().capabilities()
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        self.primary().get(key).await
    }

    async fn list(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError> {
        self.primary().list(prefix, page).await
    }

    fn watch(
        &self,
        prefix: Prefix,
        from: Cursor,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        self.primary().watch(prefix, from)
    }

    async fn publish(&self, topic: &Topic, message: Bytes) -> Result<(), StoreError> {
        self.primary().publish(topic, message).await
    }

    fn subscribe(&self, topics: Vec<Topic>) -> BoxStream<'static, Event> {
        self.primary().subscribe(topics)
    }
}

async fn store_after_cycles(cycles: usize) -> Arc<dyn Store> {
    let store = store();
    let coordinator = coordinator(&store, Scope::Own).await;
    for _ in 0..cycles {
        release(&coordinator, &take(&coordinator, lasting("a", Duration::ZERO)).await).await;
    }
    store
}

#[tokio::test(start_paused = true)]
async fn write_that_can_never_succeed_does_not_block_its_lock() {
    let primary = store_after_cycles(5).await.into();
    let store = Arc::new(ReplicatedStore { primary, replica: Mutex::default() });
    let coordinator = coordinator(&(store.clone() as Arc<dyn Store>), Scope::Own).await;
    let replica = store_after_cycles(1).await;
    take(&coordinator, lasting("a", Duration::ZERO)).await;
    *store.replica.lock() = Some(replica);
    let waiting = coordinator.submit(Command::Acquire(lasting("a", LONG).into())).await;
    assert_eq!(waiting.err(), Some(SubmitError::Unknown));
    take(&coordinator, lasting("a", Duration::ZERO)).await;
}
