//! The command line.

use std::fmt;
use std::path::PathBuf;

use clap::{Parser, ValueEnum, value_parser};

pub(super) const COMMAND: &str = "cargo xtask bench --costs";

/// Measures what locks cost a database. docs/design/testing.md defines the counters.
#[derive(Debug, Parser)]
#[command(name = COMMAND, bin_name = COMMAND, no_binary_name = true, args_override_self = true)]
pub struct Options {
    /// Measure only these databases.
    #[arg(long = "database", value_enum, value_delimiter = ',')]
    #[arg(default_values_t = Kind::value_variants().to_vec(), hide_default_value = true)]
    pub(super) databases: Vec<Kind>,
    /// Measure only these rows.
    #[arg(long = "rows", value_name = "ROWS", value_enum, value_delimiter = ',')]
    #[arg(default_values_t = Group::value_variants().to_vec(), hide_default_value = true)]
    pub(super) groups: Vec<Group>,
    /// The number of old names, of rows in other topics, and of cycles during a long transaction.
    #[arg(long, default_value_t = 10_000, default_value_if("quick", "true", "1000"))]
    #[arg(value_parser = value_parser!(u32).range(100..))]
    pub(super) names: u32,
    /// Repeat each measurement this often, and report the median.
    #[arg(long, default_value_t = 3, default_value_if("quick", "true", "1"))]
    #[arg(value_parser = value_parser!(u8).range(1..))]
    pub(super) rounds: u8,
    /// The program `tenure`; by default that of this build.
    #[arg(long, required = false)]
    pub(super) program: PathBuf,
    /// Use one round of small loads.
    #[arg(long)]
    pub(super) quick: bool,
    /// Compare the counts of small loads with their ceilings, with the debug build, as `ci` does.
    #[arg(long, conflicts_with_all = ["groups", "names", "quick"])]
    pub(super) check: bool,
    /// Update the table in docs/reference/databases.md.
    #[arg(long, conflicts_with_all = ["databases", "groups", "quick", "check"])]
    pub(super) write: bool,
}

/// A database, in the order of the columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Kind {
    Postgres,
    #[value(alias = "mysql")]
    Mariadb,
    Redis,
    Etcd,
}

/// Rows of the table that are measured together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Group {
    /// An uncontended cycle.
    Cycle,
    /// A hand-over with few and with many waiters.
    Waiters,
    /// The same with shared holders.
    Shared,
    /// Many clients, each with its own lock.
    Clients,
    /// Their cycles a second, beside those of plain locks.
    Rates,
    /// Idle sessions.
    Sessions,
    /// The space of a used name.
    Names,
    /// Releases without a name at a second server, and the rows of one topic.
    Lookups,
    /// A cycle beside a long transaction, in SQL databases.
    Transaction,
}

impl Options {
    /// The size of a load: a quarter of the full one for `--quick` and `--check`.
    pub(super) fn scale(&self, full: u32) -> u32 {
        if self.quick || self.check { full / 4 } else { full }
    }
}

impl Group {
    pub(super) fn applies_to(self, kind: Kind) -> bool {
        self != Group::Transaction || matches!(kind, Kind::Postgres | Kind::Mariadb)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Kind::Postgres => "PostgreSQL",
            Kind::Mariadb => "MariaDB",
            Kind::Redis => "Redis",
            Kind::Etcd => "etcd",
        })
    }
}

impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{self:?}").to_lowercase())
    }
}
