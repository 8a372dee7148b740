//! The rows of one table, as this engine locks and writes them.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use tenure_runtime::system_time;

use crate::engine::Engine;
use crate::error::Error;
use crate::held::{HeldRow, text};
use crate::ids::{AtomicKey, EngineId};
use crate::jitter::jittered;
use crate::registry::{self, EngineState};
use crate::table::{RowState, RowUpdate, Table, Values};
use crate::{Value, database, table, values};

/// Attempts on a row that other programs keep writing.
const ATTEMPTS_MAX: usize = 8;
/// Delay between two attempts to lock a held row. It grows from the first to the second.
const POLL_DELAY_MIN: Duration = Duration::from_millis(10);
const POLL_DELAY_MAX: Duration = Duration::from_secs(1);

/// Rows of one table.
#[derive(Clone, Debug)]
pub struct Rows {
    engine: Engine,
    table: Arc<Table>,
}

/// The result of trying to lock a row.
#[derive(Debug)]
pub enum Take {
    /// The row is locked for this engine.
    Ours(HeldRow),
    /// The row was not locked.
    No(Refusal),
}

/// The result of writing a row without a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Written {
    /// The row was free and was written; this is its new key.
    At(AtomicKey),
    /// Nothing was written.
    No(Refusal),
}

/// Why a row was neither locked nor written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// An engine holds it.
    Held {
        /// The engine that holds it.
        by: EngineId,
        /// The state of that engine. If it is dead, use [`Rows::take_over`].
        state: EngineState,
    },
    /// The row is free, but was written since it was read: read it again.
    Changed {
        /// Its current key.
        atomic_key: AtomicKey,
    },
    /// There is no such row.
    Absent,
}

impl Take {
    /// The locked row, if there is one.
    pub fn ours(self) -> Option<HeldRow> {
        match self {
            Take::Ours(row) => Some(row),
            Take::No(_) => None,
        }
    }
}

impl Rows {
    pub(crate) fn new(engine: Engine, table: Arc<Table>) -> Self {
        Rows { engine, table }
    }

    /// Locks a row. Await it directly, `rows.take(42).await?`, or set the options of [`Taking`] first.
    pub fn take(&self, id: impl Into<Value>) -> Taking<'_> {
        Taking { rows: self, id: id.into(), at: None, values: Values::new(), wait: Duration::ZERO }
    }

    /// Writes columns of a row if no engine holds it.
    ///
    /// # Errors
    /// [`Error::Unknown`]: it may have been written.
    pub async fn write<N: Into<String>, V: Into<Value>>(
        &self,
        id: impl Into<Value>,
        columns: impl IntoIterator<Item = (N, V)>,
    ) -> Result<Written, Error> {
        let (id, columns) = (self.table.id_value(id.into())?, values(columns));
        for _ in 0..ATTEMPTS_MAX {
            let expected_key = match self.key_if_free(&id).await? {
                Ok(atomic_key) => atomic_key,
                Err(refusal) => return Ok(Written::No(refusal)),
            };
            if let Written::At(atomic_key) =
                self.write_if_unchanged(&id, expected_key, columns.clone()).await?
            {
                return Ok(Written::At(atomic_key));
            }
        }
        Err(too_busy())
    }

    /// Writes columns of a row if no engine holds it and its key is still this one.
    ///
    /// # Errors
    /// [`Error::Unknown`]: it may have been written.
    pub async fn write_at<N: Into<String>, V: Into<Value>>(
        &self,
        id: impl Into<Value>,
        expected_key: AtomicKey,
        columns: impl IntoIterator<Item = (N, V)>,
    ) -> Result<Written, Error> {
        let id = self.table.id_value(id.into())?;
        self.write_if_unchanged(&id, expected_key, values(columns)).await
    }

    async fn write_if_unchanged(
        &self,
        id: &Value,
        expected_key: AtomicKey,
        values: Values,
    ) -> Result<Written, Error> {
        self.table.check(&values)?;
        let update = RowUpdate { id: id.clone(), from: None, to: None, expected_key, values };
        let sql = &self.engine.inner().database.sql;
        if sql.change(&self.table.update(&update)).await? == 1 {
            return Ok(Written::At(expected_key.next()));
        }
        Ok(Written::No(match self.key_if_free(id).await? {
            Ok(atomic_key) => Refusal::Changed { atomic_key },
            Err(refusal) => refusal,
        }))
    }

    /// Takes over a row from an engine that was declared dead. The work of that engine is as it was left:
    /// finish it, or undo it. If several engines try, one succeeds.
    ///
    /// # Errors
    /// As [`Rows::take`].
    pub async fn take_over(&self, id: impl Into<Value>) -> Result<Take, Error> {
        let mut row = match self.requested(id.into())? {
            Ok(row) => row,
            Err(refusal) => return Ok(Take::No(refusal)),
        };
        for _ in 0..ATTEMPTS_MAX {
            let Some(current) = row.operation.read().await? else {
                return Ok(Take::No(Refusal::Absent));
            };
            let atomic_key = current.atomic_key;
            let Some(by) = current.holder else {
                return Ok(Take::No(Refusal::Changed { atomic_key }));
            };
            let state = registry::durable_state(&self.engine.inner().database.sql, &by).await?;
            if state != EngineState::Dead {
                return Ok(Take::No(Refusal::Held { by, state }));
            }
            if row.take(Some(by), atomic_key, Values::new()).await? {
                self.engine.check()?;
                return Ok(Take::Ours(row));
            }
        }
        Err(too_busy())
    }

    /// Rows that dead engines still hold, for [`Rows::take_over`].
    ///
    /// # Errors
    /// Those of a read.
    pub async fn orphans(&self) -> Result<Vec<RowState>, Error> {
        let sql = &self.engine.inner().database.sql;
        let mut held = database::held(sql, &self.table).await?;
        // The registry is read after the rows: death is final, so an engine that is dead now no longer holds
        // these rows.
        let engines = registry::engines(sql).await?;
        let is_dead =
            |id: &EngineId| engines.iter().any(|engine| engine.is_dead && engine.id == *id);
        held.retain(|row| row.holder.as_ref().is_some_and(is_dead));
        Ok(held)
    }

    /// The key of a row that no engine holds.
    async fn key_if_free(&self, id: &Value) -> Result<Result<AtomicKey, Refusal>, Error> {
        let sql = &self.engine.inner().database.sql;
        let rows = sql.read(&self.table.select_row(id)).await?;
        let Some(row) = rows.into_iter().next().and_then(table::state) else {
            return Ok(Err(Refusal::Absent));
        };
        let Some(by) = row.holder else { return Ok(Ok(row.atomic_key)) };
        let state = registry::state(sql, &by).await?;
        Ok(Err(Refusal::Held { by, state }))
    }

    /// Gets the permit to lock a row, which one task of this engine can have at a time.
    fn requested(&self, id: Value) -> Result<Result<HeldRow, Refusal>, Error> {
        self.engine.check()?;
        let id = self.table.id_value(id)?;
        let row_permits = &self.engine.inner().row_permits;
        let ours = || Refusal::Held { by: self.engine.id().clone(), state: EngineState::Live };
        let permit = row_permits.claim(&self.table.qualified_name, &text(&id)).ok_or_else(ours);
        Ok(permit.map(|permit| HeldRow::requested(&self.engine, &self.table, id, permit)))
    }

    async fn try_take(
        &self,
        id: &Value,
        at: Option<AtomicKey>,
        values: &Values,
    ) -> Result<Take, Error> {
        let mut row = match self.requested(id.clone())? {
            Ok(row) => row,
            Err(refusal) => return Ok(Take::No(refusal)),
        };
        for _ in 0..ATTEMPTS_MAX {
            let expected_key = match at {
                Some(atomic_key) => atomic_key,
                None => match self.key_if_free(&row.operation.id).await? {
                    Ok(atomic_key) => atomic_key,
                    Err(refusal) => return Ok(Take::No(refusal)),
                },
            };
            if row.take(None, expected_key, values.clone()).await? {
                // If the engine may no longer rely on its locks, the caller does not get the row, and
                // dropping it unlocks it.
                self.engine.check()?;
                return Ok(Take::Ours(row));
            }
            if at.is_some() {
                let current = self.key_if_free(&row.operation.id).await?;
                let changed = current.map(|atomic_key| Refusal::Changed { atomic_key });
                return Ok(Take::No(changed.unwrap_or_else(|refusal| refusal)));
            }
        }
        Err(too_busy())
    }
}

fn too_busy() -> Error {
    Error::Unavailable("other programs write the row too often; try again".into())
}

/// An attempt to lock a row. It starts when it is awaited.
#[must_use = "await it"]
pub struct Taking<'a> {
    rows: &'a Rows,
    id: Value,
    at: Option<AtomicKey>,
    values: Values,
    wait: Duration,
}

impl<'a> Taking<'a> {
    /// Locks the row only if it still has this key, so that decisions based on an earlier read stay valid.
    /// This also saves reading the row again.
    pub fn at(mut self, atomic_key: AtomicKey) -> Self {
        self.at = Some(atomic_key);
        self
    }

    /// Writes these columns in the same statement.
    pub fn set<N: Into<String>, V: Into<Value>>(
        mut self,
        columns: impl IntoIterator<Item = (N, V)>,
    ) -> Self {
        self.values = values(columns);
        self
    }

    /// Retries for up to this time while a live engine holds the row.
    pub fn wait(mut self, at_most: Duration) -> Self {
        self.wait = at_most;
        self
    }

    async fn take(self) -> Result<Take, Error> {
        self.rows.table.check(&self.values)?;
        let until = system_time() + self.wait;
        let mut delay = POLL_DELAY_MIN;
        loop {
            let take = self.rows.try_take(&self.id, self.at, &self.values).await?;
            let is_worth_waiting =
                matches!(take, Take::No(Refusal::Held { state: EngineState::Live, .. }));
            let left = until.since(system_time());
            if !is_worth_waiting || left.is_zero() {
                return Ok(take);
            }
            tokio::time::sleep(jittered(delay).min(left)).await;
            delay = (delay * 3 / 2).min(POLL_DELAY_MAX);
        }
    }
}

impl<'a> IntoFuture for Taking<'a> {
    type Output = Result<Take, Error>;
    type IntoFuture = Pin<Box<dyn Future<Output = Self::Output> + Send + 'a>>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.take())
    }
}
