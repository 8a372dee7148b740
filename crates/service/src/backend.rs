//! What the service needs of a log or a database.

#[cfg(feature = "database")]
mod database;
#[cfg(feature = "log")]
mod log;

use std::any::Any;
use std::fmt::Debug;
use std::ops::{Bound, Range};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_api::Timestamp;
use tenure_core::job::{Job, NamedJob};
use tenure_core::{
    Agreement, Answer, Command, FormatVersion, FoundLock, GrantView, Granted, HistoryEntry, Holder,
    HolderWait, KeyName, KeyRecord, LockName, LockView, Machine, Occupancy, Page, ReachedLimit,
    Recall, Receipt, RequestId, RowName, RowView, RowsPage, RowsView, ScanPart, Search, SessionEnd,
    SessionFilter, SessionHandle, SessionId, SessionReceiver, SessionView, Statement, Stats,
    SubmitError, TableName, TableView, TablesView, Token, Unready, Usage, WallTime,
};

use crate::feed::{Cursor, InvalidCursor, Subscription};
use crate::messages::Messages;
use crate::reply::Reply;
use crate::status::BackendStatus;

/// The result of a call that may have to ask another node or the database.
pub type BackendFuture<'a, T> = BoxFuture<'a, Result<T, SubmitError>>;

/// How recent a read is. Each level includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Freshness {
    /// What this server knows without asking. It may be old.
    #[default]
    Local,
    /// It includes everything that was acknowledged before the read.
    Current,
    /// On a log, remaining times are not too high either. They can be too low by a round trip.
    CurrentTimes,
}

/// A log or a database. Reads return everything that was acknowledged before them, unless they say otherwise.
pub trait Backend: Any + Debug + Send + Sync {
    /// Carries out a command, and returns when it is durable and applied. Dropping the future does not undo it.
    fn submit(&self, command: Command) -> BackendFuture<'_, Reply>;

    /// Carries out a keep-alive that no other work waits for.
    fn keep_alive_periodically(&self, session: SessionHandle) -> BackendFuture<'_, Reply> {
        self.submit(Command::KeepAlive { session })
    }

    /// A handle whose reads take turns with those of other API keys. `None`: reads wait in no queue.
    fn for_key(&self, _: &KeyName) -> Option<Arc<dyn Backend>> {
        None
    }

    /// Carries out commands that do not depend on each other: a log all in one batch, a database at the same time.
    fn submit_all(&self, commands: Vec<Command>) -> BackendFuture<'_, Vec<Reply>>;

    /// Carries out a command in the background, without a reply. Never blocks. The command is lost if the backend stops
    /// first.
    fn submit_later(&self, command: Command);

    /// Whether the grant of a request without an id is released if its caller is gone.
    fn releases_undelivered_grants(&self) -> bool;

    /// Whether it reads several locks at one instant, and executes a [`Command::Transaction`].
    fn has_transactions(&self) -> bool;

    /// One lock; an unused one is free.
    fn lock<'a>(&'a self, name: &'a LockName) -> BackendFuture<'a, LockView>;

    /// After a refusal: the first holder whose TTL is over by the date, and the time that it has left all the same, because no
    /// process has counted it. Without a token, it is the lock's delay.
    fn overdue<'a>(
        &'a self,
        name: &'a LockName,
    ) -> BackendFuture<'a, Option<(Option<Token>, Duration)>>;

    /// The recall of the grant with this token. `None` also if the lock cannot be read.
    fn recall_of<'a>(&'a self, name: &'a LockName, token: Token) -> BoxFuture<'a, Option<Recall>> {
        Box::pin(async move {
            let holders = self.lock(name).await.ok()?.holders;
            holders.into_iter().find(|held| held.holder.token == token)?.recall
        })
    }

    /// A page of the locks whose names begin with one of `prefixes`, in the page's order; the page's own prefix is
    /// ignored. The prefixes are sorted, and none begins with another.
    fn locks<'a>(
        &'a self,
        page: &'a Page<'a>,
        prefixes: &'a [String],
    ) -> BackendFuture<'a, Vec<LockView>>;

    /// A page of locks, without asking another node.
    fn local_locks<'a>(&'a self, page: &'a Page<'a>) -> BackendFuture<'a, Vec<LockView>>;

    /// The locks with the longest queues, longest first, at most `max`.
    fn longest_queues(&self, max: usize) -> BackendFuture<'_, Vec<LockView>>;

    /// Whether a token belongs to a live grant, and the lock's latest token.
    fn check<'a>(
        &'a self,
        name: &'a LockName,
        token: Token,
    ) -> BackendFuture<'a, (bool, Option<Token>)>;

    /// See [`Machine::find`].
    fn find<'a>(
        &'a self,
        by: &'a KeyName,
        name: &'a LockName,
        id: &'a RequestId,
    ) -> BackendFuture<'a, Answer>;

    /// The numbers and locks of a session's requests, as far as this process knows them.
    fn numbered_requests(&self, id: SessionId) -> Result<Vec<(u64, LockName)>, SubmitError>;

    /// Compares what a client says with what is stored. Only [`Agreement::Same`] may be outdated.
    fn compare<'a>(&'a self, stated: &'a Statement) -> BackendFuture<'a, Agreement>;

    /// What this process knows of these locks, and how recent that is.
    fn local_occupancies(
        &self,
        names: &[LockName],
    ) -> Result<(Vec<Occupancy>, Freshness), SubmitError>;

    /// Like [`Self::local_occupancies`], but current, and at least as recent as `wanted`.
    fn occupancies<'a>(
        &'a self,
        names: &'a [LockName],
        wanted: Freshness,
    ) -> BackendFuture<'a, (Vec<Occupancy>, Freshness)>;

    /// Whether a recent release of this lock had the receipt.
    fn has_receipt<'a>(&'a self, name: &'a LockName, receipt: Receipt) -> BackendFuture<'a, bool>;

    /// Waits until this process knows everything that was acknowledged before. Over a database, this covers only locks.
    fn catch_up(&self) -> BackendFuture<'_, ()>;

    /// The locks that the lease with this hash holds or waits for. With `name`, a database looks for an unknown lease
    /// only at that lock, and returns `name` if it is not there either.
    fn names_of_lease<'a>(
        &'a self,
        name: Option<&'a LockName>,
        hash: &'a [u8; 32],
    ) -> BackendFuture<'a, Vec<LockName>>;

    /// One job; `None`: there is none.
    fn job<'a>(&'a self, name: &'a LockName) -> BackendFuture<'a, Option<Arc<Job>>>;

    /// The next page of jobs in order of name. A database returns what this process has observed.
    fn jobs<'a>(
        &'a self,
        from: Bound<&'a str>,
        wanted: Freshness,
    ) -> BackendFuture<'a, Vec<NamedJob>>;

    /// The number of jobs that this process knows.
    fn job_count(&self) -> Result<usize, SubmitError>;

    /// All grants in order of their tokens.
    fn grants(&self) -> BackendFuture<'_, Vec<GrantView>>;

    /// What the holder with this token waits for.
    fn waits_of_holder<'a>(
        &'a self,
        name: &'a LockName,
        token: Token,
    ) -> BackendFuture<'a, Vec<HolderWait>>;

    /// The next part of a search of the locks that this process knows.
    fn scan_part(
        &self,
        prefix: &str,
        after: &str,
        search: Option<&Search>,
    ) -> Result<ScanPart<FoundLock>, SubmitError>;

    /// The next part of the past grants that ended in a range of time, and were lost or followed a long wait.
    fn scan_troubled_grants(
        &self,
        prefix: &str,
        after: &str,
        ends: &Range<WallTime>,
    ) -> Result<ScanPart<(LockName, HistoryEntry)>, SubmitError>;

    /// A session; `None`: there is none, or it has ended.
    fn session(&self, id: SessionId) -> BackendFuture<'_, Option<SessionView>>;

    /// Whether a session has ended. That is final: no id is used twice.
    fn is_over(&self, id: SessionId) -> BackendFuture<'_, bool>;

    /// Sessions after one, by id, at most `limit`.
    fn sessions(
        &self,
        after: Option<SessionId>,
        limit: usize,
    ) -> BackendFuture<'_, Vec<SessionView>>;

    /// How many sessions are open.
    fn session_count(&self) -> BackendFuture<'_, usize>;

    /// Whether a handle belongs to an open session, and if not, why.
    fn verify_session<'a>(
        &'a self,
        handle: &'a SessionHandle,
    ) -> BackendFuture<'a, Result<(), SessionEnd>>;

    /// The API keys made at run time.
    fn keys(&self) -> BackendFuture<'_, Vec<KeyRecord>>;

    /// One row; `None`: there is none.
    fn row<'a>(&'a self, name: &'a RowName) -> BackendFuture<'a, Option<RowView>>;

    /// A page of the rows with one prefix.
    fn rows_under<'a>(&'a self, page: &'a RowsPage<'a>) -> BackendFuture<'a, RowsView>;

    /// One table; `None`: there is none.
    fn table<'a>(&'a self, name: &'a TableName) -> BackendFuture<'a, Option<TableView>>;

    /// Tables after one, at most `limit`.
    fn tables<'a>(
        &'a self,
        after: Option<&'a TableName>,
        limit: usize,
    ) -> BackendFuture<'a, TablesView>;

    /// The tables that clients cannot reach directly, in no order.
    fn internal_tables(&self) -> BackendFuture<'_, Vec<TableView>>;

    /// Counts over everything, and what each of these keys has, from memory: no other node and no database is asked.
    /// They may be some seconds old. An error if they may be older.
    fn local_counts<'a>(&'a self, keys: &'a [KeyName]) -> BackendFuture<'a, (Stats, Vec<Usage>)>;

    /// Counts over everything.
    fn stats(&self) -> BackendFuture<'_, Stats>;

    /// The changes after a cursor of this backend; `None`: from now on. A cursor that is no longer known begins with a
    /// resync.
    fn changes(&self, after: Option<Cursor>) -> Subscription;

    /// The changes of one session after a cursor.
    fn session_changes(&self, filter: SessionFilter, after: Cursor) -> Subscription;

    /// Reports that the client of a session is connected. Costs nothing unless it has absent waiters.
    fn mark_present(&self, id: SessionId) -> BackendFuture<'_, ()>;

    /// Gets a signal whenever a waiter of the session may have become absent.
    fn absences(&self, id: SessionId) -> SessionReceiver<()>;

    /// Reports that the connection of a session's client broke, so that its waiters are absent. Never blocks.
    fn mark_absent(&self, id: SessionId);

    /// The grant of a change, if its client may get it without sending its request again.
    fn deliverable_grant(&self, name: &LockName, token: Token) -> Option<Granted>;

    /// The holders of a lock, as far as this process knows them.
    fn local_holders(&self, name: &LockName) -> Vec<Holder>;

    /// Waits until this server knows a cursor of another server.
    fn catch_up_to<'a>(&'a self, cursor: &'a Cursor) -> BackendFuture<'a, ()>;

    /// The cursor after the last change that this process knows.
    fn cursor(&self) -> Cursor;

    /// The cursor after the last change. A process that does not observe the whole database asks the database for it.
    fn latest_cursor(&self) -> BackendFuture<'_, Cursor>;

    /// The cursor before the first kept change at or after a time.
    fn cursor_before(&self, time: WallTime) -> Cursor;

    /// Reads the text of a cursor. `0` is the oldest change that is kept now.
    fn parse_cursor(&self, text: &str) -> Result<Cursor, InvalidCursor>;

    /// The time from which this process keeps all changes.
    fn changes_since(&self) -> WallTime;

    /// Messages between all programs that share this backend. A process calls this once.
    fn open_messages(&self) -> Messages;

    /// The format version of the data, as far as this process knows it. It only rises.
    fn format_version(&self) -> FormatVersion;

    /// The limits that the backend has reached since the last call.
    fn take_reached_limits(&self) -> Vec<ReachedLimit>;

    /// The status of the backend.
    fn status(&self) -> BackendStatus;

    /// Resolves as soon as the backend is not ready, for a reason that `counts`.
    fn unready(&self, counts: fn(Unready) -> bool) -> BoxFuture<'_, ()>;

    /// Tells the other nodes of a cluster that this one is about to stop. Resolves once all of them stop, too. Never
    /// resolves without a cluster.
    fn announce_stop(&self) -> BoxFuture<'_, ()>;

    /// Resolves when the backend has ended, whether it was stopped or failed. A database never ends.
    fn ended(&self) -> BoxFuture<'_, ()>;

    /// Rejects new commands, replies to those that were submitted, and closes everything. A second call does nothing.
    fn stop(&self) -> BoxFuture<'_, ()>;
}

impl dyn Backend {
    /// The log or the database itself, for what only one of them has.
    pub fn downcast_ref<B: Backend>(&self) -> Option<&B> {
        (self as &dyn Any).downcast_ref()
    }

    /// Reads a cursor. `0` is the oldest change, and a time the first change from then on. Which one that is can change,
    /// so it becomes a fixed cursor here.
    pub fn read_cursor(&self, text: &str) -> Result<Cursor, InvalidCursor> {
        match text.parse() {
            Ok(Timestamp(time)) => Ok(self.cursor_before(time)),
            Err(_) => self.parse_cursor(text),
        }
    }

    /// A page of the rows whose keys begin with one of `prefixes`; the page's own prefix is ignored. The prefixes are
    /// sorted, and none begins with another.
    pub async fn rows(
        &self,
        page: &RowsPage<'_>,
        prefixes: &[String],
    ) -> Result<RowsView, SubmitError> {
        let mut whole = RowsView::default();
        for prefix in prefixes {
            let limit = page.limit - whole.rows.len();
            let more = self.rows_under(&RowsPage { prefix, limit, ..page.clone() }).await?;
            whole.rows.extend(more.rows);
            whole.next = more.next;
            if whole.next.is_some() {
                break;
            }
        }
        Ok(whole)
    }

    /// Reads this node's state, for the limits that only a log has. `None`: a database, or the state cannot be read.
    #[cfg_attr(not(feature = "log"), expect(unused_variables, reason = "there is no log"))]
    pub(crate) fn read_machine<T>(&self, read: impl FnOnce(&Machine) -> T) -> Option<T> {
        #[cfg(feature = "log")]
        if let Some(log) = self.downcast_ref::<tenure_log::Log>() {
            return log.read_local(read).ok();
        }
        None
    }

    /// Like [`Backend::submit`], but allocates no future on a log. Nearly every request passes here.
    pub(crate) async fn submit_unboxed(&self, command: Command) -> Result<Reply, SubmitError> {
        #[cfg(feature = "log")]
        if let Some(log) = self.downcast_ref() {
            return log::submit(log, command).await;
        }
        self.submit(command).await
    }
}
