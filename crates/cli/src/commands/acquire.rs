//! `tenure acquire`: takes a lock for longer than one command.

use std::time::Duration;

use clap::Args;
use tenure::{SESSION_TTL_DEFAULT, Tenure};
use tenure_api::Grant as ApiGrant;
use tenure_core::{Note, RequestId};

use crate::acquire::{self, AcquireOptions};
use crate::arguments::{self, Global, Mode, Names, Waiting};
use crate::connection::Connection;
use crate::failure::{Exit, Failure};
use crate::lease::raw_calls;
use crate::output::{self, Output, shell_word};
use crate::supervised_command::Signals;
use crate::{grant_variables, parent_process, shared_id};

/// Take a lock and print its lease
///
/// The lock is held until `tenure release`, or until --ttl has passed since the last `tenure renew`. For a single
/// command, tenure lock is safer.
#[derive(Args, Debug)]
#[command(
    after_help = "Example:\n  set +x    # keeps the lease out of a build's log\n  grant=$(tenure acquire deploy --ttl 5m --export) || exit\n  eval \"$grant\"\n  ./deploy.sh --token $TENURE_TOKEN\n  tenure release deploy"
)]
pub(crate) struct AcquireArgs {
    #[command(flatten)]
    names: Names,
    #[command(flatten)]
    waiting: Waiting,
    #[command(flatten)]
    mode: Mode,
    /// Exit status when the lock is not acquired
    #[arg(short = 'E', long = "conflict-exit-code", value_name = "CODE", default_value_t = 1)]
    conflict: u8,
    /// Release the lock if it is not renewed for this long
    #[arg(long, value_name = "DUR", value_parser = arguments::duration, default_value = "30s", env = "TENURE_TTL", hide_env = true)]
    ttl: Duration,
    /// If the lock expires, keep it unavailable for this much longer
    #[arg(long, value_name = "DUR", value_parser = arguments::duration, env = "TENURE_LOCK_DELAY", hide_env = true, help_heading = "Advanced")]
    lock_delay: Option<Duration>,
    /// Shown to other clients as the holder (default: user@host:pid program of the caller)
    #[arg(long, value_name = "TEXT", value_parser = arguments::note(), env = "TENURE_NOTE", hide_env = true)]
    note: Option<Note>,
    /// A name for this grant, such as pipeline-123, for release and renew. Prints the lock's name in place of the lease
    #[arg(long, value_name = "ID", value_parser = shared_id::parse)]
    request_id: Option<RequestId>,
    /// Print `export` lines with TENURE_… variables for eval
    #[arg(long, conflicts_with = "json")]
    export: bool,
}

/// Takes it.
pub(crate) fn run(arguments: AcquireArgs, global: &Global) -> Result<(), Failure> {
    if arguments.mode.any && !arguments.export && !global.json && arguments.request_id.is_none() {
        return Err(Failure::usage(
            "--any needs --export or --json, because a lease alone does not tell which lock was taken",
        ));
    }
    let options = AcquireOptions {
        mode: arguments.mode,
        wait: arguments.waiting.limit(),
        note: arguments.note.unwrap_or_else(parent_process::note),
        lock_delay: arguments.lock_delay,
        request_id: arguments.request_id,
        conflict: Exit::Given(arguments.conflict),
        ..AcquireOptions::default()
    };
    let names = arguments.names.all(arguments.mode)?;
    if options.request_id.is_some() && names.len() > 1 && !arguments.mode.any {
        return Err(Failure::usage(
            "--request-id is for one lock, or for --any (take each lock with a command of its own)",
        ));
    }
    // A wait uses a session, and the API key may allow no longer TTL than that of the lock.
    let connection = Connection::new(global)?.session_ttl(arguments.ttl.min(SESSION_TTL_DEFAULT));
    connection.session_note(options.note.clone()).waiting(options.wait).run(async |connection| {
        let (ttl, out) = (arguments.ttl, connection.out());
        let show = |tenure: &Tenure, grant: &ApiGrant| match (&options.request_id, &grant.name) {
            // The logs of a pipeline must not have the lease.
            (Some(_), Some(name)) if !arguments.export && !out.json => out.line(name.as_str()),
            _ => print(tenure, grant, arguments.export, out),
        };
        let act = async |tenure: &Tenure, signals: &mut Signals| {
            let grant =
                acquire::acquire_for_user(tenure, &names, ttl, &options, signals, connection)
                    .await?;
            let printed = show(tenure, &grant);
            if let (Err(_), Some(lease), None) = (&printed, grant.lease, &options.request_id) {
                // The user has not seen the lease, so the lock would stay held until it expires.
                let _ = raw_calls(tenure, names.first()).release(lease).await;
            }
            printed.map(|()| 0)
        };
        connection.hold(act).await
    })
}

/// Prints a grant that the user keeps from now on.
pub(super) fn print(
    tenure: &Tenure,
    grant: &ApiGrant,
    export: bool,
    out: &Output,
) -> Result<(), Failure> {
    if out.json {
        return out.json(grant);
    }
    let variables = grant_variables::of_api_grant(tenure, grant).ok_or_else(|| {
        Failure::new(
            Exit::NotUnderstood,
            "the response has no lease (is this the URL of a Tenure server?)",
        )
    })?;
    if export {
        let lines =
            variables.iter().map(|(name, value)| format!("export {name}={}", shell_word(value)));
        return out.line(&lines.collect::<Vec<_>>().join("\n"));
    }
    if out.verbose {
        for (name, token) in grant.tokens() {
            output::print_message(&format!(
                "{} acquired, token {token}",
                output::clean(name.as_str())
            ));
        }
    }
    let lease = variables.into_iter().find(|(name, _)| *name == grant_variables::LEASE);
    out.line(&lease.expect("the lease is one of the variables").1)
}
