//! The requests for locks that are not sent yet, and which of them go together in one call.

use std::collections::{BTreeMap, HashMap, VecDeque};

use parking_lot::Mutex;
use tenure_api::{AcquireRequest, Grant};
use tenure_core::{LockName, SessionHandle};
use tenure_runtime::Moment;
use tokio::sync::{Semaphore, oneshot};

use crate::internal::Failure;

/// Most locks in the requests of one call, unless it has only one request. That also bounds its size.
const BATCH_LOCKS_MAX: usize = 256;
/// Most calls in flight, for all locks. Further ones wait here, where no time limit for a response runs.
const BATCHES_MAX: usize = 512;

/// The result of a request, whose names have the URL's prefix, and when it was sent.
pub(super) type Reply = (Result<Grant, Failure>, Moment);

/// The unsent requests of a client, by their first lock.
pub(crate) struct Batches {
    pub(super) backlogs: Mutex<HashMap<LockName, Backlog>>,
    pub(super) permits: Semaphore,
}

#[derive(Default)]
pub(super) struct Backlog {
    /// The callers that are not in the server's queue yet. One that has no request ready delays those after it.
    pub(super) ordered: BTreeMap<u64, Option<Box<Unsent>>>,
    /// Requests whose order does not matter any more.
    pub(super) repeated: VecDeque<Unsent>,
    pub(super) is_sending: bool,
}

pub(super) struct Unsent {
    pub(super) session: SessionHandle,
    pub(super) body: AcquireRequest,
    pub(super) reply: oneshot::Sender<Reply>,
}

impl Default for Batches {
    fn default() -> Self {
        Batches { backlogs: Mutex::default(), permits: Semaphore::new(BATCHES_MAX) }
    }
}

impl Backlog {
    pub(super) fn is_ready(&self) -> bool {
        !self.repeated.is_empty() || self.ordered.values().next().is_some_and(Option::is_some)
    }

    /// Removes the next requests, which belong to one session.
    pub(super) fn take_batch(&mut self) -> Vec<Unsent> {
        let (mut session, mut locks) = (None, 0);
        let mut fits = |next: &Unsent| {
            let is_first = session.is_none();
            locks += next.body.locks.as_ref().map_or(1, Vec::len);
            *session.get_or_insert(next.session) == next.session
                && (is_first || locks <= BATCH_LOCKS_MAX)
        };
        let repeated = std::iter::from_fn(|| self.repeated.pop_front_if(|next| fits(next)));
        let mut batch: Vec<_> = repeated.filter(|unsent| !unsent.reply.is_closed()).collect();
        let ordered = self.ordered.values_mut().map_while(|slot| slot.take_if(|next| fits(next)));
        batch.extend(ordered.map(|unsent| *unsent));
        batch
    }
}
