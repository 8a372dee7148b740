//! `tenure hand-over`: moves a grant to this process under a new lease, without releasing the lock.

use std::time::Duration;

use clap::Args;
use tenure_core::LockName;

use super::acquire;
use crate::arguments::{self, Global};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::lease::LeaseArgument;

/// Take over a lock from another process that passed you its lease
///
/// Prints the new lease. The fencing token is higher, and the old lease becomes invalid.
#[derive(Args, Debug)]
#[command(
    after_help = "Example, with the lease of the other process in TENURE_LEASE:\n  set +x    # keeps the lease out of a build's log\n  grant=$(tenure hand-over deploy --export) || exit\n  eval \"$grant\""
)]
pub(crate) struct HandOverArgs {
    /// The lock [default: TENURE_LOCK]
    #[arg(value_name = "NAME", value_parser = arguments::lock_name, value_hint = arguments::LOCK_NAMES, env = "TENURE_LOCK", hide_env = true)]
    name: Option<LockName>,
    #[command(flatten)]
    lease: LeaseArgument,
    /// Release the lock if it is not renewed for this long
    #[arg(long, value_name = "DUR", value_parser = arguments::duration, default_value = "30s", env = "TENURE_TTL", hide_env = true)]
    ttl: Duration,
    /// Print `export` lines with TENURE_… variables for eval
    #[arg(long, conflicts_with = "json")]
    export: bool,
}

/// Takes it over.
pub(crate) fn run(arguments: HandOverArgs, global: &Global) -> Result<(), Failure> {
    let HandOverArgs { name, lease, ttl, export } = arguments;
    let none = || Failure::usage("no lock given: add its NAME, or set TENURE_LOCK");
    let name = name.ok_or_else(none)?;
    let lease = lease.read(Some(&name))?;
    Connection::new(global)?.run_within_time_limit(async |connection| {
        let tenure = connection.connect().await?;
        let grant = tenure.raw().hand_over(name, lease, Some(ttl)).await?;
        acquire::print(&tenure, &grant, export, connection.out())
    })
}
