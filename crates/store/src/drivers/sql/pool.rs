//! A pool of connections. A connection returns to the pool only after a complete request. If an error, a timeout or a
//! cancelled caller interrupts a request, its connection is closed, and the server rolls the transaction back.
//!
//! A new connection needs many round trips, and the database may have none to give. So a request that finds no idle
//! connection opens one, but takes whichever comes first: that one, or one that another request has finished with.

#[cfg(any(feature = "mysql", feature = "postgres"))]
mod check;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use sqlx::error::DatabaseError;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, SemaphorePermit, oneshot};
use tokio::time::error::Elapsed;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::error_text::{database_message, error_message};
use crate::error::StoreError;

/// Connections that were idle for longer are closed: a firewall may have dropped them.
const IDLE_MAX: Duration = Duration::from_secs(120);

/// The time between two logins of a pool after one has failed, while the pool has other connections. A refused login costs
/// both sides as much processor time as a successful one.
const REOPEN_DELAY: Duration = Duration::from_millis(250);

/// Attempts of a write that the database rolled back because of concurrent transactions.
const ATTEMPTS_MAX: usize = 5;

/// Creates connections.
#[async_trait]
pub(crate) trait Connect: Send + Sync + 'static {
    type Connection: Send + 'static;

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

    /// Whether the server has given up a wait, as after a stall, and has left no transaction open. The connection is kept,
    /// so a pool whose requests begin transactions must return false.
    fn is_wait_timeout(_error: &dyn DatabaseError) -> bool {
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
    connect: Arc<C>,
    timeout: Duration,
    /// One for each request that has a connection or is about to get one. Other requests wait here, in order.
    permits: Arc<Semaphore>,
    /// One for each further connection that may be opened.
    vacancies: Arc<Semaphore>,
    idle: Arc<Idle<C::Connection>>,
    /// When the next login may begin. `None`: the last one has succeeded.
    reopen_at: Arc<Mutex<Option<Instant>>>,
    /// Held while the pool may exceed its limit by one connection.
    #[cfg(any(feature = "mysql", feature = "postgres"))]
    extension: Arc<Semaphore>,
}

struct Open<T> {
    connection: T,
    target: Option<(u64, u64)>,
    _vacancy: OwnedSemaphorePermit,
    _count: Arc<()>,
}

struct Idle<T> {
    /// The most recently used connection is the last.
    connections: Mutex<Vec<(Instant, Open<T>)>>,
    added: Notify,
    /// How often the connections were dropped after a failure.
    clears: AtomicU64,
    /// Each open connection, idle or not, has a reference to it.
    open_count: Arc<()>,
}

/// A connection from the pool, and the deadline of the request.
pub(crate) struct PooledConnection<'a, C: Connect> {
    pool: &'a Pool<C>,
    open: Open<C::Connection>,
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
        Pool {
            connect: Arc::new(connect),
            timeout,
            permits: Arc::new(Semaphore::new(connections_max)),
            vacancies: Arc::new(Semaphore::new(connections_max)),
            idle: Arc::new(Idle {
                connections: Mutex::default(),
                added: Notify::new(),
                clears: AtomicU64::new(0),
                open_count: Arc::default(),
            }),
            reopen_at: Arc::default(),
            #[cfg(any(feature = "mysql", feature = "postgres"))]
            extension: Arc::new(Semaphore::new(1)),
        }
    }

    /// A separate connection, which does not belong to the pool.
    pub(crate) async fn connection(&self) -> Result<C::Connection, ConnectError> {
        connect_within(&*self.connect, self.timeout).await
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
        let open = tokio::select! {
            biased;
            idle = self.next_idle() => idle,
            opened = self.open_until(deadline) => opened?,
        };
        Ok(PooledConnection { pool: self, open, deadline, _permit: permit })
    }

    async fn next_idle(&self) -> Open<C::Connection> {
        loop {
            let mut added = pin!(self.idle.added.notified());
            added.as_mut().enable();
            if let Some(open) = self.idle.take(self.connect.target()) {
                return open;
            }
            added.await;
        }
    }

    /// A failure counts only if the pool has no connection that could become idle.
    async fn open_until(&self, deadline: Instant) -> Result<Open<C::Connection>, ConnectError> {
        let mut failure = no_connection_within(self.timeout);
        while let Ok(opened) = timeout_at(deadline, self.open()).await {
            match opened {
                Err(error) if self.has_connections() => failure = error,
                opened => return opened,
            }
        }
        Err(failure)
    }

    fn has_connections(&self) -> bool {
        Arc::strong_count(&self.idle.open_count) > 1
    }

    /// Returns when a login may begin.
    async fn await_login_turn(&self) {
        while self.has_connections() {
            let (now, mut due) = (Instant::now(), None);
            match &mut *self.reopen_at.lock() {
                Some(at) if *at > now => due = Some(*at),
                Some(at) => *at = now + REOPEN_DELAY,
                None => {}
            }
            let Some(due) = due else { return };
            sleep_until(due).await;
        }
    }

    /// If the caller stops waiting, the new connection becomes an idle one.
    async fn open(&self) -> Result<Open<C::Connection>, ConnectError> {
        let vacancy = self.vacancies.clone().acquire_owned().await;
        let vacancy = vacancy.expect("the pool's semaphore is never closed");
        self.await_login_turn().await;
        let connect = self.connect.clone();
        let idle = self.idle.clone();
        let reopen_at = self.reopen_at.clone();
        let timeout = self.timeout;
        let clears = idle.clears.load(Ordering::Relaxed);
        let (sender, receiver) = oneshot::channel();
        tokio::spawn(async move {
            let target = connect.target();
            let connected = connect_within(&*connect, timeout).await;
            *reopen_at.lock() = connected.is_err().then(|| Instant::now() + REOPEN_DELAY);
            let opened = connected.map(|connection| Open {
                connection,
                target,
                _vacancy: vacancy,
                _count: idle.open_count.clone(),
            });
            if let Err(Ok(unclaimed)) = sender.send(opened) {
                idle.add_unless_cleared(unclaimed, clears);
            }
        });
        receiver.await.unwrap_or_else(|_| Err(sqlx::Error::WorkerCrashed.into()))
    }
}

impl<T> Idle<T> {
    fn add(&self, open: Open<T>) {
        self.connections.lock().push((Instant::now(), open));
        self.added.notify_one();
    }

    /// Drops the connection if a request has failed since there were this many clears: it may lead to a former primary.
    fn add_unless_cleared(&self, open: Open<T>, clears: u64) {
        if self.clears.load(Ordering::Relaxed) == clears {
            self.add(open);
        }
    }

    fn take(&self, target: Option<(u64, u64)>) -> Option<Open<T>> {
        let mut connections = self.connections.lock();
        connections.retain(|(since, open)| since.elapsed() < IDLE_MAX && open.target == target);
        connections.pop().map(|(_, open)| open)
    }

    /// Drops the connections that have not responded since this time.
    fn clear(&self, since: Instant) {
        self.clears.fetch_add(1, Ordering::Relaxed);
        self.connections.lock().retain(|(responded_at, _)| *responded_at > since);
    }
}

impl<C: Connect> PooledConnection<'_, C> {
    pub(crate) fn connection(&mut self) -> &mut C::Connection {
        &mut self.open.connection
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.deadline
    }

    /// Returns the connection to the pool after a complete request, or closes it. After a lost connection, the idle
    /// ones are closed, too. After a timeout, those stay that have responded meanwhile.
    pub(crate) fn finish<T>(
        self,
        result: Result<Result<T, sqlx::Error>, Elapsed>,
    ) -> Result<T, QueryError> {
        let Pool { idle, timeout, .. } = self.pool;
        match result {
            Ok(Ok(result)) => {
                idle.add(self.open);
                Ok(result)
            }
            Ok(Err(error)) if C::is_not_primary(&error) => {
                idle.clear(Instant::now());
                Err(QueryError::NotPrimary(error_message(&error)))
            }
            Ok(Err(sqlx::Error::Database(error))) => {
                if C::is_wait_timeout(&*error) {
                    idle.add(self.open);
                }
                Err(QueryError::Database(error))
            }
            Ok(Err(error)) => {
                idle.clear(Instant::now());
                Err(QueryError::ConnectionLost(error.to_string()))
            }
            Err(_) => {
                idle.clear(self.deadline - *timeout);
                Err(QueryError::ConnectionLost(format!("no answer within {timeout:?}")))
            }
        }
    }
}

async fn connect_within<C: Connect>(
    connect: &C,
    timeout: Duration,
) -> Result<C::Connection, ConnectError> {
    let connected = tokio::time::timeout(timeout, connect.connect()).await;
    connected.map_err(|_| no_connection_within(timeout))?
}

fn no_connection_within(timeout: Duration) -> ConnectError {
    ConnectError::Timeout(format!("no connection within {timeout:?}"))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicUsize};

    use futures::FutureExt;
    use futures::future::join_all;

    use super::*;

    const CONNECT_TIME: Duration = Duration::from_secs(1);
    const REQUEST_TIME: Duration = Duration::from_millis(50);

    /// Its connections are their numbers, from 0.
    #[derive(Default)]
    struct SlowDatabase {
        opened: AtomicUsize,
        refused: AtomicUsize,
        is_full: AtomicBool,
        is_silent: AtomicBool,
    }

    #[async_trait]
    impl Connect for SlowDatabase {
        type Connection = usize;

        async fn connect(&self) -> Result<usize, ConnectError> {
            if self.is_full.load(Ordering::Relaxed) {
                self.refused.fetch_add(1, Ordering::Relaxed);
                return Err(ConnectError::Unsuitable("too many connections".into()));
            }
            if self.is_silent.load(Ordering::Relaxed) {
                std::future::pending::<()>().await;
            }
            let number = self.opened.fetch_add(1, Ordering::Relaxed);
            // Paused clock.
            tokio::time::sleep(CONNECT_TIME).await;
            Ok(number)
        }
    }

    async fn pool_with_one_idle(connections_max: usize) -> Pool<SlowDatabase> {
        let pool = Pool::new(SlowDatabase::default(), connections_max, Duration::from_secs(10));
        request(&pool).await;
        pool
    }

    /// Returns the connection that was used.
    async fn request(pool: &Pool<SlowDatabase>) -> usize {
        let mut pooled = pool.take().await.unwrap();
        let number = *pooled.connection();
        // Paused clock.
        tokio::time::sleep(REQUEST_TIME).await;
        pooled.finish(Ok(Ok(number))).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn request_does_not_wait_for_a_new_connection_once_another_is_idle() {
        let pool = pool_with_one_idle(10).await;
        let began = Instant::now();
        assert_eq!(tokio::join!(request(&pool), request(&pool)), (0, 0));
        assert_eq!(began.elapsed(), 2 * REQUEST_TIME);

        tokio::time::sleep(CONNECT_TIME).await;
        let began = Instant::now();
        assert_eq!(tokio::join!(request(&pool), request(&pool)), (1, 0));
        assert_eq!(began.elapsed(), REQUEST_TIME);
    }

    #[tokio::test(start_paused = true)]
    async fn connections_that_are_being_opened_count_against_the_limit() {
        let pool = pool_with_one_idle(3).await;
        join_all((0..200).map(|_| request(&pool))).await;
        assert_eq!(pool.connect.opened.load(Ordering::Relaxed), 3);
    }

    #[tokio::test(start_paused = true)]
    async fn connection_that_was_begun_before_a_failure_is_not_kept() {
        let pool = pool_with_one_idle(10).await;
        tokio::join!(request(&pool), request(&pool));
        let failed = pool.take().await.unwrap().finish::<()>(Ok(Err(sqlx::Error::WorkerCrashed)));
        assert!(failed.is_err());
        tokio::time::sleep(CONNECT_TIME).await;
        assert_eq!(request(&pool).await, 2);
    }

    #[tokio::test(start_paused = true)]
    async fn refused_connection_fails_a_request_only_if_the_pool_has_none() {
        let pool = pool_with_one_idle(10).await;
        pool.connect.is_full.store(true, Ordering::Relaxed);
        assert_eq!(tokio::join!(request(&pool), request(&pool)), (0, 0));

        drop(pool.take().await);
        let began = Instant::now();
        assert!(matches!(pool.take().await, Err(ConnectError::Unsuitable(_))));
        assert_eq!(began.elapsed(), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn full_database_gets_four_logins_a_second_however_many_requests_wait() {
        let pool = pool_with_one_idle(10).await;
        pool.connect.is_full.store(true, Ordering::Relaxed);
        join_all((0..100).map(|_| request(&pool))).await;
        let (refused, seconds) = (pool.connect.refused.load(Ordering::Relaxed), 5);
        assert!((3 * seconds..=4 * seconds + 9).contains(&refused), "{refused}");

        pool.connect.is_full.store(false, Ordering::Relaxed);
        join_all((0..100).map(|_| request(&pool))).await;
        assert_eq!(pool.connect.opened.load(Ordering::Relaxed), 10);
    }

    #[tokio::test(start_paused = true)]
    async fn timeout_spares_the_connections_that_have_responded_meanwhile() {
        let pool = pool_with_one_idle(10).await;
        let silent = pool.take().await.unwrap();
        assert_eq!(request(&pool).await, 1);
        let result = timeout_at(silent.deadline(), std::future::pending::<Result<(), _>>()).await;
        assert!(silent.finish(result).is_err());
        assert_eq!(request(&pool).await, 1);
    }

    #[cfg(any(feature = "mysql", feature = "postgres"))]
    #[tokio::test(start_paused = true)]
    async fn full_pool_has_one_more_connection_until_the_time_limit() {
        let pool = pool_with_one_idle(1).await;
        let busy = pool.take().await.unwrap();
        pool.extend_if_full();
        assert_eq!(tokio::join!(request(&pool), request(&pool)), (1, 1));

        busy.finish(Ok(Ok(()))).unwrap();
        tokio::time::sleep(pool.timeout).await;
        assert_eq!(Arc::strong_count(&pool.idle.open_count), 1 + 1);
        assert_eq!(pool.permits.available_permits(), 1);
        assert_eq!(pool.vacancies.available_permits(), 0);
    }

    #[cfg(any(feature = "mysql", feature = "postgres"))]
    #[tokio::test(start_paused = true)]
    async fn pool_has_one_more_connection_if_the_others_fell_silent_while_they_were_opened() {
        let pool = pool_with_one_idle(3).await;
        pool.connect.is_silent.store(true, Ordering::Relaxed);
        join_all((0..3).map(|_| request(&pool))).await;
        pool.connect.is_silent.store(false, Ordering::Relaxed);
        let _busy = pool.take().await.unwrap();

        pool.extend_if_full();
        let began = Instant::now();
        request(&pool).await;
        assert_eq!(began.elapsed(), CONNECT_TIME + REQUEST_TIME);
    }

    #[tokio::test(start_paused = true)]
    async fn interrupted_request_makes_room_for_a_new_connection() {
        let pool = pool_with_one_idle(1).await;
        assert_eq!(request(&pool).now_or_never(), None);
        assert_eq!(request(&pool).await, 1);
    }
}
