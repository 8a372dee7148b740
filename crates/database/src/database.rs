//! The handle of a running database backend.

use std::fmt;
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use tenure_core::job::{Job, NamedJob};
use tenure_core::{
    Agreement, Answer, Command, FormatVersion, FoundLock, GrantView, Holder, HolderWait, KeyName,
    KeyRecord, LockName, LockView, Occupancy, Page, ReachedLimit, Receipt, RequestId, RowName,
    RowView, RowsPage, RowsView, ScanPart, Search, SessionEnd, SessionFilter, SessionHandle,
    SessionId, SessionReceiver, SessionView, Statement, Stats, SubmitError, TableName, TableView,
    TablesView, Token, Usage, WallTime,
};
use tenure_store::{Cursor, Store, StoreError, Topic};
use tokio::sync::watch;

use crate::context::{publish_error, read_error};
use crate::coordinator::Coordinator;
use crate::dispatcher::{Flow, Flows};
use crate::error::OpenError;
use crate::feed::Subscription;
use crate::injected_bug::InjectedBug;
use crate::locks::overdue::Overdue;
use crate::locks::stored::record::LOCKS;
use crate::locks::worker::outcome::Reply;
use crate::metrics::Metrics;
use crate::options::{Options, Scope, Settings};
use crate::sessions::SessionStatus;
use crate::sessions::Sharing;
use crate::sessions::record::SESSIONS;
use crate::status::DatabaseStatus;

/// A running database backend; a cheap handle. It ends with [`Database::stop`], or when the last handle is dropped.
#[derive(Clone)]
pub struct Database {
    coordinator: Arc<Coordinator>,
    key: Option<KeyName>,
    // Shared by the handles only, not by background tasks: when the last handle is dropped, the tasks end.
    _shutdown: Arc<ShutdownOnDrop>,
}

struct ShutdownOnDrop(Arc<Coordinator>);

impl Drop for ShutdownOnDrop {
    fn drop(&mut self) {
        self.0.stop();
    }
}

impl Database {
    /// Checks that the records in the database were written by Tenure, and starts to observe them.
    pub fn open(options: Options) -> BoxFuture<'static, Result<Database, OpenError>> {
        Self::start(options, Settings::default())
    }

    /// Like [`Database::open`], for a server that lives only as long as one program. It first [waits out](Self::await_end_of_pause) a pause.
    pub fn open_short_lived(options: Options) -> BoxFuture<'static, Result<Database, OpenError>> {
        Box::pin(async move {
            let settings = Settings { is_short_lived: true, ..Settings::default() };
            let database = Self::start(options, settings).await?;
            database.await_end_of_pause().await;
            Ok(database)
        })
    }

    /// Like [`Database::open`], with the settings of the simulation.
    #[cfg(feature = "injected-bugs")]
    pub fn open_with(
        options: Options,
        settings: Settings,
    ) -> BoxFuture<'static, Result<Database, OpenError>> {
        Self::start(options, settings)
    }

    fn start(
        options: Options,
        settings: Settings,
    ) -> BoxFuture<'static, Result<Database, OpenError>> {
        Box::pin(async move {
            let format_version = options.format_version;
            let coordinator = Arc::new(Coordinator::new(options, settings));
            // So that the tasks also end if the start fails.
            let _shutdown = Arc::new(ShutdownOnDrop(coordinator.clone()));
            coordinator.context.open_meta(format_version).await?;
            coordinator.start_recovery().await;
            let Coordinator { context, watcher, feed, .. } = &*coordinator;
            match context.scope {
                Scope::All => {
                    let changes = watcher.read_everything().await?;
                    watcher.restart_feed();
                    context.spawn_until_stopped(watcher.clone().watch_everything(changes));
                    context.spawn_until_stopped(watcher.clone().check_database());
                    context.spawn_until_stopped(coordinator.clone().run_maintenance());
                }
                Scope::Own => feed.restart(watcher.current_cursor().await?, context.wall()),
            }
            coordinator.context.spawn_until_stopped(coordinator.clone().run_timers());
            Ok(Database { coordinator, key: None, _shutdown })
        })
    }

    /// A handle whose reads, lists and messages take turns with those of other API keys. Commands name their own key.
    pub fn for_key(&self, key: Option<KeyName>) -> Database {
        Database { key, ..self.clone() }
    }

    fn flows(&self, flow: Flow) -> Flows {
        Flow { key: self.key.clone(), ..flow }.into()
    }

    /// Executes a command and returns after its changes are committed. If the future is dropped, the command may
    /// still be executed.
    pub fn submit(&self, command: Command) -> BoxFuture<'_, Result<Reply, SubmitError>> {
        let flows = self.coordinator.locks.flow_of(&command).into();
        Box::pin(async move { self.coordinator.submit(&flows, command).await })
    }

    /// Executes a keep-alive that no other work waits for. It may be delayed by about 250 ms, to share a write with others.
    /// A repetition shares the write in flight, so the session may last for less than its TTL.
    pub fn keep_alive_periodically(
        &self,
        session: SessionHandle,
    ) -> BoxFuture<'_, Result<Reply, SubmitError>> {
        let coordinator = &self.coordinator;
        Box::pin(async move {
            let round = coordinator.sessions.wait_for_round(&session).await;
            let flow =
                round.unwrap_or_else(|| coordinator.locks.flow_of(&Command::KeepAlive { session }));
            coordinator.accepts_commands()?;
            let answer =
                coordinator.keep_alive(&flow.into(), &session, Sharing::WriteInFlight).await;
            answer.map(Reply::done)
        })
    }

    /// Executes a command in the background and ignores the answer.
    pub fn submit_later(&self, command: Command) {
        let coordinator = self.coordinator.clone();
        let flows = coordinator.locks.flow_of(&command).into();
        self.coordinator
            .context
            .spawn(async move { drop(coordinator.submit(&flows, command).await) });
    }

    /// One lock, read from the database.
    pub fn lock<'a>(&'a self, name: &'a LockName) -> BoxFuture<'a, Result<LockView, SubmitError>> {
        let flows = self.flows(Flow::READ);
        Box::pin(async move { self.coordinator.locks.lock_view(&flows, name).await })
    }

    /// After a refusal: the first holder whose TTL is over by the date, or else such a delay.
    pub fn overdue<'a>(
        &'a self,
        name: &'a LockName,
    ) -> BoxFuture<'a, Result<Option<Overdue>, SubmitError>> {
        let flows = self.flows(Flow::READ);
        Box::pin(async move { self.coordinator.locks.overdue(&flows, name).await })
    }

    /// Whether each lock is available, or what is in the way. Remaining times are upper bounds.
    pub fn occupancies<'a>(
        &'a self,
        names: &'a [LockName],
    ) -> BoxFuture<'a, Result<Vec<Occupancy>, SubmitError>> {
        Box::pin(self.coordinator.locks.occupancies(names))
    }

    /// Whether a recent release of this lock had the receipt.
    pub fn has_receipt<'a>(
        &'a self,
        name: &'a LockName,
        receipt: Receipt,
    ) -> BoxFuture<'a, Result<bool, SubmitError>> {
        Box::pin(self.coordinator.locks.has_receipt(name, receipt))
    }

    /// Like [`Self::occupancies`], as far as the lock was observed. The database is not asked.
    pub fn observed_occupancy(&self, name: &LockName) -> Occupancy {
        self.coordinator.locks.observed_occupancy(name)
    }

    /// A page of locks with their holders, as far as they were observed. `queue` and `history` are empty.
    pub fn locks<'a>(
        &'a self,
        page: &'a Page<'a>,
    ) -> BoxFuture<'a, Result<Vec<LockView>, SubmitError>> {
        Box::pin(self.coordinator.lock_views(page))
    }

    /// One job, read from the database.
    pub fn job<'a>(
        &'a self,
        name: &'a LockName,
    ) -> BoxFuture<'a, Result<Option<Arc<Job>>, SubmitError>> {
        let flows = self.flows(Flow::READ);
        Box::pin(async move { self.coordinator.locks.job(&flows, name).await })
    }

    /// The next page of jobs, as far as they were observed.
    pub fn jobs<'a>(
        &'a self,
        from: Bound<&'a str>,
    ) -> BoxFuture<'a, Result<Vec<NamedJob>, SubmitError>> {
        Box::pin(async move {
            self.coordinator.ensure_observed(&[LOCKS]).await?;
            Ok(self.coordinator.locks.jobs(from))
        })
    }

    /// The number of jobs that were observed.
    pub fn job_count(&self) -> usize {
        self.coordinator.locks.job_count()
    }

    /// The next part of a search of the locks that were observed; see [`Machine::scan`](tenure_core::Machine::scan).
    pub fn scan(&self, prefix: &str, after: &str, search: Option<&Search>) -> ScanPart<FoundLock> {
        self.coordinator.locks.scan(prefix, after, search)
    }

    /// What the holder with this token waits for.
    pub fn waits_of_holder<'a>(
        &'a self,
        name: &'a LockName,
        token: Token,
    ) -> BoxFuture<'a, Result<Vec<HolderWait>, SubmitError>> {
        Box::pin(async move {
            self.coordinator.ensure_observed(&[LOCKS]).await?;
            Ok(self.coordinator.locks.waits_of_holder(name, token))
        })
    }

    /// Waits until all changes of locks that were acknowledged before have been observed.
    pub fn catch_up(&self) -> BoxFuture<'_, Result<(), SubmitError>> {
        Box::pin(self.coordinator.watcher.catch_up_on_locks())
    }

    /// The locks of a live lease, by its hash. With the name of one, no other record is read to find it, and that name is
    /// returned if the lease is unknown.
    pub fn names_of_lease<'a>(
        &'a self,
        name: Option<&'a LockName>,
        hash: &'a [u8; 32],
    ) -> BoxFuture<'a, Result<Vec<LockName>, SubmitError>> {
        let flows = self.flows(Flow::READ);
        Box::pin(async move { self.coordinator.names_of_lease(&flows, name, hash).await })
    }

    /// A session, or `None` if it has ended.
    pub fn session(
        &self,
        id: SessionId,
    ) -> BoxFuture<'_, Result<Option<SessionView>, SubmitError>> {
        let flows = self.flows(Flow::READ);
        Box::pin(async move { self.coordinator.session_view(&flows, id).await })
    }

    /// Whether a session has ended. A session without a keep-alive for its whole TTL is ended by this call.
    pub fn is_over(&self, id: SessionId) -> BoxFuture<'_, Result<bool, SubmitError>> {
        Box::pin(async move {
            let sessions = &self.coordinator.sessions;
            let is_of_port = sessions.view(id).is_some_and(|it| it.key == KeyName::of_redis_port());
            let flows =
                if is_of_port { Flow::of_redis_port().into() } else { self.flows(Flow::READ) };
            let status = sessions.status(&flows, id).await?;
            let has_bug = self.coordinator.context.has(InjectedBug::TakesLivingForDead);
            Ok(has_bug || matches!(status, SessionStatus::Ended(..)))
        })
    }

    /// Live sessions with an id above `after`, in order of their ids.
    pub fn sessions(
        &self,
        after: Option<SessionId>,
        limit: usize,
    ) -> BoxFuture<'_, Result<Vec<SessionView>, SubmitError>> {
        Box::pin(self.coordinator.session_views(after, limit))
    }

    /// The number of live sessions of clients, as far as they were observed.
    pub fn session_count(&self) -> BoxFuture<'_, Result<usize, SubmitError>> {
        Box::pin(async move {
            self.coordinator.ensure_observed(&[SESSIONS]).await?;
            Ok(self.coordinator.sessions.count())
        })
    }

    /// Checks a session's handle. The inner error says how the session ended.
    pub fn verify_session<'a>(
        &'a self,
        handle: &'a SessionHandle,
    ) -> BoxFuture<'a, Result<Result<(), SessionEnd>, SubmitError>> {
        Box::pin(async move {
            let known = self.coordinator.sessions.check(&self.flows(Flow::READ), handle).await?;
            Ok(if self.coordinator.context.has(InjectedBug::TakesDeadForLiving) {
                Ok(())
            } else {
                known
            })
        })
    }

    /// The bug that the simulation injects.
    #[cfg(feature = "injected-bugs")]
    pub fn injected_bug(&self) -> Option<InjectedBug> {
        self.coordinator.context.injected_bug
    }

    /// Whether `token` belongs to a live grant of `name`, and the latest token of that lock.
    pub fn check<'a>(
        &'a self,
        name: &'a LockName,
        token: Token,
    ) -> BoxFuture<'a, Result<(bool, Option<Token>), SubmitError>> {
        Box::pin(self.coordinator.locks.check(name, token, self.key.clone()))
    }

    /// See [`Machine::find`](tenure_core::Machine::find).
    pub fn find<'a>(
        &'a self,
        by: &'a KeyName,
        name: &'a LockName,
        id: &'a RequestId,
    ) -> BoxFuture<'a, Result<Answer, SubmitError>> {
        Box::pin(self.coordinator.locks.find(by, name, id, self.key.clone()))
    }

    /// The numbers and locks of a session's requests, as far as they were observed.
    pub fn numbered_requests(&self, id: SessionId) -> Vec<(u64, LockName)> {
        self.coordinator.locks.numbered_requests(id)
    }

    /// Compares what a client says with the record of the lock.
    pub fn compare<'a>(
        &'a self,
        stated: &'a Statement,
    ) -> BoxFuture<'a, Result<Agreement, SubmitError>> {
        Box::pin(self.coordinator.locks.compare(stated, self.key.clone()))
    }

    /// The API keys that were created at run time.
    pub fn keys(&self) -> BoxFuture<'_, Result<Vec<KeyRecord>, SubmitError>> {
        Box::pin(self.coordinator.keys())
    }

    /// All grants in order of their tokens, as far as they were observed.
    pub fn grants(&self) -> BoxFuture<'_, Result<Vec<GrantView>, SubmitError>> {
        Box::pin(self.coordinator.grants())
    }

    /// The numbers of grants, waits and sessions of an API key, as far as they were observed.
    pub fn usage<'a>(&'a self, key: &'a KeyName) -> BoxFuture<'a, Result<Usage, SubmitError>> {
        Box::pin(self.coordinator.usage(key))
    }

    /// One row, read from the database.
    pub fn row<'a>(
        &'a self,
        name: &'a RowName,
    ) -> BoxFuture<'a, Result<Option<RowView>, SubmitError>> {
        let is_of_port = *name.table() == TableName::of_redis_port();
        let flows = if is_of_port { Flow::of_redis_port().into() } else { self.flows(Flow::READ) };
        Box::pin(async move { self.coordinator.rows.row_view(&flows, name).await })
    }

    /// A page of rows, read from the database.
    pub fn rows<'a>(
        &'a self,
        page: &'a RowsPage<'a>,
    ) -> BoxFuture<'a, Result<RowsView, SubmitError>> {
        let flows = self.flows(Flow::LIST);
        Box::pin(async move { self.coordinator.row_views(&flows, page).await })
    }

    /// A table, or `None` if it does not exist. A program without a server reads all its rows.
    pub fn table<'a>(
        &'a self,
        name: &'a TableName,
    ) -> BoxFuture<'a, Result<Option<TableView>, SubmitError>> {
        let flows = self.flows(Flow::LIST);
        Box::pin(async move { self.coordinator.table_view(&flows, name).await })
    }

    /// Tables after `after`. A server counts the rows that it has observed; a program reads all of them.
    pub fn tables<'a>(
        &'a self,
        after: Option<&'a TableName>,
        limit: usize,
    ) -> BoxFuture<'a, Result<TablesView, SubmitError>> {
        let flows = self.flows(Flow::LIST);
        Box::pin(async move { self.coordinator.rows.table_views(&flows, after, limit).await })
    }

    /// The tables that clients cannot reach directly, as far as they were observed.
    pub fn internal_tables(&self) -> Vec<TableView> {
        self.coordinator.rows.index.internal_tables()
    }

    /// Counts over everything that was observed.
    pub fn stats(&self) -> BoxFuture<'_, Result<Stats, SubmitError>> {
        Box::pin(self.coordinator.stats())
    }

    /// The changes after a cursor; `None`: from now on.
    pub fn changes(&self, after: Option<Cursor>) -> Subscription {
        self.coordinator.watcher.subscribe(after, None)
    }

    /// Waits for a second at most until this server has observed the changes before a cursor of another server.
    pub fn catch_up_to<'a>(&'a self, cursor: &'a Cursor) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Coordinator { context, feed, .. } = &*self.coordinator;
            if context.scope == Scope::All {
                feed.catch_up_to(cursor, &*context.runtime).await;
            }
        })
    }

    /// The changes that took something from one session, after a cursor.
    pub fn session_changes(&self, filter: SessionFilter, after: Option<Cursor>) -> Subscription {
        self.coordinator.watcher.subscribe(after, Some(filter))
    }

    /// Reports that the client of a session is connected: its waiters are no longer absent.
    pub fn mark_present(&self, session: SessionId) -> BoxFuture<'_, Result<(), SubmitError>> {
        Box::pin(self.coordinator.locks.mark_present(session))
    }

    /// Gets a signal whenever a waiter of the session may have become absent.
    pub fn absences(&self, session: SessionId) -> SessionReceiver<()> {
        self.coordinator.locks.index.lock().absences.subscribe(session)
    }

    /// Reports that the connection of a session's client broke. Never blocks.
    pub fn mark_absent(&self, session: SessionId) {
        let locks = self.coordinator.locks.clone();
        // After a failure, the waiters end with their session.
        self.coordinator
            .context
            .spawn(async move { locks.mark_absent(session).await.unwrap_or_default() });
    }

    /// The holders of a lock, as far as it was observed. The database is not asked.
    pub fn observed_holders(&self, name: &LockName) -> Vec<Holder> {
        self.coordinator.locks.observed_holders(name).unwrap_or_default()
    }

    /// The cursor after the last observed change.
    pub fn cursor(&self) -> Cursor {
        self.coordinator.feed.end()
    }

    /// The cursor before the oldest change that is kept here. A reader without a cursor can start from it.
    pub fn oldest(&self) -> Cursor {
        self.coordinator.feed.oldest()
    }

    /// The cursor before the first change at or after a time that is kept here.
    pub fn cursor_before(&self, time: WallTime) -> Cursor {
        self.coordinator.feed.cursor_before(time)
    }

    /// The time from which all changes are kept here.
    pub fn changes_since(&self) -> WallTime {
        self.coordinator.feed.complete_since()
    }

    /// Drops changes after this time. Otherwise only their number and size are limited.
    pub fn keep_changes_for(&self, span: Duration) {
        self.coordinator.feed.keep_for(span);
    }

    /// The cursor after the latest change in the database. Reads it if this handle does not observe all records.
    pub fn latest_cursor(&self) -> BoxFuture<'_, Result<Cursor, SubmitError>> {
        Box::pin(async move {
            match self.coordinator.context.scope {
                Scope::All => Ok(self.cursor()),
                Scope::Own => self.coordinator.watcher.current_cursor().await.map_err(read_error),
            }
        })
    }

    /// Sends a message through the database.
    pub async fn publish(&self, topic: &Topic, message: Bytes) -> Result<(), SubmitError> {
        let (dispatcher, flows) = (&self.coordinator.context.dispatcher, self.flows(Flow::MESSAGE));
        dispatcher.publish(&flows, topic.clone(), message).await.map_err(publish_error)
    }

    /// The database itself, for subscriptions to messages.
    pub fn store(&self) -> Arc<dyn Store> {
        self.coordinator.context.store.clone()
    }

    /// The format version of the database, as far as it was observed. It only rises.
    pub fn format_version(&self) -> FormatVersion {
        self.coordinator.context.format()
    }

    /// Whether commands are accepted, and if not, why.
    pub fn status(&self) -> DatabaseStatus {
        self.coordinator.context.health.status()
    }

    /// Whether new grants pause, because the database may have lost writes.
    pub fn is_paused(&self) -> bool {
        self.coordinator.context.is_paused()
    }

    /// Only a process that has seen a pause for its whole time can end it. So one that may exit soon calls this before it acquires.
    pub fn await_end_of_pause(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.coordinator.await_end_of_pause())
    }

    /// The status, updated whenever it changes.
    pub fn watch_status(&self) -> watch::Receiver<DatabaseStatus> {
        self.coordinator.context.health.watch()
    }

    /// See [`Store::compact_history`]. The [metrics](Metrics::is_compaction_refused) show a refusal.
    pub async fn compact_history(&self) {
        let context = &self.coordinator.context;
        match context.store.compact_history().await {
            Ok(()) => context.metrics.set_compaction_refused(false),
            Err(StoreError::Refused(_)) => context.metrics.set_compaction_refused(true),
            // Requests report an outage.
            Err(_) => {}
        }
    }

    /// The limits that were reached since the last call.
    pub fn take_reached_limits(&self) -> Vec<ReachedLimit> {
        self.coordinator.context.reached.take()
    }

    /// Measurements since the start.
    pub fn metrics(&self) -> &Metrics {
        &self.coordinator.context.metrics
    }

    /// The shortest time that a session kept alive here had left when its next keep-alive was written, in the last one
    /// to two minutes. `None`: there was no keep-alive.
    pub fn keep_alive_margin(&self) -> Option<Duration> {
        self.coordinator.context.metrics.margin(self.coordinator.context.now())
    }

    /// Rejects new commands and ends the background tasks. Waiters keep their queue positions in the records.
    /// A server first writes down how much of each TTL has passed, for 2 s at most. A program without a server does
    /// that for overdue sessions, and finishes deleting old ones, for 1 s at most.
    pub async fn stop(&self) {
        self.coordinator.sessions.finish_sweeps().boxed().await;
        self.coordinator.write_last_checkpoints().boxed().await;
        self.coordinator.leave_registry().boxed().await;
        self.coordinator.stop();
    }
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Database").field("status", &self.status()).finish()
    }
}
