//! Which sessions of a record a batch must check.
//!
//! A server removes the tickets of each ended session in a batch that checks all. So the batches of its clients need only the sessions that
//! their results are about, however long the queue is.

use std::collections::BTreeSet;

use tenure_core::{Answer, Change, Command, RecordState, RecordTicket, SessionId, Settled, Target};

use crate::locks::worker::decide::{BatchInput, BatchResult};

/// The sessions that the results will probably be about: those of the leases, and of the `first` holders and waiters.
pub(super) fn likely_sessions(
    state: &RecordState,
    commands: &[Command],
    first: usize,
) -> BTreeSet<SessionId> {
    let first_of = |is_granted| {
        state.tickets().iter().filter(move |it| it.is_granted() == is_granted).take(first)
    };
    let of_leases = commands.iter().filter_map(|command| state.ticket_of_lease(lease_of(command)?));
    first_of(true)
        .chain(first_of(false))
        .chain(of_leases)
        .filter_map(RecordTicket::session)
        .collect()
}

/// Whether a decision depends on a session that was not checked, and must be made again with all.
pub(super) fn lacks_sessions(
    state: &RecordState,
    input: &BatchInput,
    decision: &BatchResult,
) -> bool {
    let checked = input.sessions.iter().chain(input.ended_sessions.iter().map(|(it, _)| it));
    let checked: BTreeSet<SessionId> = checked.map(|it| it.session.id).collect();
    let lacks = |session: Option<SessionId>| session.is_some_and(|id| !checked.contains(&id));
    // A refusal lists holders, and may be due to one whose session has ended.
    let lacks_any = state.tickets().iter().any(|ticket| lacks(ticket.session()));
    let is_in_answer = |answer: &Answer| match answer {
        Answer::Granted(granted) => lacks(granted.session),
        Answer::Queued(_) | Answer::Released(_) | Answer::Renewed(_) | Answer::Done => false,
        _ => lacks_any,
    };
    let is_in_outcome = |outcome: &Settled| match outcome {
        Settled::Granted(granted) => lacks(granted.session),
        Settled::Refused(_) => lacks_any,
    };
    decision.answers.iter().any(is_in_answer)
        || decision.settled.iter().any(|(_, outcome)| is_in_outcome(outcome))
        || decision.changes.iter().any(|it| matches!(it, Change::Lock(it) if lacks(it.session)))
}

fn lease_of(command: &Command) -> Option<&[u8; 32]> {
    let target = match command {
        Command::Release(release) => &release.target,
        Command::Renew(renew) => &renew.target,
        _ => return None,
    };
    match target {
        Target::Lease(hash) => Some(hash),
        Target::Session(_) => None,
    }
}
