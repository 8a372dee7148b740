//! The log as a backend.

use std::ops::{Bound, Range};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures::FutureExt;
use futures::future::BoxFuture;
use tenure_core::job::{Job, NamedJob};
use tenure_core::{
    Agreement, Answer, Command, FormatVersion, FoundLock, GrantView, Granted, HistoryEntry, Holder,
    HolderWait, KeyName, KeyRecord, LockName, LockView, Machine, Occupancy, Page, ReachedLimit,
    Recall, Receipt, RequestId, RowName, RowView, RowsPage, RowsView, ScanPart, Search, SessionEnd,
    SessionFilter, SessionHandle, SessionId, SessionReceiver, SessionView, Statement, Stats,
    SubmitError, TableName, TableView, TablesView, Time, Token, Unready, Usage, WallTime,
};
use tenure_log::Log;

use super::{Backend, BackendFuture, Freshness};
use crate::feed::{ChangeSource, Cursor, Event, InvalidCursor, OLDEST, Subscription};
use crate::messages::Messages;
use crate::page;
use crate::reply::{self, Reply};
use crate::status::{BackendStatus, Durability};

/// A TTL or delay that keeps a lock unavailable, in logical time.
struct Countdown {
    token: Option<Token>,
    /// The time since its last renewal.
    passed: Duration,
    left: Duration,
}

fn countdowns(machine: &Machine, name: &LockName) -> Vec<Countdown> {
    let lock = machine.lock(name);
    let of_holder = |Holder { token, session, held_for, expires_in: left, .. }: &Holder| {
        let ttl = match session {
            Some(id) => machine.session(*id).map(|session| session.ttl),
            None => machine.deliverable_grant(name, *token).map(|granted| granted.ttl),
        };
        let passed = ttl.map_or(*held_for, |ttl| ttl.saturating_sub(*left));
        Countdown { token: Some(*token), passed, left: *left }
    };
    let last = lock.history.first().filter(|_| !lock.opens_in.is_zero());
    let delay = last.map(|it| Countdown { token: None, passed: it.ended_ago, left: lock.opens_in });
    lock.holders.iter().map(|held| of_holder(&held.holder)).chain(delay).collect()
}

// Where both have a method of one name, `self.method()` calls that of the type, not that of the trait.
impl Backend for Log {
    fn submit(&self, command: Command) -> BackendFuture<'_, Reply> {
        Box::pin(submit(self, command))
    }

    fn submit_all(&self, commands: Vec<Command>) -> BackendFuture<'_, Vec<Reply>> {
        Box::pin(async move {
            let replies = self.submit_all(commands).await?.into_iter();
            Ok(replies.map(|reply| reply::of_log(self, reply)).collect())
        })
    }

    fn submit_later(&self, command: Command) {
        self.submit_later(command);
    }

    fn has_transactions(&self) -> bool {
        true
    }

    fn releases_undelivered_grants(&self) -> bool {
        false
    }

    fn lock<'a>(&'a self, name: &'a LockName) -> BackendFuture<'a, LockView> {
        Box::pin(self.read(|machine| machine.lock(name)))
    }

    fn overdue<'a>(
        &'a self,
        name: &'a LockName,
    ) -> BackendFuture<'a, Option<(Option<Token>, Duration)>> {
        Box::pin(self.read(|machine| {
            let is_overdue =
                |it: &Countdown| self.paused_within(it.passed, machine.now()) >= it.left;
            countdowns(machine, name).into_iter().find(is_overdue).map(|it| (it.token, it.left))
        }))
    }

    fn recall_of<'a>(&'a self, name: &'a LockName, token: Token) -> BoxFuture<'a, Option<Recall>> {
        Box::pin(
            async move { self.read(|machine| machine.recall_of_token(name, token)).await.ok()? },
        )
    }

    fn locks<'a>(
        &'a self,
        page: &'a Page<'a>,
        prefixes: &'a [String],
    ) -> BackendFuture<'a, Vec<LockView>> {
        Box::pin(async move {
            let Some((prefix, others)) = prefixes.split_first() else { return Ok(Vec::new()) };
            let first = self.read(|machine| machine.locks(&Page { prefix, ..page.clone() }));
            let mut pages = vec![first.await?];
            for prefix in others {
                // Writes wait during a read, so each prefix has its own.
                tokio::task::yield_now().await;
                let page = Page { prefix, ..page.clone() };
                pages.push(self.read_local(|machine| machine.locks(&page))?);
            }
            Ok(page::merged(page, pages))
        })
    }

    fn local_locks<'a>(&'a self, page: &'a Page<'a>) -> BackendFuture<'a, Vec<LockView>> {
        Box::pin(async move { self.read_local(|machine| machine.locks(page)) })
    }

    fn longest_queues(&self, max: usize) -> BackendFuture<'_, Vec<LockView>> {
        Box::pin(self.read(move |machine| machine.longest_queues(max)))
    }

    fn check<'a>(
        &'a self,
        name: &'a LockName,
        token: Token,
    ) -> BackendFuture<'a, (bool, Option<Token>)> {
        Box::pin(self.read(move |machine| machine.check(name, token)))
    }

    fn find<'a>(
        &'a self,
        by: &'a KeyName,
        name: &'a LockName,
        id: &'a RequestId,
    ) -> BackendFuture<'a, Answer> {
        Box::pin(self.read(|machine| machine.find(by, name, id)))
    }

    fn numbered_requests(&self, id: SessionId) -> Result<Vec<(u64, LockName)>, SubmitError> {
        self.read_local(|machine| machine.numbered_requests(id))
    }

    fn compare<'a>(&'a self, stated: &'a Statement) -> BackendFuture<'a, Agreement> {
        Box::pin(async move {
            match self.read_local(|machine| machine.compare(stated))? {
                Agreement::Same => Ok(Agreement::Same),
                _ => self.read(|machine| machine.compare(stated)).await,
            }
        })
    }

    fn local_occupancies(
        &self,
        names: &[LockName],
    ) -> Result<(Vec<Occupancy>, Freshness), SubmitError> {
        let now = self.local_time();
        let (read, freshness) = self.read_local(|machine| occupancies_at(machine, names, now))?;
        Ok((read, if self.is_in_cluster() { Freshness::Local } else { freshness }))
    }

    fn occupancies<'a>(
        &'a self,
        names: &'a [LockName],
        wanted: Freshness,
    ) -> BackendFuture<'a, (Vec<Occupancy>, Freshness)> {
        Box::pin(async move {
            let (read, freshness) =
                self.read_with_time(|machine, now| occupancies_at(machine, names, now)).await?;
            if freshness >= wanted {
                return Ok((read, freshness));
            }
            // An entry brings the time, and ends what is overdue.
            self.submit(Command::Tick).await?;
            Ok((self.local_occupancies(names)?.0, wanted))
        })
    }

    fn has_receipt<'a>(&'a self, _: &'a LockName, receipt: Receipt) -> BackendFuture<'a, bool> {
        Box::pin(self.read(move |machine| machine.has_receipt(receipt)))
    }

    fn catch_up(&self) -> BackendFuture<'_, ()> {
        Box::pin(self.read(|_| ()))
    }

    fn names_of_lease<'a>(
        &'a self,
        _: Option<&'a LockName>,
        hash: &'a [u8; 32],
    ) -> BackendFuture<'a, Vec<LockName>> {
        Box::pin(self.read(|machine| machine.names_of_lease(hash)))
    }

    fn job<'a>(&'a self, name: &'a LockName) -> BackendFuture<'a, Option<Arc<Job>>> {
        Box::pin(self.read(|machine| machine.job(name).cloned()))
    }

    fn jobs<'a>(
        &'a self,
        from: Bound<&'a str>,
        wanted: Freshness,
    ) -> BackendFuture<'a, Vec<NamedJob>> {
        Box::pin(async move {
            match wanted {
                Freshness::Local => self.read_local(|machine| machine.jobs(from)),
                _ => self.read(|machine| machine.jobs(from)).await,
            }
        })
    }

    fn job_count(&self) -> Result<usize, SubmitError> {
        self.read_local(Machine::job_count)
    }

    fn grants(&self) -> BackendFuture<'_, Vec<GrantView>> {
        Box::pin(self.read(|machine| machine.grants()))
    }

    fn waits_of_holder<'a>(
        &'a self,
        name: &'a LockName,
        token: Token,
    ) -> BackendFuture<'a, Vec<HolderWait>> {
        Box::pin(async move { self.read_local(|machine| machine.waits_of_holder(name, token)) })
    }

    fn scan_part(
        &self,
        prefix: &str,
        after: &str,
        search: Option<&Search>,
    ) -> Result<ScanPart<FoundLock>, SubmitError> {
        self.read_local(|machine| machine.scan(prefix, after, search))
    }

    fn scan_troubled_grants(
        &self,
        prefix: &str,
        after: &str,
        ends: &Range<WallTime>,
    ) -> Result<ScanPart<(LockName, HistoryEntry)>, SubmitError> {
        self.read_local(|machine| machine.scan_troubled_grants(prefix, after, ends))
    }

    fn session(&self, id: SessionId) -> BackendFuture<'_, Option<SessionView>> {
        Box::pin(self.read(move |machine| machine.session(id)))
    }

    fn is_over(&self, id: SessionId) -> BackendFuture<'_, bool> {
        Box::pin(self.read(move |machine| !machine.has_session(id)))
    }

    fn sessions(
        &self,
        after: Option<SessionId>,
        limit: usize,
    ) -> BackendFuture<'_, Vec<SessionView>> {
        Box::pin(self.read(move |machine| machine.sessions(after, limit)))
    }

    fn session_count(&self) -> BackendFuture<'_, usize> {
        Box::pin(self.read(|machine| machine.session_count()))
    }

    fn verify_session<'a>(
        &'a self,
        handle: &'a SessionHandle,
    ) -> BackendFuture<'a, Result<(), SessionEnd>> {
        Box::pin(self.read(|machine| machine.verify_session(handle)))
    }

    fn keys(&self) -> BackendFuture<'_, Vec<KeyRecord>> {
        Box::pin(self.read(|machine| machine.keys(WallTime::of(SystemTime::now()))))
    }

    fn row<'a>(&'a self, name: &'a RowName) -> BackendFuture<'a, Option<RowView>> {
        Box::pin(self.read(|machine| machine.row(name)))
    }

    fn rows_under<'a>(&'a self, page: &'a RowsPage<'a>) -> BackendFuture<'a, RowsView> {
        Box::pin(self.read(|machine| machine.rows(page)))
    }

    fn table<'a>(&'a self, name: &'a TableName) -> BackendFuture<'a, Option<TableView>> {
        Box::pin(self.read(|machine| machine.table(name)))
    }

    fn tables<'a>(
        &'a self,
        after: Option<&'a TableName>,
        limit: usize,
    ) -> BackendFuture<'a, TablesView> {
        Box::pin(self.read(move |machine| machine.tables(after, limit)))
    }

    fn internal_tables(&self) -> BackendFuture<'_, Vec<TableView>> {
        Box::pin(self.read(|machine| machine.internal_tables()))
    }

    fn local_counts<'a>(&'a self, keys: &'a [KeyName]) -> BackendFuture<'a, (Stats, Vec<Usage>)> {
        Box::pin(async move {
            self.read_local(|machine| {
                (machine.stats(), keys.iter().map(|key| machine.usage(key)).collect())
            })
        })
    }

    fn stats(&self) -> BackendFuture<'_, Stats> {
        Box::pin(self.read(|machine| machine.stats()))
    }

    fn changes(&self, after: Option<Cursor>) -> Subscription {
        Subscription::new(self.changes(after.map(in_log)))
    }

    fn session_changes(&self, filter: SessionFilter, after: Cursor) -> Subscription {
        Subscription::new(self.session_changes(filter, in_log(after)))
    }

    fn mark_present(&self, id: SessionId) -> BackendFuture<'_, ()> {
        Box::pin(self.mark_present(id))
    }

    fn absences(&self, id: SessionId) -> SessionReceiver<()> {
        self.absences(id)
    }

    fn mark_absent(&self, id: SessionId) {
        self.mark_absent(id);
    }

    fn deliverable_grant(&self, name: &LockName, token: Token) -> Option<Granted> {
        self.read_local(|machine| machine.deliverable_grant(name, token)).ok().flatten()
    }

    fn local_holders(&self, name: &LockName) -> Vec<Holder> {
        self.read_local(|machine| machine.held_by(name).holders).unwrap_or_default()
    }

    fn catch_up_to<'a>(&'a self, cursor: &'a Cursor) -> BackendFuture<'a, ()> {
        Box::pin(self.catch_up_to(in_log(cursor.clone())))
    }

    fn cursor(&self) -> Cursor {
        Cursor::Log(self.cursor())
    }

    fn latest_cursor(&self) -> BackendFuture<'_, Cursor> {
        Box::pin(async move { Ok(Cursor::Log(self.cursor())) })
    }

    fn cursor_before(&self, time: WallTime) -> Cursor {
        Cursor::Log(self.cursor_before(time))
    }

    fn parse_cursor(&self, text: &str) -> Result<Cursor, InvalidCursor> {
        match text {
            OLDEST => Ok(Cursor::Log(self.oldest())),
            _ => text.parse().map(Cursor::Log).map_err(|_| InvalidCursor),
        }
    }

    fn changes_since(&self) -> WallTime {
        self.changes_since()
    }

    fn open_messages(&self) -> Messages {
        Messages::over_log(self)
    }

    fn format_version(&self) -> FormatVersion {
        self.format_version()
    }

    fn take_reached_limits(&self) -> Vec<ReachedLimit> {
        self.take_reached_limits()
    }

    fn status(&self) -> BackendStatus {
        let status = self.status();
        BackendStatus {
            ready: status.ready,
            reason: status.reason,
            cause: status.fault.map(|fault| fault.to_string()),
            durability: match status.durability {
                tenure_log::Durability::Disk => Durability::Disk,
                tenure_log::Durability::Memory => Durability::Memory,
            },
            node: status.node,
            term: status.term,
            cluster: self.is_in_cluster(),
            store: None,
            warnings: Vec::new(),
            efficiency_only: false,
        }
    }

    fn unready(&self, counts: fn(Unready) -> bool) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // The wait cannot fail: the sender of the status lives as long as this handle.
            let _ = self.watch_status().wait_for(|now| now.reason.is_some_and(counts)).await;
        })
    }

    fn announce_stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.announce_stop())
    }

    fn ended(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.ended())
    }

    fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.stop())
    }
}

impl ChangeSource for tenure_log::Subscription {
    fn resume_cursor(&self) -> Option<Cursor> {
        Some(Cursor::Log(self.resume_cursor()))
    }

    fn is_reading(&self) -> bool {
        false
    }

    fn next(&mut self) -> BoxFuture<'_, Event> {
        Box::pin(self.next().map(of_log))
    }
}

pub(super) async fn submit(log: &Log, command: Command) -> Result<Reply, SubmitError> {
    Ok(reply::of_log(log, log.submit(command).await?))
}

/// Reads a current machine. Remaining times count from `now`, unless that is unknown or one of them is over by then.
fn occupancies_at(
    machine: &Machine,
    names: &[LockName],
    now: Option<Time>,
) -> (Vec<Occupancy>, Freshness) {
    let mut read = Vec::from_iter(names.iter().map(|name| machine.occupancy(name)));
    let Some(now) = now else { return (read, Freshness::Current) };
    let passed = now.since(machine.now());
    // A lock that is blocked by a waiter has no remaining time, although nothing is due.
    if read.iter_mut().filter_map(remaining_time).any(|left| *left <= passed)
        && machine.next_deadline().is_some_and(|deadline| deadline <= now)
    {
        return (read, Freshness::Current);
    }
    for left in read.iter_mut().filter_map(remaining_time) {
        *left = left.saturating_sub(passed);
    }
    (read, Freshness::CurrentTimes)
}

fn remaining_time(occupancy: &mut Occupancy) -> Option<&mut Duration> {
    match occupancy {
        Occupancy::Available => None,
        Occupancy::Blocked { opens_in } => Some(opens_in),
        Occupancy::Held(holder) => Some(&mut holder.expires_in),
    }
}

/// An event of a log.
fn of_log(event: tenure_log::Event) -> Event {
    match event {
        tenure_log::Event::Changes(changes) => {
            let of_log = |(cursor, change)| (Cursor::Log(cursor), change);
            Event::Changes(changes.into_iter().map(of_log).collect())
        }
        tenure_log::Event::Resync(cursor) => Event::Resync(Cursor::Log(cursor)),
        tenure_log::Event::Slow => Event::Slow,
        tenure_log::Event::Stopping => Event::Stopping,
    }
}

fn in_log(cursor: Cursor) -> tenure_log::Cursor {
    match cursor {
        Cursor::Log(cursor) => cursor,
        #[cfg(feature = "database")]
        Cursor::Database(_) => unreachable!("a backend gets only cursors that it has read itself"),
    }
}
