//! Releases and ends things in the background: dropped grants, requests without a caller, and rows whose creation had
//! an unknown outcome.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::{Code, EndSessionRequest, ReleaseRequest};
use tenure_core::{LockName, RequestId, SessionHandle};
use tenure_runtime::Moment;
use tokio::sync::{mpsc, oneshot};

use super::calls::{EndSession, Release};
use super::lease::{HeldGrant, SessionState};
use super::open_requests::RequestNumber;
use super::{Client, Failure};
use crate::error::{Error, Refusal};

pub(crate) mod row;
pub(crate) mod run;
pub(crate) mod work;
mod worker;

use row::UncertainRow;
use run::PendingRunEnd;
use work::AbandonedWork;
pub(crate) use worker::run;

/// Requests with an unknown outcome that are remembered. If there are more, the oldest is forgotten.
const UNRESOLVED_MAX: usize = 1024;
/// Whatever belongs to no session is released for at least this long: it may live longer at the server than here.
const RELEASE_TIME_MIN: Duration = Duration::from_secs(60);

/// The queue of what is cleaned up in the background.
pub(crate) struct Cleanup {
    tasks: mpsc::UnboundedSender<CleanupTask>,
    /// Requests that ended with [`Error::Unknown`], oldest first.
    unresolved: Mutex<VecDeque<AbandonedRequest>>,
}

pub(crate) enum CleanupTask {
    Release(PendingRelease),
    /// Gives a request up, whatever state it is in.
    GiveUp(AbandonedRequest),
    /// Ends an operation on a resource as failed.
    FailWork(AbandonedWork),
    /// Deletes a row if it was created.
    DeleteRow(UncertainRow),
    /// Reports the outcome of a run, and ends its session.
    EndRun(Box<PendingRunEnd>),
    EndSession(PendingSessionEnd),
    /// Tells the server once that it does not know a session that was still valid.
    ReportLostSession(SessionHandle),
    /// Notifies the sender when all tasks are done.
    Flush(oneshot::Sender<()>),
}

/// A grant to be released.
pub(crate) struct PendingRelease {
    request: ReleaseRequest,
    give_up_at: GiveUpAt,
    _number: Option<RequestNumber>,
}

/// A session to be ended.
pub(crate) struct PendingSessionEnd {
    pub(crate) session: SessionHandle,
    pub(crate) give_up_at: GiveUpAt,
}

/// A request for these locks that its caller no longer waits for.
#[derive(Clone)]
pub(crate) struct AbandonedRequest {
    pub(crate) names: Vec<LockName>,
    pub(crate) request: RequestId,
    pub(crate) give_up_at: GiveUpAt,
    /// `None` outside of a session.
    pub(crate) number: Option<RequestNumber>,
    /// For a member of a pool: whether its call has got one of the members.
    pub(crate) has_member: Option<Arc<AtomicBool>>,
}

/// When a cleanup task becomes pointless, because what it would release has ended by itself.
#[derive(Clone)]
pub(crate) enum GiveUpAt {
    SessionEnd(Arc<SessionState>),
    Time(Moment),
}

impl GiveUpAt {
    /// For something that expires after `ttl` without renewal.
    pub(crate) fn after(now: Moment, ttl: Duration) -> Self {
        GiveUpAt::Time(now + ttl.max(RELEASE_TIME_MIN))
    }

    pub(crate) fn session(&self) -> Option<&Arc<SessionState>> {
        if let GiveUpAt::SessionEnd(session) = self { Some(session) } else { None }
    }

    fn is_reached(&self, now: Moment) -> bool {
        match self {
            GiveUpAt::SessionEnd(session) => session.ended().is_some(),
            GiveUpAt::Time(moment) => now >= *moment,
        }
    }
}

/// Whether a task is repeated after this attempt; `None`: it was successful.
fn must_repeat(give_up_at: &GiveUpAt, failure: Option<&Failure>, now: Moment) -> bool {
    !give_up_at.is_reached(now) && failure.is_some_and(|failure| !failure.is_definitive())
}

impl PendingSessionEnd {
    /// Makes one attempt, and returns what has to be repeated.
    async fn end(self, client: &Client) -> Option<CleanupTask> {
        let mut body = EndSessionRequest::default();
        body.session = Some(self.session);
        let failure = client.send(&EndSession { id: self.session.id, body }).await.err();
        must_repeat(&self.give_up_at, failure.as_ref(), client.now())
            .then_some(CleanupTask::EndSession(self))
    }
}

impl Cleanup {
    /// An empty queue, and its other end for [`run()`].
    pub(crate) fn new() -> (Self, mpsc::UnboundedReceiver<CleanupTask>) {
        let (tasks, received) = mpsc::unbounded_channel();
        (Cleanup { tasks, unresolved: Mutex::default() }, received)
    }

    /// Never blocks.
    pub(crate) fn add(&self, task: CleanupTask) {
        // The worker ends only with the client, and then the session has ended, too.
        let _ended = self.tasks.send(task);
    }

    fn remember(&self, request: AbandonedRequest) {
        let mut unresolved = self.unresolved.lock();
        if unresolved.len() == UNRESOLVED_MAX {
            unresolved.pop_front();
        }
        unresolved.push_back(AbandonedRequest { number: None, ..request });
    }
}

impl Client {
    /// Waits until the cleanup has nothing left to do. `None`: it was not done by the deadline.
    pub(crate) async fn flush(&self, deadline: Moment) -> Option<()> {
        let (done, is_done) = oneshot::channel();
        self.cleanup.add(CleanupTask::Flush(done));
        self.runtime.until(deadline, is_done).await.map(drop)
    }

    /// Releases a grant in the background.
    pub(crate) fn release_later(&self, grant: &HeldGrant) {
        let give_up_at = match &grant.session {
            Some(session) => GiveUpAt::SessionEnd(session.clone()),
            None => GiveUpAt::after(self.now(), grant.entry.lease.ttl),
        };
        let _number = grant.number.lock().take();
        let release = PendingRelease { request: grant.release_request(), give_up_at, _number };
        self.cleanup.add(CleanupTask::Release(release));
    }

    /// Gives up a request that ended with [`Error::Unknown`], and waits for the answer. Request IDs begin anew with
    /// each session, so the request is given up only in the session that it was made in.
    pub(crate) async fn give_up(&self, request: &RequestId) -> Result<(), Error> {
        let mut found = self.cleanup.unresolved.lock().clone();
        found.retain(|one| one.request == *request);
        if found.is_empty() {
            let detail = "no request with an unknown outcome has this id: pass the id of an `Error::Unknown` of this client, once";
            return Err(Refusal::new(Code::NotFound, detail).into());
        }
        for unresolved in found {
            match self.call(&Release(unresolved.release_request())).await {
                Ok(_) | Err(Error::SessionEnded(_)) => {}
                Err(Error::Refused(refusal)) if refusal.code == Code::RequestFinished => {}
                Err(other) => return Err(other),
            }
        }
        self.cleanup.unresolved.lock().retain(|unresolved| unresolved.request != *request);
        Ok(())
    }
}

/// Requests that have no answer yet. If this is dropped, they are given up in the background, so that no late answer
/// leaves a grant without an owner.
#[derive(Clone)]
pub(crate) struct PendingRequests {
    client: Arc<Client>,
    requests: Vec<AbandonedRequest>,
}

impl PendingRequests {
    pub(crate) fn new(client: Arc<Client>, requests: Vec<AbandonedRequest>) -> Self {
        PendingRequests { client, requests }
    }

    /// The number that the requests share.
    pub(crate) fn number(&self) -> Option<RequestNumber> {
        self.requests.first()?.number.clone()
    }

    /// Nothing is left to be given up: the requests were answered, or certainly not executed.
    pub(crate) fn settle(&mut self) {
        self.requests.clear();
    }

    /// Remembers the requests, whose caller gets [`Error::Unknown`] and may give them up by their id.
    pub(crate) fn remember(&self) {
        self.requests.iter().cloned().for_each(|request| self.client.cleanup.remember(request));
    }
}

impl Drop for PendingRequests {
    fn drop(&mut self) {
        for request in self.requests.drain(..) {
            self.client.cleanup.add(CleanupTask::GiveUp(request));
        }
    }
}

impl AbandonedRequest {
    /// For a hand-over of several locks. The server stores it under the name of each of them.
    pub(crate) fn for_each_lock(&self) -> Vec<Self> {
        let of = |name: &LockName| AbandonedRequest {
            names: vec![name.clone()],
            request: self.request.clone(),
            give_up_at: self.give_up_at.clone(),
            number: self.number.clone(),
            has_member: None,
        };
        self.names.iter().map(of).collect()
    }

    fn is_superseded(&self) -> bool {
        self.has_member.as_ref().is_some_and(|has_member| has_member.load(Ordering::Relaxed))
    }

    fn release_request(&self) -> ReleaseRequest {
        let session = self.give_up_at.session().map(|session| session.handle);
        let mut request = ReleaseRequest::default();
        request.names = self.names.clone();
        (request.request_id, request.session) = (Some(self.request.clone()), session);
        request
    }
}
