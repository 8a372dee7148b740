//! A database as a backend.

use std::future::pending;
use std::ops::{Bound, Range};
use std::sync::Arc;
use std::time::Duration;

use futures::TryFutureExt;
use futures::future::{BoxFuture, join_all};
use tenure_core::job::{Job, NamedJob};
use tenure_core::{
    Agreement, Answer, Change, Command, FormatVersion, FoundLock, GrantView, Granted, HistoryEntry,
    Holder, HolderWait, KeyName, KeyRecord, LockName, LockView, Occupancy, Page, ReachedLimit,
    Receipt, RequestId, RowName, RowView, RowsPage, RowsView, ScanPart, Search, SessionEnd,
    SessionFilter, SessionHandle, SessionId, SessionReceiver, SessionView, Sort, Statement, Stats,
    SubmitError, TableName, TableView, TablesView, Token, Unready, Usage, WallTime,
};
use tenure_database::Database;

use super::{Backend, BackendFuture, Freshness};
use crate::error::Error;
use crate::feed::{ChangeSource, Cursor, Event, InvalidCursor, OLDEST, Subscription};
use crate::messages::Messages;
use crate::page;
use crate::reply::{self, Reply};
use crate::status::{BackendStatus, Durability};

/// Longest text of a cursor in bytes. A database with an order per partition has a number for each of them in it.
const CURSOR_BYTES_MAX: usize = 8 * 1024;

// Where both have a method of one name, `self.method()` calls that of the type, not that of the trait.
impl Backend for Database {
    fn submit(&self, command: Command) -> BackendFuture<'_, Reply> {
        Box::pin(self.submit(command).map_ok(reply::of_database))
    }

    fn keep_alive_periodically(&self, session: SessionHandle) -> BackendFuture<'_, Reply> {
        Box::pin(self.keep_alive_periodically(session).map_ok(reply::of_database))
    }

    fn for_key(&self, key: &KeyName) -> Option<Arc<dyn Backend>> {
        Some(Arc::new(self.for_key(Some(key.clone()))))
    }

    fn submit_all(&self, commands: Vec<Command>) -> BackendFuture<'_, Vec<Reply>> {
        Box::pin(async move {
            let submitted = commands.into_iter().map(|command| self.submit(command));
            // All of them end, also if one fails: a command that has begun takes effect.
            let replies = join_all(submitted).await.into_iter();
            replies.map(|reply| reply.map(reply::of_database)).collect()
        })
    }

    fn submit_later(&self, command: Command) {
        self.submit_later(command);
    }

    fn has_transactions(&self) -> bool {
        false
    }

    fn releases_undelivered_grants(&self) -> bool {
        true
    }

    fn overdue<'a>(
        &'a self,
        name: &'a LockName,
    ) -> BackendFuture<'a, Option<(Option<Token>, Duration)>> {
        self.overdue(name)
    }

    fn lock<'a>(&'a self, name: &'a LockName) -> BackendFuture<'a, LockView> {
        self.lock(name)
    }

    fn locks<'a>(
        &'a self,
        page: &'a Page<'a>,
        prefixes: &'a [String],
    ) -> BackendFuture<'a, Vec<LockView>> {
        Box::pin(async move {
            let mut pages = Vec::new();
            for prefix in prefixes {
                pages.push(self.locks(&Page { prefix, ..page.clone() }).await?);
            }
            Ok(page::merged(page, pages))
        })
    }

    fn local_locks<'a>(&'a self, page: &'a Page<'a>) -> BackendFuture<'a, Vec<LockView>> {
        self.locks(page)
    }

    fn longest_queues(&self, max: usize) -> BackendFuture<'_, Vec<LockView>> {
        let page = Page { waited: true, sort: Sort::Waiters, ..Page::by_name("", "", max) };
        Box::pin(async move { self.locks(&page).await })
    }

    fn check<'a>(
        &'a self,
        name: &'a LockName,
        token: Token,
    ) -> BackendFuture<'a, (bool, Option<Token>)> {
        self.check(name, token)
    }

    fn find<'a>(
        &'a self,
        by: &'a KeyName,
        name: &'a LockName,
        id: &'a RequestId,
    ) -> BackendFuture<'a, Answer> {
        self.find(by, name, id)
    }

    fn numbered_requests(&self, id: SessionId) -> Result<Vec<(u64, LockName)>, SubmitError> {
        Ok(self.numbered_requests(id))
    }

    fn compare<'a>(&'a self, stated: &'a Statement) -> BackendFuture<'a, Agreement> {
        self.compare(stated)
    }

    fn local_occupancies(
        &self,
        names: &[LockName],
    ) -> Result<(Vec<Occupancy>, Freshness), SubmitError> {
        Ok((names.iter().map(|name| self.observed_occupancy(name)).collect(), Freshness::Local))
    }

    fn occupancies<'a>(
        &'a self,
        names: &'a [LockName],
        _: Freshness,
    ) -> BackendFuture<'a, (Vec<Occupancy>, Freshness)> {
        Box::pin(self.occupancies(names).map_ok(|read| (read, Freshness::CurrentTimes)))
    }

    fn has_receipt<'a>(&'a self, name: &'a LockName, receipt: Receipt) -> BackendFuture<'a, bool> {
        self.has_receipt(name, receipt)
    }

    fn catch_up(&self) -> BackendFuture<'_, ()> {
        self.catch_up()
    }

    fn names_of_lease<'a>(
        &'a self,
        name: Option<&'a LockName>,
        hash: &'a [u8; 32],
    ) -> BackendFuture<'a, Vec<LockName>> {
        self.names_of_lease(name, hash)
    }

    fn job<'a>(&'a self, name: &'a LockName) -> BackendFuture<'a, Option<Arc<Job>>> {
        self.job(name)
    }

    fn jobs<'a>(&'a self, from: Bound<&'a str>, _: Freshness) -> BackendFuture<'a, Vec<NamedJob>> {
        self.jobs(from)
    }

    fn job_count(&self) -> Result<usize, SubmitError> {
        Ok(self.job_count())
    }

    fn grants(&self) -> BackendFuture<'_, Vec<GrantView>> {
        self.grants()
    }

    fn waits_of_holder<'a>(
        &'a self,
        name: &'a LockName,
        token: Token,
    ) -> BackendFuture<'a, Vec<HolderWait>> {
        self.waits_of_holder(name, token)
    }

    fn scan_part(
        &self,
        prefix: &str,
        after: &str,
        search: Option<&Search>,
    ) -> Result<ScanPart<FoundLock>, SubmitError> {
        Ok(self.scan(prefix, after, search))
    }

    fn scan_troubled_grants(
        &self,
        _: &str,
        _: &str,
        _: &Range<WallTime>,
    ) -> Result<ScanPart<(LockName, HistoryEntry)>, SubmitError> {
        // Each history would take a read.
        Ok(ScanPart { found: Vec::new(), next: None })
    }

    fn session(&self, id: SessionId) -> BackendFuture<'_, Option<SessionView>> {
        self.session(id)
    }

    fn is_over(&self, id: SessionId) -> BackendFuture<'_, bool> {
        self.is_over(id)
    }

    fn sessions(
        &self,
        after: Option<SessionId>,
        limit: usize,
    ) -> BackendFuture<'_, Vec<SessionView>> {
        self.sessions(after, limit)
    }

    fn session_count(&self) -> BackendFuture<'_, usize> {
        self.session_count()
    }

    fn verify_session<'a>(
        &'a self,
        handle: &'a SessionHandle,
    ) -> BackendFuture<'a, Result<(), SessionEnd>> {
        self.verify_session(handle)
    }

    fn keys(&self) -> BackendFuture<'_, Vec<KeyRecord>> {
        self.keys()
    }

    fn row<'a>(&'a self, name: &'a RowName) -> BackendFuture<'a, Option<RowView>> {
        self.row(name)
    }

    fn rows_under<'a>(&'a self, page: &'a RowsPage<'a>) -> BackendFuture<'a, RowsView> {
        self.rows(page)
    }

    fn table<'a>(&'a self, name: &'a TableName) -> BackendFuture<'a, Option<TableView>> {
        self.table(name)
    }

    fn tables<'a>(
        &'a self,
        after: Option<&'a TableName>,
        limit: usize,
    ) -> BackendFuture<'a, TablesView> {
        self.tables(after, limit)
    }

    fn internal_tables(&self) -> BackendFuture<'_, Vec<TableView>> {
        Box::pin(async move { Ok(self.internal_tables()) })
    }

    fn local_counts<'a>(&'a self, keys: &'a [KeyName]) -> BackendFuture<'a, (Stats, Vec<Usage>)> {
        Box::pin(async move {
            if self.status().reason == Some(Unready::StoreDown) {
                return Err(SubmitError::Unavailable(Unready::StoreDown));
            }
            let mut usages = Vec::new();
            for key in keys {
                usages.push(self.usage(key).await?);
            }
            Ok((self.stats().await?, usages))
        })
    }

    fn stats(&self) -> BackendFuture<'_, Stats> {
        self.stats()
    }

    fn changes(&self, after: Option<Cursor>) -> Subscription {
        let at = after.map_or_else(|| self.cursor(), in_database);
        Subscription::new(DatabaseSubscription { subscription: self.changes(Some(at.clone())), at })
    }

    fn session_changes(&self, filter: SessionFilter, after: Cursor) -> Subscription {
        let at = in_database(after);
        let subscription = self.session_changes(filter, Some(at.clone()));
        Subscription::new(DatabaseSubscription { subscription, at })
    }

    fn mark_present(&self, id: SessionId) -> BackendFuture<'_, ()> {
        self.mark_present(id)
    }

    fn absences(&self, id: SessionId) -> SessionReceiver<()> {
        self.absences(id)
    }

    fn mark_absent(&self, id: SessionId) {
        self.mark_absent(id);
    }

    // What was observed may be stale, or only one lock of several.
    fn deliverable_grant(&self, _: &LockName, _: Token) -> Option<Granted> {
        None
    }

    fn local_holders(&self, name: &LockName) -> Vec<Holder> {
        self.observed_holders(name)
    }

    fn catch_up_to<'a>(&'a self, cursor: &'a Cursor) -> BackendFuture<'a, ()> {
        Box::pin(async move {
            self.catch_up_to(&in_database(cursor.clone())).await;
            Ok(())
        })
    }

    fn cursor(&self) -> Cursor {
        Cursor::Database(self.cursor())
    }

    fn latest_cursor(&self) -> BackendFuture<'_, Cursor> {
        Box::pin(self.latest_cursor().map_ok(Cursor::Database))
    }

    fn cursor_before(&self, time: WallTime) -> Cursor {
        Cursor::Database(self.cursor_before(time))
    }

    fn parse_cursor(&self, text: &str) -> Result<Cursor, InvalidCursor> {
        match text {
            OLDEST => Ok(Cursor::Database(self.oldest())),
            _ => cursor_of(text),
        }
    }

    fn changes_since(&self) -> WallTime {
        self.changes_since()
    }

    fn open_messages(&self) -> Messages {
        Messages::over_database(self.clone())
    }

    fn format_version(&self) -> FormatVersion {
        self.format_version()
    }

    fn take_reached_limits(&self) -> Vec<ReachedLimit> {
        self.take_reached_limits()
    }

    fn status(&self) -> BackendStatus {
        let mut status = self.status();
        if self.is_paused() {
            status.warnings.extend(Error::unavailable(Unready::Recovering).detail.take());
        }
        BackendStatus {
            ready: status.ready,
            reason: status.reason,
            cause: None,
            durability: Durability::Database,
            node: 0,
            term: 0,
            cluster: false,
            store: Some(status.driver),
            warnings: status.warnings,
            efficiency_only: status.efficiency_only,
        }
    }

    fn unready(&self, counts: fn(Unready) -> bool) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // The wait cannot fail: the sender of the status lives as long as this handle.
            let _ = self.watch_status().wait_for(|now| now.reason.is_some_and(counts)).await;
        })
    }

    fn announce_stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(pending())
    }

    fn ended(&self) -> BoxFuture<'_, ()> {
        Box::pin(pending())
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.stop())
    }
}

/// The changes of a database. All changes of one write have the same cursor, which is after all of them. A reader that
/// stops in the middle must not continue there: so each change but the last has the cursor before the write, and the
/// reader gets some changes twice and misses none.
#[derive(Debug)]
struct DatabaseSubscription {
    subscription: tenure_database::Subscription,
    at: tenure_store::Cursor,
}

impl ChangeSource for DatabaseSubscription {
    fn resume_cursor(&self) -> Option<Cursor> {
        self.subscription.resume_cursor().map(Cursor::Database)
    }

    fn is_reading(&self) -> bool {
        self.subscription.is_reading()
    }

    fn next(&mut self) -> BoxFuture<'_, Event> {
        Box::pin(async move {
            match self.subscription.next().await {
                tenure_database::Event::Changes(changes) => {
                    Event::Changes(with_cursors(changes, &mut self.at))
                }
                tenure_database::Event::Resync(cursor) => {
                    self.at = cursor.clone();
                    Event::Resync(Cursor::Database(cursor))
                }
                tenure_database::Event::Slow => Event::Slow,
                tenure_database::Event::Stopping => Event::Stopping,
            }
        })
    }
}

/// Each change with the cursor from which a reader may continue after it. `at` is the cursor before the first change,
/// and then the one after the last.
fn with_cursors(
    changes: Vec<(tenure_store::Cursor, Change)>,
    at: &mut tenure_store::Cursor,
) -> Vec<(Cursor, Change)> {
    let mut with_cursors = Vec::with_capacity(changes.len());
    let mut changes = changes.into_iter().peekable();
    while let Some((behind, change)) = changes.next() {
        let is_last = changes.peek().is_none_or(|(next, _)| *next != behind);
        if is_last {
            *at = behind;
        }
        with_cursors.push((Cursor::Database(at.clone()), change));
    }
    with_cursors
}

/// A string that may be a cursor of a database. It becomes a line of event streams, so it must be one word.
fn cursor_of(text: &str) -> Result<Cursor, InvalidCursor> {
    let is_word = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
    if is_word && text.len() <= CURSOR_BYTES_MAX {
        return Ok(Cursor::Database(tenure_store::Cursor::new(text)));
    }
    Err(InvalidCursor)
}

fn in_database(cursor: Cursor) -> tenure_store::Cursor {
    match cursor {
        #[cfg(feature = "log")]
        Cursor::Log(_) => unreachable!("a backend gets only cursors that it has read itself"),
        Cursor::Database(cursor) => cursor,
    }
}

#[cfg(test)]
mod tests {
    use tenure_store::Cursor as StoreCursor;

    use super::*;

    fn change() -> Change {
        Change::SessionEnded {
            id: SessionId(7),
            reason: SessionEnd::Closed,
            revision: tenure_core::Revision(1),
        }
    }

    #[test]
    fn a_reader_that_stops_within_a_write_gets_all_of_it_again() {
        let changes = ["a", "b", "b", "b", "c"].map(|at| (StoreCursor::new(at), change()));
        let mut at = StoreCursor::new("0");
        let with_cursors = with_cursors(changes.to_vec(), &mut at);
        let cursors: Vec<String> =
            with_cursors.iter().map(|(cursor, _)| cursor.to_string()).collect();
        assert_eq!(cursors, ["a", "a", "a", "b", "c"]);
        assert_eq!(at, StoreCursor::new("c"));
    }

    #[test]
    fn a_cursor_of_a_database_is_one_word() {
        assert!(cursor_of("12:7.9").is_ok());
        for wrong in ["", "a b", "a\nevent: b", "ä", &"x".repeat(CURSOR_BYTES_MAX + 1)] {
            assert_eq!(cursor_of(wrong), Err(InvalidCursor), "{wrong:?}");
        }
    }
}
