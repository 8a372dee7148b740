//! How much of the limits is in use, and what a command would add. No rule reads this: servers share the limits among
//! API keys before they submit a command.

use std::ops::Bound;

use super::Machine;
use super::session::open_key;
use super::state::requests::{GENERATED_ID_PREFIX, request_key};
use crate::command::{Command, RequestName};
use crate::id::{RequestKey, Revision};
use crate::limits;
use crate::row::{Row, RowDecision, RowName, WriteRow};
use crate::text::{KeyName, RowKey, TableName};

/// What counts towards the limits of tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TableUsage {
    /// See [`limits::TABLES_MAX`].
    pub tables: usize,
    /// See [`limits::ROWS_MAX`].
    pub rows: usize,
    /// See [`limits::ROWS_BYTES_MAX`].
    pub bytes: usize,
}

impl Machine {
    /// What all tables use, including the internal ones to which the limits apply.
    pub fn table_usage(&self) -> TableUsage {
        let (tables, all) = (&self.tables.by_name, &self.index.rows);
        let exempt = tables
            .get(&TableName::of_redis_port())
            .filter(|_| self.format.has_room_for_redis_port());
        TableUsage {
            tables: tables.len() - usize::from(exempt.is_some()),
            rows: all.rows - exempt.map_or(0, |it| it.rows.len()),
            bytes: all.bytes - exempt.map_or(0, |it| it.rows.values().map(Row::bytes).sum()),
        }
    }

    /// What a write would add. Nothing if it is a retry, or its condition is not met.
    pub fn growth_by(&self, write: &WriteRow) -> TableUsage {
        match write.rule(self.row_at(&write.name), Revision(self.state.revision + 1)) {
            Ok(RowDecision::Write(Some(row))) => self.growth_to(&write.name, row.bytes()),
            _ => TableUsage::default(),
        }
    }

    /// What it would add if a row got a value of this length.
    pub fn growth_to(&self, name: &RowName, bytes: usize) -> TableUsage {
        let before = self.row_at(name);
        TableUsage {
            tables: usize::from(!self.tables.by_name.contains_key(name.table())),
            rows: usize::from(before.is_none()),
            bytes: bytes.saturating_sub(before.map_or(0, Row::bytes)),
        }
    }

    /// The names of all tables, the internal ones last.
    pub fn table_names(&self) -> impl DoubleEndedIterator<Item = &TableName> {
        self.tables.by_name.keys()
    }

    /// The keys after `after`, each with the bytes of its value; at most [`limits::PAGE_MAX`].
    pub fn row_sizes(&self, table: &TableName, after: &str) -> Vec<(RowKey, usize)> {
        let Some(table) = self.tables.by_name.get(table) else { return Vec::new() };
        let rows = table.rows.range::<str, _>((Bound::Excluded(after), Bound::Unbounded));
        rows.take(limits::PAGE_MAX).map(|(key, row)| (key.clone(), row.bytes())).collect()
    }

    /// Number of jobs.
    pub fn job_count(&self) -> usize {
        self.extensions.jobs.len()
    }

    /// Number of ended request ids that are remembered: of all API keys, and of this one.
    pub fn ended_request_ids(&self, key: &KeyName) -> (usize, usize) {
        self.state.requests.ended_counts(key)
    }

    /// Whether a command with a [stored request id](Command::has_stored_request_id) is a retry.
    pub fn has_request_of(&self, command: &Command) -> bool {
        key_of(command).is_some_and(|key| self.state.requests.get(&key).is_some())
    }
}

impl Command {
    /// Whether it is an acquire or a new session whose id counts towards [`limits::REQUEST_IDS_MAX`].
    pub fn has_stored_request_id(&self) -> bool {
        match self {
            Command::Acquire(acquire) => matches!(&acquire.request, RequestName::Client(text)
                if !text.as_str().starts_with(GENERATED_ID_PREFIX)
                    && Machine::number_of(acquire.life.session(), text).is_none()),
            Command::OpenSession(open) => open.request != RequestName::Unnamed,
            _ => false,
        }
    }
}

fn key_of(command: &Command) -> Option<RequestKey> {
    match command {
        Command::Acquire(acquire) => {
            let RequestName::Client(text) = &acquire.request else { return None };
            let names = acquire.wants.iter().map(|want| &want.name);
            Some(request_key(&acquire.caller.key, acquire.life.session(), names, text))
        }
        Command::OpenSession(open) => open_key(open),
        _ => None,
    }
}
