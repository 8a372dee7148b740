//! A row that this engine holds.

use std::sync::Arc;
use std::time::Duration;

use tenure_store::SqlValue;

use crate::engine::Engine;
use crate::error::Error;
use crate::ids::{AtomicKey, EngineId};
use crate::jitter::jittered;
use crate::registry::{self, EngineState};
use crate::row_permits::RowPermit;
use crate::table::{self, RowState, RowUpdate, Table, Values};
use crate::{Value, values};

/// Delay before another attempt to release a row whose state is unknown.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// A locked row. If it is dropped without [`release`](HeldRow::release), it is unlocked in the background,
/// and its columns stay as they are.
#[derive(Debug)]
#[must_use = "the row is unlocked when this value is dropped: keep it in a variable"]
pub struct HeldRow {
    pub(crate) operation: RowOperation,
    ownership: RowOwnership,
    taken_from: Option<EngineId>,
}

/// The owner of the row, as far as this engine knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RowOwnership {
    /// Not locked yet.
    Requested,
    Ours,
    Released,
    Lost,
}

/// Everything that is needed to update one row.
#[derive(Clone, Debug)]
pub(crate) struct RowOperation {
    pub(crate) engine: Engine,
    pub(crate) table: Arc<Table>,
    pub(crate) id: SqlValue,
    atomic_key: AtomicKey,
    /// An update that was sent and has an unknown outcome.
    unsettled: Option<RowUpdate>,
    _permit: Arc<RowPermit>,
}

impl HeldRow {
    /// A row that this engine may try to lock.
    pub(crate) fn requested(
        engine: &Engine,
        table: &Arc<Table>,
        id: SqlValue,
        permit: RowPermit,
    ) -> Self {
        let operation = RowOperation {
            engine: engine.clone(),
            table: table.clone(),
            id,
            atomic_key: AtomicKey::new(0),
            unsettled: None,
            _permit: Arc::new(permit),
        };
        HeldRow { operation, ownership: RowOwnership::Requested, taken_from: None }
    }

    /// Takes the row from `from` if its key is still `expected_key`. Returns whether it did.
    pub(crate) async fn take(
        &mut self,
        from: Option<EngineId>,
        expected_key: AtomicKey,
        values: Values,
    ) -> Result<bool, Error> {
        self.operation.atomic_key = expected_key;
        let is_ours = self.operation.update(from.clone(), Some(self.me()), values).await?;
        if is_ours {
            self.ownership = RowOwnership::Ours;
            self.taken_from = from;
        }
        Ok(is_ours)
    }

    /// The row's id.
    pub fn id(&self) -> &Value {
        &self.operation.id
    }

    /// The key of the last write. It rises with every write by any program. Pass it on as a fencing token to
    /// other systems that work for this row.
    pub fn atomic_key(&self) -> AtomicKey {
        self.operation.atomic_key
    }

    /// The dead engine from which the row was taken over. The work of that engine is as it was left.
    pub fn taken_from(&self) -> Option<&EngineId> {
        self.taken_from.as_ref()
    }

    /// For how long it is certain that no other engine takes over the row: see [`Engine::alive_for`].
    pub fn valid_for(&self) -> Duration {
        let is_ours = self.ownership == RowOwnership::Ours;
        if is_ours { self.operation.engine.alive_for() } else { Duration::ZERO }
    }

    /// Writes columns and keeps the row.
    ///
    /// # Errors
    /// [`Error::Lost`]: nothing was written, stop. [`Error::Unknown`]: call again; the next call on this row
    /// first makes sure that the write happened exactly once.
    pub async fn write<N: Into<String>, V: Into<Value>>(
        &mut self,
        columns: impl IntoIterator<Item = (N, V)>,
    ) -> Result<(), Error> {
        let me = self.me();
        self.update(Some(me), values(columns)).await
    }

    /// Unlocks the row.
    ///
    /// # Errors
    /// As [`HeldRow::write`]. A row that is dropped after an error is unlocked in the background.
    pub async fn release(&mut self) -> Result<(), Error> {
        self.update(None, Values::new()).await
    }

    /// Writes columns and unlocks the row, in one statement.
    ///
    /// # Errors
    /// As [`HeldRow::release`].
    pub async fn release_with<N: Into<String>, V: Into<Value>>(
        &mut self,
        columns: impl IntoIterator<Item = (N, V)>,
    ) -> Result<(), Error> {
        self.update(None, values(columns)).await
    }

    fn me(&self) -> EngineId {
        self.operation.engine.id().clone()
    }

    async fn update(&mut self, to: Option<EngineId>, values: Values) -> Result<(), Error> {
        self.operation.table.check(&values)?;
        if let Some(unsettled) = self.operation.unsettled.clone() {
            let has_happened = self.operation.settle().await?;
            self.update_ownership(has_happened, unsettled.to.is_none());
            if unsettled.to == to && unsettled.values == values {
                // The caller repeated the update with the unknown outcome.
                return if has_happened { Ok(()) } else { Err(self.lost()) };
            }
        }
        if self.ownership != RowOwnership::Ours {
            return Err(self.lost());
        }
        let is_release = to.is_none();
        let has_happened = self.operation.update(Some(self.me()), to, values).await?;
        self.update_ownership(has_happened, is_release);
        if has_happened { Ok(()) } else { Err(self.lost()) }
    }

    fn update_ownership(&mut self, has_happened: bool, is_release: bool) {
        self.ownership = match (has_happened, is_release) {
            (false, _) => RowOwnership::Lost,
            (true, true) => RowOwnership::Released,
            (true, false) => RowOwnership::Ours,
        };
    }

    fn lost(&self) -> Error {
        Error::Lost { table: self.operation.table.name.clone(), id: text(&self.operation.id) }
    }
}

impl Drop for HeldRow {
    fn drop(&mut self) {
        // A row that looks lost is released, too: a trigger that writes `atomic_key` makes every row look
        // lost, and it would stay locked.
        let may_be_ours = matches!(self.ownership, RowOwnership::Ours | RowOwnership::Lost);
        if may_be_ours || self.operation.unsettled.is_some() {
            let operation = self.operation.clone();
            // If the runtime ends, so does this task, and the engine with it. Other engines then take over
            // the row.
            drop(self.operation.engine.inner().runtime.spawn(operation.relinquish()));
        }
    }
}

impl RowOperation {
    /// Updates the row if its key is still the known one. Returns whether it did.
    async fn update(
        &mut self,
        from: Option<EngineId>,
        to: Option<EngineId>,
        values: Values,
    ) -> Result<bool, Error> {
        let update =
            RowUpdate { id: self.id.clone(), from, to, expected_key: self.atomic_key, values };
        // Stored before it is sent: if the caller drops the future while it waits for the response, the
        // outcome is unknown, too.
        self.unsettled = Some(update.clone());
        let matched = self.engine.inner().database.sql.change(&self.table.update(&update)).await;
        let matched = matched.map_err(Error::from);
        if !matches!(matched, Err(Error::Unknown(_))) {
            self.unsettled = None;
        }
        let has_happened = matched? == 1;
        if has_happened {
            self.atomic_key = update.expected_key.next();
        }
        Ok(has_happened)
    }

    /// Makes sure that an update with an unknown outcome has happened. Returns `false` if the row was lost
    /// before.
    async fn settle(&mut self) -> Result<bool, Error> {
        let Some(update) = self.unsettled.clone() else { return Ok(true) };
        let has_happened = match self.repeat(&update).await {
            Ok(has_happened) => has_happened,
            Err(Error::Refused(why)) => {
                // So it had not been executed, and it will be rejected whenever the first statement arrives.
                self.unsettled = None;
                return Err(Error::Refused(why));
            }
            Err(error) => return Err(Error::Unknown(format!("the retry failed, too: {error}"))),
        };
        self.unsettled = None;
        if has_happened {
            self.atomic_key = update.expected_key.next();
        }
        Ok(has_happened)
    }

    /// Repeats the update, which matches only if it has not happened yet.
    async fn repeat(&self, update: &RowUpdate) -> Result<bool, Error> {
        let sql = &self.engine.inner().database.sql;
        if sql.change(&self.table.update(update)).await? == 1 {
            return Ok(true);
        }
        registry::commit_barrier(sql, self.engine.id()).await?;
        let Some(row) = self.read().await? else { return Ok(false) };
        if update.to.is_some() {
            return Ok(row.holder == update.to && row.atomic_key == update.expected_key.next());
        }
        if row.holder == update.from {
            // Another program has raised the key of the locked row.
            return Ok(false);
        }
        // It was released, and another engine may have locked it since. The row can only have been lost
        // before if this engine was declared dead.
        Ok(registry::state(sql, self.engine.id()).await? == EngineState::Live)
    }

    /// The row as it is now; `None` if it was deleted.
    pub(crate) async fn read(&self) -> Result<Option<RowState>, Error> {
        let sql = &self.engine.inner().database.sql;
        let rows = sql.read(&self.table.select_row(&self.id)).await?;
        Ok(rows.into_iter().next().and_then(table::state))
    }

    /// Makes sure that this engine neither holds the row nor gets it through a late statement.
    async fn relinquish(mut self) {
        while !self.engine.is_dead() {
            match self.try_to_relinquish().await {
                Ok(()) => return,
                Err(_) => tokio::time::sleep(jittered(RETRY_DELAY)).await,
            }
        }
    }

    async fn try_to_relinquish(&mut self) -> Result<(), Error> {
        // An unfinished write of a held row is completed; an unfinished take is not wanted any more.
        let was_ours = |update: &RowUpdate| update.from.as_ref() == Some(self.engine.id());
        if self.unsettled.as_ref().is_some_and(was_ours) {
            self.settle().await?;
        }
        loop {
            let Some(row) = self.read().await? else { return Ok(()) };
            let is_ours = row.holder.as_ref() == Some(self.engine.id());
            // If the row is free, a delayed take could still match. Another write raises the key, and then it
            // cannot.
            let would_match =
                |take: &RowUpdate| take.from == row.holder && take.expected_key == row.atomic_key;
            let may_become_ours = self.unsettled.as_ref().is_some_and(would_match);
            if !is_ours && !may_become_ours {
                return Ok(());
            }
            let (id, expected_key) = (self.id.clone(), row.atomic_key);
            let to = if is_ours { None } else { row.holder.clone() };
            let update = RowUpdate { id, from: row.holder, to, expected_key, values: vec![] };
            if is_ours {
                // After a lost response, a read could show a release that a crash takes back.
                self.unsettled = Some(update.clone());
            }
            let sql = &self.engine.inner().database.sql;
            if sql.change(&self.table.update(&update)).await? == 1 {
                return Ok(());
            }
        }
    }
}

/// An id as text, for messages and row permits.
pub(crate) fn text(id: &SqlValue) -> String {
    match id {
        SqlValue::Number(number) => number.to_string(),
        SqlValue::Text(text) => text.clone(),
        other => format!("{other:?}"),
    }
}
