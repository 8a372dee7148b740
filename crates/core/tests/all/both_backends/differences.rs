//! The allowed differences between the backends. Each comment that begins with a number refers to the list in
//! `docs/design/protocol.md`, under "Rules that differ".

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::marks::is_redis_lease;
use tenure_core::*;

#[derive(Default)]
pub(super) struct Differences {
    /// The locks for which each request ID was used. None: it must not be used again.
    requests: BTreeMap<RequestId, BTreeSet<LockName>>,
}

impl Differences {
    /// The nearest command for which both backends must agree, if there is one.
    pub(super) fn adapt(&mut self, machine: &Machine, mut command: Command) -> Option<Command> {
        match &mut command {
            // 2: only commands end sessions here.
            Command::OpenSession(open) if open.ttl >= limits::TTL_MIN => {
                open.ttl += limits::IDLE_LOCK_RETENTION
            }
            // 3
            Command::Acquire(acquire) => {
                use_plain(&mut acquire.lease);
                self.claim(&acquire.request, names_of(acquire))?;
            }
            Command::HandOver(hand_over) => {
                use_plain(&mut hand_over.new_lease);
                // 1: only the first lock would count.
                hand_over.caller.quota = None;
                let held = locks_of(machine, &hand_over.lease);
                if !held.is_empty() {
                    hand_over.name = hand_over.name.take().or(held.first().cloned());
                }
                self.claim(&hand_over.request, BTreeSet::from_iter(hand_over.name.clone()))?;
                if let (RequestName::Client(id), 2..) = (&hand_over.request, held.len()) {
                    self.requests.insert(id.clone(), BTreeSet::new());
                }
            }
            Command::Cancel(cancel) => {
                let names = self.requests.entry(cancel.request.clone());
                let names = names.or_insert(cancel.names.drain(..).collect());
                cancel.names = names.iter().cloned().collect();
                cancel.names.first()?;
            }
            // 4
            Command::Detach(detach) => {
                let state = RecordState::of(machine);
                let ticket = state.position(detach.ticket).map(|at| &state.tickets()[at]);
                detach.returning &= ticket.is_some_and(|it| it.session().is_none());
            }
            // 5
            Command::Release(release) => match release.target {
                Target::Session(_) => release.names.clear(),
                Target::Lease(lease) => {
                    let held = locks_of(machine, &lease);
                    release.names.iter().all(|name| held.contains(name)).then_some(())?;
                    release.name.take_if(|name| !held.contains(name));
                }
            },
            _ => {}
        }
        is_sent_to_databases(machine, &command).then_some(command)
    }

    /// Notes a generated ID, or the ID of a request that is given up.
    pub(super) fn learn(&mut self, command: &Command, answer: &Answer) {
        let (names, chosen) = match command {
            Command::Acquire(it) if is_incomplete(command, answer) => {
                (BTreeSet::new(), Some(&it.request))
            }
            Command::Acquire(it) if it.wants.len() > 1 && !it.is_named() => (BTreeSet::new(), None),
            Command::Acquire(it) => (names_of(it), None),
            Command::Convert(it) if matches!(answer, Answer::Queued(_)) => {
                ([it.name.clone()].into(), None)
            }
            Command::HandOver(it) if it.request == RequestName::Unnamed => (BTreeSet::new(), None),
            _ => return,
        };
        let id = match chosen {
            Some(RequestName::Client(id)) => Some(id),
            _ => request_of(answer),
        };
        self.requests.extend(id.cloned().zip(Some(names)));
    }

    fn claim(&mut self, request: &RequestName, names: BTreeSet<LockName>) -> Option<()> {
        let RequestName::Client(id) = request else { return Some(()) };
        (*self.requests.entry(id.clone()).or_insert(names.clone()) == names).then_some(())
    }
}

/// 1: a request for several locks that has not got them at once. It is given up, and must leave nothing behind.
pub(super) fn is_incomplete(command: &Command, answer: &Answer) -> bool {
    matches!(command, Command::Acquire(it) if it.wants.len() > 1) && grant_of(answer).is_none()
}

/// 2: a renewal after which a grant has the same time left in both backends.
pub(super) fn renewal_after(answer: &Answer) -> Option<Command> {
    let target = Target::Lease(grant_of(answer)?.lease?.hash());
    let (caller, (name, ttl, note, attributes)) =
        (Caller::new(KeyName::new("local").ok()?), Default::default());
    Some(Command::Renew(Renew { caller, target, name, ttl, note, attributes }.into()))
}

/// The answer of the built-in storage as a database may give it.
pub(super) fn as_from_database(
    command: &Command,
    mut built_in: Answer,
    database: &Answer,
) -> Answer {
    let is_vague = |refusal: &Refusal| match refusal {
        Refusal::Lost(lost) => lost.reason == LostReason::Unknown,
        refusal => matches!(refusal, Refusal::Invalid { .. } | Refusal::NotFound { .. }),
    };
    match (command, &mut built_in, database) {
        // 5
        (Command::Convert(it), Answer::Granted(granted), _) => {
            granted.locks.retain(|lock| lock.name == it.name)
        }
        // 6
        (_, Answer::Refused(one), Answer::Refused(other)) if is_vague(one) || is_vague(other) => {
            one.clone_from(other)
        }
        _ => {}
    }
    built_in
}

pub(super) fn request_of(answer: &Answer) -> Option<&RequestId> {
    match answer {
        Answer::Queued(queued) => Some(&queued.request),
        answer => Some(&grant_of(answer)?.request),
    }
}

fn grant_of(answer: &Answer) -> Option<&Granted> {
    match answer {
        Answer::Granted(granted) => Some(granted),
        Answer::Start(start) => Some(&start.result.as_ref().ok()?.0),
        _ => None,
    }
}

/// The others belong to the log, or are forms of Redis commands that the port does not make.
fn is_sent_to_databases(machine: &Machine, command: &Command) -> bool {
    match command {
        Command::NewTerm
        | Command::RaiseFormat { .. }
        | Command::RaiseEpoch { .. }
        | Command::AnnounceListeners { .. }
        | Command::Absent { .. }
        | Command::Transaction(_) => false,
        Command::RenewByToken(_) => {
            let applied = machine.clone().apply(&Batch::at(machine.now(), vec![command.clone()]));
            !matches!(&applied.answers[..], [Answer::Renewed(it)] if it.locks.len() > 1)
        }
        Command::Convert(it) => !is_redis_lease(&it.lease),
        // Leases are random.
        Command::Acquire(it) => machine.ticket_of_lease(&it.lease.hash()).is_none(),
        Command::HandOver(it) => machine.ticket_of_lease(&it.new_lease.hash()).is_none(),
        Command::Shorten(it) => {
            locks_of(machine, &it.lease).iter().all(|name| machine.lock(name).holders.len() == 1)
        }
        Command::Amend(it) => {
            is_redis_lease(&it.lease) && machine.ticket_of_lease(&it.new_lease).is_none()
        }
        Command::Release(it) => {
            !matches!(&it.target, Target::Lease(lease) if is_redis_lease(lease) && locks_of(machine, lease).is_empty())
        }
        _ => true,
    }
}

/// Only the Redis port sends the hash of a lease.
fn use_plain(lease: &mut LeaseRecord) {
    if lease.plain().is_none() && !is_redis_lease(&lease.hash()) {
        *lease = LeaseRecord::Plain(Lease::from_random(lease.hash()));
    }
}

fn names_of(acquire: &Acquire) -> BTreeSet<LockName> {
    acquire.wants.iter().map(|want| want.name.clone()).collect()
}

fn locks_of(machine: &Machine, lease: &[u8; 32]) -> Vec<LockName> {
    let granted = machine.ticket_of_lease(lease).and_then(|id| machine.granted_to(id));
    granted.into_iter().flat_map(|it| it.locks).map(|lock| lock.name).collect()
}
