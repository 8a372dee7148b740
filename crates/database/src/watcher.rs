//! Observes the changes that others write to the database.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream;
use tenure_core::{Change, Revision as ChangeRevision, SessionFilter, SubmitError};
use tenure_store::{
    Change as Row, Cursor, Expected, Found, Key, Page, Prefix, Revision, StoreError, WatchError,
    Written,
};
use tokio::sync::Mutex;

use crate::conditional_write::ConditionalWrite;
use crate::context::{Context, REQUEST_TIMEOUT, read_error, unreadable_record};
use crate::feed::{DirectReader, Event, Feed, Subscription};
use crate::injected_bug::InjectedBug;
use crate::locks::Locks;
use crate::locks::record::{LOCKS, lock_changes, lock_of};
use crate::meta::{META, meta_key};
use crate::options::{Observer, Scope};
use crate::rows::Rows;
use crate::rows::record::change_of;
use crate::scheduler::Lane;
use crate::sessions::Sessions;
use crate::sessions::record::{SESSIONS, SessionRecord, session_of};

/// The key of the record that shows whether the database accepts writes, and whether a list is current.
const TEST_RECORD: &str = "health";

/// Records read at once.
const PAGE_RECORDS_MAX: usize = 500;

/// How often the availability of an idle database is checked.
const PING_INTERVAL: Duration = Duration::from_secs(2);

/// How much later than others the reader of one session's changes may get them. Most changes of a program without a
/// server are its own, and its writes must not compete with a read after each of them.
const SESSION_CHANGES_DELAY: Duration = Duration::from_millis(20);

/// Delay before a failed request is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Observes all records and passes changes on to the parts, the feed and the observer.
pub(crate) struct Watcher {
    context: Arc<Context>,
    sessions: Arc<Sessions>,
    rows: Arc<Rows>,
    locks: Arc<Locks>,
    feed: Arc<Feed>,
    observer: Option<Observer>,
    scan: SharedScan,
    confirmed_scan: SharedScan,
}

/// Lets calls at the same time share a scan: one request can have hundreds of unknown leases.
struct SharedScan {
    begun: AtomicU64,
    /// The number and the result of the last one that has ended. Locked during a scan.
    last: Mutex<(u64, Result<(), SubmitError>)>,
}

impl SharedScan {
    fn new() -> Self {
        SharedScan { begun: AtomicU64::new(0), last: Mutex::new((0, Ok(()))) }
    }

    /// Returns the result of a scan that began after this call.
    async fn run<T>(
        &self,
        scan: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<(), SubmitError> {
        let begun_before = self.begun.load(Ordering::SeqCst);
        let mut last = self.last.lock().await;
        if last.0 <= begun_before {
            let number = self.begun.fetch_add(1, Ordering::SeqCst) + 1;
            *last = (number, Lane::SCAN.run(scan).await.map(drop).map_err(read_error));
        }
        last.1
    }
}

fn everything() -> Prefix {
    Prefix::new("").expect("the empty prefix is one")
}

impl Watcher {
    pub(crate) fn new(
        context: Arc<Context>,
        sessions: Arc<Sessions>,
        rows: Arc<Rows>,
        locks: Arc<Locks>,
        feed: Arc<Feed>,
        observer: Option<Observer>,
    ) -> Self {
        let (scan, confirmed_scan) = (SharedScan::new(), SharedScan::new());
        Watcher { context, sessions, rows, locks, feed, observer, scan, confirmed_scan }
    }

    /// Subscribes to the changes after a cursor; `None`: from now on.
    pub(crate) fn subscribe(
        self: &Arc<Self>,
        after: Option<Cursor>,
        session: Option<SessionFilter>,
    ) -> Subscription {
        let feed = &self.feed;
        let after = after.unwrap_or_else(|| feed.end());
        if self.context.scope == Scope::Own {
            let can_wait = session.is_some_and(|filter| !filter.with_waits);
            let delay = if can_wait { SESSION_CHANGES_DELAY } else { Duration::ZERO };
            return feed.subscribe_directly(&self.context, self.direct(after, delay), session);
        }
        if let Some(filter) = session {
            return feed.subscribe_session(filter, &after);
        }
        feed.subscribe(&after).unwrap_or_else(|| {
            let skips = self.context.has(InjectedBug::SkipsAfterReconnect);
            let (watcher, from) = (self.clone(), if skips { feed.end() } else { after });
            feed.replay(&self.context, from, move |from| watcher.direct(from, Duration::ZERO))
        })
    }

    /// Observes all that was written before this call, unless the list is stale.
    pub(crate) async fn catch_up(self: &Arc<Self>) -> Result<(), SubmitError> {
        self.scan.run(self.read_everything()).await
    }

    /// Like [`Watcher::catch_up`], but accepts no stale list. That can cost a write.
    pub(crate) async fn catch_up_confirmed(self: &Arc<Self>) -> Result<(), SubmitError> {
        match self.context.reads_may_be_stale {
            true => self.confirmed_scan.run(Box::pin(self.read_after_own_write())).await,
            false => self.catch_up().await,
        }
    }

    /// Writes the test record, and reads all records until the list includes that write.
    async fn read_after_own_write(self: &Arc<Self>) -> Result<(), StoreError> {
        let (started_at, mut written) = (self.context.now(), Written::Conflict);
        while self.context.now().since(started_at) < REQUEST_TIMEOUT {
            if written == Written::Conflict {
                written = self.replace_test_record().await?;
            }
            if let Written::At(own) = written
                && self.read_records().await?.1 >= Some(own.order())
            {
                return Ok(());
            }
            self.context.sleep(self.context.jitter(RETRY_DELAY)).await;
        }
        Err(StoreError::Unavailable("its reads stay stale".into()))
    }

    async fn replace_test_record(&self) -> Result<Written, StoreError> {
        let key = &Key::new(TEST_RECORD).expect("a word is a key");
        let expected = match self.context.get(key).await? {
            Found::Row(last) => Expected::Revision(last.revision),
            Found::Absent { .. } => Expected::Absent,
        };
        let value = Some(Bytes::from_static(TEST_RECORD.as_bytes()));
        self.context.send(&ConditionalWrite { key, value, expected, floor: None }).await
    }

    /// Reads all records. Returns the cursor from which to watch for changes.
    pub(crate) async fn read_everything(self: &Arc<Self>) -> Result<Cursor, StoreError> {
        Ok(self.read_records().await?.0)
    }

    /// Like [`Watcher::read_everything`]; also returns the revision of the test record.
    async fn read_records(self: &Arc<Self>) -> Result<(Cursor, Option<u64>), StoreError> {
        let (mut after, mut first, mut test_revision) = (None, None, None);
        loop {
            let page = Page { after: after.take(), limit: PAGE_RECORDS_MAX };
            let listed = self.context.store.list(&everything(), page).await;
            self.context.note_response(&listed);
            let listed = listed?;
            let cursor = first.get_or_insert(listed.cursor).clone();
            after = listed.rows.last().map(|(key, _)| key.clone());
            for (key, row) in listed.rows {
                if key.as_str() == TEST_RECORD {
                    test_revision = Some(row.revision.order());
                }
                self.observe_record(&key, Some(row.value), row.revision);
            }
            if !listed.more {
                return Ok((cursor, test_revision));
            }
            tokio::task::yield_now().await;
        }
    }

    /// Observes all changes after `from`. Never returns.
    pub(crate) async fn watch_everything(self: Arc<Self>, mut from: Cursor) {
        loop {
            let mut changes = self.context.store.watch(everything(), from.clone());
            while let Some(Ok(row)) = changes.next().await {
                self.observe_change(row);
            }
            tracing::info!(event = "watch_resync", "changes are missing: reading everything again");
            // A database that always reports missing changes must not be read without a pause.
            self.context.sleep(self.context.jitter(RETRY_DELAY)).await;
            from = loop {
                self.rows.index.begin_recount();
                self.locks.begin_resync();
                match self.read_everything().await {
                    Ok(cursor) => break cursor,
                    Err(_) => self.context.sleep(self.context.jitter(RETRY_DELAY)).await,
                }
            };
            self.rows.index.end_recount();
            if !self.context.has(InjectedBug::HidesGaps) {
                self.feed.restart(from.clone(), self.context.wall());
            }
            self.locks.end_resync().await;
        }
    }

    fn observe_change(self: &Arc<Self>, row: Row) {
        let changes = self.changes_of(&row);
        for change in &changes {
            self.sessions.note_lost_grant(change);
        }
        if let Some(observer) = &self.observer
            && !changes.is_empty()
        {
            observer(&changes);
        }
        self.observe_record(&row.key, row.value, row.revision);
        self.feed.push(row.cursor, changes, self.context.wall());
    }

    /// What a write of a record changed.
    fn changes_of(&self, row: &Row) -> Vec<Change> {
        let Some(value) = &row.value else { return vec![] };
        if row.key.as_str().starts_with(LOCKS) {
            let mut changes = lock_changes(value);
            self.locks.add_outer_locks(&mut changes);
            return changes;
        }
        if let Some(change) = change_of(&row.key, value) {
            return vec![Change::Row(change)];
        }
        let ended = session_of(&row.key).zip(SessionRecord::decode(value).ok());
        let ended = ended.and_then(|(id, record)| record.ended.map(|reason| (id, reason)));
        let revision = ChangeRevision(row.revision.order());
        ended
            .map(|(id, reason)| Change::SessionEnded { revision, id, reason })
            .into_iter()
            .collect()
    }

    /// Passes a record to the part that it belongs to.
    pub(crate) fn observe_record(&self, key: &Key, value: Option<Bytes>, revision: Revision) {
        if value.is_none() {
            self.context.backlog.cancel_deletion(key.clone(), revision.order());
        }
        if let Some(name) = lock_of(key) {
            self.locks.observe_record(&name, value, revision);
        } else if key.as_str().starts_with(SESSIONS)
            && let Some(id) = session_of(key)
        {
            match value.as_deref().map(SessionRecord::decode) {
                Some(Ok(record)) => self.sessions.observe(id, revision, record),
                Some(Err(error)) => drop(unreadable_record(error.at(key))),
                None => self.sessions.observe_absent(id),
            }
        } else if let Some(value) = value {
            match key.as_str() {
                META => self.context.observe_meta(&value),
                _ => self.rows.observe_row(key, &value, revision),
            }
        } else {
            self.rows.index.forget_tombstone(key, revision);
        }
    }

    /// The changes after a cursor, read from the database. After missing changes the stream continues from the
    /// current state.
    fn direct(self: &Arc<Self>, from: Cursor, delay: Duration) -> DirectReader {
        let rows = self.context.store.watch_with_delay(everything(), from.clone(), delay);
        let reading = (self.clone(), rows);
        let events = stream::unfold(reading, move |(watcher, mut rows)| async move {
            match rows.next().await {
                Some(Ok(row)) => {
                    let changes = watcher.changes_of(&row).into_iter();
                    let changes = changes.map(|change| (row.cursor.clone(), change)).collect();
                    Some(((Event::Changes(changes), row.cursor), (watcher, rows)))
                }
                Some(Err(WatchError::Resync)) | None => {
                    let cursor = watcher.wait_for_cursor().await;
                    let store = &watcher.context.store;
                    let rows = store.watch_with_delay(everything(), cursor.clone(), delay);
                    Some(((Event::Resync(cursor.clone()), cursor), (watcher, rows)))
                }
            }
        });
        DirectReader { events: events.boxed(), at: from }
    }

    /// The cursor after the latest change in the database.
    pub(crate) async fn current_cursor(&self) -> Result<Cursor, SubmitError> {
        let listed = self.context.store.list(&everything(), Page { after: None, limit: 1 }).await;
        self.context.note_response(&listed);
        Ok(listed.map_err(read_error)?.cursor)
    }

    /// Like [`Watcher::current_cursor`], but retries.
    async fn wait_for_cursor(&self) -> Cursor {
        loop {
            match self.current_cursor().await {
                Ok(cursor) => return cursor,
                Err(_) => self.context.sleep(self.context.jitter(RETRY_DELAY)).await,
            }
        }
    }

    /// Checks regularly whether the database responds and accepts writes. Never returns.
    pub(crate) async fn check_database(self: Arc<Self>) {
        loop {
            self.context.sleep(self.context.jitter(PING_INTERVAL)).await;
            // The result is noted by `get`.
            let key = meta_key();
            let mut response = std::pin::pin!(self.context.get(&key));
            let timed_out = tokio::select! {
                biased;
                _ = &mut response => false,
                () = self.context.sleep(REQUEST_TIMEOUT) => true,
            };
            if timed_out {
                self.context.health.report_timeout();
                drop(response.await);
            }
            if self.context.health.needs_test_write()
                && let Err(StoreError::Refused(_)) = self.write_test_record().await
            {
                self.context.health.report_refusing();
            }
        }
    }

    /// Creates a record, as a new lock would. The record of the last test is deleted first.
    async fn write_test_record(&self) -> Result<(), StoreError> {
        let key = &Key::new(TEST_RECORD).expect("a word is a key");
        let write = |value, expected| ConditionalWrite { key, value, expected, floor: None };
        if let Found::Row(last) = self.context.get(key).await? {
            self.context.send(&write(None, Expected::Revision(last.revision))).await?;
        }
        let value = Bytes::from_static(TEST_RECORD.as_bytes());
        self.context.send(&write(Some(value), Expected::Absent)).await.map(drop)
    }
}
