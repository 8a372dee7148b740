//! Collects what a batch must apply to a record besides the commands.

use std::collections::BTreeMap;

use tenure_core::{Acquire, Command, Deadline, Life, RecordState, SubmitError, TicketId, Usage};

use crate::dispatcher::Flows;
use crate::injected_bug::InjectedBug;
use crate::locks::Locks;
use crate::locks::cache::entry::LockEntry;
use crate::locks::worker::CommandBatch;
use crate::locks::worker::decide::BatchInput;
use crate::locks::worker::session_checks::likely_sessions;
use crate::sessions::SessionStatus;

impl Locks {
    pub(super) async fn batch_input(
        &self,
        flows: &Flows,
        entry: &LockEntry,
        batch: &CommandBatch,
        state: &RecordState,
        is_paused: bool,
    ) -> Result<BatchInput, SubmitError> {
        let commands =
            batch.pending.iter().map(|pending| self.with_remaining_quota(entry, &pending.command));
        let commands = Vec::from_iter(commands.chain(batch.detaches.iter().cloned()));
        let named = match batch.checks_all_sessions {
            true => state.sessions(),
            false => likely_sessions(state, &commands, 1 + self.context.inline_tickets_max),
        };
        let mut sessions = Vec::from_iter(batch.sessions.values().cloned());
        let mut ended_sessions = Vec::new();
        for id in named.into_iter().filter(|id| !batch.sessions.contains_key(id)) {
            match self.sessions.status(flows, id).await? {
                SessionStatus::Alive(validity) => sessions.push(validity),
                SessionStatus::Ended(validity, end) => ended_sessions.push((validity, end)),
            }
        }
        let mut listeners = entry.listeners(self.context.now());
        for listener in listeners.iter_mut().filter(|it| !state.has_id(it.ticket)) {
            if let Some(Acquire { life: Life::Session(handle), .. }) = listener.asked.as_deref()
                && let SessionStatus::Ended(_, end) = self.sessions.status(flows, handle.id).await?
            {
                listener.session_end = Some(end);
            }
        }
        let mut due = self.due(entry);
        let overdue_waiters = if self.context.was_unreachable_recently() {
            extract_grace_deadlines(&mut due)
        } else {
            vec![]
        };
        let parts = batch.pending.iter().enumerate();
        let steps =
            parts.filter_map(|(index, pending)| Some((index, pending.step.clone()?))).collect();
        Ok(BatchInput {
            commands,
            steps,
            sessions,
            ended_sessions,
            due,
            listeners,
            extend_grace: batch.extend_grace,
            overdue_waiters,
            deadlocks: BTreeMap::new(),
            is_paused,
        })
    }

    /// Adapts the quota of a command to rules that see only one lock: subtracts what the API key uses at other locks.
    fn with_remaining_quota(&self, entry: &LockEntry, command: &Command) -> Command {
        let mut command = command.clone();
        let caller = match &mut command {
            Command::Acquire(acquire) => &mut acquire.caller,
            Command::HandOver(hand_over) => &mut hand_over.caller,
            _ => return command,
        };
        let Some(quota) = &mut caller.quota else { return command };
        let whole = self.index.lock().usage(&caller.key);
        let mut here = Usage::default();
        for ticket in
            entry.state.lock().summary.state.tickets().iter().filter(|it| *it.key() == caller.key)
        {
            *(if ticket.is_granted() { &mut here.held } else { &mut here.waiting }) += 1;
        }
        let left = |max: u32, whole: u32, here: u32| max.saturating_sub(whole.saturating_sub(here));
        quota.held_max = quota.held_max.map(|max| left(max, whole.held, here.held));
        quota.waiting_max = quota.waiting_max.map(|max| left(max, whole.waiting, here.waiting));
        command
    }

    /// The expired deadlines. Clients that are connected here wait as long as they asked for.
    fn due(&self, entry: &LockEntry) -> Vec<Deadline> {
        let now = self.context.now();
        let now_or_later = match self.context.has(InjectedBug::EndsWithoutWaiting) {
            true => now + tenure_core::limits::TTL_MAX,
            false => now,
        };
        let waits = entry.timed_out(now).into_iter().map(Deadline::Wait);
        let state = entry.state.lock();
        let others = state.deadlines.except_waits_of(state.waiters.keys());
        let others = others.filter(|(_, at)| *at <= now_or_later).map(|(due, _)| due);
        others.chain(waits).collect()
    }
}

/// Removes queue positions from the expired deadlines and returns them.
fn extract_grace_deadlines(due: &mut Vec<Deadline>) -> Vec<TicketId> {
    let ticket_of = |deadline: &Deadline| match deadline {
        Deadline::Grace(ticket) => Some(*ticket),
        _ => None,
    };
    let tickets = due.iter().filter_map(ticket_of).collect();
    due.retain(|deadline| ticket_of(deadline).is_none());
    tickets
}
