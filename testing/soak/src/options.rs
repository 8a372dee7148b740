//! The command line.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Parser, ValueEnum, value_parser};

/// Lets real servers grow old while several keys share them, and checks that no holder suffers.
#[derive(Clone, Debug, Parser)]
#[command(name = "cargo xtask soak", bin_name = "cargo xtask soak")]
pub struct Options {
    /// Use small defaults and the debug build.
    #[arg(long)]
    pub short: bool,
    /// Run only these set-ups.
    #[arg(long = "setup", value_delimiter = ',', default_values_t = Setup::value_variants().to_vec())]
    pub setups: Vec<Setup>,
    /// The program `tenure`, with the feature `tenure-server/short-timers`.
    #[arg(long, default_value_os_t = program_of_this_build())]
    pub program: PathBuf,
    /// Begin with this older `tenure`, and upgrade to `--program` in place of the rounds. Neither needs short timers.
    #[arg(long, value_name = "PROGRAM")]
    #[arg(conflicts_with_all = ["names", "rounds", "contenders", "overload_seconds"])]
    pub upgrade_from: Option<PathBuf>,
    /// Names that are used once, in all rounds together.
    #[arg(long, default_value_t = 1_000_000, default_value_if("short", "true", "400"))]
    pub names: usize,
    /// Names that are used before all servers restart, and are then deleted together. An upgrade keeps them.
    #[arg(long, default_value_t = 100_000, default_value_if("short", "true", "200"))]
    pub old_names: usize,
    /// Rounds of equal work. It takes two to check that the curves level off.
    #[arg(long, default_value_t = 4, default_value_if("short", "true", "2"))]
    #[arg(value_parser = value_parser!(u8).range(1..))]
    pub rounds: u8,
    /// Programs with a session and an open wait. Half of them hold a lock.
    #[arg(long, default_value_t = 200, default_value_if("short", "true", "12"))]
    pub idle_programs: usize,
    /// Clients that take turns at one lock, in a further phase over etcd. 0 skips it.
    #[arg(long, default_value_t = 100, default_value_if("short", "true", "0"))]
    #[arg(value_parser = value_parser!(u16).range(..=1_000))]
    pub contenders: u16,
    /// How long each overload continues after its checks. Holders have a TTL of 15 s.
    #[arg(long, default_value_t = 20, default_value_if("short", "true", "0"))]
    pub overload_seconds: u64,
    /// The duration of each timer of an hour, a day or a week.
    #[arg(long, default_value_t = 10, default_value_if("short", "true", "2"))]
    #[arg(value_parser = value_parser!(u64).range(2..))]
    pub timer_seconds: u64,
    /// The directory for the page and the logs of the servers.
    #[arg(long, default_value = "target/soak")]
    pub output: PathBuf,
}

/// Where the servers store their locks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Setup {
    /// Three nodes with the built-in storage.
    Cluster,
    /// Two servers over PostgreSQL.
    Postgres,
    /// Two servers over MariaDB.
    Mariadb,
    /// Two servers over Redis.
    Redis,
    /// Two servers over etcd.
    Etcd,
}

impl Options {
    /// The program that the servers begin with. Clients use it throughout.
    pub(crate) fn first_program(&self) -> &Path {
        self.upgrade_from.as_ref().unwrap_or(&self.program)
    }

    pub(crate) fn timer(&self) -> Duration {
        Duration::from_secs(self.timer_seconds)
    }

    /// Longer than the timers, so that etcd still has changes that the servers have dropped.
    pub(crate) fn etcd_retention(&self) -> Duration {
        2 * self.timer()
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{self:?}").to_lowercase())
    }
}

fn program_of_this_build() -> PathBuf {
    std::env::current_exe().unwrap_or_default().with_file_name("tenure")
}
