//! The worker of a lock: takes the waiting commands, applies the rules, writes the record once and replies to all
//! callers.

mod commit;
mod confirmation;
pub(crate) mod decide;
mod input;
pub(crate) mod outcome;
pub(crate) mod pending;
mod replies;
pub(crate) mod request_worker;
mod restore;
mod session_checks;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tenure_core::job::JobAction;
use tenure_core::{
    Acquire, Answer, Command, DeniedBy, Life, LockName, RecordCycle, RecordState, RecordTicket,
    Refusal, SessionHandle, SessionId, Settled, SubmitError, Target, TicketId, Token, Unready,
    cycle_in_records, limits,
};
use tenure_runtime::Moment;

use crate::context::REQUEST_TIMEOUT;
use crate::dispatcher::Flows;
use crate::injected_bug::InjectedBug;
use crate::locks::Locks;
use crate::locks::cache::entry::{LockEntry, PendingCommand, WorkItems};
use crate::locks::cache::snapshot::RecordSnapshot;
use crate::locks::several::deadlock::PlannedRecords;
use crate::locks::stored::record::lock_key;
use crate::locks::worker::decide::{BatchInput, BatchResult, acquire_of, decide};
use crate::options::Scope;
use crate::sessions::SessionError;
use crate::sessions::entry::SessionValidity;
use crate::yields::Attempts;
use session_checks::lacks_sessions;

/// The first delay after a conflict.
const BACKOFF_MIN: Duration = Duration::from_micros(500);
const BACKOFF_MAX: Duration = Duration::from_millis(50);

/// Commands that are decided and written together.
struct CommandBatch {
    pending: Vec<PendingCommand>,
    /// For clients that stopped waiting. No caller expects an answer.
    detaches: Vec<Command>,
    /// Live sessions of the commands.
    sessions: BTreeMap<SessionId, SessionValidity>,
    /// The record must have been read at this time or later.
    fresh_from: Option<Moment>,
    /// Whether to extend the queue positions of waiters.
    extend_grace: bool,
    /// See [`session_checks`].
    checks_all_sessions: bool,
    is_first_attempt: bool,
}

impl CommandBatch {
    /// Rejects new acquires because the record is full. Returns whether there were any.
    fn reject_acquires(&mut self) -> bool {
        let is_new = |pending: &mut PendingCommand| matches!(pending.command, Command::Acquire(_));
        let (limit, before) =
            (DeniedBy { limit: "queue", max: limits::RECORD_QUEUE_MAX as u64 }, self.pending.len());
        self.pending.extract_if(.., is_new).for_each(|it| it.refuse(Refusal::Limit(limit)));
        self.pending.len() < before
    }

    /// Rejects commands that are so old that their clients have repeated them elsewhere: this process was suspended.
    fn reject_stale(&mut self, now: Moment) {
        let is_late =
            |pending: &mut PendingCommand| now.since(pending.received_at) >= 2 * REQUEST_TIMEOUT;
        for mut pending in self.pending.extract_if(.., is_late) {
            pending.fail(SubmitError::Unavailable(Unready::Overloaded));
        }
    }

    /// The new and the suspected waits, with the indexes of their commands.
    fn waits_to_search(
        &self,
        before: &RecordState,
        decision: &BatchResult,
    ) -> Vec<(usize, TicketId)> {
        // A database that has lost writes gives the ticket of a listener to another request.
        let is_unsettled = |id: &TicketId| decision.settled.iter().all(|(it, _)| it.ticket != *id);
        let wait = |(pending, answer): (&PendingCommand, &Answer)| match answer {
            Answer::Queued(queued) => Some(queued.ticket).filter(|id| !before.has_id(*id)),
            _ => pending.suspect.filter(|id| before.has_id(*id)).filter(is_unsettled),
        };
        let waits = self.pending.iter().zip(&decision.answers).map(wait);
        waits.enumerate().filter_map(|(index, id)| Some((index, id?))).collect()
    }

    fn has_renewal(&self) -> bool {
        use Command::{Amend, Renew, RenewByToken, Shorten};
        self.pending
            .iter()
            .any(|it| matches!(it.command, Renew(_) | RenewByToken(_) | Amend(_) | Shorten(_)))
    }
}

enum BatchOutcome {
    /// Decided, and the decision matches the stored record.
    Decided {
        decision: Box<BatchResult>,
        at: Moment,
    },
    /// The record has changed: decide again.
    Again,
    /// The decision was based on outdated data, which has been read again.
    Read,
    Failed(SubmitError),
}

impl Locks {
    /// Works until there is nothing left to do.
    pub(crate) async fn run_worker(self: Arc<Self>, entry: Arc<LockEntry>) {
        loop {
            if self.yield_requests.has_any() && entry.state.lock().dirty {
                let state = entry.state.lock().summary.state.clone();
                let ttl = state.tickets().iter().filter_map(RecordTicket::ttl).min();
                Box::pin(self.yield_requests.yield_record(&lock_key(&entry.name), ttl)).await;
            }
            let Some((flows, items)) = entry.take_work(&self.context) else { break };
            if self.context.health.is_stopping() {
                let stopping = SubmitError::Unavailable(Unready::Stopping);
                items.commands.into_iter().for_each(|mut pending| pending.fail(stopping));
                continue;
            }
            self.process(&flows, &entry, items).await;
        }
        self.set_timer(&entry);
        self.finish_use(&entry.name);
    }

    async fn process(self: &Arc<Self>, flows: &Flows, entry: &Arc<LockEntry>, items: WorkItems) {
        let detaches = entry.detach_commands(&items.disconnects);
        let (pending, sessions) = self.check_sessions(flows, items.commands).await;
        let started_at = self.context.now();
        let is_due = |at: Option<Moment>| at.is_some_and(|at| at <= started_at);
        let (fresh_from, extend_grace) = {
            let state = entry.state.lock();
            (is_due(state.reread_at).then_some(started_at), is_due(state.extend_grace_at))
        };
        let checks_all_sessions = self.context.scope == Scope::Own
            || items.has_ended_session
            || pending.iter().any(|it| matches!(it.command, Command::Tick));
        let mut batch = CommandBatch {
            pending,
            detaches,
            sessions,
            fresh_from,
            extend_grace,
            checks_all_sessions,
            is_first_attempt: true,
        };
        let mut attempts = self.yield_requests.attempts(lock_key(&entry.name));
        let result = self.try_until_decided(flows, entry, &mut batch, &mut attempts).await;
        // A program without a server may exit as soon as it has its reply, unless it waits for the lock.
        let waits = result.as_ref().is_ok_and(|(decision, _)| has_queued(decision));
        if self.context.scope == Scope::Own && !waits {
            attempts.end(flows).await;
        }
        match result {
            Ok((decision, at)) => {
                let grace_extended = batch.extend_grace;
                self.send_replies(entry, batch, *decision, at);
                self.schedule(entry, grace_extended);
            }
            Err(error) => {
                batch.pending.into_iter().for_each(|mut pending| pending.fail(error));
                self.schedule_retry(entry, items.disconnects);
            }
        }
        attempts.end(flows).await;
    }

    /// Repeats a batch after conflicts.
    async fn try_until_decided(
        self: &Arc<Self>,
        flows: &Flows,
        entry: &Arc<LockEntry>,
        batch: &mut CommandBatch,
        attempts: &mut Attempts<'_>,
    ) -> Result<(Box<BatchResult>, Moment), SubmitError> {
        let (started_at, mut backoff) = (self.context.now(), BACKOFF_MIN);
        loop {
            batch.reject_stale(self.context.now());
            let outcome = self.try_batch(flows, entry, batch).await;
            batch.is_first_attempt = false;
            // The write is settled, or cannot be any more.
            self.planned.lock().remove(&entry.name);
            match outcome.unwrap_or_else(BatchOutcome::Failed) {
                BatchOutcome::Decided { decision, at } => break Ok((decision, at)),
                BatchOutcome::Failed(error) => break Err(error),
                BatchOutcome::Read => {}
                BatchOutcome::Again if self.context.now().since(started_at) >= REQUEST_TIMEOUT => {
                    break Err(SubmitError::Unavailable(Unready::Overloaded));
                }
                BatchOutcome::Again => {
                    attempts.note_conflict(flows, batch.has_renewal()).await;
                    self.context.sleep(self.context.jitter(backoff)).await;
                    backoff = (backoff * 2).min(BACKOFF_MAX);
                }
            }
        }
    }

    /// Confirms the sessions of the commands by a recent keep-alive of this coordinator. Replies to commands whose
    /// session has ended.
    async fn check_sessions(
        &self,
        flows: &Flows,
        pending: Vec<PendingCommand>,
    ) -> (Vec<PendingCommand>, BTreeMap<SessionId, SessionValidity>) {
        let mut sessions = BTreeMap::new();
        let mut known = Vec::new();
        let handles = pending.iter().map(|pending| session_of_command(&pending.command));
        let checked = join_all(handles.map(|handle| async move {
            match handle {
                Some(handle) => self.sessions.ensure_alive(flows, &handle).await.map(Some),
                None => Ok(None),
            }
        }));
        for (mut pending, checked) in pending.into_iter().zip(checked.await) {
            match checked {
                Ok(validity) => {
                    sessions.extend(validity.map(|validity| (validity.session.id, validity)));
                    known.push(pending);
                }
                Err(SessionError::Submit(error)) => pending.fail(error),
                Err(SessionError::Ended(end)) => pending.refuse(Refusal::SessionEnded(end)),
            }
        }
        (known, sessions)
    }

    async fn try_batch(
        self: &Arc<Self>,
        flows: &Flows,
        entry: &Arc<LockEntry>,
        batch: &mut CommandBatch,
    ) -> Result<BatchOutcome, SubmitError> {
        let newest = batch.pending.iter().map(|pending| pending.received_at).max();
        let (snapshot, is_paused) = self.state_to_change(flows, entry, batch).await?;
        if let Some(outcome) = self.restore(flows, entry, batch, &snapshot).await {
            return Ok(outcome);
        }
        let input =
            self.batch_input(flows, entry, batch, &snapshot.content.state, is_paused).await?;
        let renewed = renewed_sessions(&snapshot.content.state, &input);
        // The validity of grants counts from here, before the write begins.
        let at = self.context.now();
        let (decision, locks_of_cycles) = self.decide(entry, batch, &snapshot, &input, at);
        if !batch.checks_all_sessions && lacks_sessions(&snapshot.content.state, &input, &decision)
        {
            batch.checks_all_sessions = true;
            return Ok(BatchOutcome::Read);
        }
        if self.reread_cycles(flows, locks_of_cycles, newest).await? {
            return Ok(BatchOutcome::Read);
        }
        let reported = granted_sessions(&decision, &renewed);
        if self.refresh_granted_sessions(reported, batch).await? {
            return Ok(BatchOutcome::Read);
        }
        let has_no_commands = batch.pending.is_empty() && batch.detaches.is_empty();
        if self.context.has(InjectedBug::TellsUnconfirmed)
            && has_no_commands
            && !decision.settled.is_empty()
        {
            return Ok(BatchOutcome::Decided { decision: Box::new(decision), at });
        }
        // Only a write proves that a read was not stale.
        let concerns_clients = !has_no_commands || !decision.settled.is_empty();
        let needs_checkpoint = entry.state.lock().needs_checkpoint;
        if decision.changed
            || needs_checkpoint
            || (concerns_clients && self.context.reads_may_be_stale)
        {
            return Ok(self.commit(flows, entry, batch, &snapshot, decision, at).await);
        }
        // A decision without a write is only as recent as the read that it is based on.
        let newest = newest.filter(|_| !self.context.has(InjectedBug::AnswersFromCache));
        if newest.is_some_and(|newest| snapshot.read_at < newest) {
            self.snapshot(flows, entry, newest).await?;
            return Ok(BatchOutcome::Read);
        }
        Ok(match self.confirm_decision(flows, entry, snapshot.expected, &decision).await? {
            true => BatchOutcome::Decided { decision: Box::new(decision), at },
            false => BatchOutcome::Again,
        })
    }

    /// The last known state of the record, prepared for the next write, and whether grants pause.
    async fn state_to_change(
        &self,
        flows: &Flows,
        entry: &LockEntry,
        batch: &CommandBatch,
    ) -> Result<(RecordSnapshot, bool), SubmitError> {
        let acquire = batch.pending.first().filter(|it| matches!(it.command, Command::Acquire(_)));
        let acquire = acquire.filter(|_| batch.is_first_attempt);
        let snapshot = match acquire.and_then(|it| self.assume_absent(entry, it.received_at)) {
            Some(assumed) => assumed,
            None => self.snapshot(flows, entry, batch.fresh_from).await?,
        };
        let mut snapshot = self.above_lost_writes(&entry.name, snapshot);
        let (state, is_paused) = (&mut snapshot.content.state, self.context.is_paused());
        let may_lack_grants =
            state.progress().token == Token::default() || self.context.last_loss() > 0;
        if is_paused {
            state.skip_ticket_ids(self.context.store.failover_floor(&lock_key(&entry.name)));
        } else if may_lack_grants && !self.context.has(InjectedBug::ForgetsTokens) {
            state.raise_floor(self.context.deleted_token(flows).await?);
        }
        // The epoch may have risen since the record was read.
        state.raise_floor(self.context.token_floor(0));
        snapshot.format = self.context.format();
        Ok((snapshot, is_paused))
    }

    /// Before a grant of a session is reported, this coordinator needs a recent keep-alive of the session. Returns
    /// whether one had to be written.
    async fn refresh_granted_sessions(
        &self,
        mut reported: BTreeSet<SessionId>,
        batch: &mut CommandBatch,
    ) -> Result<bool, SubmitError> {
        reported.retain(|id| !batch.sessions.contains_key(id));
        for id in &reported {
            match self.sessions.ensure_alive_unchecked(*id).await {
                Ok(validity) => drop(batch.sessions.insert(*id, validity)),
                // The next decision takes this into account.
                Err(SessionError::Ended(_)) => {}
                Err(SessionError::Submit(error)) => return Err(error),
            }
        }
        Ok(!reported.is_empty())
    }

    /// Applies the rules. A new or [suspected](PendingCommand::suspect) wait in a deadlock is refused with the cycle. Also
    /// returns the [locks](RecordCycle::locks) on which these refusals depend.
    fn decide(
        self: &Arc<Self>,
        entry: &LockEntry,
        batch: &CommandBatch,
        snapshot: &RecordSnapshot,
        input: &BatchInput,
        at: Moment,
    ) -> (BatchResult, BTreeSet<LockName>) {
        let wall = self.context.wall();
        let apply = |input: &BatchInput| {
            let mut kept = entry.machine.lock();
            let mut machine = kept.take().unwrap_or_default();
            if input.commands.iter().any(can_create_job) {
                machine.set_other_jobs(self.index.lock().jobs.len());
            }
            let decision = decide(&mut machine, snapshot, input, at, wall);
            let has_many = decision.content.state.tickets().len() > self.context.inline_tickets_max;
            *kept = has_many.then_some(machine);
            decision
        };
        let decision = apply(input);
        let waits = batch.waits_to_search(&snapshot.content.state, &decision);
        if !has_queued(&decision) && waits.is_empty() {
            return (decision, BTreeSet::new());
        }
        // One search after the other, so that of two requests which would wait for each other the second is refused.
        let mut planned = self.planned.lock();
        planned.insert(entry.name.clone(), (snapshot.expected, decision.content.state.clone()));
        let records = PlannedRecords { locks: self, planned: &planned };
        let cycle_of =
            |(index, id)| Some((index, id, cycle_in_records(&records, &entry.name, id)?));
        let cycles = Vec::from_iter(waits.into_iter().filter_map(cycle_of));
        if cycles.is_empty() {
            return (decision, BTreeSet::new());
        }
        let mut input = input.clone();
        for (index, ticket, found) in &cycles {
            input.commands[*index] = Command::Tick;
            if batch.pending[*index].suspect.is_some() {
                input.deadlocks.insert(*ticket, found.cycle.clone());
            }
        }
        let mut decision = apply(&input);
        planned.insert(entry.name.clone(), (snapshot.expected, decision.content.state.clone()));
        let mut locks_of_cycles = BTreeSet::new();
        for (index, ticket, RecordCycle { cycle, locks }) in cycles {
            locks_of_cycles.extend(locks);
            // The removal of one suspect can grant the lock to another.
            if !(input.deadlocks.contains_key(&ticket) && decision.content.state.has_id(ticket)) {
                decision.answers[index] = Answer::Refused(Box::new(Refusal::Deadlock(cycle)));
            }
        }
        (decision, locks_of_cycles)
    }
}

fn has_queued(decision: &BatchResult) -> bool {
    decision.answers.iter().any(|it| matches!(it, Answer::Queued(_)))
}

fn can_create_job(command: &Command) -> bool {
    matches!(command, Command::Job(job) if job.action.can_create())
        || acquire_of(command).is_some_and(Acquire::is_of_job)
}

/// For each command the session whose grant it renews by a lease.
fn renewed_sessions(state: &RecordState, input: &BatchInput) -> Vec<Option<SessionId>> {
    let session = |command: &Command| match command {
        Command::Renew(renew) => match &renew.target {
            Target::Lease(hash) => state.ticket_of_lease(hash).and_then(RecordTicket::session),
            Target::Session(_) => None,
        },
        _ => None,
    };
    input.commands.iter().map(session).collect()
}

/// The sessions whose clients learn how long a grant is valid.
fn granted_sessions(decision: &BatchResult, renewed: &[Option<SessionId>]) -> BTreeSet<SessionId> {
    let answered =
        decision.answers.iter().zip(renewed).filter_map(|(answer, renewed)| match answer {
            Answer::Granted(granted) => granted.session,
            Answer::Renewed(_) => *renewed,
            _ => None,
        });
    let settled = decision.settled.iter().filter_map(|(_, settled)| match settled {
        Settled::Granted(granted) => granted.session,
        Settled::Refused(_) => None,
    });
    answered.chain(settled).collect()
}

/// The session that a command belongs to.
pub(crate) fn session_of_command(command: &Command) -> Option<SessionHandle> {
    let life = match command {
        Command::Acquire(acquire) => Some(acquire.life),
        Command::HandOver(hand_over) => hand_over.life,
        Command::Cancel(cancel) => return cancel.session,
        Command::Job(job) => match &job.action {
            JobAction::Finish(finish) => return Some(finish.session),
            JobAction::Rerun(..)
            | JobAction::Remove(_)
            | JobAction::Declare(..)
            | JobAction::Adopt
            | JobAction::Forget => None,
        },
        Command::Renew(renew) => return session_of_target(&renew.target),
        Command::Release(release) => return session_of_target(&release.target),
        _ => None,
    };
    match life {
        Some(Life::Session(handle)) => Some(handle),
        _ => None,
    }
}

fn session_of_target(target: &Target) -> Option<SessionHandle> {
    match target {
        Target::Session(handle) => Some(*handle),
        Target::Lease(_) => None,
    }
}
