//! An engine is one run of a process that locks rows. It sends heartbeats and watches the other engines.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_runtime::{Moment, Runtime, SystemRuntime, system_time};
use tenure_store::SqlDatabase;
use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::database::Database;
use crate::error::Error;
use crate::failure_detector::FailureDetector;
use crate::ids::EngineId;
use crate::registry;
use crate::row_permits::RowPermits;
use crate::rows::Rows;

const TTL_DEFAULT: Duration = Duration::from_secs(15);
/// Range of the time to live: heartbeats must be possible, and dead engines must be noticed.
const TTL_MIN: Duration = Duration::from_millis(100);
const TTL_MAX: Duration = Duration::from_secs(24 * 3_600);

/// An engine, which holds rows. Clones are the same engine. It sends heartbeats until the last clone and the
/// last row are dropped; other engines can take over what it still holds after its time to live.
///
/// Heartbeats run in the tokio runtime in which the engine was registered. If that is blocked for longer than
/// the time to live, the other engines declare this one dead.
#[derive(Clone)]
pub struct Engine(Arc<EngineInner>);

pub(crate) struct EngineInner {
    id: EngineId,
    ttl: Duration,
    pub(crate) database: Database,
    pub(crate) row_permits: Arc<RowPermits>,
    /// Runs background tasks, such as releasing dropped rows.
    pub(crate) runtime: Handle,
    liveness: Mutex<Liveness>,
}

/// What this engine knows about its own state.
#[derive(Clone, Copy, Debug)]
enum Liveness {
    /// No other engine can declare it dead before this moment.
    AliveUntil(Moment),
    /// It left, or was declared dead.
    Dead,
}

impl Engine {
    /// Registers this process, with a time to live of 15 s.
    ///
    /// # Errors
    /// [`Error::Unfit`] before `tenure rowlock migrate`, else those of a write.
    pub async fn register(database: &Database) -> Result<Self, Error> {
        Self::register_as(database, TTL_DEFAULT, &process_note()).await
    }

    /// Registers this process with a time to live between 0.1 s and a day, and a note that identifies it to
    /// operators.
    ///
    /// # Errors
    /// As [`Engine::register`].
    pub async fn register_as(
        database: &Database,
        ttl: Duration,
        note: &str,
    ) -> Result<Self, Error> {
        database.check_registry().await?;
        let (id, ttl) = (EngineId::random(), ttl.clamp(TTL_MIN, TTL_MAX));
        // Separate connections, so that heartbeats do not wait for requests.
        let connection = database.separate_connection().await?;
        let begun = system_time();
        registry::register(&connection, &id, ttl, note).await?;
        let inner = Arc::new(EngineInner {
            id,
            ttl,
            database: database.clone(),
            row_permits: Arc::default(),
            runtime: Handle::current(),
            liveness: Mutex::new(Liveness::since(begun, ttl)),
        });
        tokio::spawn(run_heartbeat(Arc::downgrade(&inner), connection, ttl / 3));
        Ok(Engine(inner))
    }

    /// Its id, as in the column `engine_id`.
    pub fn id(&self) -> &EngineId {
        &self.0.id
    }

    /// Rows of a table, identified by a unique column. One engine must always use the same column for a
    /// table.
    ///
    /// # Errors
    /// [`Error::Unfit`] names the problem of the table and its remedy.
    pub async fn rows(&self, table: &str, id: &str) -> Result<Rows, Error> {
        let table = self.0.database.table(table, Some(id)).await?;
        let id_column = self.0.row_permits.id_column(&table.qualified_name, id);
        if id_column != id {
            let why = format!(
                "this engine identifies its rows by `{id_column}`: register another engine for `{id}`"
            );
            return Err(Error::Unfit { table: table.name.clone(), why });
        }
        Ok(Rows::new(self.clone(), table))
    }

    /// For how long it is certain that no other engine takes over the rows of this one. Each heartbeat
    /// extends it. Zero means: stop all work outside the database. Writes to rows need no check, because they
    /// are refused after a take-over.
    pub fn alive_for(&self) -> Duration {
        match *self.0.liveness.lock() {
            Liveness::AliveUntil(until) => until.since(system_time()),
            Liveness::Dead => Duration::ZERO,
        }
    }

    /// Ends this engine. Other engines can take over its rows at once.
    ///
    /// # Errors
    /// Those of a write. Other engines then declare it dead after its time to live.
    pub async fn leave(self) -> Result<(), Error> {
        *self.0.liveness.lock() = Liveness::Dead;
        registry::leave(&self.0.database.sql, &self.0.id).await
    }

    pub(crate) fn inner(&self) -> &EngineInner {
        &self.0
    }

    pub(crate) fn is_dead(&self) -> bool {
        matches!(*self.0.liveness.lock(), Liveness::Dead)
    }

    /// Whether it may hold a row now.
    pub(crate) fn check(&self) -> Result<(), Error> {
        if self.is_dead() {
            return Err(Error::Dead(self.0.id.clone()));
        }
        if self.alive_for().is_zero() {
            let why = format!(
                "this engine has not reached the database for {:?}, so its row locks may be \
                 lost: check the connection",
                self.0.ttl
            );
            return Err(Error::Unavailable(why));
        }
        Ok(())
    }
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Engine({}, alive for {:?})", self.0.id, self.alive_for())
    }
}

impl Liveness {
    /// Counts from the start of an acknowledged heartbeat: it took effect later, and other engines saw it
    /// later still. The margin of 1 % and 1 ms allows for clocks that run at different speeds, so this engine
    /// stops first.
    fn since(begun: Moment, ttl: Duration) -> Self {
        Liveness::AliveUntil(begun + (ttl - ttl / 100).saturating_sub(Duration::from_millis(1)))
    }
}

/// Sends heartbeats and watches other engines until this one is dropped, leaves or is declared dead.
async fn run_heartbeat(inner: Weak<EngineInner>, connection: SqlDatabase, every: Duration) {
    let mut detector = FailureDetector::new(every);
    let mut next = system_time() + every;
    let runtime = SystemRuntime::current();
    loop {
        runtime.sleep_until(next).await;
        let Some(inner) = inner.upgrade() else { return };
        if matches!(*inner.liveness.lock(), Liveness::Dead) {
            // It has left. If the database did not get that, the others notice its silence.
            return;
        }
        let begun = system_time();
        let is_acknowledged = timeout(every, registry::beat(&connection, &inner.id)).await;
        let is_acknowledged = match is_acknowledged {
            Ok(Ok(true)) => {
                let mut liveness = inner.liveness.lock();
                if matches!(*liveness, Liveness::AliveUntil(_)) {
                    *liveness = Liveness::since(begun, inner.ttl);
                }
                true
            }
            Ok(Ok(false)) => {
                *inner.liveness.lock() = Liveness::Dead;
                return;
            }
            // The heartbeat may have arrived, but only acknowledged ones extend the engine's own time.
            Ok(Err(_)) | Err(_) => false,
        };
        next = begun + if is_acknowledged { every } else { every / 4 };
        drop(inner);
        // After an error the next iteration observes the same engines again.
        let _ = timeout(every, declare_silent_engines_dead(&connection, &mut detector)).await;
    }
}

/// Reads the heartbeats of all live engines, and declares those dead that were silent for too long.
pub(crate) async fn declare_silent_engines_dead(
    database: &SqlDatabase,
    detector: &mut FailureDetector,
) -> Result<(), Error> {
    let heartbeats = registry::heartbeats(database).await?;
    for silent in detector.observe(system_time(), &heartbeats) {
        registry::declare_dead(database, &silent).await?;
    }
    Ok(())
}

/// `host:process program`, for operators.
fn process_note() -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let program = std::env::current_exe().ok();
    let program = program.as_deref().and_then(|path| path.file_name()).unwrap_or_default();
    format!("{host}:{} {}", std::process::id(), program.to_string_lossy())
}
