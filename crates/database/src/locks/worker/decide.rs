//! Applies a batch of commands to a record. A pure function of the record, the commands and the expired deadlines.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tenure_core::{
    Acquire, Answer, Applied, Batch, Change, Command, Cycle, Deadline, Ended, LeaseRecord, Life,
    LostReason, Machine, Refusal, SessionEnd, Settled, SubmitError, TicketId, Time, WallTime,
    limits,
};
use tenure_runtime::Moment;

use crate::locks::cache::snapshot::RecordSnapshot;
use crate::locks::several::step::MultiLockStep;
use crate::locks::stored::content::RecordContent;
use crate::locks::stored::metadata::RecordMetadata;
use crate::pause::RECOVERING;
use crate::sessions::entry::SessionValidity;

/// A queued request whose client is connected to this coordinator.
#[derive(Clone, Debug)]
pub(crate) struct Listener {
    pub(crate) ticket: TicketId,
    /// Identifies the request. A database that has lost writes gives the same ticket to another one.
    pub(crate) lease: Option<LeaseRecord>,
    /// The request; `None`: an upgrade of a held lock.
    pub(crate) asked: Option<Arc<Acquire>>,
    /// Whether its wait is over. Another coordinator may have ended it a moment before.
    pub(crate) is_over: bool,
    /// How its session has ended, if another coordinator has removed its ticket.
    pub(crate) session_end: Option<SessionEnd>,
}

/// Whether a queue position lives by its client's connection instead of a session. `None` stands for an upgrade.
pub(crate) fn is_sessionless(asked: Option<&Acquire>) -> bool {
    asked.is_none_or(|asked| matches!(asked.life, Life::Own(_)))
}

/// What to apply to a record.
#[derive(Clone, Debug, Default)]
pub(crate) struct BatchInput {
    /// Those of clients, and after them the [`Command::Detach`] of each disconnect.
    pub(crate) commands: Vec<Command>,
    /// Steps of multi-lock requests, by the indexes of their commands.
    pub(crate) steps: Vec<(usize, MultiLockStep)>,
    /// Live sessions of the record and of the commands.
    pub(crate) sessions: Vec<SessionValidity>,
    /// Ended sessions of the record.
    pub(crate) ended_sessions: Vec<(SessionValidity, SessionEnd)>,
    /// Deadlines that have expired by this process's clock.
    pub(crate) due: Vec<Deadline>,
    /// In order of ticket.
    pub(crate) listeners: Vec<Listener>,
    /// Whether to extend the queue positions of listeners without a session.
    pub(crate) extend_grace: bool,
    /// Queue positions that expired during an outage of the database. They could not be extended, and get more time.
    pub(crate) overdue_waiters: Vec<TicketId>,
    /// Stored waits that are refused, with their cycles.
    pub(crate) deadlocks: BTreeMap<TicketId, Cycle>,
    /// See [`Machine::pause_grants`].
    pub(crate) is_paused: bool,
}

impl BatchInput {
    /// Whether the owner of a request acquires several locks in this batch.
    fn acquires_several_for(&self, asked: &Acquire) -> bool {
        self.steps.iter().any(|(index, step)| match (step, &self.commands[*index]) {
            (MultiLockStep::Acquire(_, names), Command::Acquire(part)) => {
                names.len() > 1 && part.owner_hash() == asked.owner_hash()
            }
            _ => false,
        })
    }
}

/// The listeners that no longer wait, with their results.
pub(crate) type ListenerResults = Vec<(Listener, Settled)>;

/// The result of a batch.
#[derive(Debug)]
pub(crate) struct BatchResult {
    /// The time of the state machine.
    pub(crate) now: Time,
    /// With the pages of the record before.
    pub(crate) content: RecordContent,
    /// Whether the record has changed. If not, nothing has to be written.
    pub(crate) changed: bool,
    /// One for each command.
    pub(crate) answers: Vec<Answer>,
    /// The leases of the requests that were answered as queued.
    pub(crate) queued: BTreeMap<TicketId, LeaseRecord>,
    pub(crate) settled: ListenerResults,
    pub(crate) changes: Vec<Change>,
    pub(crate) is_paused: bool,
}

impl BatchResult {
    /// Only replaces the record.
    pub(crate) fn without_commands(content: RecordContent, now: Time) -> Self {
        let (answers, queued, settled, changes) = Default::default();
        BatchResult {
            now,
            content,
            changed: true,
            answers,
            queued,
            settled,
            changes,
            is_paused: false,
        }
    }
}

/// Applies a batch as of `at`. `machine` is new, or that of any earlier decision on this lock.
pub(crate) fn decide(
    machine: &mut Machine,
    snapshot: &RecordSnapshot,
    input: &BatchInput,
    at: Moment,
    wall: WallTime,
) -> BatchResult {
    let before = &snapshot.content;
    machine.load(&before.state, snapshot.now, snapshot.format);
    let mut metadata = (*before.metadata).clone();
    let now = snapshot.time(at);
    for validity in &input.sessions {
        machine.attach_session(&validity.at(at), now);
    }
    for (validity, _) in &input.ended_sessions {
        machine.attach_ended_session(&validity.session, now);
    }
    metadata.restore_numbers(machine);
    machine.set_undelivered(metadata.undelivered());
    set_deadlines(machine, input, now);
    let first = machine.apply(&Batch { now, wall, commands: vec![] });
    for (validity, end) in &input.ended_sessions {
        machine.end_attached_session(validity.session.id, end);
    }
    // The client of a listener has reconnected, whatever the record says.
    for absent in before.state.tickets().iter().filter(|ticket| ticket.is_absent()) {
        if input.listeners.binary_search_by_key(&absent.id, |it| it.ticket).is_ok() {
            machine.mark_present(absent.id);
        }
    }
    machine.resume_queue();
    input.deadlocks.keys().for_each(|ticket| machine.cancel_wait(*ticket));
    metadata.undo(machine, &input.steps);
    metadata.admit_later_parts(machine, &input.commands, &input.steps);
    let second = apply_commands(machine, &metadata, input, now, wall);
    start_grace_periods(machine, &input.commands, &second.answers, now);
    metadata.record_steps(machine, &input.steps, &second.answers);
    let settled: Vec<(TicketId, Settled)> =
        first.settled.into_iter().chain(second.settled).collect();
    let mut settled = settle(machine, input, &settled);
    let mut answers = second.answers;
    let lease_of_queued = |answer: &Answer| match answer {
        Answer::Queued(queued) => Some((queued.ticket, machine.lease_of_waiter(queued.ticket)?)),
        _ => None,
    };
    let queued = answers.iter().filter_map(lease_of_queued).collect();
    metadata.dates.correct(&mut answers, settled.iter_mut().map(|(_, outcome)| outcome), wall);
    let state = machine.save();
    metadata.dates.update(&before.state, &state, wall);
    metadata.prune(&state);
    metadata.store_numbers(machine);
    let changed = state != before.state || metadata != *before.metadata;
    let content = RecordContent { state, metadata: metadata.into(), pages: before.pages.clone() };
    let changes = first.changes.into_iter().chain(second.changes).collect();
    let is_paused = input.is_paused;
    BatchResult { now, content, changed, answers, queued, settled, changes, is_paused }
}

/// Tells the machine what has expired, and what must not.
fn set_deadlines(machine: &mut Machine, input: &BatchInput, now: Time) {
    if input.is_paused {
        machine.pause_grants();
    }
    if input.extend_grace {
        extend_grace_periods(machine, &input.listeners, now);
    }
    for ticket in &input.overdue_waiters {
        machine.extend_grace(*ticket, now + limits::WAITER_GRACE);
    }
    for deadline in &input.due {
        machine.force_deadline(*deadline);
    }
}

/// Applies the disconnects first, and returns the answers in the order of the commands. A client may have repeated its
/// request after the disconnect, which must not take back the grant that it gets.
fn apply_commands(
    machine: &mut Machine,
    metadata: &RecordMetadata,
    input: &BatchInput,
    now: Time,
    wall: WallTime,
) -> Applied {
    let detaches = input.commands.iter().filter(|it| matches!(it, Command::Detach(_))).count();
    let adapt = |command| adapt_command(machine, metadata, input, command);
    let mut commands = Vec::from_iter(input.commands.iter().map(adapt));
    commands.rotate_right(detaches);
    let mut applied = machine.apply(&Batch { now, wall, commands });
    applied.answers.rotate_left(detaches);
    applied
}

/// Adapts a command to several coordinators:
///
/// - After a disconnect, a client that may return keeps a lock that was granted meanwhile, for the lock's TTL. It may
///   have reconnected to another coordinator and received the grant there.
/// - A grant of several locks is not re-entrant, because one release would free all of them.
fn adapt_command(
    machine: &Machine,
    metadata: &RecordMetadata,
    input: &BatchInput,
    command: &Command,
) -> Command {
    let has_several = |asked: &Acquire| {
        let has = |lease| metadata.lease_locks().get(&lease).is_some_and(|whole| whole.len() > 1);
        machine.leases_of_owner(asked).any(has) || input.acquires_several_for(asked)
    };
    let mut command = command.clone();
    match &mut command {
        Command::Acquire(asked) if asked.reentrant && has_several(asked) => asked.reentrant = false,
        Command::Detach(detach)
            if detach.returning && machine.is_granted(detach.ticket) == Some(true) =>
        {
            return Command::Tick;
        }
        _ => {}
    }
    command
}

/// Extends the queue positions of connected clients, however long this process was suspended.
fn extend_grace_periods(machine: &mut Machine, listeners: &[Listener], now: Time) {
    for listener in listeners.iter().filter(|one| is_sessionless(one.asked.as_deref())) {
        machine.extend_grace(listener.ticket, now + limits::WAITER_GRACE);
    }
}

/// Starts the time of new queue positions without a session.
fn start_grace_periods(machine: &mut Machine, commands: &[Command], answers: &[Answer], now: Time) {
    for (command, answer) in commands.iter().zip(answers) {
        let Answer::Queued(queued) = answer else { continue };
        if is_sessionless(acquire_of(command)) {
            machine.extend_grace(queued.ticket, now + limits::WAITER_GRACE);
        }
    }
}

/// The request of a command that may be queued.
pub(crate) fn acquire_of(command: &Command) -> Option<&Acquire> {
    match command {
        Command::Acquire(acquire) => Some(acquire),
        _ => None,
    }
}

/// Finds the results of listeners that no longer wait.
fn settle(
    machine: &mut Machine,
    input: &BatchInput,
    results: &[(TicketId, Settled)],
) -> ListenerResults {
    let mut settled = Vec::new();
    for listener in &input.listeners {
        let ticket = listener.ticket;
        let is_stored = machine.lease_of_waiter(ticket) == listener.lease;
        // During a pause, its grant or the end of its grant may still be restored.
        if input.is_paused || (is_stored && machine.is_granted(ticket) == Some(false)) {
            continue;
        }
        let granted = is_stored.then(|| machine.collect(ticket)).flatten();
        let outcome = match (granted, input.deadlocks.get(&ticket)) {
            (Some(granted), _) => Settled::Granted(Box::new(granted)),
            (None, Some(cycle)) => Settled::Refused(Box::new(Refusal::Deadlock(cycle.clone()))),
            (None, None) => refusal_for(machine, listener, results),
        };
        settled.push((listener.clone(), outcome));
    }
    settled
}

fn refusal_for(machine: &Machine, listener: &Listener, results: &[(TicketId, Settled)]) -> Settled {
    let refusal = results.iter().find(|(ticket, _)| *ticket == listener.ticket);
    if let Some((_, Settled::Refused(refusal))) = refusal {
        return Settled::Refused(refusal.clone());
    }
    if let Some(end) = &listener.session_end {
        return Settled::Refused(Box::new(Refusal::SessionEnded(end.clone())));
    }
    let over = || Refusal::RequestFinished { ended: Ended::Over, token: None, force: None };
    let refusal = match &listener.asked {
        _ if listener.is_over => machine.timed_out(),
        Some(asked) => machine.how_ended(asked),
        None => over(),
    };
    Settled::Refused(Box::new(refusal))
}

/// The error in place of an answer that may be due only to lost writes. `is_paused`: see [`Machine::pause_grants`].
pub(crate) fn doubt(answer: &Answer, is_paused: bool, is_restored: bool) -> Option<SubmitError> {
    match answer {
        Answer::Refused(refusal) if is_paused && matches!(**refusal, Refusal::Held(_)) => {
            Some(RECOVERING)
        }
        _ if is_restored => None,
        Answer::Refused(refusal) => match &**refusal {
            Refusal::Lost(lost) if lost.reason != LostReason::Unknown => None,
            _ => Some(RECOVERING),
        },
        // The wait has ended, but its grant may be restored. Only a repetition releases that.
        Answer::Released(it) if !it.released && it.cancelled => Some(SubmitError::Unknown),
        Answer::Released(it) if !it.released && it.depth == 0 => Some(RECOVERING),
        Answer::JobChanged { is_accepted: false } => Some(RECOVERING),
        _ => None,
    }
}

/// An answer that is returned `by` later than it was decided: less of its TTL is left. `None`: nothing is left. The
/// grant may still be held, because others may have extended it.
pub(crate) fn age_answer(answer: Answer, by: Duration) -> Option<Answer> {
    match answer {
        Answer::Granted(mut granted) => {
            granted.now = granted.now + by;
            (!granted.expires_in().is_zero()).then_some(Answer::Granted(granted))
        }
        Answer::Start(mut start) => {
            if let Ok((granted, _)) = &mut start.result {
                granted.now = granted.now + by;
                if granted.expires_in().is_zero() {
                    return None;
                }
            }
            Some(Answer::Start(start))
        }
        Answer::Renewed(mut renewed) => {
            renewed.expires_in = renewed.expires_in.saturating_sub(by);
            (!renewed.expires_in.is_zero()).then_some(Answer::Renewed(renewed))
        }
        other => Some(other),
    }
}
