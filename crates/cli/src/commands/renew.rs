//! `tenure renew`: extends a grant.

use std::time::Duration;

use clap::Args;
use tenure_core::LockName;

use crate::arguments::{self, Global};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::lease::{LeaseArgument, raw_calls};
use crate::output::{Cell, Style, format_duration, messages};

/// Extend a lock
///
/// Exit status 75: the lock is lost, stop working.
#[derive(Args, Debug)]
#[command(after_help = "Example, with the lease in TENURE_LEASE:\n  tenure renew deploy --ttl 10m")]
pub(crate) struct RenewArgs {
    /// The lock, as a check that TENURE_LEASE belongs to it
    #[arg(value_name = "NAME", value_parser = arguments::lock_name, value_hint = arguments::LOCK_NAMES)]
    name: Option<LockName>,
    #[command(flatten)]
    lease: LeaseArgument,
    /// New TTL from now on; it never shortens the lock [default: as before]
    #[arg(long, value_name = "DUR", value_parser = arguments::duration)]
    ttl: Option<Duration>,
}

/// Renews it.
pub(crate) fn run(arguments: RenewArgs, global: &Global) -> Result<(), Failure> {
    let RenewArgs { name, lease: given, ttl } = arguments;
    let lease = given.read(name.as_ref())?;
    Connection::new(global)?.run(async |connection| {
        let tenure = connection.connect().await?;
        let renewed = raw_calls(&tenure, name.as_ref()).renew(lease, ttl, None).await;
        let renewed = renewed.map_err(|error| given.failed(name.as_ref(), error))?;
        let out = connection.out();
        if out.json {
            return out.json(&renewed);
        }
        if let Some(recall) = &renewed.recall {
            let by = recall.by.as_ref().map(|by| by.as_str());
            let recalled =
                messages::describe_recall(recall.within.get(), by, recall.reason.as_str());
            crate::output::print_message(&format!(
                "release requested {recalled} (finish the work, then run: tenure release)"
            ));
        }
        if out.quiet {
            return Ok(());
        }
        out.cells(&[
            "held for another".into(),
            Cell::new(format_duration(renewed.valid_for.get()), Style::Strong),
        ])
    })
}
