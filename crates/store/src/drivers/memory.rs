//! A store in the memory of this process, for tests and single programs. It ends with its last handle.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::ops::Bound;
use std::sync::{Arc, LazyLock, Weak};

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use tokio::sync::{broadcast, watch};

use crate::capabilities::{CallLimits, Capabilities, Reads, Survives};
use crate::cursor::Cursor;
use crate::driver_info::DriverInfo;
use crate::error::{StoreError, WatchError};
use crate::key::{Key, Prefix, Topic};
use crate::limits::{MESSAGE_BYTES_MAX, PAGE_ROWS_MAX, VALUE_BYTES_MAX, check_size};
use crate::position::Position;
use crate::revision::{Expected, Revision};
use crate::store::{Change, Event, Found, Listed, Page, Store, Versioned, Written};
use crate::url::{BadUrl, StoreUrl};

/// Changes to keep for watches. Older cursors cause [`WatchError::Resync`].
const CHANGES_MAX: usize = 100_000;
/// Messages that a slow subscriber may lag behind.
const MESSAGES_MAX: usize = 1_024;

/// Facts about the driver.
pub(super) const INFO: DriverInfo = DriverInfo {
    driver: "memory",
    database: "none, this process",
    examples: &["memory:", "memory:name"],
    oldest: "–",
    tested: "–",
    survives: Survives::Nothing,
    efficiency_only: "always: the data ends with the process",
    ..DriverInfo::DEFAULTS
};

/// Stores by name, so that connections to `memory:orders` in one process share a store.
static STORES: LazyLock<Mutex<HashMap<String, Weak<MemoryInner>>>> = LazyLock::new(Mutex::default);

/// An in-memory store. Clones share the data.
#[derive(Clone)]
pub struct Memory(Arc<MemoryInner>);

struct MemoryInner {
    table: Mutex<Table>,
    newest: watch::Sender<u64>,
    messages: broadcast::Sender<(Topic, Bytes)>,
}

#[derive(Default)]
struct Table {
    rows: BTreeMap<Key, Versioned>,
    last: u64,
    /// The oldest changes are removed first, so there is no gap.
    changes: VecDeque<Change>,
}

impl Memory {
    /// A new, separate store.
    pub fn new() -> Self {
        let table = Mutex::default();
        Memory(Arc::new(MemoryInner {
            table,
            newest: watch::Sender::new(0),
            messages: broadcast::Sender::new(MESSAGES_MAX),
        }))
    }

    /// The store of `memory:NAME`, or a new one if there is no name.
    pub(crate) fn of(url: &StoreUrl) -> Result<Self, BadUrl> {
        url.allow_options(&[])?;
        if url.path.is_empty() {
            return Ok(Self::new());
        }
        let mut stores = STORES.lock();
        stores.retain(|_, store| store.strong_count() > 0);
        if let Some(known) = stores.get(&url.path).and_then(Weak::upgrade) {
            return Ok(Memory(known));
        }
        let store = Self::new();
        stores.insert(url.path.clone(), Arc::downgrade(&store.0));
        Ok(store)
    }
}

impl Default for Memory {
    fn default() -> Self {
        Self::new()
    }
}

impl Table {
    fn write(&mut self, key: &Key, value: Option<Bytes>, expected: Expected) -> Written {
        let found = self.rows.get(key).map(|row| row.revision);
        let fits = match expected {
            Expected::Absent => found.is_none(),
            Expected::Revision(revision) => found == Some(revision),
        };
        if !fits {
            return Written::Conflict;
        }
        self.last += 1;
        let revision = Revision::new(self.last);
        match value.clone() {
            Some(value) => drop(self.rows.insert(key.clone(), Versioned { value, revision })),
            None => drop(self.rows.remove(key)),
        }
        self.record(key, value, revision);
        Written::At(revision)
    }

    fn record(&mut self, key: &Key, value: Option<Bytes>, revision: Revision) {
        if self.changes.len() == CHANGES_MAX {
            self.changes.pop_front();
        }
        let (key, cursor) = (key.clone(), cursor(self.last));
        self.changes.push_back(Change { key, value, revision, previous: None, cursor });
    }

    /// The next change with this prefix after a position, and the position after it.
    fn next(&self, prefix: &Prefix, after: u64) -> Result<(Option<Change>, u64), WatchError> {
        let forgotten = self.last - self.changes.len() as u64;
        if after < forgotten || after > self.last {
            return Err(WatchError::Resync);
        }
        let from = usize::try_from(after - forgotten).expect("the stored changes");
        let change = self.changes.range(from..).find(|change| change.key.has(prefix));
        let at = change.map_or(self.last, |change| change.revision.order());
        Ok((change.cloned(), at))
    }
}

fn cursor(at: u64) -> Cursor {
    Cursor::new(at.to_string())
}

#[async_trait]
impl Store for Memory {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            driver: "memory",
            native_watch: true,
            native_publish: true,
            total_order: true,
            reads: Reads::Fresh,
            survives: Survives::Nothing,
            value_bytes_max: VALUE_BYTES_MAX,
            warnings: Vec::new(),
            calls: CallLimits::default(),
        }
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        let table = self.0.table.lock();
        let absent = Found::Absent { floor: table.last };
        Ok(table.rows.get(key).cloned().map_or(absent, Found::Row))
    }

    fn partition(&self, _: &Key) -> Option<usize> {
        Some(0)
    }

    async fn write_if(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        check_size(value.as_ref(), VALUE_BYTES_MAX)?;
        let written = self.0.table.lock().write(key, value, expected);
        if let Written::At(revision) = written {
            self.0.newest.send_replace(revision.order());
        }
        Ok(written)
    }

    async fn list(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError> {
        let limit = page.limit.clamp(1, PAGE_ROWS_MAX);
        let table = self.0.table.lock();
        let from = match &page.after {
            Some(after) if after.as_str() >= prefix.as_str() => Bound::Excluded(after.as_str()),
            _ => Bound::Included(prefix.as_str()),
        };
        let behind = table.rows.range::<str, _>((from, Bound::Unbounded));
        let mut rows: Vec<_> = behind
            .take_while(|(key, _)| key.has(prefix))
            .take(limit + 1)
            .map(|(key, row)| (key.clone(), row.clone()))
            .collect();
        let more = rows.len() > limit;
        rows.truncate(limit);
        Ok(Listed { rows, more, cursor: cursor(table.last) })
    }

    async fn latest_cursor(&self) -> Result<Option<Cursor>, StoreError> {
        Ok(Some(cursor(self.0.table.lock().last)))
    }

    fn position(&self, cursor: &Cursor) -> Position {
        Position::parse(cursor, ':')
    }

    fn watch(
        &self,
        prefix: Prefix,
        from: Cursor,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        let (inner, newest) = (self.0.clone(), self.0.newest.subscribe());
        let at = from.as_str().parse::<u64>().ok();
        let state = Some((inner, newest, prefix, at));
        stream::unfold(state, |state| async {
            let (inner, mut newest, prefix, at) = state?;
            let Some(mut at) = at else { return Some((Err(WatchError::Resync), None)) };
            loop {
                newest.borrow_and_update();
                let next = inner.table.lock().next(&prefix, at);
                match next {
                    Err(resync) => return Some((Err(resync), None)),
                    Ok((Some(change), next)) => {
                        return Some((Ok(change), Some((inner, newest, prefix, Some(next)))));
                    }
                    Ok((None, next)) => at = next,
                }
                newest.changed().await.ok()?;
            }
        })
        .boxed()
    }

    async fn publish(&self, topic: &Topic, message: Bytes) -> Result<(), StoreError> {
        check_size(Some(&message), MESSAGE_BYTES_MAX)?;
        // An error means that there are no subscribers.
        let _ = self.0.messages.send((topic.clone(), message));
        Ok(())
    }

    fn subscribe(&self, topics: Vec<Topic>) -> BoxStream<'static, Event> {
        let messages = self.0.messages.subscribe();
        let received = stream::unfold((messages, topics), |(mut messages, topics)| async {
            loop {
                match messages.recv().await {
                    Ok((topic, message)) if topics.contains(&topic) => {
                        return Some((Event::Message { topic, message }, (messages, topics)));
                    }
                    Ok(_) => {}
                    Err(broadcast::error::RecvError::Lagged(_)) => {
                        return Some((Event::Listening, (messages, topics)));
                    }
                    Err(broadcast::error::RecvError::Closed) => return None,
                }
            }
        });
        stream::once(async { Event::Listening }).chain(received).boxed()
    }
}
