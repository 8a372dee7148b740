//! Recovery by an operator: declares silent engines dead, and unlocks the rows of dead ones.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_runtime::system_time;

use crate::database::Database;
use crate::error::Error;
use crate::failure_detector::{FailureDetector, HeartbeatSample};
use crate::ids::EngineId;
use crate::registry::EngineState;
use crate::table::{RowState, RowUpdate};
use crate::{database, registry};

/// Interval between two observations of the engines.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The result of a recovery.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// Engines that are dead.
    pub dead: BTreeSet<EngineId>,
    /// Engines that were watched and are alive.
    pub alive: BTreeSet<EngineId>,
    /// Rows that were unlocked: table, and the row as it was.
    pub freed: Vec<(String, RowState)>,
}

impl Database {
    /// Declares engines dead that send no heartbeats, and unlocks the rows of dead engines in all tables. A
    /// row that changed meanwhile is skipped. `only` limits it to one engine.
    ///
    /// To find out whether engines are alive, this watches them for their whole time to live. Before that it
    /// calls `watching` with their number and the time it takes.
    ///
    /// # Errors
    /// [`Error::Unfit`] before `tenure rowlock migrate`; else those of a write. Rows that were unlocked
    /// before the error stay so; the next call continues.
    pub async fn recover(
        &self,
        only: Option<&EngineId>,
        watching: impl FnOnce(usize, Duration),
    ) -> Result<Recovered, Error> {
        self.check_registry().await?;
        let is_selected = |id: &EngineId| only.is_none_or(|only| only == id);
        let alive = self.watch_until_decided(is_selected, watching).await?;
        let dead = registry::engines(&self.sql).await?.into_iter();
        let dead = dead.filter(|engine| engine.is_dead && is_selected(&engine.id));
        let dead: BTreeSet<_> = dead.map(|engine| engine.id).collect();
        let freed = self.free_rows_of(&dead).await?;
        Ok(Recovered { dead, alive, freed })
    }

    /// Unlocks the rows of an engine that is not registered: a program that writes `engine_id` with its own
    /// SQL. Returns the table and the row as it was. Nothing shows whether such a program is alive, so the
    /// caller must know that it has ended.
    ///
    /// # Errors
    /// [`Error::Unfit`] if it is registered: use [`Database::recover`]. Else the same as for that.
    pub async fn free_unregistered(
        &self,
        engine: &EngineId,
    ) -> Result<Vec<(String, RowState)>, Error> {
        self.check_registry().await?;
        if registry::state(&self.sql, engine).await? != EngineState::Unregistered {
            let why = format!(
                "the engine {engine} is registered: recover it without force, which is only \
                 for unregistered engines"
            );
            return Err(Error::Unfit { table: registry::ENGINES.to_owned(), why });
        }
        self.free_rows_of(&BTreeSet::from([engine.clone()])).await
    }

    /// Watches each engine until it has sent a heartbeat or is declared dead. Returns those that are alive.
    async fn watch_until_decided(
        &self,
        is_selected: impl Fn(&EngineId) -> bool,
        watching: impl FnOnce(usize, Duration),
    ) -> Result<BTreeSet<EngineId>, Error> {
        let mut detector = FailureDetector::new(POLL_INTERVAL);
        let mut alive = BTreeSet::new();
        let first = self.selected_heartbeats(&is_selected).await?;
        detector.observe(system_time(), &first);
        if !first.is_empty() {
            watching(first.len(), detector.time_left(system_time(), &first));
        }
        loop {
            let mut heartbeats = self.selected_heartbeats(&is_selected).await?;
            let beat_before =
                |heartbeat: &HeartbeatSample| first.iter().find(|first| first.id == heartbeat.id);
            for heartbeat in &heartbeats {
                if beat_before(heartbeat).is_none_or(|first| first.beat != heartbeat.beat) {
                    alive.insert(heartbeat.id.clone());
                }
            }
            heartbeats.retain(|heartbeat| !alive.contains(&heartbeat.id));
            if heartbeats.is_empty() {
                return Ok(alive);
            }
            for silent in detector.observe(system_time(), &heartbeats) {
                registry::declare_dead(&self.sql, &silent).await?;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn selected_heartbeats(
        &self,
        is_selected: impl Fn(&EngineId) -> bool,
    ) -> Result<Vec<HeartbeatSample>, Error> {
        let mut heartbeats = registry::heartbeats(&self.sql).await?;
        heartbeats.retain(|heartbeat| is_selected(&heartbeat.id));
        Ok(heartbeats)
    }

    async fn free_rows_of(
        &self,
        dead: &BTreeSet<EngineId>,
    ) -> Result<Vec<(String, RowState)>, Error> {
        let mut freed = Vec::new();
        for name in self.lockable_tables().await? {
            let table = match self.table(&name, None).await {
                Ok(table) => table,
                // Another program uses columns of these names, so no engine holds rows there.
                Err(Error::Unfit { .. }) => continue,
                Err(error) => return Err(error),
            };
            for row in database::held(&self.sql, &table).await? {
                let Some(holder) = row.holder.as_ref().filter(|it| dead.contains(it)) else {
                    continue;
                };
                if registry::durable_state(&self.sql, holder).await? == EngineState::Live {
                    continue;
                }
                let id = table.id_value(row.id.as_str().into())?;
                let (from, expected_key) = (row.holder.clone(), row.atomic_key);
                let update = RowUpdate { id, from, to: None, expected_key, values: vec![] };
                if self.sql.change(&table.update(&update)).await? == 1 {
                    freed.push((name.clone(), row));
                }
            }
        }
        Ok(freed)
    }
}
