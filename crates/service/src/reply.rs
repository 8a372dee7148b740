//! Replies to commands, and the outcome of requests that wait in a queue.

use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
#[cfg(feature = "log")]
use tenure_core::{Answer, TicketId};
use tenure_core::{Queued, Settled, SubmitError, Superseded};
#[cfg(feature = "log")]
use tenure_log::Log;

/// The reply to a command.
pub type Reply = tenure_core::Reply<Outcome>;

/// The outcome of a queued request: a future. After the backend has stopped it never resolves.
///
/// If it is dropped before, no client waits for the request any more: the request loses its place, or the client has some
/// seconds to come back for it (see [`Outcome::returning`]).
#[derive(Debug)]
pub struct Outcome(BackendOutcome);

#[derive(Debug)]
enum BackendOutcome {
    #[cfg(feature = "log")]
    Log { outcome: tenure_log::Outcome, ticket: TicketId, log: Log },
    #[cfg(feature = "database")]
    Database(tenure_database::Outcome),
}

impl Outcome {
    /// Whether the client can come back for its place, because it knows the request id. False at first: then the
    /// request loses its place when the outcome is dropped.
    pub fn returning(&mut self, returning: bool) {
        match &mut self.0 {
            #[cfg(feature = "log")]
            BackendOutcome::Log { outcome, .. } => outcome.returning(returning),
            #[cfg(feature = "database")]
            BackendOutcome::Database(outcome) => outcome.returning(returning),
        }
    }

    /// Stops waiting; see [`Outcome::returning`].
    pub fn leave(self, returning: bool) {
        match self.0 {
            #[cfg(feature = "log")]
            BackendOutcome::Log { outcome, .. } => outcome.leave(returning),
            #[cfg(feature = "database")]
            BackendOutcome::Database(outcome) => outcome.leave(returning),
        }
    }

    /// The request's current place; `None`: the request is settled, and the outcome resolves soon.
    /// The outcome can be awaited during this read.
    pub fn place(&self) -> BoxFuture<'static, Result<Option<Queued>, SubmitError>> {
        match &self.0 {
            #[cfg(feature = "log")]
            BackendOutcome::Log { ticket, log, .. } => {
                let (ticket, log) = (*ticket, log.clone());
                Box::pin(async move { log.read(|machine| machine.place(ticket)).await })
            }
            #[cfg(feature = "database")]
            BackendOutcome::Database(outcome) => Box::pin(outcome.queue_position()),
        }
    }
}

impl Future for Outcome {
    type Output = Result<Settled, Superseded>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            #[cfg(feature = "log")]
            BackendOutcome::Log { outcome, .. } => Pin::new(outcome).poll(context),
            #[cfg(feature = "database")]
            BackendOutcome::Database(outcome) => Pin::new(outcome).poll(context),
        }
    }
}

/// The reply of a log.
#[cfg(feature = "log")]
pub(crate) fn of_log(log: &Log, reply: tenure_log::Reply) -> Reply {
    let outcome = match (&reply.answer, reply.outcome) {
        (Answer::Queued(place), Some(outcome)) => {
            let (ticket, log) = (place.ticket, log.clone());
            Some(Outcome(BackendOutcome::Log { outcome, ticket, log }))
        }
        _ => None,
    };
    Reply { answer: reply.answer, outcome }
}

/// The reply of a database.
#[cfg(feature = "database")]
pub(crate) fn of_database(reply: tenure_database::Reply) -> Reply {
    let outcome = reply.outcome.map(|outcome| Outcome(BackendOutcome::Database(outcome)));
    Reply { answer: reply.answer, outcome }
}
