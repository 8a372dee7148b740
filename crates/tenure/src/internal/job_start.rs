//! Starts a run of a scheduled job. The server decides whether it runs, waits or is skipped.

use std::sync::Arc;
use std::time::Duration;

use tenure_api::{AcquireRequest, JobStart, PlanJobRequest, Seconds, StartJobRequest};
use tenure_core::job::due_after;
use tenure_core::{LockName, Note};
use tenure_runtime::Moment;
use tokio::sync::mpsc;

use super::acquire::{Granted, Lifetime, NEW_IDS_MAX, acquire};
use super::calls::{PlanJob, StartJob};
use super::cleanup::PendingRequests;
use super::cleanup::run::{Report, RunId, RunSession};
use super::lease::Validity;
use super::retry::rule::RetryRule;
use super::retry::waiting::RetryState;
use super::{Client, Denied, Failure};
use crate::error::Held;
use crate::run_outcome::RunOutcome;

const NO_WAIT: Option<Duration> = Some(Duration::ZERO);
/// Longest default TTL at a server without jobs, which proposes none.
const FALLBACK_TTL_MAX: Duration = Duration::from_secs(600);
const NEEDS_JOBS: &str =
    "schedules, retries, reruns and hung runs (upgrade all servers to format version 6)";

/// One call for a run, which may need several requests.
pub(crate) struct Start {
    pub(crate) client: Arc<Client>,
    pub(crate) name: LockName,
    /// It lacks the session and the request ID.
    pub(crate) body: StartJobRequest,
    /// `None`: the one that the server proposes.
    pub(crate) ttl: Option<Duration>,
    /// Receives each response to a start.
    pub(crate) responses: mpsc::UnboundedSender<JobStart>,
}

/// A run whose work has not begun, or [`Denied::Held`] for a skipped start.
type Started = Result<(Granted, RunSession), Failure>;

impl Start {
    pub(crate) async fn run(mut self) -> Started {
        let mut new_sessions = 0;
        loop {
            let started = match self.start_job().await {
                Err(failure) if lacks_jobs(&failure) => self.acquire_with_delay().await,
                started => started,
            };
            match started.as_ref().err().and_then(Failure::denial) {
                Some(Denied::SessionEnded(_) | Denied::Finished(..))
                    if new_sessions < NEW_IDS_MAX =>
                {
                    new_sessions += 1
                }
                _ => return started,
            }
        }
    }

    async fn start_job(&mut self) -> Started {
        let proposed_ttl = self.plan().await?;
        let mut session = self.open_session(proposed_ttl).await?;
        loop {
            let (response, sent) = self.send_start(&mut session).await?;
            let _unread = self.responses.send(response.clone());
            if let Some(answer) = response.grant {
                return Ok((self.accept(answer, sent, &session).await?, session));
            }
            let Some(delay) = response.retry_after else {
                return Err(Denied::Held(skip_reason(response)).into());
            };
            if let Some(report) = &session.report {
                report.deliver(&self.client).await?;
            }
            self.body.continuation = response.continuation;
            self.client.runtime.sleep(delay.get()).await;
        }
    }

    /// Has the schedule checked, and returns the TTL for a run.
    async fn plan(&self) -> Result<Duration, Failure> {
        let mut body = PlanJobRequest::default();
        (body.every, body.schedule) = (self.body.every, self.body.schedule.clone());
        body.time_zone = self.body.time_zone.clone();
        let call = PlanJob { name: self.name.clone(), body };
        let plan = self.client.retry(&call, RetryRule::DuringOutage).await;
        Ok(plan.map_err(Failure::of_repeatable)?.ttl.get())
    }

    async fn open_session(&self, default_ttl: Duration) -> Result<RunSession, Failure> {
        let client = &self.client;
        let ttl = self.ttl.unwrap_or(default_ttl.max(client.options.session_ttl));
        Ok(RunSession::new(client.clone(), client.open_session(ttl, client.now(), NO_WAIT).await?))
    }

    /// Sends one start under one ID. `session` has a report for as long as that start has begun a run, or a late copy
    /// of it still can.
    async fn send_start(&self, session: &mut RunSession) -> Result<(JobStart, Moment), Failure> {
        let (handle, request) = (session.state.handle, session.state.next_request());
        let mut call = StartJob { name: self.name.clone(), body: self.body.clone() };
        (call.body.session, call.body.request_id) = (Some(handle), Some(request.clone()));
        let run = RunId::Start { name: self.name.clone(), session: handle, request };
        session.report = Some(Report { run, outcome: RunOutcome::NotBegun });

        let mut limits = self.client.options.retry;
        if self.body.continuation.is_some() {
            // A client that was asked to wait outlasts the same outages as a run.
            limits.outage = limits.outage.max(session.state.lease.ttl);
        }
        let mut state = RetryState::new(self.client.now(), NO_WAIT, limits);
        let (response, sent) = self.client.wait_for_answer(call, &mut state, |_, _| {}).await?;
        if !response.started && !state.may_have_happened {
            session.report = None;
        }
        Ok((response, sent))
    }

    /// A grant in a session that is overdue would be lost at once, so this waits for a keep-alive if necessary.
    async fn accept(
        &self,
        answer: tenure_api::Grant,
        sent: Moment,
        session: &RunSession,
    ) -> Result<Granted, Failure> {
        let (client, validity) = (&self.client, Validity::of_grant(sent, &answer));
        let deadline = client.now() + client.options.retry.outage;
        let valid = client.runtime.until(deadline, session.state.revalidated(validity)).await;
        valid
            .ok_or_else(|| Failure::unavailable("no response in time"))?
            .map_err(Denied::SessionEnded)?;
        let pending = PendingRequests::new(client.clone(), Vec::new());
        Ok(Granted { answer, validity, session: Some(session.state.clone()), pending })
    }

    /// At a server without jobs, a run is a grant that keeps its lock unavailable until the next one is due.
    async fn acquire_with_delay(&self) -> Started {
        let StartJobRequest {
            every: Some(every),
            time_zone: None,
            retries: None | Some(0),
            hung_after: None,
            rerun: None,
            owner,
            note,
            under,
            ..
        } = self.body.clone()
        else {
            return Err(Failure::NotSupported(NEEDS_JOBS.to_owned()));
        };
        let delay = due_after(every.get());
        let mut session = self.open_session(delay.min(FALLBACK_TTL_MAX)).await?;
        let (name, at_least) = (Some(self.name.clone()), Some(Seconds(delay)));
        let body = AcquireRequest {
            name,
            at_least,
            owner,
            note: note.clone(),
            under,
            ..AcquireRequest::default()
        };
        let granted =
            acquire(self.client.clone(), body, Lifetime::Session(session.state.clone()), NO_WAIT)
                .await?;
        let note = note.unwrap_or_else(|| Note::cleaned(""));
        let run =
            granted.answer.lease.map(|lease| RunId::Grant { name: self.name.clone(), lease, note });
        session.report = run.map(|run| Report { run, outcome: RunOutcome::NotBegun });
        Ok((granted, session))
    }
}

fn lacks_jobs(failure: &Failure) -> bool {
    failure.is_unknown_route() || matches!(failure, Failure::NotSupported(_))
}

fn skip_reason(response: JobStart) -> Held {
    let due_in = response.due_in.unwrap_or_default().get();
    Held {
        holders: response.holders,
        queue_length: 0,
        opens_in: due_in,
        retry_after: due_in,
        blocked_by: Vec::new(),
        waited: Duration::ZERO,
    }
}
