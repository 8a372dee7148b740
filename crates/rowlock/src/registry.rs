//! The registry of engines: a table with one row for each run of a process, updated by its heartbeats.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tenure_store::{Dialect, SqlDatabase, SqlStatement, SqlValue};

use crate::error::Error;
use crate::failure_detector::HeartbeatSample;
use crate::ids::EngineId;
use crate::statement_builder::StatementBuilder;

pub(crate) const ENGINES: &str = "tenure_engines";
/// How long a dead engine stays in the registry. Its rows were recovered long before.
const DEAD_KEPT: Duration = Duration::from_secs(30 * 24 * 3_600);
/// Length of a note in characters.
const NOTE_MAX: usize = 255;
/// A heartbeat raises the counter by a random step. Otherwise, if a crash undoes one that others have seen, the next one
/// would look like silence to them.
const BEAT_STEP_MIN: u32 = 10_000_000;
const BEAT_STEP_SPREAD: u32 = 1_000_000;

/// An engine, as the registry shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineView {
    /// Its id.
    pub id: EngineId,
    /// It was declared dead: other engines can take over its rows.
    pub is_dead: bool,
    /// Describes the process to operators: host, process id, program.
    pub note: String,
    /// How long it may be silent before it is declared dead.
    pub ttl: Duration,
    /// Time since it registered. It compares the wall clocks of two machines, so it is for display only.
    pub age: Duration,
    /// Time since its last heartbeat, for display only.
    pub silent_for: Duration,
    pub(crate) beat: i64,
}

impl EngineView {
    pub(crate) fn heartbeat(&self) -> HeartbeatSample {
        HeartbeatSample { id: self.id.clone(), beat: self.beat, ttl: self.ttl }
    }
}

/// What the registry knows about the engine that holds a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EngineState {
    /// It has not been declared dead.
    Live,
    /// It was declared dead: use [`Rows::take_over`](crate::Rows::take_over).
    Dead,
    /// It never registered here, so its state is unknown.
    Unregistered,
}

/// The statement that creates the registry.
pub(crate) fn create(dialect: Dialect) -> String {
    let engine = if dialect == Dialect::MySql { " ENGINE=InnoDB" } else { "" };
    format!(
        "CREATE TABLE IF NOT EXISTS {ENGINES} (id VARCHAR(36) PRIMARY KEY, beat BIGINT NOT NULL, \
         ttl_ms BIGINT NOT NULL, state VARCHAR(8) NOT NULL, note VARCHAR({NOTE_MAX}) NOT NULL, \
         registered_at BIGINT NOT NULL, beat_at BIGINT NOT NULL){engine}"
    )
}

pub(crate) async fn register(
    database: &SqlDatabase,
    id: &EngineId,
    ttl: Duration,
    note: &str,
) -> Result<(), Error> {
    let note: String = note.chars().take(NOTE_MAX).collect();
    let now = wall_seconds();
    let insert = "INSERT INTO tenure_engines (id, beat, ttl_ms, state, note, registered_at, beat_at) VALUES (";
    let statement = StatementBuilder::new(database.dialect(), insert).value(id.as_str(), "varchar");
    let statement = statement.text(", 0, ").value(millis(ttl), "bigint").text(", 'live', ");
    let statement = statement.value(note, "varchar").text(", ").value(now, "bigint");
    database.change(&statement.text(", ").value(now, "bigint").text(")").done()).await?;
    let forget = "DELETE FROM tenure_engines WHERE state = 'dead' AND beat_at < ";
    let before = now - i64::try_from(DEAD_KEPT.as_secs()).unwrap_or(i64::MAX);
    let forget = StatementBuilder::new(database.dialect(), forget).value(before, "bigint").done();
    // Cleanup: if it fails, the next engine that registers repeats it.
    let _ = database.change(&forget).await;
    Ok(())
}

/// Sends a heartbeat. Returns whether the engine is still alive.
pub(crate) async fn beat(database: &SqlDatabase, id: &EngineId) -> Result<bool, Error> {
    let random = getrandom::u32().expect("the operating system gives random bytes");
    let update = "UPDATE tenure_engines SET beat = beat + ";
    let statement = StatementBuilder::new(database.dialect(), update);
    let statement = statement.value(BEAT_STEP_MIN + random % BEAT_STEP_SPREAD, "bigint");
    let statement = statement.text(", beat_at = ").value(wall_seconds(), "bigint");
    Ok(database.change(&where_live(statement, id).done()).await? == 1)
}

/// Makes all visible commits durable. InnoDB shows a commit before it is synced, and PostgreSQL shows one whose wait for a
/// synchronous standby was interrupted. Both keep their logs in order, so the response to a later commit covers these.
pub(crate) async fn commit_barrier(database: &SqlDatabase, id: &EngineId) -> Result<(), Error> {
    database.change(&barrier(database, id).done()).await?;
    Ok(())
}

/// It must change its row, or InnoDB has nothing to sync.
fn barrier(database: &SqlDatabase, id: &EngineId) -> StatementBuilder {
    let update = "UPDATE tenure_engines SET beat = beat + 1 WHERE id = ";
    StatementBuilder::new(database.dialect(), update).value(id.as_str(), "varchar")
}

/// Declares an engine dead if it sent no heartbeat since this one. Returns whether it did.
pub(crate) async fn declare_dead(
    database: &SqlDatabase,
    silent: &HeartbeatSample,
) -> Result<bool, Error> {
    let statement = where_live(StatementBuilder::new(database.dialect(), SET_DEAD), &silent.id);
    let statement = statement.text(" AND beat = ").value(silent.beat, "bigint");
    Ok(database.change(&statement.done()).await? == 1)
}

/// Deregisters an engine.
pub(crate) async fn leave(database: &SqlDatabase, id: &EngineId) -> Result<(), Error> {
    database
        .change(&where_live(StatementBuilder::new(database.dialect(), SET_DEAD), id).done())
        .await?;
    Ok(())
}

const SET_DEAD: &str = "UPDATE tenure_engines SET state = 'dead'";

fn where_live(statement: StatementBuilder, id: &EngineId) -> StatementBuilder {
    statement.text(" WHERE state = 'live' AND id = ").value(id.as_str(), "varchar")
}

/// The state of one engine. Read it after the row that names the engine: only then is *dead* true of that
/// row.
pub(crate) async fn state(database: &SqlDatabase, id: &EngineId) -> Result<EngineState, Error> {
    let select = "SELECT state FROM tenure_engines WHERE id = ";
    let statement = StatementBuilder::new(database.dialect(), select).value(id.as_str(), "varchar");
    let rows = database.read(&statement.done()).await?;
    Ok(match rows.first().and_then(|row| row.first()?.as_deref()) {
        None => EngineState::Unregistered,
        Some("dead") => EngineState::Dead,
        Some(_) => EngineState::Live,
    })
}

/// Like [`state`], but *dead* only if no crash can undo that. An engine that came back would rely on its rows again.
pub(crate) async fn durable_state(
    database: &SqlDatabase,
    id: &EngineId,
) -> Result<EngineState, Error> {
    let state = state(database, id).await?;
    let confirmation = barrier(database, id).text(" AND state = 'dead'").done();
    let is_undone = state == EngineState::Dead && database.change(&confirmation).await? == 0;
    Ok(if is_undone { EngineState::Live } else { state })
}

/// The heartbeats of all live engines.
pub(crate) async fn heartbeats(database: &SqlDatabase) -> Result<Vec<HeartbeatSample>, Error> {
    let views = views(database, " WHERE state = 'live'").await?;
    Ok(views.iter().map(EngineView::heartbeat).collect())
}

/// All engines, the oldest first.
pub(crate) async fn engines(database: &SqlDatabase) -> Result<Vec<EngineView>, Error> {
    views(database, " ORDER BY registered_at, id").await
}

async fn views(database: &SqlDatabase, which: &str) -> Result<Vec<EngineView>, Error> {
    let mut statement = StatementBuilder::new(database.dialect(), "SELECT id, state, note");
    for number in ["ttl_ms", "registered_at", "beat_at", "beat"] {
        statement = statement.text(", ").read(number);
    }
    let statement: SqlStatement = statement.text(" FROM tenure_engines").text(which).done();
    let now = wall_seconds();
    let rows = database.read(&statement).await?;
    Ok(rows.into_iter().filter_map(|row| view(row, now)).collect())
}

fn view(row: Vec<Option<String>>, now: i64) -> Option<EngineView> {
    let [id, state, note, ttl, registered_at, beat_at, beat] = <[_; 7]>::try_from(row).ok()?;
    let number = |text: Option<String>| text?.parse::<i64>().ok();
    let since = |at: i64| Duration::from_secs(u64::try_from(now - at).unwrap_or(0));
    Some(EngineView {
        id: EngineId::from(id?),
        is_dead: state? == "dead",
        note: note?,
        ttl: Duration::from_millis(u64::try_from(number(ttl)?).ok()?),
        age: since(number(registered_at)?),
        silent_for: since(number(beat_at)?),
        beat: number(beat)?,
    })
}

fn millis(span: Duration) -> SqlValue {
    SqlValue::Number(i64::try_from(span.as_millis()).unwrap_or(i64::MAX))
}

/// The wall clock, for display only.
fn wall_seconds() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_secs()).unwrap_or(i64::MAX)
}
