//! Locks on the rows of your own table, in PostgreSQL, MariaDB, MySQL or SQLite: two columns, and one `UPDATE` for each
//! change, whose row count is the result. No second table is written for a lock.
//!
//! ```no_run
//! use tenure_rowlock::{Database, Engine, Take};
//!
//! # async fn update() -> Result<(), tenure_rowlock::Error> {
//! let database = Database::connect("postgres://heat:secret@db/heat").await?;
//! let engine = Engine::register(&database).await?;             // sends heartbeats in the background
//! let resources = engine.rows("resource", "id").await?;
//!
//! match resources.take(42).set([("status", "IN_PROGRESS")]).await? {
//!     Take::Ours(mut resource) => {
//!         // … the work …
//!         resource.release_with([("status", "COMPLETE")]).await?;
//!     }
//!     Take::No(why) => println!("not now: {why:?}"),           // for example held by another engine
//! }
//! # Ok(())
//! # }
//! ```
//!
//! `tenure rowlock migrate` adds the columns. The user guide is `docs/program/rowlocks.md`.
//!
//! # How it works
//!
//! `engine_id` names the engine that holds the row, or is NULL. `atomic_key` rises with every write; NULL counts as 0.
//! Locking, writing, unlocking and taking over a row are the same statement, and it matches one row or none:
//!
//! ```sql
//! UPDATE resource SET engine_id = :to, atomic_key = :k + 1, status = …
//!  WHERE id = :id AND engine_id = :from /* or IS NULL */ AND COALESCE(atomic_key, 0) = :k
//! ```
//!
//! It is committed by itself, on a separate connection. Inside the user's transaction it would make the next engine wait
//! where it should be refused at once.
//!
//! An [`Engine`] is one run of a process. It raises a counter in the table `tenure_engines` three times per time to live.
//! An engine that sees another's counter unchanged for a whole time to live, on its own monotonic clock, declares that
//! engine dead, and the rows of a dead engine can be taken over. No wall clock is compared, nor that of the database. An
//! engine stops relying on its locks before any other can declare it dead.
//!
//! A statement without a response may have been executed, or may still be. The engine repeats it, which takes effect only
//! if the first one did not, or it raises `atomic_key`, so that a late statement matches nothing.
//!
//! # Modules
//!
//! `engine` runs the heartbeat task: it writes through `registry` (the SQL of `tenure_engines`), and `failure_detector`
//! decides without I/O which engines are dead. `rows` takes a row and returns a `held` one; both send the statements of
//! `table`, and `row_permits` keeps two tasks of one engine from taking the same row. `migration`, `recovery` and `changes`
//! serve the operator's commands and need no engine.
//!
//! # Guarantees
//!
//! 1. At most one engine at a time believes that it holds a row.
//! 2. Of two writes that are based on the same read of a row, one is refused.
//! 3. A row passes from one engine to another only by a release, or after the first engine's death was committed.
//! 4. A dead engine stays dead.
//! 5. *Not executed* is reported only if it is certain.
//!
//! They do not hold if a program writes rows without checking `engine_id`, if the database loses acknowledged commits,
//! or if a row is deleted and created again under its old id while a take without a response is on its way.

mod catalogue;
mod changes;
mod database;
mod engine;
mod error;
mod failure_detector;
mod held;
mod ids;
mod jitter;
mod migration;
mod recovery;
mod registry;
mod row_permits;
mod rows;
mod statement_builder;
mod table;

pub use changes::{Changes, Cursor, News, RowAction, RowChange};
pub use database::Database;
pub use engine::Engine;
pub use error::Error;
pub use held::HeldRow;
pub use ids::{AtomicKey, EngineId};
pub use migration::Migration;
pub use recovery::Recovered;
pub use registry::{EngineState, EngineView};
pub use rows::{Refusal, Rows, Take, Taking, Written};
pub use table::RowState;
/// A value of a column, made from numbers, texts, bytes and options of them.
pub use tenure_store::SqlValue as Value;

fn values<N: Into<String>, V: Into<Value>>(
    columns: impl IntoIterator<Item = (N, V)>,
) -> table::Values {
    columns.into_iter().map(|(name, value)| (name.into(), value.into())).collect()
}
