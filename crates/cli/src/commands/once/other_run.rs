//! The run in progress for which a start is skipped. A run that was killed counts as running until its TTL is over, and
//! a start that replaces it must not report a success.

use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, getpid, test_kill_process};
use tenure::config::note_of;
use tenure::{Error, Tenure};
use tenure_api::{Holder, JobOutcome};
use tenure_core::LockName;

/// Timers on several machines fire within this time. Kubernetes takes twice as long to replace a pod that has failed.
const SIMULTANEOUS_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Over a database, the end of a session is an estimate. A smaller move of it is no renewal.
const RENEWAL_MIN: Duration = Duration::from_millis(500);

/// What is known about the run without a further request. It decides only whether the start waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Liveness {
    Alive,
    Unknown,
    /// Its process was on a machine with the name of this one, and does not exist.
    ProcessGone,
}

pub(super) fn liveness(run: &Holder) -> Liveness {
    match local_process(run) {
        // In a container, each start has the same process ID.
        Some(id) if id == getpid() || test_kill_process(id) == Err(Errno::SRCH) => {
            Liveness::ProcessGone
        }
        None if run.held_for.get() > SIMULTANEOUS_MAX => Liveness::Unknown,
        _ => Liveness::Alive,
    }
}

/// Waits until the run renews its lock or ends, which takes its TTL at most. Returns its outcome if it has ended
/// without success.
pub(super) async fn await_failure(
    tenure: &Tenure,
    name: &LockName,
    run: &Holder,
) -> Result<Option<JobOutcome>, Error> {
    let mut first_end = None;
    loop {
        let holders = tenure.why(name.clone()).await?.holders;
        let Some(held) = holders.iter().find(|it| it.holder.token == run.token) else { break };
        // Both count from the same reading of the server's clock, so only a renewal moves their sum.
        let left = held.holder.expires_in.get();
        let end = held.holder.held_for.get() + left;
        if left > RENEWAL_MIN && end > *first_end.get_or_insert(end) + RENEWAL_MIN {
            return Ok(None);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let runs = tenure.admin().job(name.clone()).await?.runs;
    let outcome = runs.iter().find(|it| it.token == run.token).map(|it| it.outcome);
    Ok(outcome.filter(|outcome| *outcome != JobOutcome::Finished))
}

/// The process that a default note names, if its user and machine are those of this process.
fn local_process(run: &Holder) -> Option<Pid> {
    let note = run.note.as_ref()?.as_str();
    let (_, id) = note.split_once(' ')?.0.rsplit_once(':')?;
    let id = id.parse().ok().filter(|id| note.starts_with(&note_of(*id, "")))?;
    Pid::from_raw(i32::try_from(id).ok()?)
}
