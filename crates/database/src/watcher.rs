//! Keeps a server's memory up to date with what all processes write to the database.
//!
//! A server must notice that another one has granted a lock to its waiter, and must end grants whose server has
//! crashed. It uses list-and-watch, like an informer of Kubernetes: it takes a *cursor* (a position in the database's
//! changes), lists all records, and follows the changes after that cursor. Each record goes to the cache of locks,
//! sessions or table rows. Each change after the list also goes to the *feed*, which clients read.
//!
//! The cursor is taken before the list, so no write falls between the two, but one can arrive twice or out of order. If
//! the watch reports revision 43 of a lock, and the list then returns 42, the cache keeps 43. The invariant is that all
//! writes up to the cursor in `progress` have been observed. A caller that needs current data waits for that cursor to
//! advance (`watch_progress.rs`).
//!
//! A database keeps only its recent changes. If the watch has missed some, a *resync* follows: `progress` becomes
//! `None`, all records are listed again, and the feed restarts, which tells its readers of the gap. A list shows no
//! deletions, so known locks that it lacks are read again one by one.
//!
//! A program without a server (`Scope::Own`) does none of this. Each of its subscriptions has a watch of its own.

mod catch_up;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use tenure_core::{
    Action, Change, Revision as ChangeRevision, SessionFilter, SessionId, SubmitError,
};
use tenure_store::{
    Change as Row, Cursor, Expected, Found, Key, Page, Prefix, Revision, StoreError, WatchDelay,
    WatchError,
};

use crate::context::{Context, REQUEST_TIMEOUT, read_error, unreadable_record};
use crate::dispatcher::Flow;
use crate::error::CallError;
use crate::feed::{DirectReader, Event, Feed, Subscription};
use crate::injected_bug::InjectedBug;
use crate::locks::Locks;
use crate::locks::stored::page::PAGES;
use crate::locks::stored::record::{LOCKS, lock_changes, lock_of};
use crate::meta::{META, meta_key};
use crate::options::{Observer, Scope};
use crate::registry::REGISTRY;
use crate::rows::Rows;
use crate::rows::record::change_of;
use crate::sessions::Sessions;
use crate::sessions::record::{SESSIONS, SessionRecord, session_of};
use crate::single_flight::SingleFlight;
use crate::watch_progress::{Progress, RETRY_DELAY, TEST_RECORD, WatchProgress};
use crate::yields::YIELDS;

/// Records read at once.
const PAGE_RECORDS_MAX: usize = 500;

/// How often the availability of an idle database is checked.
const PING_INTERVAL: Duration = Duration::from_secs(2);

/// How much later than others the reader of one session's changes may get them. Most changes of a program without a
/// server are its own, and its writes must not compete with a read after each of them.
const SESSION_CHANGES_DELAY: Duration = Duration::from_millis(20);

/// Observes all records and passes changes on to the caches, the feed and the observer.
pub(crate) struct Watcher {
    context: Arc<Context>,
    sessions: Arc<Sessions>,
    rows: Arc<Rows>,
    locks: Arc<Locks>,
    feed: Arc<Feed>,
    observer: Option<Observer>,
    progress: Arc<WatchProgress>,
    lock_list: SingleFlight<Result<(), SubmitError>>,
}

type Changes = BoxStream<'static, Result<Row, WatchError>>;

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
        Watcher {
            progress: locks.watch_progress.clone(),
            context,
            sessions,
            rows,
            locks,
            feed,
            observer,
            lock_list: SingleFlight::new(),
        }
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
            let delay = session.map(|filter| self.delay_of(filter)).unwrap_or_default();
            return feed.subscribe_directly(&self.context, self.direct(after, delay), session);
        }
        if let Some(filter) = session {
            return feed.subscribe_session(filter, &after);
        }
        feed.subscribe(&after).unwrap_or_else(|| {
            let skips = self.context.has(InjectedBug::SkipsAfterReconnect);
            let (watcher, from) = (self.clone(), if skips { feed.end() } else { after });
            feed.replay(&self.context, from, move |from| {
                watcher.direct(from, WatchDelay::default())
            })
        })
    }

    /// For the changes of one session in a program without a server.
    fn delay_of(&self, session: SessionFilter) -> WatchDelay {
        let locks = self.locks.clone();
        let is_urgent = move |key: &Key| {
            session_of(key) == Some(session.id)
                || lock_of(key).is_some_and(|name| locks.known_entry(&name).is_some())
                || key.as_str().starts_with(YIELDS)
        };
        let time = if session.with_waits { Duration::ZERO } else { SESSION_CHANGES_DELAY };
        WatchDelay { time, is_urgent: Some(Arc::new(is_urgent)) }
    }

    /// Reads the records whose keys begin with `prefix`.
    pub(crate) async fn read_prefix(self: &Arc<Self>, prefix: &str) -> Result<(), SubmitError> {
        // No key begins with an invalid prefix.
        let Ok(prefix) = Prefix::new(prefix) else { return Ok(()) };
        self.read_records(Flow::SCAN, &prefix).await.map(drop).map_err(read_error)
    }

    /// Lists the records with this prefix into the caches. Returns the revision of `TEST_RECORD`, if it is among them.
    async fn read_records(&self, flow: Flow, prefix: &Prefix) -> Result<Option<u64>, CallError> {
        let (flows, mut after, mut test_revision) = (&flow.into(), None, None);
        loop {
            let page = Page { after: after.take(), limit: PAGE_RECORDS_MAX };
            let listed = self.context.list(flows, prefix, page).await?;
            after = listed.rows.last().map(|(key, _)| key.clone());
            for (key, row) in listed.rows {
                if key.as_str() == TEST_RECORD {
                    test_revision = Some(row.revision.order());
                }
                self.observe_record(&key, Some(row.value), row.revision).await;
            }
            if !listed.more {
                return Ok(test_revision);
            }
            tokio::task::yield_now().await;
        }
    }

    /// Reads all records, and returns the changes from there on. The watch runs during the list: a database may keep too few
    /// changes of a busy lock to report them afterwards.
    pub(crate) async fn read_everything(&self) -> Result<Changes, CallError> {
        loop {
            let cursor = self.current_cursor().await?;
            let mut changes = self.context.store.watch(everything(), cursor.clone());
            let (mut progress, all) = (Progress { cursor, test_revision: None }, everything());
            self.rows.index.begin_recount();
            self.locks.begin_resync();
            let list = self.read_records(Flow::RESYNC, &all).boxed().shared();
            let watch = async {
                let mut during_list = changes.by_ref().take_until(list.clone());
                while let Some(Ok(row)) = during_list.next().await {
                    self.observe_change(&row).await;
                    progress.advance(row);
                }
                // False: the watch failed before the list ended, so changes may be missing.
                during_list.take_result().is_some()
            };
            let (test_revision, is_complete) = join(list.clone(), watch).await;
            progress.test_revision = progress.test_revision.max(test_revision?);
            if is_complete {
                self.rows.index.end_recount();
                self.progress.current.send_replace(Some(progress));
                return Ok(changes);
            }
            self.report_gap().await;
        }
    }

    /// Lets the feed begin after the last observed change.
    pub(crate) fn restart_feed(&self) {
        if let Some(progress) = &*self.progress.current.borrow() {
            self.feed.restart(progress.cursor.clone(), self.context.wall());
        }
    }

    /// Observes all changes. Never returns.
    pub(crate) async fn watch_everything(self: Arc<Self>, mut rows: Changes) {
        loop {
            while let Some(Ok(row)) = rows.next().await {
                let changes = self.observe_change(&row).await;
                self.feed.push(row.cursor.clone(), changes, self.context.wall());
                self.progress.current.send_modify(|it| {
                    if let Some(progress) = it {
                        progress.advance(row)
                    }
                });
            }
            self.report_gap().await;
            rows = loop {
                match self.read_everything().await {
                    Ok(rows) => break rows,
                    Err(_) => self.context.sleep(self.context.jitter(RETRY_DELAY)).await,
                }
            };
            if !self.context.has(InjectedBug::HidesGaps) {
                self.restart_feed();
            }
            self.locks.end_resync().await;
        }
    }

    async fn report_gap(&self) {
        self.progress.current.send_replace(None);
        tracing::warn!(
            event = "watch_resync",
            "this server has missed changes in the database, and reads all records again to \
             catch up"
        );
        // A database that always reports missing changes must not be read without a pause.
        self.context.sleep(self.context.jitter(RETRY_DELAY)).await;
    }

    async fn observe_change(&self, row: &Row) -> Vec<Change> {
        let changes = self.changes_of(row);
        for change in &changes {
            self.sessions.note_lost_grant(change);
        }
        if let Some(observer) = &self.observer
            && !changes.is_empty()
        {
            observer(&changes);
        }
        self.observe_record(&row.key, row.value.clone(), row.revision).await;
        changes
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

    /// Passes a record to the cache that it belongs to.
    pub(crate) async fn observe_record(&self, key: &Key, value: Option<Bytes>, revision: Revision) {
        if value.is_none() {
            self.context.maintenance.cancel_deletion(key.clone(), revision.order());
        }
        if let Some(name) = lock_of(key) {
            self.locks.observe_record(&name, value, revision).await;
        } else if key.as_str().starts_with(PAGES) {
            match value {
                Some(_) => self.context.schedule_page_check(key),
                None => self.context.maintenance.pages.set_subject(key.clone(), None),
            }
        } else if key.as_str().starts_with(YIELDS) {
            self.locks.yield_requests.observe(key, value.map(|_| revision));
        } else if key.as_str().starts_with(SESSIONS)
            && let Some(id) = session_of(key)
        {
            match value.as_deref().map(SessionRecord::decode) {
                Some(Ok(record)) => self.sessions.observe(id, revision, record),
                Some(Err(error)) => drop(unreadable_record(error.at(key))),
                None => self.observe_deleted_session(id),
            }
        } else if let Some(value) = value {
            match key.as_str() {
                META => self.context.observe_meta(&value),
                REGISTRY => self.context.pause.registry_due.notify_one(),
                _ => self.rows.observe_row(key, &value, revision),
            }
        } else {
            self.rows.index.forget_tombstone(key, revision);
        }
    }

    fn observe_deleted_session(&self, id: SessionId) {
        self.sessions.observe_absent(id);
        // A program without a server deletes old sessions by their date. If its clock is wrong, the session can still
        // have locks or rows, which must be removed now.
        let has_locks = !self.locks.index.lock().locks_of_session(id).is_empty();
        if has_locks || self.rows.count_of(id) > 0 {
            self.sessions.check_later(&[id].into());
        }
    }

    fn is_release_in_own_session(&self, change: &Change) -> bool {
        let Change::Lock(change) = change else { return false };
        change.action == Action::Released
            && change.session.is_some_and(|id| self.sessions.known(id).is_some())
    }

    /// The changes after a cursor, read from the database. After missing changes the stream continues from the
    /// current state.
    fn direct(self: &Arc<Self>, from: Cursor, delay: WatchDelay) -> DirectReader {
        let rows = self.context.store.watch_with_delay(everything(), from.clone(), delay.clone());
        let reading = (self.clone(), rows, delay);
        let is_own = self.context.scope == Scope::Own;
        let events = stream::unfold(reading, move |(watcher, mut rows, delay)| async move {
            match rows.next().await {
                Some(Ok(row)) => {
                    let changes = watcher.changes_of(&row);
                    // A busy record soon forgets a release, which the session's next comparison needs to know.
                    let is_release = |change| watcher.is_release_in_own_session(change);
                    let is_yield_request = row.key.as_str().starts_with(YIELDS);
                    if is_own && (changes.iter().any(is_release) || is_yield_request) {
                        watcher.observe_record(&row.key, row.value, row.revision).await;
                    }
                    let changes = changes.into_iter().map(|it| (row.cursor.clone(), it)).collect();
                    Some(((Event::Changes(changes), row.cursor), (watcher, rows, delay)))
                }
                Some(Err(WatchError::Resync)) | None => {
                    let cursor = watcher.wait_for_cursor().await;
                    if is_own {
                        watcher.locks.reread_known();
                    }
                    let store = &watcher.context.store;
                    let rows = store.watch_with_delay(everything(), cursor.clone(), delay.clone());
                    Some(((Event::Resync(cursor.clone()), cursor), (watcher, rows, delay)))
                }
            }
        });
        DirectReader { events: events.boxed(), at: from }
    }

    /// The cursor after the latest change in the database.
    pub(crate) async fn current_cursor(&self) -> Result<Cursor, CallError> {
        // Only the cursor is needed. Use a prefix without keys, because some drivers visit all keys despite the limit.
        let unused = Prefix::new("unused/").expect("a word is a prefix");
        let page = Page { after: None, limit: 1 };
        Ok(self.context.list(&Flow::SCAN.into(), &unused, page).await?.cursor)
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
        let flows = &Flow::HEALTH.into();
        loop {
            let pause = if self.context.health.is_silent() { RETRY_DELAY } else { PING_INTERVAL };
            self.context.sleep(self.context.jitter(pause)).await;
            // `get` updates the health status, so its result is not needed here.
            let key = meta_key();
            let mut response = std::pin::pin!(self.context.get(flows, &key));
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
                && let Err(CallError::Store(StoreError::Refused(_))) =
                    self.write_test_record().await
            {
                self.context.health.report_refusing();
            }
        }
    }

    /// Creates a record, as a new lock would. The record of the last test is deleted first.
    async fn write_test_record(&self) -> Result<(), CallError> {
        let flows = &Flow::HEALTH.into();
        let key = &Key::new(TEST_RECORD).expect("a word is a key");
        if let Found::Row(last) = self.context.get(flows, key).await? {
            self.context.write_once(flows, key, None, Expected::Revision(last.revision)).await?;
        }
        let value = Bytes::from_static(TEST_RECORD.as_bytes());
        self.context.write_once(flows, key, Some(value), Expected::Absent).await.map(drop)
    }
}
