//! A store that counts calls and rows, and can pose as another kind of database.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt};
use parking_lot::Mutex;
use tenure_store::{
    Capabilities, Change, Cursor, Event, Expected, Found, Key, Listed, Page, Position, Prefix,
    Store, StoreError, Topic, WatchError, Written,
};
use tokio::sync::watch;

/// Watches do not report this key, like that of another user of an etcd.
pub(crate) const UNREPORTED: &str = "unreported";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cost {
    pub(crate) cursors: usize,
    pub(crate) gets: usize,
    pub(crate) writes: usize,
    pub(crate) lists: usize,
    pub(crate) listed_rows: usize,
}

/// What watches do with their next change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Watches {
    Report,
    Stall,
    Resync,
}

pub(crate) struct CountedStore {
    store: Arc<dyn Store>,
    cost: Mutex<Cost>,
    pub(crate) capabilities: Capabilities,
    pub(crate) watches: watch::Sender<Watches>,
    /// Returned in place of the next latest cursors.
    pub(crate) cursors: Mutex<Vec<Option<Cursor>>>,
}

impl CountedStore {
    pub(crate) fn new(store: &Arc<dyn Store>) -> Self {
        let mut capabilities = store.capabilities();
        capabilities.calls = capabilities.calls.without_batches();
        CountedStore {
            store: store.clone(),
            cost: Mutex::default(),
            capabilities,
            watches: watch::Sender::new(Watches::Report),
            cursors: Mutex::default(),
        }
    }

    /// The cost since the last call.
    pub(crate) fn take_cost(&self) -> Cost {
        std::mem::take(&mut self.cost.lock())
    }
}

#[async_trait]
impl Store for CountedStore {
    fn capabilities(&self) -> Capabilities {
        self.capabilities.clone()
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        // Without the periodic health check.
        self.cost.lock().gets += usize::from(key.as_str() != "meta");
        self.store.get(key).await
    }

    fn partition(&self, key: &Key) -> Option<usize> {
        self.store.partition(key)
    }

    async fn write_if(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        self.cost.lock().writes += 1;
        self.store.write_if(key, value, expected).await
    }

    async fn list(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError> {
        let listed = self.store.list(prefix, page).await?;
        let mut cost = self.cost.lock();
        cost.lists += 1;
        cost.listed_rows += listed.rows.len();
        Ok(listed)
    }

    async fn latest_cursor(&self) -> Result<Option<Cursor>, StoreError> {
        self.cost.lock().cursors += 1;
        let current = self.store.latest_cursor().await;
        self.cursors.lock().pop().map_or(current, Ok)
    }

    fn position(&self, cursor: &Cursor) -> Position {
        self.store.position(cursor)
    }

    fn watch(
        &self,
        prefix: Prefix,
        from: Cursor,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        let watches = self.watches.clone();
        let filter = move |change: Change| {
            let watches = watches.clone();
            async move {
                drop(watches.subscribe().wait_for(|it| *it != Watches::Stall).await);
                match watches.send_replace(Watches::Report) {
                    Watches::Resync => Err(WatchError::Resync),
                    _ => Ok((change.key.as_str() != UNREPORTED).then_some(change)),
                }
            }
        };
        self.store.watch(prefix, from).try_filter_map(filter).boxed()
    }

    async fn publish(&self, topic: &Topic, message: Bytes) -> Result<(), StoreError> {
        self.store.publish(topic, message).await
    }

    fn subscribe(&self, topics: Vec<Topic>) -> BoxStream<'static, Event> {
        self.store.subscribe(topics)
    }
}
