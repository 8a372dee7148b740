//! `tenure guard`: rejects late writes of a client that has lost its lock.

#[cfg(any(feature = "redis", feature = "sql"))]
mod database;
mod http;
#[cfg(feature = "redis")]
mod redis;
#[cfg(feature = "sql")]
mod sql;

use clap::Subcommand;
use tokio::runtime::Builder;

use crate::arguments::Global;
use crate::failure::Failure;

/// Reject late writes: guards that compare fencing tokens, for SQL, Redis and HTTP services
#[derive(Subcommand, Debug)]
#[command(after_help = "Example:\n  tenure guard sql --url postgres://app@db/app --install")]
pub(crate) enum GuardCommand {
    #[cfg(feature = "sql")]
    Sql(sql::SqlGuardArgs),
    #[cfg(feature = "redis")]
    Redis(redis::RedisGuardArgs),
    Http(http::HttpGuardArgs),
}

/// Installs, shows or runs it.
pub(crate) fn run(arguments: GuardCommand, global: &Global) -> Result<(), Failure> {
    match arguments {
        #[cfg(feature = "sql")]
        GuardCommand::Sql(arguments) => sql::run(&arguments, global),
        #[cfg(feature = "redis")]
        GuardCommand::Redis(arguments) => redis::run(&arguments, global),
        GuardCommand::Http(arguments) => http::run(&arguments, global),
    }
}

/// Runs a future to its end.
fn block_on<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = Builder::new_multi_thread().enable_all().build();
    runtime.map_err(Failure::cannot_start)?.block_on(work)
}
