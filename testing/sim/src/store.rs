//! A simulated database: one table that is linearizable for each key, and everything that can go wrong on the way to
//! it.
//!
//! An operation takes effect at one moment between its start and its response. It runs in the world and not in the task
//! that started it: a node that is paused or crashes does not stop what it has sent. A write whose response was lost
//! may take effect minutes later. Its condition is checked at that moment.

mod disk;
mod driver;
mod faults;
mod old_primary;
mod table;
mod watch;

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use tenure_store::{
    CallLimits, Capabilities, Change, Cursor, Event, Expected, Found, Key, KeyWrite, Listed, Page,
    Position, Prefix, Reads, Store, StoreError, Survives, Topic, VALUE_BYTES_MAX, WatchError,
    Written,
};
use tokio::sync::{Notify, broadcast, oneshot};

pub use disk::{DRIVER_BUGS, DriverBug};
pub use faults::Faults;
pub(crate) use old_primary::OldPrimary;
pub use table::Commit;

use crate::wire::Wires;
use crate::world::World;
use disk::Disk;
use driver::Driver;
use faults::{ReadOutcome, WriteOutcome};
use table::Table;

/// Messages a slow subscriber may be behind.
const MESSAGES_MAX: usize = 1_024;

/// The database, and the driver of one process. Clones share both.
#[derive(Clone)]
pub struct SimStore(Arc<Inner>, Arc<Driver>);

struct Inner {
    world: World,
    wires: Arc<Wires>,
    table: Arc<Mutex<Table>>,
    /// The drivers of all processes.
    drivers: Mutex<Vec<Weak<Driver>>>,
    disk: Mutex<Disk>,
    faults: Mutex<Faults>,
    /// If not, the position or order of a change says nothing about other keys.
    shows_all_changes: bool,
    /// Not a watch channel, because that wakes its receivers in a random order of its own.
    news: Notify,
    messages: broadcast::Sender<(Topic, Bytes)>,
    /// Gets every commit at the moment it is durable, in order.
    witness: Box<dyn Fn(&Commit) + Send + Sync>,
}

impl SimStore {
    /// An empty database that reports every commit to `witness`.
    pub fn new(
        world: World,
        faults: Faults,
        witness: impl Fn(&Commit) + Send + Sync + 'static,
    ) -> Self {
        let table = Arc::new(Mutex::new(Table::new(faults.counts_per_key)));
        Self::with_new_driver(Arc::new(Inner {
            wires: Wires::new(world.clone()),
            world,
            table,
            drivers: Mutex::default(),
            disk: Mutex::default(),
            shows_all_changes: faults.swallowed == 0,
            faults: Mutex::new(faults),
            news: Notify::new(),
            messages: broadcast::Sender::new(MESSAGES_MAX),
            witness: Box::new(witness),
        }))
    }

    /// The same database for another process.
    pub fn connect(&self) -> Self {
        Self::with_new_driver(self.0.clone())
    }

    /// The connections of all processes.
    pub(crate) fn wires(&self) -> &Wires {
        &self.0.wires
    }

    /// Replaces the faults. Operations in progress keep theirs.
    pub fn set_faults(&self, faults: Faults) {
        *self.0.faults.lock() = faults;
    }

    /// Makes the database unreachable until this true time.
    pub fn fail_until(&self, until: u64) {
        self.0.faults.lock().out_until = until;
    }

    /// Lets a replica take over that lacks the writes of the last `lag`.
    pub fn fail_over(&self, lag: Duration) {
        self.fail_over_shard(lag, |_| true);
    }

    /// The same for only some keys, as in a Redis Cluster.
    pub(crate) fn fail_over_shard(&self, lag: Duration, is_hit: impl Fn(&Key) -> bool) {
        let lag = u64::try_from(lag.as_micros()).expect("a span of a run");
        let now = self.0.world.now();
        self.0.table.lock().fail_over(now.saturating_sub(lag), is_hit);
        self.0.news.notify_waiters();
    }

    /// Deletes a record behind the back of the driver, so that no watch reports it.
    pub fn lose(&self, key: &str) {
        self.0.table.lock().lose(key, self.0.world.now());
    }

    /// The key and the revision of each current row.
    pub fn versions(&self) -> Vec<(String, u64)> {
        self.0.table.lock().versions()
    }

    /// The current rows, for checks at the end.
    pub fn rows(&self) -> Vec<(Key, Bytes)> {
        self.0.table.lock().all()
    }

    /// The driver has a pool if the database resembles those with SQL.
    fn with_new_driver(inner: Arc<Inner>) -> Self {
        let has_pool = inner.faults.lock().counts_per_key;
        let driver = Arc::new(Driver::new(inner.world.clone(), inner.wires.clone(), has_pool));
        inner.drivers.lock().push(Arc::downgrade(&driver));
        SimStore(inner, driver)
    }

    fn faults(&self) -> Faults {
        self.0.faults.lock().clone()
    }

    /// That of the primary which this driver reaches.
    fn table(&self) -> Arc<Mutex<Table>> {
        self.1.old_primary.lock().clone().unwrap_or_else(|| self.0.table.clone())
    }

    /// A call has reached the database. A lower floor than the driver knows is that of a former primary.
    fn notice_failover(&self) {
        let (table, mut noticed) = (self.table(), self.1.noticed_floor.lock());
        if table.lock().failover_floor < *noticed {
            self.0.world.count("former primaries met");
            table.lock().raise_floor_above(*noticed);
            self.0.news.notify_waiters();
        }
        *noticed = table.lock().failover_floor;
    }

    fn commit(&self, write: &KeyWrite) -> Written {
        let KeyWrite { key, value, expected, floor } = write;
        self.notice_failover();
        if floor.is_some_and(|floor| floor < self.failover_floor(key)) {
            return Written::Conflict;
        }
        let now = self.0.world.now();
        let committed = self.table().lock().write(key, value.as_ref(), *expected, now);
        let Some(commit) = committed else {
            self.0.world.count("conflicts");
            return Written::Conflict;
        };
        self.0.world.count("writes");
        let written = Written::At(commit.revision);
        if self.faults().sync.is_zero() {
            (self.0.witness)(&commit);
        } else {
            self.0.disk.lock().unsynced.push_back(commit);
        }
        self.0.news.notify_waiters();
        written
    }

    /// A conflict does not wait for the sync of the write that has caused it.
    async fn commit_all(&self, writes: &[KeyWrite]) -> Result<Vec<Written>, StoreError> {
        let written = Vec::from_iter(writes.iter().map(|write| self.commit(write)));
        if written.iter().all(|it| *it == Written::Conflict) || self.sync().await {
            return Ok(written);
        }
        Err(StoreError::Unknown("it has crashed".to_owned()))
    }

    /// Checks the keys of a batch, and replaces those that it skips by `None`.
    fn skip_some<T: Clone>(&self, batch: &[T], key: impl Fn(&T) -> &Key) -> Vec<Option<T>> {
        let faults = self.faults();
        let keys: BTreeSet<_> = batch.iter().map(key).collect();
        assert!(keys.len() == batch.len() && keys.len() <= faults.batch_keys_max, "{keys:?}");
        let is_kept = || !self.0.world.with_rng(|rng| rng.chance(faults.skipped));
        batch.iter().map(|request| is_kept().then(|| request.clone())).collect()
    }

    async fn send(&self, writes: Vec<KeyWrite>) -> Result<Vec<Written>, StoreError> {
        let (sender, receiver) = oneshot::channel();
        let call = async {
            self.0.world.spawn(self.clone().write(writes, sender));
            receiver.await.ok()
        };
        let response = self.1.call(call).await.flatten();
        response.unwrap_or_else(|| Err(StoreError::Unknown("no response".to_owned())))
    }

    /// The writes of one call, executed by the world.
    async fn write(
        self,
        writes: Vec<KeyWrite>,
        answer: oneshot::Sender<Result<Vec<Written>, StoreError>>,
    ) {
        let world = &self.0.world;
        let faults = self.faults();
        let now = world.now();
        match world.with_rng(|rng| WriteOutcome::draw(rng, &faults, now)) {
            WriteOutcome::Done { before, after } => {
                world.sleep(before).await;
                let written = self.commit_all(&writes).await;
                world.sleep(after).await;
                // The caller may be gone.
                let _ = answer.send(written);
            }
            WriteOutcome::Unavailable { after } => {
                world.sleep(after).await;
                world.count("writes unavailable");
                let _ = answer.send(Err(StoreError::Unavailable("it is down".to_owned())));
            }
            WriteOutcome::Lost { effect, after } => {
                world.count("answers lost");
                let answered = async {
                    world.sleep(after).await;
                    let _ = answer.send(Err(StoreError::Unknown("the answer is lost".to_owned())));
                };
                let takes_effect = async {
                    let Some(span) = effect else { return };
                    world.sleep(span).await;
                    let written = self.commit_all(&writes).await.unwrap_or_default();
                    if span > after && written.iter().any(|it| *it != Written::Conflict) {
                        world.count("late writes");
                    }
                };
                futures::join!(answered, takes_effect);
            }
        }
    }

    /// Executes a read. `look` runs at the moment of its effect, and the driver waits until what it has seen is durable.
    async fn read<T: Send + 'static>(
        &self,
        look: impl FnOnce(&Table, u64) -> T + Send + 'static,
    ) -> Result<T, StoreError> {
        let (sender, receiver) = oneshot::channel();
        let store = self.clone();
        let execute = async move {
            let world = &store.0.world;
            let faults = store.faults();
            let now = world.now();
            let outcome = world.with_rng(|rng| ReadOutcome::draw(rng, &faults, now));
            world.sleep(outcome.before).await;
            let as_of = world.now().saturating_sub(outcome.behind);
            store.notice_failover();
            let seen = look(&store.table().lock(), as_of);
            let skips_sync = faults.driver_bug == Some(DriverBug::ReadsUnsynced);
            let may_return = skips_sync || store.sync().await;
            world.sleep(outcome.after).await;
            let seen = if outcome.fails || !may_return {
                Err(StoreError::Unavailable("it is down".to_owned()))
            } else {
                Ok(seen)
            };
            let _ = sender.send(seen);
        };
        let call = async {
            self.0.world.spawn(execute);
            receiver.await.ok()
        };
        let response = self.1.call(call).await.flatten();
        response.unwrap_or_else(|| Err(StoreError::Unavailable("no response".to_owned())))
    }
}

#[async_trait]
impl Store for SimStore {
    fn capabilities(&self) -> Capabilities {
        let faults = self.faults();
        // As in the SQL databases, which also have no counter for all keys.
        let has_counters = faults.counts_per_key && faults.batch_keys_max > 1;
        Capabilities {
            driver: "simulated",
            native_watch: true,
            native_publish: true,
            total_order: self.0.shows_all_changes,
            reads: if faults.stale_by.is_zero() { Reads::Fresh } else { Reads::MayBeStale },
            survives: Survives::Failover,
            value_bytes_max: VALUE_BYTES_MAX,
            warnings: Vec::new(),
            calls: CallLimits {
                calls_max: faults.calls_max,
                batch_keys_max: faults.batch_keys_max,
                skips_locked_rows: has_counters,
                commits_in_turn: has_counters,
                favours_polling: false,
            },
        }
    }

    async fn check_connections(&self) -> bool {
        self.1.check_connections().await
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        self.0.world.count("reads");
        let key = key.clone();
        self.read(move |table, as_of| table.get(&key, as_of)).await
    }

    fn partition(&self, _: &Key) -> Option<usize> {
        (!self.faults().counts_per_key).then_some(0)
    }

    async fn write_if(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        Ok(self.send(vec![KeyWrite { key: key.clone(), value, expected, floor: None }]).await?[0])
    }

    fn failover_floor(&self, _: &Key) -> u64 {
        *self.1.noticed_floor.lock()
    }

    fn last_loss(&self) -> Option<u64> {
        let faults = self.0.faults.lock();
        let is_hidden = faults.driver_bug == Some(DriverBug::HidesLosses);
        faults.reports_losses.then(|| if is_hidden { 0 } else { *self.1.noticed_floor.lock() })
    }

    async fn write_above(
        &self,
        key: &Key,
        value: Bytes,
        expected: Expected,
        floor: u64,
    ) -> Result<Written, StoreError> {
        let write = KeyWrite { key: key.clone(), value: Some(value), expected, floor: Some(floor) };
        Ok(self.send(vec![write]).await?[0])
    }

    async fn get_batch(&self, keys: &[Key]) -> Result<Vec<Option<Found>>, StoreError> {
        self.0.world.count("batches of reads");
        let keys = self.skip_some(keys, |key| key).into_iter();
        self.read(|table, as_of| keys.map(|key| Some(table.get(&key?, as_of))).collect()).await
    }

    async fn write_batch(&self, writes: &[KeyWrite]) -> Result<Vec<Option<Written>>, StoreError> {
        self.0.world.count("batches of writes");
        let writes = self.skip_some(writes, |write| &write.key);
        let results = self.send(writes.iter().flatten().cloned().collect()).await;
        if results.as_ref().is_err_and(StoreError::is_unknown) {
            self.0.world.count("batches unknown");
        }
        let mut results = results?.into_iter();
        Ok(writes.into_iter().map(|write| write.and_then(|_| results.next())).collect())
    }

    /// The cursor is from before the read, and the two halves of a page are from different moments.
    async fn list(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError> {
        let places = self.reportable_places();
        let cursor = self.table().lock().cursor(places);
        let looked = prefix.clone();
        let (half, after) = (page.limit / 2, page.after);
        let first = self.read(move |table, _| table.page(&looked, after.as_ref(), half)).await?;
        let (mut rows, more) = first;
        let Some((last, _)) = rows.last().filter(|_| more).cloned() else {
            return Ok(Listed { rows, more, cursor });
        };
        let (looked, rest) = (prefix.clone(), page.limit - half);
        let second = self.read(move |table, _| table.page(&looked, Some(&last), rest)).await?;
        rows.extend(second.0);
        Ok(Listed { rows, more: second.1, cursor })
    }

    async fn latest_cursor(&self) -> Result<Option<Cursor>, StoreError> {
        if !self.0.shows_all_changes {
            return Ok(None);
        }
        self.read(|table, _| Some(table.cursor(table.places()))).await
    }

    fn position(&self, cursor: &Cursor) -> Position {
        Position::parse(cursor, ':')
    }

    fn watch(
        &self,
        prefix: Prefix,
        from: Cursor,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        watch::watch(self.clone(), prefix, from)
    }

    async fn publish(&self, topic: &Topic, message: Bytes) -> Result<(), StoreError> {
        let (store, topic) = (self.clone(), topic.clone());
        let faults = self.faults();
        let (lost, delay) = self.0.world.with_rng(|rng| faults::message(rng, &faults));
        self.0.world.spawn(async move {
            store.0.world.sleep(delay).await;
            if !lost {
                // Without a listener the message is lost, which "at most once" allows.
                let _ = store.0.messages.send((topic, message));
            }
        });
        self.0.world.sleep(Duration::from_micros(500)).await;
        Ok(())
    }

    fn subscribe(&self, topics: Vec<Topic>) -> BoxStream<'static, Event> {
        watch::listen(self.0.messages.subscribe(), topics).boxed()
    }
}

#[cfg(test)]
mod tests;
