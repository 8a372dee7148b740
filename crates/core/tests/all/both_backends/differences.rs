//! The allowed differences between the backends. Each comment that begins with a number refers to the list in
//! `docs/reference/guarantees.md`, under "Rules that differ".

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_core::marks::is_redis_lease;
use tenure_core::*;

use super::runtime::{STEP, date_at};

#[derive(Default)]
pub(super) struct Differences {
    /// The locks for which each request ID was used. None: it must not be used again.
    requests: BTreeMap<RequestId, BTreeSet<LockName>>,
    /// The sessions that were opened with a request ID, and their TTLs.
    sessions: BTreeMap<RequestId, (SessionId, Duration)>,
    /// Leases are random, so no two requests have the same.
    leases: BTreeSet<[u8; 32]>,
    dropped: BTreeSet<TableName>,
    resized: BTreeSet<LockName>,
    /// Those that have requested several locks at once.
    owners_of_several: BTreeSet<RequestKey>,
    /// The requests that have named no outer lock. No client adds one when it repeats a request.
    not_nested: BTreeSet<RequestId>,
}

impl Differences {
    /// The nearest command for which both backends must agree, if there is one.
    pub(super) fn adapt(&mut self, machine: &Machine, mut command: Command) -> Option<Command> {
        match &mut command {
            Command::OpenSession(open) if open.ttl >= limits::TTL_MIN => {
                // 2: a session ends a little after its TTL.
                open.ttl += STEP;
                // 3
                if let RequestName::Client(request) = &open.request
                    && let Some(&(id, ttl)) = self.sessions.get(request)
                {
                    let answer = predict(machine, Command::OpenSession(open.clone()));
                    matches!(answer, Answer::Opened(it) if it.session.id == id && open.ttl == ttl)
                        .then_some(())?;
                }
            }
            Command::Acquire(acquire) => self.adapt_acquire(machine, acquire)?,
            Command::Resize(resize) => drop(self.resized.insert(resize.name.clone())),
            // 2: the interval of an adopted run comes from its delay, which may have lasted longer.
            Command::Job(job) if matches!(job.action, job::JobAction::Adopt) => {
                (!machine.lock(&job.name).opens_in.is_zero()).then_some(())?;
            }
            // 3
            Command::Job(job) => {
                if let job::JobAction::Finish(finish) = &job.action {
                    self.claim(
                        &RequestName::Client(finish.request.clone()),
                        [job.name.clone()].into(),
                    )?;
                }
            }
            Command::HandOver(hand_over) => self.adapt_hand_over(machine, hand_over)?,
            Command::Cancel(cancel) => {
                let names = self.requests.entry(cancel.request.clone());
                let names = names.or_insert(cancel.names.drain(..).collect());
                cancel.names = names.iter().cloned().collect();
                cancel.names.first()?;
            }
            Command::Amend(amend) => self.leases.insert(amend.new_lease).then_some(())?,
            // 6: the built-in storage forgets the secret and the key of an ended session.
            Command::EndSession(end) => drop(machine.session(end.id)?),
            // 3: a deleted table still knows the last request for IDs.
            Command::DropTable { table } => drop(self.dropped.insert(table.clone())),
            Command::TakeIds(take) if self.dropped.contains(&take.table) => take.request = None,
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

    /// Notes a generated ID, or the ID of an incomplete request.
    pub(super) fn learn(&mut self, command: &Command, answer: &Answer) {
        if let (Command::OpenSession(open), Answer::Opened(opened)) = (command, answer)
            && let RequestName::Client(request) = &open.request
        {
            self.sessions.insert(request.clone(), (opened.session.id, open.ttl));
        }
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

    fn adapt_acquire(&mut self, machine: &Machine, acquire: &mut Acquire) -> Option<()> {
        self.use_new(&mut acquire.lease)?;
        // 1: a database turns `reentrant` off for such an owner, and then takes a repetition for another request.
        let has_several =
            acquire.owner_hash().is_some_and(|it| self.owners_of_several.contains(&it));
        let is_repeated =
            matches!(&acquire.request, RequestName::Client(id) if self.requests.contains_key(id));
        (!(has_several && is_repeated)).then_some(())?;
        self.claim(&acquire.request, names_of(acquire))?;
        if acquire.wants.len() > 1 {
            self.owners_of_several.extend(acquire.owner_hash());
            // A database would take each part for the start of a job: see "Runs with a delay" in `docs/design/jobs.md`.
            if acquire.attributes.purpose == Some(Purpose::Job) {
                acquire.at_least = Duration::ZERO;
            }
            // 1: a semaphore forgets its new size while no request is in its queue.
            if !self.resized.is_disjoint(&names_of(acquire))
                || may_be_refused_later(machine, acquire)
            {
                acquire.wait = Duration::ZERO;
            }
        }
        if !is_link_stored_alike(machine, acquire) {
            acquire.under = None;
        }
        if let RequestName::Client(id) = &acquire.request
            && (acquire.under.is_none() || self.not_nested.contains(id))
        {
            acquire.under = None;
            self.not_nested.insert(id.clone());
        }
        Some(())
    }

    fn adapt_hand_over(&mut self, machine: &Machine, hand_over: &mut HandOver) -> Option<()> {
        self.use_new(&mut hand_over.new_lease)?;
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
        Some(())
    }

    fn use_new(&mut self, lease: &mut LeaseRecord) -> Option<()> {
        // Only the Redis port sends the hash of a lease.
        if lease.plain().is_none() && !is_redis_lease(&lease.hash()) {
            *lease = LeaseRecord::Plain(Lease::from_random(lease.hash()));
        }
        self.leases.insert(lease.hash()).then_some(())
    }

    /// 3: `None` if the ID was used for other locks.
    fn claim(&mut self, request: &RequestName, names: BTreeSet<LockName>) -> Option<()> {
        let RequestName::Client(id) = request else { return Some(()) };
        let is_new = !self.requests.contains_key(id);
        let known = self.requests.entry(id.clone()).or_insert(names.clone());
        (is_new || *known == names && !names.is_empty()).then_some(())
    }
}

/// 1: a request for several locks that has not got them at once.
pub(super) fn is_incomplete(command: &Command, answer: &Answer) -> bool {
    matches!(command, Command::Acquire(it) if it.wants.len() > 1) && grant_of(answer).is_none()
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
    let is_finished = |refusal: &Refusal| matches!(refusal, Refusal::RequestFinished { .. });
    match (command, &mut built_in, database) {
        // 5
        (Command::Convert(it), Answer::Granted(granted), _) => {
            granted.locks.retain(|lock| lock.name == it.name)
        }
        // 1: the locks of a grant can end in different ways.
        (Command::Acquire(it), Answer::Refused(one), Answer::Refused(other))
            if it.wants.len() > 1 && is_finished(one) && is_finished(other) =>
        {
            one.clone_from(other)
        }
        // 1: the request is repeated after the release of one of its locks.
        (Command::Acquire(it), Answer::Granted(rest), Answer::Refused(other))
            if rest.locks.len() < it.wants.len() && is_finished(other) =>
        {
            return database.clone();
        }
        // 6
        (_, Answer::Refused(one), Answer::Refused(other)) if is_vague(one) || is_vague(other) => {
            one.clone_from(other)
        }
        _ => {}
    }
    built_in
}

/// 6: a server knows only from the record why another server has ended a wait.
pub(super) fn has_other_reason(built_in: &Settled, database: &Settled) -> bool {
    use Refusal::{CapacityMismatch, Held, RequestFinished, TimedOut};
    let (Settled::Refused(one), Settled::Refused(other)) = (built_in, database) else {
        return false;
    };
    match (&**one, &**other) {
        (RequestFinished { .. }, RequestFinished { ended, .. }) => {
            matches!(ended, Ended::Over | Ended::Released)
        }
        (CapacityMismatch { .. }, RequestFinished { .. }) => true,
        (RequestFinished { .. } | CapacityMismatch { .. }, TimedOut(_)) => true,
        // No time was left to wait for the next of several locks.
        (TimedOut(_), Held(_)) => true,
        _ => false,
    }
}

/// 1 and 2: whether a request is granted at the very end of its wait, where a database needs a moment longer.
pub(super) fn has_tie(before: &RecordState, now: Time, applied: &Applied) -> bool {
    let ends_session = applied.changes.iter().any(|it| matches!(it, Change::SessionEnded { .. }));
    applied.settled.iter().any(|(ticket, settled)| {
        matches!(settled, Settled::Granted(it) if ends_session || it.locks.len() > 1)
            && before.deadlines(now).contains(&(Deadline::Wait(*ticket), now))
    })
}

pub(super) fn session_of(life: Life) -> Option<SessionHandle> {
    if let Life::Session(handle) = life { Some(handle) } else { None }
}

pub(super) fn request_of(answer: &Answer) -> Option<&RequestId> {
    match answer {
        Answer::Queued(queued) => Some(&queued.request),
        answer => Some(&grant_of(answer)?.request),
    }
}

/// 1: a database checks each lock when it gets there. An earlier waiter may hold that lock by then, and have the owner of
/// this request or of its outer lock, or use up its quota.
fn may_be_refused_later(machine: &Machine, acquire: &Acquire) -> bool {
    RecordState::of(machine).participants().iter().filter(|it| !it.holds).any(|waiter| {
        let is_related = |owner| acquire.under.is_some() || acquire.owner_hash() == Some(owner);
        acquire.caller.quota.is_some() || waiter.ticket.owner_hash().is_some_and(is_related)
    })
}

/// 7: false if the request re-enters a grant. No client names a lease of the Redis port, one that is not granted yet, or one that it has got
/// after the first copy of its request.
fn is_link_stored_alike(machine: &Machine, acquire: &Acquire) -> bool {
    let Some(lease) = &acquire.under else { return true };
    let outer = machine.ticket_of_lease(lease).filter(|id| machine.is_granted(*id) == Some(true));
    !is_redis_lease(lease)
        && outer.is_some_and(|outer| {
            match predict(machine, Command::Acquire(acquire.clone().into())) {
                Answer::Queued(queued) => queued.ticket > outer,
                answer => grant_of(&answer).is_none_or(|it| it.ticket > outer && it.depth <= 1),
            }
        })
}

fn predict(machine: &Machine, command: Command) -> Answer {
    let batch = Batch { now: machine.now(), wall: date_at(machine.now()), commands: vec![command] };
    machine.clone().apply(&batch).answers.remove(0)
}

pub(super) fn grant_of(answer: &Answer) -> Option<&Granted> {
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
            !matches!(predict(machine, command.clone()), Answer::Renewed(it) if it.locks.len() > 1)
        }
        Command::Convert(it) => !is_redis_lease(&it.lease),
        Command::Shorten(it) => {
            locks_of(machine, &it.lease).iter().all(|name| machine.lock(name).holders.len() == 1)
        }
        Command::Amend(it) => is_redis_lease(&it.lease),
        Command::Release(it) => {
            !matches!(&it.target, Target::Lease(lease) if is_redis_lease(lease) && locks_of(machine, lease).is_empty())
        }
        _ => true,
    }
}

fn names_of(acquire: &Acquire) -> BTreeSet<LockName> {
    acquire.wants.iter().map(|want| want.name.clone()).collect()
}

fn locks_of(machine: &Machine, lease: &[u8; 32]) -> Vec<LockName> {
    let granted = machine.ticket_of_lease(lease).and_then(|id| machine.granted_to(id));
    granted.into_iter().flat_map(|it| it.locks).map(|lock| lock.name).collect()
}
