//! A pool of connections. A connection returns to the pool only after a complete request. If an error, a timeout or a
//! cancelled caller interrupts a request, its connection is closed, and the server rolls the transaction back.

use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use sqlx::error::DatabaseError;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, timeout_at};

use super::error_text::{database_message, error_message};
use crate::error::StoreError;

/// Connections that were idle for longer are closed: a firewall may have dropped them.
const IDLE_MAX: Duration = Duration::from_secs(120);

/// Attempts of a write that the database rolled back because of concurrent transactions.
const ATTEMPTS_MAX: usize = 5;

/// Creates connections.
#[async_trait]
pub(crate) trait Connect: Send + Sync + 'static {
    type Connection: Send;

    async fn connect(&self) -> Result<Self::Connection, ConnectError>;

    /// Identifies the target, if it can change while connections are open. Connections to another target are not used
    /// again.
    fn target(&self) -> Option<(u64, u64)> {
        None
    }

    /// Whether the server reports that it is no longer the primary. Then nothing was executed, and another server has
    /// to be used.
    fn is_not_primary(_error: &sqlx::Error) -> bool {
        false
    }
}

/// Why there is no connection. No request was sent.
#[derive(Debug)]
pub(crate) enum ConnectError {
    /// The time limit was reached.
    Timeout(String),
    /// The client library returned an error.
    Client(sqlx::Error),
    /// The server cannot be used: it is a replica, for example.
    Unsuitable(String),
}

impl From<sqlx::Error> for ConnectError {
    fn from(error: sqlx::Error) -> Self {
        ConnectError::Client(error)
    }
}

impl From<ConnectError> for StoreError {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Timeout(why) | ConnectError::Unsuitable(why) => {
                StoreError::Unavailable(why)
            }
            ConnectError::Client(error) if is_permission_error(&error) => {
                StoreError::Refused(error_message(&error))
            }
            ConnectError::Client(error) => StoreError::Unavailable(error_message(&error)),
        }
    }
}

/// Whether a permission is missing. The first statements on a new connection need permissions, too.
fn is_permission_error(error: &sqlx::Error) -> bool {
    error.as_database_error().and_then(DatabaseError::code).is_some_and(|code| code == "42501")
}

pub(crate) struct Pool<C: Connect> {
    connect: C,
    timeout: Duration,
    permits: Semaphore,
    /// The most recently used connection is the last.
    idle: Mutex<Vec<Idle<C::Connection>>>,
}

struct Idle<T> {
    since: Instant,
    target: Option<(u64, u64)>,
    connection: T,
}

/// A connection from the pool, and the deadline of the request.
pub(crate) struct PooledConnection<'a, C: Connect> {
    pool: &'a Pool<C>,
    connection: C::Connection,
    target: Option<(u64, u64)>,
    deadline: Instant,
    _permit: SemaphorePermit<'a>,
}

/// Why a request failed.
#[derive(Debug)]
pub(crate) enum QueryError {
    /// The database returned an error.
    Database(Box<dyn DatabaseError>),
    /// The server is no longer the primary. Nothing was executed.
    NotPrimary(String),
    /// There was no valid response.
    ConnectionLost(String),
}

impl QueryError {
    /// The error of a failed read, which can be repeated.
    pub(crate) fn into_read_error(self) -> StoreError {
        StoreError::Unavailable(match self {
            QueryError::Database(error) => database_message(&*error),
            QueryError::NotPrimary(why) | QueryError::ConnectionLost(why) => why,
        })
    }

    /// Converts the result of a read. `None`: the request can be repeated on another server at once.
    #[cfg(any(feature = "mysql", feature = "postgres"))]
    pub(crate) fn classify<T>(result: Result<T, QueryError>) -> Option<Result<T, StoreError>> {
        match result {
            Err(QueryError::NotPrimary(_)) => None,
            result => Some(result.map_err(QueryError::into_read_error)),
        }
    }
}

impl<C: Connect> Pool<C> {
    pub(crate) fn new(connect: C, connections_max: usize, timeout: Duration) -> Self {
        Pool { connect, timeout, permits: Semaphore::new(connections_max), idle: Mutex::default() }
    }

    /// A separate connection, which does not belong to the pool.
    pub(crate) async fn connection(&self) -> Result<C::Connection, ConnectError> {
        let late = |_| ConnectError::Timeout(format!("no connection within {:?}", self.timeout));
        tokio::time::timeout(self.timeout, self.connect.connect()).await.map_err(late)?
    }

    /// An idle connection, or a new one.
    pub(crate) async fn take(&self) -> Result<PooledConnection<'_, C>, ConnectError> {
        self.take_until(Instant::now() + self.timeout).await
    }

    /// Repeats an operation that returns `None`, while there is time: the database rolled it back because of
    /// concurrent transactions, or the server is no longer the primary.
    pub(crate) async fn retry<'a, T>(
        &'a self,
        mut operation: impl FnMut(
            PooledConnection<'a, C>,
        ) -> BoxFuture<'a, Option<Result<T, StoreError>>>
        + Send,
    ) -> Result<T, StoreError> {
        let begun = Instant::now();
        for _ in 0..ATTEMPTS_MAX {
            let pooled = self.take_until(begun + self.timeout).await?;
            if let Some(result) = operation(pooled).await {
                return result;
            }
            // An attempt that is interrupted by the time limit would have an unknown outcome.
            if begun.elapsed() > self.timeout / 2 {
                break;
            }
        }
        let why = "the request keeps conflicting with other transactions, or the primary keeps \
            changing; try again";
        Err(StoreError::Unavailable(why.into()))
    }

    async fn take_until(&self, deadline: Instant) -> Result<PooledConnection<'_, C>, ConnectError> {
        let busy = |_| {
            ConnectError::Timeout(format!(
                "all connections have been busy for {:?}: check the load of the database, or \
                 raise `connections` in the URL",
                self.timeout
            ))
        };
        let permit = timeout_at(deadline, self.permits.acquire()).await.map_err(busy)?;
        let permit = permit.expect("the pool's semaphore is never closed");
        let target = self.connect.target();
        let idle = {
            let mut idle = self.idle.lock();
            idle.retain(|idle| idle.since.elapsed() < IDLE_MAX && idle.target == target);
            idle.pop()
        };
        let connection = match idle {
            Some(idle) => idle.connection,
            None => {
                let late =
                    |_| ConnectError::Timeout(format!("no connection within {:?}", self.timeout));
                timeout_at(deadline, self.connect.connect()).await.map_err(late)??
            }
        };
        Ok(PooledConnection { pool: self, connection, target, deadline, _permit: permit })
    }
}

impl<C: Connect> PooledConnection<'_, C> {
    pub(crate) fn connection(&mut self) -> &mut C::Connection {
        &mut self.connection
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Returns the connection to the pool after a complete request, or closes it. After a lost connection, the idle
    /// ones are closed, too.
    pub(crate) fn finish<T>(
        self,
        result: Result<Result<T, sqlx::Error>, Elapsed>,
    ) -> Result<T, QueryError> {
        let lost = match result {
            Ok(Ok(result)) => {
                let PooledConnection { connection, target, .. } = self;
                self.pool.idle.lock().push(Idle { since: Instant::now(), target, connection });
                return Ok(result);
            }
            Ok(Err(error)) if C::is_not_primary(&error) => {
                self.pool.idle.lock().clear();
                return Err(QueryError::NotPrimary(error_message(&error)));
            }
            Ok(Err(sqlx::Error::Database(error))) => return Err(QueryError::Database(error)),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("no answer within {:?}", self.pool.timeout),
        };
        self.pool.idle.lock().clear();
        Err(QueryError::ConnectionLost(lost))
    }
}
