//! The source of a lease. By default it is not an argument, because `ps` shows those.

use std::collections::BTreeMap;
use std::io::Read;

use clap::Args;
use tenure::raw::Raw;
use tenure::{GrantError, LossReason, Tenure};
use tenure_core::{Lease, LockName};

use crate::failure::{Exit, Failure};
use crate::grant_variables::{LEASE, LOCK, TOKENS, variable};

/// Most bytes read for a lease.
const LEASE_BYTES_MAX: u64 = 256;

/// For a user who has no lease, such as after the crash of a runner.
const BREAK_ADVICE: &str = "without the lease, an operator can free the lock: tenure break";

/// The lease on the command line.
#[derive(Args, Debug, Clone)]
pub(crate) struct LeaseArgument {
    /// The lease, or - to read it from standard input [default: TENURE_LEASE]
    #[arg(long, value_name = "LEASE", hide_env = true)]
    lease: Option<String>,
}

impl LeaseArgument {
    /// The failure of a call with a lease. It names the lock only if the environment that the lease came from does: the
    /// name on the command line may be that of another lock.
    pub(crate) fn failed(&self, name: Option<&LockName>, error: GrantError) -> Failure {
        let of_environment = || LockName::new(variable(LOCK)?).ok();
        let known = match (&self.lease, name) {
            (Some(_), _) => None,
            (None, Some(name)) => {
                tokens().filter(|all| all.contains_key(name.as_str())).map(|_| name.clone())
            }
            (None, None) => of_environment(),
        };
        match (error, name) {
            (GrantError::Lost(loss), Some(name))
                if known.is_none() && loss.reason == LossReason::Unknown =>
            {
                let why = format!(
                    "{name} is not held with this lease (it has ended, belongs to another lock, or is from a server \
                     with other data: check the URL)"
                );
                Failure::new(Exit::Lost, why)
            }
            (GrantError::Lost(mut loss), _) => {
                loss.name = known.unwrap_or(loss.name);
                GrantError::Lost(loss).into()
            }
            (other, _) => other.into(),
        }
    }

    /// Reads the lease; `name` is the lock on the command line, if any.
    pub(crate) fn read(&self, name: Option<&LockName>) -> Result<Lease, Failure> {
        if let (None, Some(name)) = (&self.lease, name) {
            check_lock_name(name)?;
        }
        let text = match self.lease.as_deref() {
            Some("-") => read_from_stdin()?,
            Some(text) => text.to_owned(),
            None => variable(LEASE).ok_or_else(|| {
                Failure::usage(format!(
                    "{LEASE} is not set (set it to the lease that tenure acquire has printed, or give --lease -; \
                     {BREAK_ADVICE})"
                ))
            })?,
        };
        if text.trim().is_empty() {
            return Err(Failure::usage(format!(
                "the lease is empty (tenure acquire has failed, or its output was overwritten; {BREAK_ADVICE})"
            )));
        }
        let wrong = |_| {
            Failure::usage(
                "invalid lease: it must be 32 letters and digits, as printed by tenure acquire (to read it from a \
                 file: --lease - < FILE)",
            )
        };
        text.trim().parse().map_err(wrong)
    }
}

/// Calls with a lease, limited to the lock on the command line: the lease in the environment may belong to another one.
pub(crate) fn raw_calls<'a>(tenure: &'a Tenure, name: Option<&LockName>) -> Raw<'a> {
    match name {
        Some(name) => tenure.raw().of(name.clone()),
        None => tenure.raw(),
    }
}

/// Checks that the lease in the environment belongs to this lock. (Without the other variables the server checks it.)
fn check_lock_name(name: &LockName) -> Result<(), Failure> {
    let Some(tokens) = tokens() else { return Ok(()) };
    if tokens.contains_key(name.as_str()) {
        return Ok(());
    }
    let theirs = crate::output::messages::join_names(tokens.keys());
    Err(Failure::usage(format!(
        "{LEASE} is the lease of {theirs}, not of {name} (give the right one: --lease -; {BREAK_ADVICE})"
    )))
}

/// The locks of the lease in the environment, with their tokens.
fn tokens() -> Option<BTreeMap<String, u64>> {
    serde_json::from_str(&variable(TOKENS)?).ok()
}

fn read_from_stdin() -> Result<String, Failure> {
    crate::text_input::read(std::io::stdin().lock().take(LEASE_BYTES_MAX)).map_err(|error| {
        Failure::usage(format!("cannot read the lease from standard input: {error}"))
    })
}
