//! Replies to commands, and the later outcome of a queued request.

use std::collections::{HashMap, HashSet};
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tenure_core::{Answer, Command, Settled, Superseded, TicketId};
use tokio::sync::oneshot;

use crate::queue::{CommandQueue, Disconnect};

/// The reply to a command.
pub type Reply = tenure_core::Reply<Outcome>;

/// The outcome of a queued request, as a future. It never resolves once the log has stopped.
///
/// Dropping it before it resolves reports that the client is disconnected: the request loses its queue position, or
/// keeps it for some seconds if the client may return (see [`Outcome::returning`]).
pub struct Outcome {
    ticket: TicketId,
    generation: u64,
    receiver: oneshot::Receiver<Result<Settled, Superseded>>,
    returning: bool,
    asked_to_retry: bool,
    resolved: bool,
    queue: Arc<CommandQueue>,
}

impl Outcome {
    /// Sets whether the client can return for its queue position: it chose the request id itself, or has received it.
    /// False at first: the request is then cancelled when the outcome is dropped.
    pub fn returning(&mut self, returning: bool) {
        self.returning = returning;
    }

    /// Stops waiting. `returning` as in [`Outcome::returning`]: true if the client was asked to retry.
    pub fn leave(mut self, returning: bool) {
        (self.returning, self.asked_to_retry) = (returning, returning);
    }
}

impl Future for Outcome {
    type Output = Result<Settled, Superseded>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match Pin::new(&mut self.receiver).poll(context) {
            Poll::Ready(Ok(settled)) => {
                self.resolved = true;
                Poll::Ready(settled)
            }
            // The log has stopped, so the outcome is unknown.
            Poll::Ready(Err(_)) | Poll::Pending => Poll::Pending,
        }
    }
}

impl Drop for Outcome {
    fn drop(&mut self) {
        if self.resolved {
            return;
        }
        match self.receiver.try_recv() {
            // The request has ended, or a newer connection waits for it.
            Ok(Err(Superseded) | Ok(Settled::Refused(_))) => {}
            // A grant that was not delivered is reported like a disconnect.
            Ok(Ok(Settled::Granted(_))) | Err(oneshot::error::TryRecvError::Empty) => {
                let Outcome { ticket, generation, returning, asked_to_retry, .. } = *self;
                self.queue.disconnect(Disconnect { ticket, generation, returning, asked_to_retry });
            }
            Err(oneshot::error::TryRecvError::Closed) => {}
        }
    }
}

impl fmt::Debug for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Outcome").field("ticket", &self.ticket).finish_non_exhaustive()
    }
}

/// Below this many delivered grants there is no search for ended ones.
const DELIVERED_MIN: usize = 1024;

/// Which connection waits for which ticket. Has an entry for each open outcome, and one for each grant that was
/// delivered to a newer connection.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    generation: u64,
    waiting: HashMap<TicketId, Waiting>,
    /// The latest ticket that a reply has named.
    newest: TicketId,
    /// Grants already delivered to a newer connection. A late disconnect of the older one must not release them.
    delivered: HashMap<TicketId, u64>,
    /// The number of these grants after the last search for ended ones.
    delivered_kept: usize,
    /// Tickets whose next announcement is for the connection of their session.
    announced_by_session: HashSet<TicketId>,
}

#[derive(Debug)]
struct Waiting {
    generation: u64,
    sender: oneshot::Sender<Result<Settled, Superseded>>,
}

impl Waiters {
    /// Lets a connection wait for a ticket. It replaces an older one.
    pub(crate) fn attach(&mut self, ticket: TicketId, queue: &Arc<CommandQueue>) -> Outcome {
        self.generation += 1;
        self.newest = self.newest.max(ticket);
        let generation = self.generation;
        let (sender, receiver) = oneshot::channel();
        if let Some(older) = self.waiting.insert(ticket, Waiting { generation, sender }) {
            // The older connection may be closed already.
            let _ = older.sender.send(Err(Superseded));
        }
        let queue = queue.clone();
        let (returning, asked_to_retry, resolved) = (false, false, false);
        Outcome { ticket, generation, receiver, returning, asked_to_retry, resolved, queue }
    }

    /// Records that a grant was delivered in a reply. Only a ticket that is already known can have an older connection.
    pub(crate) fn note_delivered(&mut self, ticket: TicketId) {
        if ticket > self.newest {
            self.newest = ticket;
            return;
        }
        self.generation += 1;
        self.delivered.insert(ticket, self.generation);
    }

    /// Whether it is worthwhile to search for ended grants.
    pub(crate) fn should_prune(&self) -> bool {
        self.delivered.len() > DELIVERED_MIN.max(2 * self.delivered_kept)
    }

    /// Removes grants that have ended.
    pub(crate) fn prune(&mut self, has_ended: impl Fn(TicketId) -> bool) {
        self.delivered.retain(|ticket, _| !has_ended(*ticket));
        self.delivered_kept = self.delivered.len();
    }

    /// Another node has answered a newer connection, perhaps for a ticket that one of this node waits for.
    pub(crate) fn answered_elsewhere(&mut self, answer: &Answer) {
        let ticket = match answer {
            Answer::Queued(queued) => queued.ticket,
            Answer::Granted(granted) => granted.ticket,
            _ => return,
        };
        if let Some(older) = self.waiting.remove(&ticket) {
            // A late disconnect of the older connection must not end the request.
            self.generation += 1;
            self.delivered.insert(ticket, self.generation);
            // The older connection may be closed already.
            let _ = older.sender.send(Err(Superseded));
        }
    }

    /// The tickets that wait here although these commands mark them as having no listener.
    pub(crate) fn unconfirmed(&self, commands: &[Command]) -> Vec<TicketId> {
        if self.waiting.is_empty() {
            return Vec::new();
        }
        let mut unconfirmed = Vec::new();
        for command in commands {
            match command {
                Command::NewTerm => return self.tickets(),
                Command::AnnounceListeners { tickets, open: false }
                | Command::Absent { tickets, .. } => {
                    unconfirmed.extend(tickets.iter().filter(|id| self.waiting.contains_key(id)));
                }
                _ => {}
            }
        }
        unconfirmed
    }

    /// All tickets that a connection waits for.
    pub(crate) fn tickets(&self) -> Vec<TicketId> {
        let mut all: Vec<TicketId> = self.waiting.keys().copied().collect();
        // Sorted, because they become part of a command, and the order in a map is random.
        all.sort_unstable();
        all
    }

    /// Lets tickets be announced once without connections of their own.
    pub(crate) fn allow_announcement(&mut self, tickets: &[TicketId]) {
        self.announced_by_session.extend(tickets);
    }

    /// Removes tickets from announcements whose connection has closed since.
    pub(crate) fn retain_listeners(&mut self, commands: &mut [Command]) {
        for command in commands {
            if let Command::AnnounceListeners { tickets, open: true } = command {
                tickets.retain(|id| {
                    self.announced_by_session.remove(id) || self.waiting.contains_key(id)
                });
            }
        }
    }

    /// Ends the wait for tickets that do not exist any more. Their outcome is unknown.
    pub(crate) fn drop_ended(&mut self, exists: impl Fn(TicketId) -> bool) {
        let ended: Vec<TicketId> = self.tickets().into_iter().filter(|id| !exists(*id)).collect();
        for waiting in ended.iter().filter_map(|id| self.waiting.remove(id)) {
            // A client that repeats the request gets its result.
            let _ = waiting.sender.send(Err(Superseded));
        }
    }

    /// Delivers the outcome of a ticket.
    pub(crate) fn settle(&mut self, ticket: TicketId, settled: Settled) {
        if let Some(waiting) = self.waiting.remove(&ticket) {
            // If the connection is closed, the outcome is dropped, which reports the disconnect.
            let _ = waiting.sender.send(Ok(settled));
        }
    }

    /// A connection stopped waiting. Returns whether the state machine must be notified: not if a newer one waits.
    pub(crate) fn disconnect(&mut self, disconnect: &Disconnect) -> bool {
        match self.waiting.get(&disconnect.ticket) {
            Some(waiting) if waiting.generation != disconnect.generation => false,
            Some(_) => {
                self.waiting.remove(&disconnect.ticket);
                true
            }
            None => self
                .delivered
                .get(&disconnect.ticket)
                .is_none_or(|delivered| *delivered < disconnect.generation),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt;
    use tenure_core::{Queued, Refusal, RequestId};

    use super::*;

    const TICKET: TicketId = TicketId(7);

    fn refused() -> Settled {
        Settled::Refused(Box::new(Refusal::Superseded))
    }

    #[test]
    fn newest_connection_gets_the_outcome() {
        let (mut waiters, queue) = (Waiters::default(), Arc::new(CommandQueue::default()));
        let older = waiters.attach(TICKET, &queue);
        let newer = waiters.attach(TICKET, &queue);
        assert_eq!(older.now_or_never(), Some(Err(Superseded)));
        waiters.settle(TICKET, refused());
        assert_eq!(newer.now_or_never(), Some(Ok(refused())));
        assert_eq!(
            queue.take_disconnects(10).len(),
            0,
            "both have resolved, so there is no disconnect"
        );
    }

    #[test]
    fn disconnected_waiter_is_removed_from_a_queued_announcement() {
        let (mut waiters, queue) = (Waiters::default(), Arc::new(CommandQueue::default()));
        let outcomes = [TICKET, TicketId(8)].map(|ticket| waiters.attach(ticket, &queue));
        let mut words = [Command::AnnounceListeners { tickets: waiters.tickets(), open: true }];
        let [gone, _stays] = outcomes;
        drop(gone);
        assert!(queue.take_disconnects(10).iter().all(|disconnect| waiters.disconnect(disconnect)));
        waiters.retain_listeners(&mut words);
        assert_eq!(words, [Command::AnnounceListeners { tickets: vec![TicketId(8)], open: true }]);
    }

    #[test]
    fn dropping_a_superseded_outcome_reports_no_disconnect() {
        let (mut waiters, queue) = (Waiters::default(), Arc::new(CommandQueue::default()));
        let older = waiters.attach(TICKET, &queue);
        let _newer = waiters.attach(TICKET, &queue);
        drop(older);
        assert_eq!(queue.take_disconnects(10).len(), 0);
    }

    #[test]
    fn dropping_an_outcome_reports_a_disconnect_unless_there_is_a_newer_one() {
        let (mut waiters, queue) = (Waiters::default(), Arc::new(CommandQueue::default()));
        let mut older = waiters.attach(TICKET, &queue);
        older.returning(true);
        drop(older);
        let disconnects = queue.take_disconnects(10);
        assert!(disconnects.len() == 1 && disconnects[0].returning);
        let _newer = waiters.attach(TICKET, &queue);
        assert!(
            !waiters.disconnect(&disconnects[0]),
            "the newer connection keeps the queue position"
        );
    }

    #[test]
    fn late_disconnect_does_not_end_a_request_answered_by_another_node() {
        let (mut waiters, queue) = (Waiters::default(), Arc::new(CommandQueue::default()));
        drop(waiters.attach(TICKET, &queue));
        let disconnects = queue.take_disconnects(10);
        let queued = Queued {
            ticket: TICKET,
            request: RequestId::new("request-1").unwrap(),
            position: 1,
            queue_length: 1,
            waited: Duration::ZERO,
            wait_left: Duration::ZERO,
        };
        waiters.answered_elsewhere(&Answer::Queued(queued));
        assert!(!waiters.disconnect(&disconnects[0]));
    }

    #[test]
    fn undelivered_grant_is_reported_as_a_disconnect() {
        let (mut waiters, queue) = (Waiters::default(), Arc::new(CommandQueue::default()));
        let outcome = waiters.attach(TICKET, &queue);
        drop(outcome);
        let disconnects = queue.take_disconnects(10);
        assert!(waiters.disconnect(&disconnects[0]));
        assert!(waiters.disconnect(&disconnects[0]), "also if it was granted since");
    }
}
