//! The two backends behind one interface.

#[cfg(feature = "database")]
use futures::future::join_all;
use tenure_api::Timestamp;
use tenure_core::{
    Command, GrantView, KeyName, KeyRecord, LockName, LockView, Page, SessionEnd, SessionHandle,
    SessionId, SessionView, Stats, SubmitError, Token, Unready, Usage,
};
#[cfg(feature = "database")]
use tenure_database::Database;
#[cfg(feature = "log")]
use tenure_log::Log;

#[cfg(feature = "database")]
use crate::feed::DatabaseSubscription;
use crate::feed::{Cursor, InvalidCursor, OLDEST, Subscription};
use crate::page;
use crate::reply::{self, Reply};
use crate::status::{BackendStatus, Durability};

/// A log or a database; a cheap handle. Reads return everything that was acknowledged before them.
#[derive(Clone, Debug)]
pub enum Backend {
    /// A log.
    #[cfg(feature = "log")]
    Log(Log),
    /// Records in a database.
    #[cfg(feature = "database")]
    Database(Database),
}

impl Backend {
    /// Carries out a command, and returns when it is durable and applied. Dropping the future does not undo it.
    pub async fn submit(&self, command: Command) -> Result<Reply, SubmitError> {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => Ok(reply::of_log(log, log.submit(command).await?)),
            #[cfg(feature = "database")]
            Backend::Database(database) => {
                // Boxed, so that a request to a log does not carry the memory of one to a database.
                Ok(reply::of_database(database.submit(command).await?))
            }
        }
    }

    /// Carries out commands that do not depend on each other: a log all in one batch, a database at the same time.
    pub async fn submit_all(&self, commands: Vec<Command>) -> Result<Vec<Reply>, SubmitError> {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => {
                let replies = log.submit_all(commands).await?.into_iter();
                Ok(replies.map(|reply| reply::of_log(log, reply)).collect())
            }
            #[cfg(feature = "database")]
            Backend::Database(database) => {
                let submitted = commands.into_iter().map(|command| database.submit(command));
                // All of them end, also if one fails: a command that has begun takes effect.
                let replies = join_all(submitted).await.into_iter();
                replies.map(|reply| Ok(reply::of_database(reply?))).collect()
            }
        }
    }

    /// Carries out a command in the background, without a reply. Never blocks. The command is lost if the backend stops
    /// first.
    pub fn submit_later(&self, command: Command) {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => log.submit_later(command),
            #[cfg(feature = "database")]
            Backend::Database(database) => database.submit_later(command),
        }
    }

    /// One lock; an unused one is free.
    pub async fn lock(&self, name: &LockName) -> Result<LockView, SubmitError> {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => log.read(|machine| machine.lock(name)).await,
            #[cfg(feature = "database")]
            Backend::Database(database) => database.lock(name).await,
        }
    }

    /// A page of the locks whose names begin with one of `prefixes`, in the page's order; the page's own prefix is
    /// ignored. The prefixes are sorted, and none begins with another.
    pub async fn locks(
        &self,
        page: &Page<'_>,
        prefixes: &[String],
    ) -> Result<Vec<LockView>, SubmitError> {
        let of = |prefix| Page { prefix, ..page.clone() };
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => {
                let read = log.read(|machine| {
                    prefixes.iter().map(|prefix| machine.locks(&of(prefix))).collect()
                });
                Ok(page::merged(page, read.await?))
            }
            #[cfg(feature = "database")]
            Backend::Database(database) => {
                let mut pages = Vec::new();
                for prefix in prefixes {
                    pages.push(database.locks(&of(prefix)).await?);
                }
                Ok(page::merged(page, pages))
            }
        }
    }

    /// The locks with the longest queues, longest first, at most `max`.
    pub async fn longest_queues(&self, max: usize) -> Result<Vec<LockView>, SubmitError> {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => log.read(|machine| machine.longest_queues(max)).await,
            #[cfg(feature = "database")]
            Backend::Database(database) => database.longest_queues(max).await,
        }
    }

    /// Whether a token belongs to a live grant, and the lock's latest token.
    pub async fn check(
        &self,
        name: &LockName,
        token: Token,
    ) -> Result<(bool, Option<Token>), SubmitError> {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => log.read(|machine| machine.check(name, token)).await,
            #[cfg(feature = "database")]
            Backend::Database(database) => database.check(name, token).await,
        }
    }

    /// The locks that the lease with this hash holds or waits for.
    pub async fn names_of_lease(&self, hash: &[u8; 32]) -> Result<Vec<LockName>, SubmitError> {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => log.read(|machine| machine.names_of_lease(hash)).await,
            #[cfg(feature = "database")]
            Backend::Database(database) => database.names_of_lease(hash).await,
        }
    }

    /// All grants in order of their tokens.
    pub async fn grants(&self) -> Result<Vec<GrantView>, SubmitError> {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => log.read(|machine| machine.grants()).await,
            #[cfg(feature = "database")]
            Backend::Database(database) => database.grants().await,
        }
    }

    /// A session; `None`: there is none, or it has ended.
    pub async fn session(&self, id: SessionId) -> Result<Option<SessionView>, SubmitError> {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => log.read(|machine| machine.session(id)).await,
            #[cfg(feature = "database")]
            Backend::Database(database) => database.session(id).await,
        }
    }

    /// Whether a session has ended. That is final: no id is used twice.
    pub async fn is_over(&self, id: SessionId) -> Result<bool, SubmitError> {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => log.read(|machine| machine.session(id).is_none()).await,
            #[cfg(feature = "database")]
            Backend::Database(database) => database.is_over(id).await,
        }
    }

    /// Sessions after one, by id, at most `limit`.
    pub async fn sessions(
        &self,
        after: Option<SessionId>,
        limit: usize,
    ) -> Result<Vec<SessionView>, SubmitError> {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => log.read(|machine| machine.sessions(after, limit)).await,
            #[cfg(feature = "database")]
            Backend::Database(database) => database.sessions(after, limit).await,
        }
    }

    /// How many sessions are open.
    pub async fn session_count(&self) -> Result<usize, SubmitError> {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => log.read(|machine| machine.session_count()).await,
            #[cfg(feature = "database")]
            Backend::Database(database) => database.session_count().await,
        }
    }

    /// Whether a handle belongs to an open session, and if not, why.
    pub async fn verify_session(
        &self,
        handle: &SessionHandle,
    ) -> Result<Result<(), SessionEnd>, SubmitError> {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => log.read(|machine| machine.verify_session(handle)).await,
            #[cfg(feature = "database")]
            Backend::Database(database) => database.verify_session(handle).await,
        }
    }

    /// The API keys made at run time.
    pub async fn keys(&self) -> Result<Vec<KeyRecord>, SubmitError> {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => log.read(|machine| machine.keys()).await,
            #[cfg(feature = "database")]
            Backend::Database(database) => database.keys().await,
        }
    }

    /// Counts over everything, and what each of these keys has, from memory: no other node and no database is asked.
    /// They may be some seconds old. `None` if they may be older.
    pub async fn local_counts(&self, keys: &[KeyName]) -> Option<(Stats, Vec<Usage>)> {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => {
                let counts = log.read_local(|machine| {
                    (machine.stats(), keys.iter().map(|key| machine.usage(key)).collect())
                });
                counts.ok()
            }
            #[cfg(feature = "database")]
            Backend::Database(database) if database.status().reason == Some(Unready::StoreDown) => {
                None
            }
            #[cfg(feature = "database")]
            Backend::Database(database) => {
                let mut usages = Vec::new();
                for key in keys {
                    usages.push(database.usage(key).await.ok()?);
                }
                Some((database.stats().await.ok()?, usages))
            }
        }
    }

    /// Counts over everything.
    pub async fn stats(&self) -> Result<Stats, SubmitError> {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => log.read(|machine| machine.stats()).await,
            #[cfg(feature = "database")]
            Backend::Database(database) => database.stats().await,
        }
    }

    /// The changes after a cursor of this backend; `None`: from now on. A cursor that is no longer known begins with a
    /// resync.
    pub fn changes(&self, after: Option<Cursor>) -> Subscription {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => Subscription::Log(log.changes(after.map(in_log))),
            #[cfg(feature = "database")]
            Backend::Database(database) => {
                let after = after.map_or_else(|| database.cursor(), in_database);
                Subscription::Database(DatabaseSubscription::new(
                    database.changes(Some(after.clone())),
                    after,
                ))
            }
        }
    }

    /// Waits until this node knows a cursor of another node of the cluster.
    pub async fn catch_up_to(&self, cursor: &Cursor) -> Result<(), SubmitError> {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => log.catch_up_to(in_log(cursor.clone())).await,
            #[cfg(feature = "database")]
            Backend::Database(_) => Ok(()),
        }
    }

    /// The changes of one session after a cursor: lost grants, recalls, its end.
    pub fn session_changes(&self, id: SessionId, after: Cursor) -> Subscription {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => Subscription::Log(log.session_changes(id, in_log(after))),
            #[cfg(feature = "database")]
            Backend::Database(database) => {
                let after = in_database(after);
                let changes = database.session_changes(id, Some(after.clone()));
                Subscription::Database(DatabaseSubscription::new(changes, after))
            }
        }
    }

    /// The cursor after the last change that this process knows.
    pub fn cursor(&self) -> Cursor {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => Cursor::Log(log.cursor()),
            #[cfg(feature = "database")]
            Backend::Database(database) => Cursor::Database(database.cursor()),
        }
    }

    /// The cursor after the last change. A process that does not observe the whole database asks the database for it.
    pub async fn latest_cursor(&self) -> Result<Cursor, SubmitError> {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => Ok(Cursor::Log(log.cursor())),
            #[cfg(feature = "database")]
            Backend::Database(database) => database.latest_cursor().await.map(Cursor::Database),
        }
    }

    /// Reads a cursor. `0` is the oldest change, and a time the first change from then on. Which one that is can change,
    /// so it becomes a fixed cursor here.
    pub fn read_cursor(&self, text: &str) -> Result<Cursor, InvalidCursor> {
        if let Ok(Timestamp(time)) = text.parse() {
            return Ok(self.cursor_before(time));
        }
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) if text == OLDEST => Ok(Cursor::Log(log.oldest())),
            #[cfg(feature = "database")]
            Backend::Database(database) if text == OLDEST => {
                Ok(Cursor::Database(database.oldest()))
            }
            #[cfg(feature = "log")]
            Backend::Log(_) => text.parse().map(Cursor::Log).map_err(|_| InvalidCursor),
            #[cfg(feature = "database")]
            Backend::Database(_) => Cursor::of_database(text),
        }
    }

    /// The status of the backend.
    pub fn status(&self) -> BackendStatus {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => status_of_log(log),
            #[cfg(feature = "database")]
            Backend::Database(database) => status_of_database(database),
        }
    }

    /// Resolves as soon as the backend is not ready, for a reason that `counts`.
    pub async fn unready(&self, counts: fn(Unready) -> bool) {
        // The wait cannot fail: the sender of the status lives as long as this handle.
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => {
                let _ = log.watch_status().wait_for(|now| now.reason.is_some_and(counts)).await;
            }
            #[cfg(feature = "database")]
            Backend::Database(database) => {
                let mut status = database.watch_status();
                let _ = status.wait_for(|now| now.reason.is_some_and(counts)).await;
            }
        }
    }

    /// The state of the cluster that shares the log; `None`: the log is of one node.
    #[cfg(feature = "log")]
    pub async fn cluster(&self) -> Option<tenure_log::Report> {
        match self {
            Backend::Log(log) => log.cluster().await,
            #[cfg(feature = "database")]
            Backend::Database(_) => None,
        }
    }

    /// Tells the other nodes of a cluster that this one is about to stop. Resolves once all of them stop, too. Never
    /// resolves without a cluster.
    pub async fn announce_stop(&self) {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => log.announce_stop().await,
            #[cfg(feature = "database")]
            Backend::Database(_) => std::future::pending().await,
        }
    }

    /// Resolves when the backend has ended, whether it was stopped or failed. A database never ends.
    pub async fn ended(&self) {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => log.ended().await,
            #[cfg(feature = "database")]
            Backend::Database(_) => std::future::pending().await,
        }
    }

    /// Rejects new commands, replies to those that were submitted, and closes everything. A second call does nothing.
    pub async fn stop(&self) {
        match self {
            #[cfg(feature = "log")]
            Backend::Log(log) => log.stop().await,
            #[cfg(feature = "database")]
            Backend::Database(database) => database.stop().await,
        }
    }
}

#[cfg(feature = "log")]
fn in_log(cursor: Cursor) -> tenure_log::Cursor {
    match cursor {
        Cursor::Log(cursor) => cursor,
        #[cfg(feature = "database")]
        Cursor::Database(_) => unreachable!("a backend gets only cursors that it has read itself"),
    }
}

#[cfg(feature = "database")]
fn in_database(cursor: Cursor) -> tenure_store::Cursor {
    match cursor {
        #[cfg(feature = "log")]
        Cursor::Log(_) => unreachable!("a backend gets only cursors that it has read itself"),
        Cursor::Database(cursor) => cursor,
    }
}

#[cfg(feature = "log")]
fn status_of_log(log: &Log) -> BackendStatus {
    let status = log.status();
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
        cluster: log.is_in_cluster(),
        store: None,
        warnings: Vec::new(),
        efficiency_only: false,
    }
}

#[cfg(feature = "database")]
fn status_of_database(database: &Database) -> BackendStatus {
    let status = database.status();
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
