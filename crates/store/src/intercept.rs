//! The one wrapper of a store.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;

use crate::capabilities::Capabilities;
use crate::cursor::Cursor;
use crate::error::{StoreError, WatchError};
use crate::key::{Key, Prefix, Topic};
use crate::position::Position;
use crate::revision::{Expected, Revision};
use crate::store::{Change, Event, Found, KeyWrite, Listed, Page, Store, WatchDelay, Written};

/// Returns a store that passes each call to `store`, by way of `interceptor`.
///
/// Use this instead of implementing [`Store`] for a wrapper: the trait has default methods, so a wrapper that forgets
/// one still compiles, and hides the driver's version of it.
pub fn intercept(store: Arc<dyn Store>, interceptor: Arc<impl Interceptor>) -> Arc<dyn Store> {
    Arc::new(Intercepted { store, interceptor })
}

/// A call of a store, as an [`Interceptor`] sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request<'a> {
    /// [`Store::get`] or [`Store::confirm`].
    Get(&'a Key),
    /// [`Store::write_if`] or [`Store::write_above`].
    Write {
        /// The key.
        key: &'a Key,
        /// The new value; `None` deletes the key.
        value: Option<&'a Bytes>,
        /// The floor, if the call is [`Store::write_above`].
        floor: Option<u64>,
    },
    /// [`Store::list`], or [`Store::latest_cursor`] with the empty prefix.
    List(&'a Prefix),
    /// [`Store::watch`] or [`Store::watch_with_delay`].
    Watch(&'a Prefix),
    /// [`Store::publish`].
    Publish(&'a Topic),
    /// [`Store::subscribe`].
    Subscribe(&'a [Topic]),
}

impl<'a> From<&'a KeyWrite> for Request<'a> {
    fn from(write: &'a KeyWrite) -> Self {
        Request::Write { key: &write.key, value: write.value.as_ref(), floor: write.floor }
    }
}

/// Checks, counts, measures, delays or fails the requests of a store. See [`intercept()`].
pub trait Interceptor: Send + Sync + 'static {
    /// Is called before each request, including those that return a stream.
    fn inspect(&self, request: Request<'_>) {
        let _ = request;
    }

    /// Whether the store keeps its batches. Then [`inspect`](Self::inspect) gets each request of a batch, but
    /// [`execute`](Self::execute) only the first, which stands for all.
    fn allows_batches(&self) -> bool {
        false
    }

    /// Executes a request that has one response. Each call of `send` passes the request to the store.
    fn execute<T: Send, F: Future<Output = Result<T, StoreError>> + Send>(
        &self,
        request: Request<'_>,
        send: impl Fn() -> F + Send,
    ) -> impl Future<Output = Result<T, StoreError>> + Send {
        let _ = request;
        send()
    }
}

struct Intercepted<I> {
    store: Arc<dyn Store>,
    interceptor: Arc<I>,
}

#[async_trait]
#[deny(clippy::missing_trait_methods)]
impl<I: Interceptor> Store for Intercepted<I> {
    fn capabilities(&self) -> Capabilities {
        let mut capabilities = self.store.capabilities();
        if !self.interceptor.allows_batches() {
            capabilities.calls = capabilities.calls.without_batches();
        }
        capabilities
    }

    async fn upgrade_layout(&self) -> Result<(), StoreError> {
        self.store.upgrade_layout().await
    }

    async fn check_connections(&self) -> bool {
        self.store.check_connections().await
    }

    async fn compact_history(&self) -> Result<(), StoreError> {
        self.store.compact_history().await
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        let request = Request::Get(key);
        self.interceptor.inspect(request);
        self.interceptor.execute(request, || self.store.get(key)).await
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
        let request = Request::Write { key, value: value.as_ref(), floor: None };
        self.interceptor.inspect(request);
        let send = || self.store.write_if(key, value.clone(), expected);
        self.interceptor.execute(request, send).await
    }

    fn is_confirmed(&self, key: &Key, revision: Revision) -> bool {
        self.store.is_confirmed(key, revision)
    }

    async fn confirm(&self, key: &Key, revision: Revision) -> Result<bool, StoreError> {
        let request = Request::Get(key);
        self.interceptor.inspect(request);
        self.interceptor.execute(request, || self.store.confirm(key, revision)).await
    }

    fn announce_writes(&self) {
        self.store.announce_writes();
    }

    fn failover_floor(&self, key: &Key) -> u64 {
        self.store.failover_floor(key)
    }

    fn has_failed_over_since(&self, key: &Key, revision: u64) -> bool {
        self.store.has_failed_over_since(key, revision)
    }

    fn last_loss(&self) -> Option<u64> {
        self.store.last_loss()
    }

    async fn find_last_loss(&self) -> Result<(), StoreError> {
        self.store.find_last_loss().await
    }

    async fn write_above(
        &self,
        key: &Key,
        value: Bytes,
        expected: Expected,
        floor: u64,
    ) -> Result<Written, StoreError> {
        let request = Request::Write { key, value: Some(&value), floor: Some(floor) };
        self.interceptor.inspect(request);
        let send = || self.store.write_above(key, value.clone(), expected, floor);
        self.interceptor.execute(request, send).await
    }

    async fn get_batch(&self, keys: &[Key]) -> Result<Vec<Option<Found>>, StoreError> {
        let Some(first) = keys.first().filter(|_| self.interceptor.allows_batches()) else {
            return Ok(vec![None; keys.len()]);
        };
        keys.iter().for_each(|key| self.interceptor.inspect(Request::Get(key)));
        self.interceptor.execute(Request::Get(first), || self.store.get_batch(keys)).await
    }

    async fn write_batch(&self, writes: &[KeyWrite]) -> Result<Vec<Option<Written>>, StoreError> {
        let Some(first) = writes.first().filter(|_| self.interceptor.allows_batches()) else {
            return Ok(vec![None; writes.len()]);
        };
        writes.iter().for_each(|write| self.interceptor.inspect(write.into()));
        self.interceptor.execute(first.into(), || self.store.write_batch(writes)).await
    }

    async fn list(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError> {
        let request = Request::List(prefix);
        self.interceptor.inspect(request);
        self.interceptor.execute(request, || self.store.list(prefix, page.clone())).await
    }

    async fn latest_cursor(&self) -> Result<Option<Cursor>, StoreError> {
        let everything = Prefix::new("").expect("the empty prefix is one");
        let request = Request::List(&everything);
        self.interceptor.inspect(request);
        self.interceptor.execute(request, || self.store.latest_cursor()).await
    }

    fn position(&self, cursor: &Cursor) -> Position {
        self.store.position(cursor)
    }

    fn watch(
        &self,
        prefix: Prefix,
        from: Cursor,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        self.interceptor.inspect(Request::Watch(&prefix));
        self.store.watch(prefix, from)
    }

    fn watch_with_delay(
        &self,
        prefix: Prefix,
        from: Cursor,
        delay: WatchDelay,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        self.interceptor.inspect(Request::Watch(&prefix));
        self.store.watch_with_delay(prefix, from, delay)
    }

    async fn publish(&self, topic: &Topic, message: Bytes) -> Result<(), StoreError> {
        let request = Request::Publish(topic);
        self.interceptor.inspect(request);
        self.interceptor.execute(request, || self.store.publish(topic, message.clone())).await
    }

    fn subscribe(&self, topics: Vec<Topic>) -> BoxStream<'static, Event> {
        self.interceptor.inspect(Request::Subscribe(&topics));
        self.store.subscribe(topics)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use parking_lot::Mutex;

    use super::*;

    /// A driver with its own versions of the methods that have a default. It records their arguments.
    #[derive(Default)]
    struct Driver {
        floor: Mutex<Option<u64>>,
        delay: Mutex<Option<Duration>>,
    }

    type Changes = BoxStream<'static, Result<Change, WatchError>>;

    #[async_trait]
    impl Store for Driver {
        async fn write_above(
            &self,
            _: &Key,
            _: Bytes,
            _: Expected,
            floor: u64,
        ) -> Result<Written, StoreError> {
            *self.floor.lock() = Some(floor);
            Ok(Written::Conflict)
        }

        fn watch_with_delay(&self, _: Prefix, _: Cursor, delay: WatchDelay) -> Changes {
            *self.delay.lock() = Some(delay.time);
            Box::pin(futures::stream::empty())
        }

        fn capabilities(&self) -> Capabilities {
            unimplemented!()
        }

        async fn get(&self, _: &Key) -> Result<Found, StoreError> {
            unimplemented!()
        }

        async fn write_if(
            &self,
            _: &Key,
            _: Option<Bytes>,
            _: Expected,
        ) -> Result<Written, StoreError> {
            unimplemented!()
        }

        async fn list(&self, _: &Prefix, _: Page) -> Result<Listed, StoreError> {
            unimplemented!()
        }

        fn watch(&self, _: Prefix, _: Cursor) -> Changes {
            unimplemented!()
        }

        async fn publish(&self, _: &Topic, _: Bytes) -> Result<(), StoreError> {
            unimplemented!()
        }

        fn subscribe(&self, _: Vec<Topic>) -> BoxStream<'static, Event> {
            unimplemented!()
        }
    }

    struct Transparent;

    impl Interceptor for Transparent {}

    #[tokio::test]
    async fn methods_with_a_default_reach_the_driver() {
        let driver = Arc::new(Driver::default());
        let store = intercept(driver.clone(), Arc::new(Transparent));
        let time = Duration::from_millis(20);
        let delay = WatchDelay { time, is_urgent: None };
        store
            .write_above(&Key::new("a").unwrap(), Bytes::new(), Expected::Absent, 7)
            .await
            .unwrap();
        drop(store.watch_with_delay(Prefix::new("").unwrap(), Cursor::new("0"), delay));
        assert_eq!((*driver.floor.lock(), *driver.delay.lock()), (Some(7), Some(time)));
    }
}
