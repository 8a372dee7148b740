//! `tenure release`: releases a lock, or cancels a request.

use std::collections::BTreeSet;

use clap::Args;
use futures::future::join_all;
use tenure::{GrantError, Tenure};
use tenure_api::{Released, brief};
use tenure_core::{LockName, RequestId};

use crate::arguments::{self, Global};
use crate::connection::Connection;
use crate::failure::Failure;
use crate::lease::{LeaseArgument, raw_calls};
use crate::output::{self, Cell, Output, Style, messages};
use crate::shared_id::{self, IdArguments};

/// Release a lock
///
/// A lease of several locks is released as a whole, whichever of them NAME is.
///
/// Exit status 75: the lock was lost before, so another client may have worked at the same time.
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  tenure release deploy                      # with the lease in TENURE_LEASE\n  tenure release deploy --lease - < lease\n  tenure release deploy --request-id pipeline-123  # also cancels a request that waits"
)]
pub(crate) struct ReleaseArgs {
    /// The lock. Required with --request-id; otherwise a check that TENURE_LEASE belongs to it
    #[arg(value_name = "NAME", value_parser = arguments::lock_name, value_hint = arguments::LOCK_NAMES)]
    name: Option<LockName>,
    #[command(flatten)]
    lease: LeaseArgument,
    #[command(flatten)]
    id: IdArguments,
}

/// Releases it.
pub(crate) fn run(arguments: ReleaseArgs, global: &Global) -> Result<(), Failure> {
    let ReleaseArgs { name, lease: given, id } = arguments;
    let request = id.with_name(name.as_ref());
    let lease = request.is_none().then(|| given.read(name.as_ref())).transpose()?;
    let failure = |error| match error {
        GrantError::Other(error) => shared_id::failure(error),
        lost => given.failed(name.as_ref(), lost),
    };
    Connection::new(global)?.run_within_time_limit(async |connection| {
        let (tenure, out) = (connection.connect().await?, connection.out());
        if let Some((id, names)) = request {
            // All at once, so that a lock that cannot be reached keeps no other one held.
            let results = join_all(names.iter().map(|name| cancel(&tenure, name, &id))).await;
            let results: Vec<_> = results.into_iter().collect::<Result<_, _>>().map_err(failure)?;
            return report_cancellation(&names, results, out);
        }
        let raw = raw_calls(&tenure, name.as_ref());
        report(&raw.release(lease.expect("it was read")).await.map_err(failure)?, out)
    })
}

fn report(result: &Released, out: &Output) -> Result<(), Failure> {
    if !out.quiet && !result.locks.is_empty() {
        let names =
            messages::join_names(BTreeSet::from_iter(result.locks.iter().map(|it| &it.name)));
        output::print_message(&format!("released all locks of this lease: {names}"));
    }
    match result {
        _ if out.json => out.json(result),
        _ if out.quiet => Ok(()),
        released if !released.released => out.line("there was nothing to release"),
        released => out.cells(&[
            "released, held for".into(),
            Cell::new(brief(released.held_for.get()), Style::Strong),
        ]),
    }
}

/// `results` are those of the names, in their order.
fn report_cancellation(
    names: &[LockName],
    results: Vec<Released>,
    out: &Output,
) -> Result<(), Failure> {
    let freed = names.iter().zip(&results).filter(|(_, result)| result.released);
    let freed = messages::join_names(freed.map(|(name, _)| name));
    let result = results.into_iter().max_by_key(|it| (it.released, it.cancelled));
    let result = result.expect("an ID requires a name");
    if !out.quiet && result.cancelled && !result.released {
        output::print_message(
            "nothing was released: this API key holds no lock of this name with this request ID",
        );
    }
    match (result.cancelled, result.released) {
        _ if out.json || out.quiet => report(&result, out),
        (true, true) => {
            out.line(&output::clean(&format!("request cancelled and lock released ({freed})")))
        }
        (true, false) => out.line("request cancelled"),
        (false, _) => report(&result, out),
    }
}

/// Cancels the request at one lock, and returns what this call has done.
async fn cancel(tenure: &Tenure, name: &LockName, id: &RequestId) -> Result<Released, GrantError> {
    // The server answers a repeated cancellation as it has answered the first.
    let found = tenure.raw().find(name.clone(), id.clone()).await;
    let has_ended = found.is_err_and(|error| shared_id::has_ended(&error));
    let mut result = tenure.raw().release_request(vec![name.clone()], id.clone()).await?;
    if has_ended {
        (result.released, result.cancelled) = (false, false);
    }
    Ok(result)
}
