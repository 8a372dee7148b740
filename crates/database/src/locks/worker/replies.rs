//! Replies to the callers of a batch, and schedules the next one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tenure_core::{Acquire, Answer, Command, LeaseRecord, Refusal, SubmitError, TicketId};
use tenure_runtime::Moment;

use crate::context::GRACE_EXTENSION_INTERVAL;
use crate::injected_bug::InjectedBug;
use crate::locks::Locks;
use crate::locks::cache::entry::{Disconnect, LockEntry};
use crate::locks::worker::CommandBatch;
use crate::locks::worker::decide::{BatchResult, acquire_of, age_answer, doubt, is_sessionless};
use crate::locks::worker::outcome::{Outcome, Reply, WaitTarget};
use crate::options::Scope;

/// How often a record with waiters is read, even if no change was observed: events may be lost.
const REREAD_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time until a timer wakes the worker during a pause.
const PAUSED_DELAY_MIN: Duration = Duration::from_millis(100);

/// A busy lock is polled if a waiter here is among this many first holders and waiters.
const POLLED_MAX: usize = 6;
const POLL_DELAY_MIN: Duration = Duration::from_millis(1);
/// How long it is polled after a change. Then the driver's own polling is fast enough.
const POLL_TIME_MAX: Duration = Duration::from_millis(20);

/// How much faster than this clock another one may run: each may be wrong by 1 %.
const CLOCK_RATE_RATIO_MAX: f64 = 1.02;

impl Locks {
    pub(super) fn send_replies(
        self: &Arc<Self>,
        entry: &Arc<LockEntry>,
        batch: CommandBatch,
        decision: BatchResult,
        at: Moment,
    ) {
        let ignores_delay = self.context.has(InjectedBug::AnswersLate);
        // The coordinators that observe the grant may have faster clocks.
        let passed = self.context.now().since(at).mul_f64(CLOCK_RATE_RATIO_MAX);
        let passed = if ignores_delay { Duration::ZERO } else { passed };
        for (pending, answer) in batch.pending.into_iter().zip(decision.answers) {
            let ticket = new_ticket(&pending.command, &answer);
            let is_restored = self.context.is_restored_since(pending.received_at);
            let reply = match doubt(&answer, decision.is_paused, is_restored) {
                Some(error) => Err(error),
                None => age_answer(answer, passed).ok_or(SubmitError::Unknown),
            };
            let reply = reply
                .map(|answer| self.reply(entry, &pending.command, answer, &decision.queued, at));
            let is_valid = reply.is_ok();
            let undelivered = match pending.reply {
                Some(sender) => sender.send(reply).err(),
                None => Some(reply),
            };
            // A caller that received no reply does not know the request id, unless it chose it. No client would
            // return for the grant.
            match (undelivered, ticket) {
                (Some(Ok(Reply { outcome: Some(outcome), .. })), _) => {
                    outcome.leave(can_reclaim(&pending.command));
                }
                (undelivered, Some(ticket)) if undelivered.is_some() || !is_valid => {
                    let generation = entry.mark_delivered(ticket);
                    self.disconnect(
                        &entry.name,
                        Disconnect { ticket, generation, may_return: false, asked_to_retry: false },
                    );
                }
                _ => {}
            }
        }
        entry.settle(decision.settled, at, passed);
    }

    fn reply(
        self: &Arc<Self>,
        entry: &LockEntry,
        command: &Command,
        answer: Answer,
        leases: &BTreeMap<TicketId, LeaseRecord>,
        at: Moment,
    ) -> Reply {
        match answer {
            Answer::Queued(queued) => {
                let (ticket, reported_wait) = (queued.ticket, (queued.waited, at));
                let until = at + queued.wait_left;
                let lease = leases.get(&ticket).copied();
                let request = acquire_of(command).cloned();
                let (generation, receiver) =
                    entry.attach_waiter(ticket, lease, request, until, reported_wait);
                let (name, is_named) = (entry.name.clone(), can_reclaim(command));
                let target = WaitTarget::Lock { name, ticket, generation, is_named };
                let outcome = Outcome::new(self.clone(), target, receiver);
                Reply { answer: Answer::Queued(queued), outcome: Some(outcome) }
            }
            Answer::Granted(granted) => {
                entry.mark_delivered(granted.ticket);
                Reply::done(Answer::Granted(granted))
            }
            Answer::Refused(mut refusal) => {
                if let Refusal::Limit(denied) = &mut *refusal {
                    denied.max = whole_quota(command, denied.limit).map_or(denied.max, u64::from);
                }
                Reply::done(Answer::Refused(refusal))
            }
            answer => Reply::done(answer),
        }
    }

    /// Sets when the record must be looked at again.
    pub(super) fn schedule(self: &Arc<Self>, entry: &Arc<LockEntry>, grace_extended: bool) {
        let now = self.context.now();
        let mut state = entry.state.lock();
        // A waiter whose grant is withheld may be past its time.
        state.retry_at = self.context.is_paused().then(|| now + PAUSED_DELAY_MIN);
        let waits = !state.waiters.is_empty();
        state.extend_grace_at = match state.extend_grace_at {
            _ if !state.waiters.values().any(|w| is_sessionless(w.request.as_deref())) => None,
            Some(at) if !grace_extended => Some(at),
            _ => Some(now + GRACE_EXTENSION_INTERVAL),
        };
        let is_soon = self.context.call_limits.favours_polling
            && state.summary.state.ids().take(POLLED_MAX).any(|it| state.waiters.contains_key(&it));
        let pause = state.contended_pause(now).filter(|pause| is_soon && *pause < POLL_TIME_MAX);
        let poll_delay = pause.map(|pause| POLL_DELAY_MIN.max(pause / 8));
        let delay = || poll_delay.unwrap_or_else(|| self.context.jitter(REREAD_INTERVAL));
        state.reread_at = waits.then(|| now + delay());
        let watch = waits
            && self.context.scope == Scope::Own
            && !std::mem::replace(&mut state.watched, true);
        drop(state);
        if watch {
            self.watch_lock(entry);
        }
    }

    /// Retries later. Disconnects are kept, or a lock could be granted to a client that is gone.
    pub(super) fn schedule_retry(
        self: &Arc<Self>,
        entry: &Arc<LockEntry>,
        disconnects: Vec<Disconnect>,
    ) {
        let retry_at = self.context.now() + self.context.jitter(REREAD_INTERVAL);
        let mut state = entry.state.lock();
        state.retry_at = Some(retry_at);
        state.disconnects.extend(disconnects);
        if !(state.waiters.is_empty()
            && state.disconnects.is_empty()
            && state.remembered.is_empty())
        {
            state.reread_at = Some(retry_at);
        }
    }
}

/// The ticket of a new grant whose request id was not chosen by the client.
fn new_ticket(command: &Command, answer: &Answer) -> Option<TicketId> {
    match answer {
        Answer::Granted(granted) if granted.depth == 1 => {
            acquire_of(command).filter(|acquire| !acquire.is_named()).map(|_| granted.ticket)
        }
        _ => None,
    }
}

/// Whether the client can return for its queue position: it chose the request id, or has the lease of the lock that
/// it upgrades.
fn can_reclaim(command: &Command) -> bool {
    acquire_of(command).is_none_or(Acquire::is_named)
}

/// The setting of a quota. The rules report only the part that other locks have left.
fn whole_quota(command: &Command, limit: &str) -> Option<u32> {
    let caller = match command {
        Command::Acquire(acquire) => &acquire.caller,
        Command::HandOver(hand_over) => &hand_over.caller,
        _ => return None,
    };
    match limit {
        "held" => caller.quota.as_ref()?.held_max,
        "waiting" => caller.quota.as_ref()?.waiting_max,
        _ => None,
    }
}
