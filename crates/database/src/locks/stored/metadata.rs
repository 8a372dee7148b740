//! What a record contains beside the state machine: data of multi-lock requests, used request numbers, dates of
//! grants.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tenure_core::{
    Answer, Command, LeaseKey, Life, LockName, Machine, RecordState, RecordTicket, RequestId,
    RequestName, Sequences, SessionId, TicketId, WallTime, short_lease_key,
};

use crate::locks::several::step::MultiLockStep;
use crate::locks::stored::grant_dates::GrantDates;

/// Sessions whose used request numbers a record keeps.
const NUMBERED_SESSIONS_MAX: usize = 16;
/// Ranges of numbers kept for each session.
const RANGES_MAX: usize = 8;
/// Marks an attempt whose grant was delivered to the client. Alone: several attempts delivered it, or a client took it
/// over, so none may undo it.
const DELIVERED: u64 = 1 << 63;

/// Stored with postcard: the order of the fields is part of the format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RecordMetadata {
    /// The latest attempt of each request for several locks.
    attempts: BTreeMap<TicketId, u64>,
    /// All locks of each lease with several, so that one of the records is enough to find the others.
    lease_locks: BTreeMap<LeaseKey, Vec<LockName>>,
    /// Used request numbers, the most recent session last. They reveal a late copy of a request.
    numbers: Vec<UsedNumbers>,
    pub(crate) dates: GrantDates,
}

/// Request numbers that a session has used at this lock. The order of the fields is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct UsedNumbers {
    session: SessionId,
    used: Sequences,
    /// Some numbers up to this one were not used, but count as used because too many ranges were needed.
    assumed_to: u64,
}

/// The part of the metadata that is stored with a ticket. The order of the fields is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TicketMetadata {
    date: Option<WallTime>,
    attempt: Option<u64>,
    locks: Option<Vec<LockName>>,
}

impl RecordMetadata {
    pub(crate) fn of_ticket(&self, ticket: &RecordTicket) -> TicketMetadata {
        TicketMetadata {
            date: ticket.token().and_then(|token| self.dates.0.get(&token).copied()),
            attempt: self.attempts.get(&ticket.id).copied(),
            locks: self.lease_locks.get(&ticket.lease()).cloned(),
        }
    }

    pub(crate) fn add_ticket(&mut self, ticket: &RecordTicket, part: TicketMetadata) {
        self.dates.0.extend(ticket.token().zip(part.date));
        self.attempts.extend(part.attempt.map(|attempt| (ticket.id, attempt)));
        self.lease_locks.extend(part.locks.map(|locks| (ticket.lease(), locks)));
    }

    /// What is stored with no ticket.
    pub(crate) fn without_tickets(&self, state: &RecordState) -> Self {
        let has_ended = |lease| state.ended_leases().any(|ended| ended == short_lease_key(lease));
        let ended = self.lease_locks.iter().filter(|(lease, _)| has_ended(lease));
        let lease_locks = ended.map(|(lease, locks)| (*lease, locks.clone())).collect();
        RecordMetadata { lease_locks, numbers: self.numbers.clone(), ..Self::default() }
    }

    pub(crate) fn lease_locks(&self) -> &BTreeMap<LeaseKey, Vec<LockName>> {
        &self.lease_locks
    }

    /// The tickets of requests that have not got all their locks yet.
    pub(crate) fn undelivered(&self) -> BTreeSet<TicketId> {
        self.attempts.iter().filter(|(_, it)| *it & DELIVERED == 0).map(|(id, _)| *id).collect()
    }

    /// Releases what failed attempts and refused requests have acquired.
    pub(crate) fn undo(&self, machine: &mut Machine, steps: &[(usize, MultiLockStep)]) {
        for (_, step) in steps {
            let tickets: Vec<TicketId> = match step {
                MultiLockStep::Undo(number) => {
                    let own = self.attempts.iter().filter(|(_, of)| *of & !DELIVERED == *number);
                    own.map(|(ticket, _)| *ticket).collect()
                }
                MultiLockStep::Refused(part) => {
                    let ticket = machine.ticket_of_request(part);
                    ticket.into_iter().filter(|it| self.undelivered().contains(it)).collect()
                }
                _ => continue,
            };
            tickets.into_iter().for_each(|ticket| machine.undo_part(ticket));
        }
    }

    /// Records the latest attempt of each request, and which grants are delivered.
    pub(crate) fn record_steps(
        &mut self,
        machine: &mut Machine,
        steps: &[(usize, MultiLockStep)],
        answers: &[Answer],
    ) {
        for (index, step) in steps {
            if let MultiLockStep::Shrink(lease, names) = step
                && let Some(names_of_lease) = self.lease_locks.get_mut(lease)
            {
                names_of_lease.retain(|name| names.contains(name));
            }
            let ticket = match (&answers[*index], step) {
                (_, MultiLockStep::Deliver(_, lease) | MultiLockStep::TakeOver(lease)) => {
                    machine.ticket_of_lease(lease)
                }
                (Answer::Granted(granted), _) => Some(granted.ticket),
                (Answer::Queued(queued), _) => Some(queued.ticket),
                _ => None,
            };
            let Some(ticket) = ticket else { continue };
            match step {
                MultiLockStep::Deliver(number, _) => {
                    machine.deliver(ticket);
                    self.set_delivered(ticket, *number);
                }
                MultiLockStep::Acquire(number, names) => {
                    self.set_attempt(ticket, number.unwrap_or(DELIVERED));
                    // The grant may have ended in the same batch.
                    if let Some(lease) = machine.lease_of(ticket) {
                        // A late copy of the request must not restore locks that were released since.
                        self.lease_locks.entry(lease).or_insert_with(|| names.to_vec());
                    }
                }
                MultiLockStep::TakeOver(_) => {
                    self.attempts.entry(ticket).and_modify(|attempt| *attempt = DELIVERED);
                }
                MultiLockStep::Undo(_) | MultiLockStep::Refused(_) | MultiLockStep::Shrink(..) => {}
            }
        }
    }

    fn set_attempt(&mut self, ticket: TicketId, number: u64) {
        let is_delivered = self.attempts.get(&ticket).is_some_and(|last| last & DELIVERED != 0);
        if !is_delivered {
            self.attempts.insert(ticket, number);
        }
    }

    /// After two attempts have delivered a grant, neither may undo it: the client received one of them.
    fn set_delivered(&mut self, ticket: TicketId, number: u64) {
        let by_another = |last: &u64| last & DELIVERED != 0 && last & !DELIVERED != number;
        let is_shared = self.attempts.get(&ticket).is_some_and(by_another);
        self.attempts.insert(ticket, if is_shared { DELIVERED } else { number | DELIVERED });
    }

    /// Passes the used numbers of the attached sessions to the state machine.
    pub(crate) fn restore_numbers(&self, machine: &mut Machine) {
        for numbers in &self.numbers {
            machine.restore_sequences(numbers.session, numbers.used.clone());
        }
    }

    /// Lets a later step of a multi-lock request pass although its number counts as used. By then the session may
    /// have used many later numbers, and a gap may have been closed. Late copies are detected at the first lock.
    pub(crate) fn admit_later_parts(
        &self,
        machine: &mut Machine,
        commands: &[Command],
        steps: &[(usize, MultiLockStep)],
    ) {
        for (index, step) in steps {
            if let MultiLockStep::Acquire(_, names) = step
                && let Command::Acquire(asked) = &commands[*index]
                && let (Life::Session(session), RequestName::Client(request)) =
                    (asked.life, &asked.request)
                && names.first() != asked.wants.first().map(|want| &want.name)
                && self.is_assumed(session.id, request)
            {
                machine.forget_sequence(session.id, request);
            }
        }
    }

    fn is_assumed(&self, id: SessionId, request: &RequestId) -> bool {
        let numbers = self.numbers.iter().find(|numbers| numbers.session == id);
        numbers.zip(request.sequence()).is_some_and(|(numbers, asked)| asked <= numbers.assumed_to)
    }

    /// Stores the numbers that the state machine knows.
    pub(crate) fn store_numbers(&mut self, machine: &Machine) {
        for (id, used) in machine.sequences() {
            let mut used = used.clone();
            let closed_gap = used.keep_last(RANGES_MAX);
            let known = self.numbers.iter().position(|numbers| numbers.session == id);
            if known.is_some_and(|index| self.numbers[index].used == used) {
                continue;
            }
            let before = known.map_or(0, |index| self.numbers.remove(index).assumed_to);
            let assumed_to = closed_gap.unwrap_or(before);
            self.numbers.push(UsedNumbers { session: id, used, assumed_to });
        }
        let too_many = self.numbers.len().saturating_sub(NUMBERED_SESSIONS_MAX);
        self.numbers.drain(..too_many);
    }

    /// Whether a request in a session has arrived at this record.
    pub(crate) fn has_used_number_of(&self, ticket: &RecordTicket) -> bool {
        let numbers = self.numbers.iter().find(|it| Some(it.session) == ticket.session());
        numbers
            .zip(ticket.request_number())
            .is_some_and(|(it, number)| number > it.assumed_to && it.used.contains(number))
    }

    /// For `state`, which has tickets of both. This one wins where they differ.
    pub(crate) fn merged(&self, other: &Self, state: &RecordState) -> Self {
        let mut merged = other.clone();
        merged.attempts.extend(&self.attempts);
        merged.lease_locks.extend(self.lease_locks.clone());
        merged.dates.0.extend(&self.dates.0);
        let tokens = BTreeSet::from_iter(state.tickets().iter().filter_map(RecordTicket::token));
        merged.dates.0.retain(|token, _| tokens.contains(token));
        merged.numbers.retain(|it| self.numbers.iter().all(|own| own.session != it.session));
        merged.numbers.extend(self.numbers.iter().cloned());
        merged.prune(state);
        merged
    }

    /// Removes data of ended tickets and leases.
    pub(crate) fn prune(&mut self, state: &RecordState) {
        if self.lease_locks.is_empty() {
            return;
        }
        let live = state.tickets().iter().map(|ticket| short_lease_key(&ticket.lease()));
        let leases: BTreeSet<_> = live.chain(state.ended_leases()).collect();
        self.attempts.retain(|ticket, _| state.has_id(*ticket));
        self.lease_locks.retain(|lease, _| leases.contains(&short_lease_key(lease)));
    }
}
