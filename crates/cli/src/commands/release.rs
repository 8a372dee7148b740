//! `tenure release`: releases a lock, or cancels a request.

use clap::Args;
use tenure_core::{LockName, RequestId};

use crate::arguments::{self, Global};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::lease::{LeaseArgument, raw_calls, request_id};
use crate::output::{Cell, Style, format_duration};

/// Release a lock
///
/// Exit status 75: the lock was lost before, so another client may have worked at the same time.
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  tenure release deploy                      # with the lease in TENURE_LEASE\n  tenure release deploy --lease - < lease"
)]
pub(crate) struct ReleaseArgs {
    /// The lock. Required with --request-id; otherwise a check that TENURE_LEASE belongs to it
    #[arg(value_name = "NAME", value_parser = arguments::lock_name, value_hint = arguments::LOCK_NAMES)]
    name: Option<LockName>,
    #[command(flatten)]
    lease: LeaseArgument,
    /// Cancel the request with this id instead, and release the lock if it was granted
    #[arg(long, value_name = "ID", value_parser = request_id, conflicts_with = "lease", requires = "name", help_heading = "Advanced")]
    request_id: Option<RequestId>,
}

/// Releases it.
pub(crate) fn run(arguments: ReleaseArgs, global: &Global) -> Result<(), Failure> {
    let ReleaseArgs { name, lease: given, request_id } = arguments;
    let lease = if request_id.is_none() { Some(given.read(name.as_ref())?) } else { None };
    Connection::new(global)?.run(async |connection| {
        let tenure = connection.connect().await?;
        let released = match (lease, request_id, &name) {
            (Some(lease), ..) => raw_calls(&tenure, name.as_ref()).release(lease).await,
            (None, Some(id), Some(name)) => {
                tenure.raw().release_request(vec![name.clone()], id).await
            }
            _ => return Err(Failure::usage("--request-id needs the lock's NAME too")),
        };
        let released = released.map_err(|error| given.failed(name.as_ref(), error))?;
        let out = connection.out();
        if out.json {
            return out.json(&released);
        }
        if out.quiet {
            return Ok(());
        }
        match released {
            _ if released.cancelled => out.line("request cancelled"),
            _ if !released.released => out.line("there was nothing to release"),
            _ => out.cells(&[
                "released, held for".into(),
                Cell::new(format_duration(released.held_for.get()), Style::Strong),
            ]),
        }
    })
}
