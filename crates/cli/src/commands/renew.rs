//! `tenure renew`: extends a grant.

use std::time::Duration;

use clap::Args;
use tenure_api::brief;
use tenure_core::LockName;

use super::acquire;
use crate::arguments::{self, Global};
use crate::connection::Connection;
use crate::failure::{Exit, Failure};
use crate::lease::{LeaseArgument, raw_calls};
use crate::output::{Cell, Style, messages};
use crate::shared_id::{self, IdArguments};

const NOT_FOUND: &str = "no lock is held with this request ID (it has ended or was never granted, or tenure acquire had another API key)";

/// Extend a lock
///
/// Exit status 75: the lock is lost, stop working.
#[derive(Args, Debug)]
#[command(after_help = "Example, with the lease in TENURE_LEASE:\n  tenure renew deploy --ttl 10m")]
pub(crate) struct RenewArgs {
    /// The lock. Required with --request-id; otherwise a check that TENURE_LEASE belongs to it
    #[arg(value_name = "NAME", value_parser = arguments::lock_name, value_hint = arguments::LOCK_NAMES)]
    name: Option<LockName>,
    #[command(flatten)]
    lease: LeaseArgument,
    #[command(flatten)]
    id: IdArguments,
    /// New TTL from now on; it never shortens the lock [default: as before]
    #[arg(long, value_name = "DUR", value_parser = arguments::duration)]
    ttl: Option<Duration>,
    /// Print `export` lines with TENURE_… variables for eval
    #[arg(long, conflicts_with = "json", requires = "request_id")]
    export: bool,
}

/// Renews it.
pub(crate) fn run(arguments: RenewArgs, global: &Global) -> Result<(), Failure> {
    let RenewArgs { name, lease: given, id, ttl, export } = arguments;
    let request = id.with_name(name.as_ref());
    let lease = request.is_none().then(|| given.read(name.as_ref())).transpose()?;
    Connection::new(global)?.run_within_time_limit(async |connection| {
        let tenure = connection.connect().await?;
        let out = connection.out();
        let renewed = if let Some((id, names)) = request {
            let found = shared_id::find(&tenure, &names, &id).await.map_err(shared_id::failure)?;
            let mut grant = found.ok_or_else(|| Failure::new(Exit::Lost, NOT_FOUND))?;
            let renewed = shared_id::renew(&tenure, &mut grant, ttl).await?;
            if export {
                acquire::print(&tenure, &grant, export, out)?;
            }
            renewed
        } else {
            let raw = raw_calls(&tenure, name.as_ref());
            let renewed = raw.renew(lease.expect("it was read"), ttl, None).await;
            renewed.map_err(|error| given.failed(name.as_ref(), error))?
        };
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
        if out.quiet || export {
            return Ok(());
        }
        out.cells(&[
            "held for another".into(),
            Cell::new(brief(renewed.valid_for.get()), Style::Strong),
        ])
    })
}
