//! The end of a run of a scheduled job: its outcome is reported, and only then is its session ended.

use std::sync::Arc;
use std::time::SystemTime;

use tenure_api::{FinishJobRequest, JobOutcome};
use tenure_core::{LockName, Note, SessionHandle};

use super::{CleanupTask, GiveUpAt, PendingSessionEnd, must_repeat};
use crate::error::LossReason;
use crate::internal::calls::FinishJob;
use crate::internal::lease::SessionState;
use crate::internal::open_requests::RequestNumber;
use crate::internal::retry::Backoff;
use crate::internal::{Client, Denied, Failure};
use crate::run_outcome::RunOutcome;

/// The session of one run. Dropping it sends the report and ends the session, in the background.
/// The client's own session stays open.
pub(crate) struct RunSession {
    client: Arc<Client>,
    pub(crate) state: Arc<SessionState>,
    /// `None`: the server has no run of this session.
    pub(crate) report: Option<Report>,
    pub(crate) scheduled_at: Option<SystemTime>,
    is_detached: bool,
}

/// The outcome of a run, for the server.
#[derive(Clone)]
pub(crate) struct Report {
    pub(crate) name: LockName,
    pub(crate) session: SessionHandle,
    pub(crate) outcome: RunOutcome,
    /// The request of its start, which stays open until the server has the outcome.
    pub(crate) number: RequestNumber,
}

/// A [`RunSession`] that was dropped.
pub(crate) struct PendingRunEnd {
    session: Arc<SessionState>,
    report: Option<Report>,
    give_up_at: GiveUpAt,
}

impl RunSession {
    pub(crate) fn new(client: Arc<Client>, state: Arc<SessionState>) -> Self {
        RunSession { client, state, report: None, scheduled_at: None, is_detached: false }
    }

    /// Reports nothing, and leaves the session open until the client is closed.
    pub(crate) fn detach(mut self) {
        self.is_detached = true;
    }
}

impl Drop for RunSession {
    fn drop(&mut self) {
        if self.is_detached {
            return;
        }
        let give_up_at = GiveUpAt::after(self.client.now(), self.state.lease.ttl);
        let end =
            PendingRunEnd { session: self.state.clone(), report: self.report.take(), give_up_at };
        self.client.cleanup.add(CleanupTask::EndRun(Box::new(end)));
    }
}

impl PendingRunEnd {
    /// Makes one attempt, and returns what has to be repeated.
    pub(super) async fn end(self: Box<Self>, client: &Client) -> Option<CleanupTask> {
        let failure = match &self.report {
            Some(report) => report.send(client).await.err(),
            None => None,
        };
        if must_repeat(&self.give_up_at, failure.as_ref(), client.now()) {
            return Some(CleanupTask::EndRun(self));
        }
        if !client.run_sessions.end(&self.session) {
            // The lock stays held for as long as the client's session, so the report is repeated for as long.
            let give_up_at = GiveUpAt::SessionEnd(self.session.clone());
            let repeats = must_repeat(&give_up_at, failure.as_ref(), client.now());
            return repeats.then_some(CleanupTask::EndRun(self));
        }
        let end = PendingSessionEnd { session: self.session.handle, give_up_at: self.give_up_at };
        let rest = end.end(client).await;
        client.run_sessions.remove(&self.session);
        rest
    }
}

impl Report {
    /// Sends it until the server answers.
    pub(crate) async fn deliver(&self, client: &Client) -> Result<(), Failure> {
        let mut backoff = Backoff::default();
        loop {
            match self.send(client).await {
                Err(failure) if !failure.is_definitive() => {
                    client.back_off(&mut backoff, failure.retry_after()).await;
                }
                answer => return answer,
            }
        }
    }

    async fn send(&self, client: &Client) -> Result<(), Failure> {
        let mut body = finish_request(&self.outcome);
        #[cfg(feature = "simulation")]
        crate::internal::injected_bug::change_report(client.options.injected_bug, &mut body);
        (body.session, body.request_id) = (Some(self.session), Some(self.number.id()));
        let answer = client.send(&FinishJob { name: self.name.clone(), body }).await?;
        if answer.recorded { Ok(()) } else { Err(Denied::Lost(LossReason::Unknown).into()) }
    }
}

fn finish_request(outcome: &RunOutcome) -> FinishJobRequest {
    let (outcome, exit_status, detail) = match outcome {
        RunOutcome::Finished => (JobOutcome::Finished, None, None),
        RunOutcome::Failed { exit_status, detail } => {
            (JobOutcome::Failed, *exit_status, detail.as_ref())
        }
        RunOutcome::Stopped(why) => (JobOutcome::Stopped, None, Some(why)),
        RunOutcome::NotBegun => (JobOutcome::NotBegun, None, None),
    };
    let mut request = FinishJobRequest::default();
    (request.outcome, request.exit_status) = (Some(outcome), exit_status);
    request.detail = detail.map(|text| Note::cleaned(text).to_string());
    request
}
