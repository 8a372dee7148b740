//! Tables, rows, jobs and consumers. They are stored without their key, so they count for the key of their name.
//!
//! The totals are always known. What each key has is counted only when a limit is nearly reached.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tenure_core::job::NamedJob;
use tenure_core::{
    KeyName, LockName, Machine, RowKey, RowName, RowsPage, TableName, TableUsage, Tally, limits,
};

use crate::backend::Freshness;
use crate::error::Error;
use crate::key_prefixes::KeyPrefixes;
use crate::service::Service;
use crate::shares::{Demand, Reservation, SharedLimit, StoredCounts};

/// Bytes that are only for continuing and ending work on resources, while there are any.
const RESERVED_BYTES: usize = 4 << 20;
/// The pause between two counts: at least, and as a multiple of the time of a count.
const COUNT_PAUSE_MIN: Duration = Duration::from_secs(1);
const COUNT_PAUSE_FACTOR: u32 = 20;

type Tallies = BTreeMap<SharedLimit, Tally>;

impl Service {
    /// Admits a write of a row. A database has no such limits.
    pub(crate) async fn admit_row(
        &self,
        name: &RowName,
        growth: impl Fn(&Machine) -> TableUsage,
    ) -> Result<Vec<Reservation<'_>>, Error> {
        self.admit_growth(name.table(), name.key().as_str(), growth).await
    }

    /// Admits a command that creates a table unless it exists.
    pub(crate) async fn admit_table(
        &self,
        table: &TableName,
    ) -> Result<Vec<Reservation<'_>>, Error> {
        let growth = |machine: &Machine| TableUsage {
            tables: usize::from(machine.table(table).is_none()),
            ..TableUsage::default()
        };
        self.admit_growth(table, "", growth).await
    }

    /// Admits a start, which creates its job unless it exists.
    pub(crate) async fn admit_job(
        &self,
        name: &LockName,
    ) -> Result<Option<Reservation<'_>>, Error> {
        let prefixes = self.host.key_prefixes();
        if prefixes.is_empty() {
            return Ok(None);
        }
        let key = prefixes.key_of(name.as_str());
        let demand = || {
            self.backend
                .job_count()
                .map(|total| Demand::one(SharedLimit::Jobs, limits::JOBS_MAX, total))
        };
        let reserved = self.shares.reserve_if_plenty(key, demand()?);
        if reserved.is_some() || self.backend.job(name).await?.is_some() {
            return Ok(reserved);
        }
        let counts = self.stored_counts(&prefixes).await?;
        self.reserve(key, with_own(demand()?, key, &counts)).map(Some)
    }

    /// Admits a new consumer: keys that may only read could fill the memory otherwise. Several requests at the same time
    /// may exceed the limit by a few.
    pub(crate) async fn admit_consumer(
        &self,
        name: &RowKey,
    ) -> Result<Option<Reservation<'_>>, Error> {
        let (table, limit) = (TableName::of_consumers(), limits::CONSUMERS_MAX);
        let prefixes = self.host.key_prefixes();
        let (mut tally, mut after) = (Tally::default(), Some(String::new()));
        // A page may be shorter than its limit: the cursors of some databases are long.
        while let Some(last) = after.take_if(|_| tally.total() < limit) {
            let page = RowsPage { table: &table, prefix: "", topic: None, after: &last, limit };
            let found = self.backend.rows_under(&page).await?;
            if found.rows.iter().any(|row| row.key == *name) {
                return Ok(None);
            }
            found.rows.iter().for_each(|row| tally.add(prefixes.key_of(row.key.as_str()), 1));
            after = found.next.map(|next| next.to_string());
        }
        let demand = Demand::one(SharedLimit::Consumers, limit, tally.total());
        if prefixes.is_empty() {
            return self.check_room(demand).map(|()| None);
        }
        let key = prefixes.key_of(name.as_str());
        self.reserve(key, Demand { own: Some(tally.of(key)), ..demand }).map(Some)
    }

    async fn admit_growth(
        &self,
        table: &TableName,
        row: &str,
        growth: impl Fn(&Machine) -> TableUsage,
    ) -> Result<Vec<Reservation<'_>>, Error> {
        let prefixes = self.host.key_prefixes();
        let demands = || {
            let all = self.backend.read_machine(|machine| demands_of(machine, growth(machine)));
            // The rules check a limit that is neither divided nor has a reserve.
            all.into_iter()
                .flatten()
                .filter(|it| it.amount > 0 && (it.reserve > 0 || !prefixes.is_empty()))
        };
        let key_of = |demand: Demand| match demand.limit {
            SharedLimit::Tables => prefixes.key_of(&prefix_of(table)),
            _ => prefixes.key_of(&(prefix_of(table) + row)),
        };
        if let Some(reserved) =
            demands().map(|it| self.shares.reserve_if_plenty(key_of(it), it)).collect()
        {
            return Ok(reserved);
        }
        // A retry must pass, and another node may have served the first attempt.
        self.backend.catch_up().await?;
        if prefixes.is_empty() {
            return demands().map(|it| self.reserve(None, it)).collect();
        }
        let counts = self.stored_counts(&prefixes).await?;
        demands().map(|it| self.reserve(key_of(it), with_own(it, key_of(it), &counts))).collect()
    }

    async fn stored_counts(&self, prefixes: &Arc<KeyPrefixes>) -> Result<Arc<Tallies>, Error> {
        let mut stored = self.shares.stored.lock().await;
        let began = self.runtime.now();
        if let Some(counts) =
            stored.as_ref().filter(|it| began < it.expires && it.prefixes == *prefixes)
        {
            return Ok(counts.by_limit.clone());
        }
        let by_limit = Arc::new(self.count_stored(prefixes).await?);
        let now = self.runtime.now();
        let expires = now + COUNT_PAUSE_MIN.max(now.since(began) * COUNT_PAUSE_FACTOR);
        *stored =
            Some(StoredCounts { by_limit: by_limit.clone(), prefixes: prefixes.clone(), expires });
        Ok(by_limit)
    }

    /// Reads from memory, and lets other requests run between the pages.
    async fn count_stored(&self, prefixes: &KeyPrefixes) -> Result<Tallies, Error> {
        use SharedLimit::{Jobs, RowBytes, Rows, Tables};
        let [mut jobs, mut tables, mut rows, mut bytes]: [Tally; 4] = Default::default();
        let add = |(name, _): NamedJob| {
            jobs.add(prefixes.key_of(name.as_str()), 1);
            true
        };
        self.visit_jobs("", None, Freshness::Local, add).await?;
        let names = self.backend.read_machine(|it| Vec::from_iter(it.table_names().cloned()));
        for table in names.into_iter().flatten().filter(|it| *it != TableName::of_redis_port()) {
            let mut name = prefix_of(&table);
            let start = name.len();
            tables.add(prefixes.key_of(&name), 1);
            while let Some(page) =
                self.backend.read_machine(|it| it.row_sizes(&table, &name[start..]))
            {
                for (row, size) in &page {
                    name.replace_range(start.., row.as_str());
                    let key = prefixes.key_of(&name);
                    rows.add(key, 1);
                    bytes.add(key, *size);
                }
                if page.len() < limits::PAGE_MAX {
                    break;
                }
                tokio::task::yield_now().await;
            }
            tokio::task::consume_budget().await;
        }
        Ok([(Jobs, jobs), (Tables, tables), (Rows, rows), (RowBytes, bytes)].into())
    }
}

fn demands_of(machine: &Machine, growth: TableUsage) -> [Demand; 3] {
    let used = machine.table_usage();
    let mut internal = machine.table_names().rev().take_while(|table| !table.is_of_users());
    let has_resources = internal.any(|table| table.kind_of_resources().is_some());
    let reserve = if has_resources { RESERVED_BYTES } else { 0 };
    let tables = Demand::one(SharedLimit::Tables, limits::TABLES_MAX, used.tables);
    let rows = Demand::one(SharedLimit::Rows, limits::ROWS_MAX, used.rows);
    let bytes = Demand::one(SharedLimit::RowBytes, limits::ROWS_BYTES_MAX, used.bytes);
    [
        Demand { amount: growth.rows, ..rows },
        Demand { amount: growth.tables, ..tables },
        Demand { amount: growth.bytes, reserve, ..bytes },
    ]
}

/// Whatever was added or deleted since the count is taken for the key's own.
fn with_own(demand: Demand, key: Option<&KeyName>, counts: &Tallies) -> Demand {
    let tally = &counts[&demand.limit];
    Demand { own: Some(demand.total.saturating_sub(tally.total() - tally.of(key))), ..demand }
}

/// What comes before the key of a row in the name to which the prefixes of API keys apply.
fn prefix_of(table: &TableName) -> String {
    match table.kind_of_resources() {
        Some(kind) => format!("{kind}/"),
        None if *table == TableName::of_consumers() => String::new(),
        None => format!("{table}/"),
    }
}
