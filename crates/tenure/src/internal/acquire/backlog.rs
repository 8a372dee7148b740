//! The requests for locks that are not sent yet, and which of them go together in one call.

use std::collections::{BTreeMap, HashMap, VecDeque};

use parking_lot::Mutex;
use tenure_api::{AcquireRequest, Grant};
use tenure_core::{LockName, SessionHandle};
use tenure_runtime::Moment;
use tokio::sync::{Semaphore, oneshot};

use crate::internal::Failure;
use crate::internal::outbox::Outbox;

/// Most locks in the requests of one call, unless it has only one request. That also bounds its size.
const BATCH_LOCKS_MAX: usize = 256;
/// Most calls in flight, for all locks. Further ones wait here, where no time limit for a response runs.
const BATCHES_MAX: usize = 512;

/// The result of a request, whose names have the URL's prefix, and when it was sent.
pub(super) type Reply = (Result<Grant, Failure>, Moment);

/// The unsent requests of a client, by their first lock.
pub(crate) struct Batches {
    pub(super) backlogs: Mutex<HashMap<LockName, Backlog>>,
    /// The locks whose backlogs are ready.
    pub(super) outbox: Outbox<LockName>,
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
    /// Whether an earlier attempt has failed. Its lock may be slow, and must not delay other locks again.
    pub(super) has_failed: bool,
}

/// The requests of one call, and the locks from whose backlogs they come.
#[derive(Default)]
pub(super) struct Batch {
    pub(super) names: Vec<LockName>,
    pub(super) requests: Vec<Unsent>,
    locks: usize,
    has_failed: bool,
}

impl Unsent {
    fn lock_count(&self) -> usize {
        self.body.locks.as_ref().map_or(1, Vec::len)
    }
}

impl Batch {
    /// Combines the requests of several locks, as far as they can share a call.
    pub(super) fn pack(taken: impl Iterator<Item = (LockName, Vec<Unsent>)>) -> Vec<Self> {
        let mut batches = Vec::<Batch>::new();
        for (name, requests) in taken {
            let locks: usize = requests.iter().map(Unsent::lock_count).sum();
            let has_failed = requests.iter().any(|request| request.has_failed);
            let fits = |last: &Batch| {
                !(has_failed || last.has_failed)
                    && last.session() == requests.first().map(|first| first.session)
                    && last.locks + locks <= BATCH_LOCKS_MAX
            };
            if !batches.last().is_some_and(fits) {
                batches.push(Batch { has_failed, ..Batch::default() });
            }
            let last = batches.last_mut().expect("there is one now");
            last.names.push(name);
            last.requests.extend(requests);
            last.locks += locks;
        }
        batches
    }

    /// `None`: all its callers have left.
    pub(super) fn session(&self) -> Option<SessionHandle> {
        self.requests.first().map(|first| first.session)
    }
}

impl Default for Batches {
    fn default() -> Self {
        Batches {
            backlogs: Mutex::default(),
            outbox: Outbox::default(),
            permits: Semaphore::new(BATCHES_MAX),
        }
    }
}

impl Backlog {
    pub(super) fn is_ready(&self) -> bool {
        !self.repeated.is_empty() || self.ordered.values().next().is_some_and(Option::is_some)
    }

    /// Removes the next requests, which belong to one session.
    pub(super) fn take_next(&mut self) -> Vec<Unsent> {
        let (mut session, mut locks) = (None, 0);
        let mut fits = |next: &Unsent| {
            let is_first = session.is_none();
            locks += next.lock_count();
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The number of names in each call. Each name has a session, a number of requests, and whether they have failed.
    fn names_in_calls(names: &[(u64, usize, bool)]) -> Vec<usize> {
        let taken = names.iter().map(|&(session, requests, has_failed)| {
            let session = format!("s-{session}.{}", "a".repeat(32)).parse().unwrap();
            let request = |_| Unsent {
                session,
                body: AcquireRequest::default(),
                reply: oneshot::channel().0,
                has_failed,
            };
            (LockName::new("a").unwrap(), (0..requests).map(request).collect())
        });
        Batch::pack(taken).iter().map(|batch| batch.names.len()).collect()
    }

    #[test]
    fn locks_share_a_call_within_one_session_and_the_limit_unless_one_has_failed() {
        let usual = (1, 1, false);
        assert_eq!(names_in_calls(&[usual; 300]), [256, 44]);
        assert_eq!(names_in_calls(&[usual, (1, 256, false)]), [1, 1]);
        assert_eq!(names_in_calls(&[usual, (2, 1, false), (2, 3, false)]), [1, 2]);
        assert_eq!(names_in_calls(&[usual, (1, 1, true), usual, usual]), [1, 1, 2]);
    }
}
