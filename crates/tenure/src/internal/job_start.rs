//! Starts a run of a scheduled job. The server decides whether it runs, waits or is skipped.

use std::sync::Arc;
use std::time::Duration;

use tenure_api::{JobPlan, JobStart, PlanJobRequest, Seconds, StartJobRequest};
use tenure_core::LockName;
use tenure_runtime::Moment;
use tokio::sync::mpsc;

use super::acquire::{Granted, NEW_IDS_MAX};
use super::calls::{PlanJob, StartJob};
use super::cleanup::PendingRequests;
use super::cleanup::run::{Report, RunSession};
use super::lease::Validity;
use super::overdue::OverdueWatch;
use super::retry::Backoff;
use super::retry::rule::RetryRule;
use super::retry::waiting::RetryState;
use super::timeouts::HOLD_MAX;
use super::{Client, Denied, Failure};
use crate::error::{Held, Refusal};
use crate::run_outcome::RunOutcome;

const NO_WAIT: Option<Duration> = Some(Duration::ZERO);
const NEEDS_ZONE: &str = "the time zone of this machine has no known name: set `time_zone`, for example to Europe/Berlin";
/// Shortest time between the requests of a start that waits, in case the server does not hold them.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// For the program `tenure`: what a start reports before it ends.
#[derive(Debug)]
pub enum JobNotice {
    /// A common scheduler reads the expression in another way.
    PlanWarning(String),
    /// The zone that applies to the schedule.
    TimeZone(String),
    /// A response to a start.
    Response(Box<JobStart>),
}

/// One call for a run, which may need several requests.
pub(crate) struct Start {
    pub(crate) client: Arc<Client>,
    pub(crate) name: LockName,
    /// It lacks the session and the request ID.
    pub(crate) body: StartJobRequest,
    /// The zone for a job that has none; `None` if it has no name.
    pub(crate) host_time_zone: Option<String>,
    /// `None`: the one that the server proposes.
    pub(crate) ttl: Option<Duration>,
    /// The end of the caller's `wait`, once the first start is sent.
    pub(crate) wait_end: Option<Moment>,
    pub(crate) notices: mpsc::UnboundedSender<JobNotice>,
}

/// A run whose work has not begun, or [`Denied::Held`] for a skipped start.
type Started = Result<(Granted, RunSession), Failure>;

impl Start {
    pub(crate) async fn run(mut self) -> Started {
        self.client.connection().await_end_of_pause().await;
        let (mut backoff, mut watch) = (Backoff::default(), OverdueWatch::default());
        loop {
            let started = self.start_job().await;
            match started.as_ref().err().and_then(Failure::denial) {
                Some(Denied::SessionEnded(_) | Denied::Finished(..))
                    if backoff.failures() < NEW_IDS_MAX =>
                {
                    self.client.back_off(&mut backoff, Duration::ZERO).await;
                }
                Some(Denied::Overdue(held, token)) => {
                    watch.pause(&self.client, held, *token).await?
                }
                _ => return started,
            }
        }
    }

    async fn start_job(&mut self) -> Started {
        let plan = self.plan().await?;
        let hold = plan.hold.ok_or_else(Failure::server_too_old)?;
        self.choose_zone(&plan)?;
        let mut session = self.open_session(plan.ttl.get()).await?;
        if let Some(warning) = plan.warning {
            self.notify(JobNotice::PlanWarning(warning));
        }
        self.choose_wait(hold, &session);
        loop {
            let (mut response, sent) = self.send_start(&mut session).await?;
            self.limit_wait(&mut response);
            if response.retry_after.is_none() {
                self.client.run_sessions.end_start(&session.state);
            }
            self.notify(JobNotice::Response(Box::new(response.clone())));
            if let Some(answer) = response.grant {
                session.scheduled_at = response.scheduled_at.map(Into::into);
                return Ok((self.accept(answer, sent, &session).await?, session));
            }
            let Some(delay) = response.retry_after else {
                return Err(Denied::Held(skip_reason(response)).into());
            };
            if let Some(report) = &session.report {
                report.deliver(&self.client).await?;
            }
            let mut next = self.client.now() + delay.get();
            if std::mem::replace(&mut self.body.continuation, response.continuation).is_some() {
                next = next.max(sent + POLL_INTERVAL_MIN);
            }
            self.client.runtime.sleep_until(next).await;
        }
    }

    /// Only a job without a zone gets that of this machine, so that machines in several zones share its runs.
    fn choose_zone(&mut self, plan: &JobPlan) -> Result<(), Failure> {
        if plan.needs_time_zone {
            let nameless = || Failure::Refused(Refusal::field("time_zone", NEEDS_ZONE));
            self.body.time_zone = Some(self.host_time_zone.clone().ok_or_else(nameless)?);
            self.body.utc_offsets = None;
        }
        if let Some(zone) = self.body.time_zone.as_ref().or(plan.time_zone.as_ref()) {
            self.notify(JobNotice::TimeZone(zone.clone()));
        }
        Ok(())
    }

    /// In the client's session a start polls: a place in the queue would outlast a cancellation.
    fn choose_wait(&mut self, hold: Seconds, session: &RunSession) {
        self.wait_end = self.wait_end.or(self.body.wait.map(|wait| self.client.now() + wait.get()));
        if self.client.run_sessions.has(&session.state) {
            self.body.hold = Some(Seconds(hold.get().min(HOLD_MAX)));
        } else {
            (self.body.hold, self.body.wait) = (None, None);
        }
    }

    /// Applies the caller's `wait` to a start that polls.
    fn limit_wait(&self, response: &mut JobStart) {
        let (Some(end), None, Some(delay)) = (self.wait_end, self.body.wait, response.retry_after)
        else {
            return;
        };
        let left = end.since(self.client.now());
        response.retry_after = Some(Seconds(delay.get().min(left)));
        if left.is_zero() {
            (response.retry_after, response.continuation) = (None, None);
            let other = response.warning.take().map(|text| format!("; {text}")).unwrap_or_default();
            response.warning = Some(format!(
                "{} is skipped: its lock was held until the end of `wait`{other}",
                self.name
            ));
        }
    }

    fn notify(&self, notice: JobNotice) {
        let _unread = self.notices.send(notice);
    }

    /// A scheduler waits for a rate limit: if it began anew, its first requests would use up the allowance each time.
    fn is_scheduler(&self) -> bool {
        self.body.scheduler == Some(true)
    }

    /// Whether all its options also work in the client's session.
    fn can_share_session(&self) -> bool {
        self.body.every.is_some() && self.ttl.is_none() && self.body.overdue_after.is_none()
    }

    /// Has the schedule checked.
    async fn plan(&self) -> Result<JobPlan, Failure> {
        let mut body = PlanJobRequest::default();
        (body.every, body.schedule) = (self.body.every, self.body.schedule.clone());
        body.time_zone = self.body.time_zone.clone();
        let call = PlanJob { name: self.name.clone(), body };
        let rule =
            if self.is_scheduler() { RetryRule::UntilAccepted } else { RetryRule::DuringOutage };
        self.client.retry(&call, rule).await.map_err(Failure::of_repeatable)
    }

    async fn open_session(&self, default_ttl: Duration) -> Result<RunSession, Failure> {
        let client = &self.client;
        let ttl = self.ttl.unwrap_or(default_ttl.max(client.options.session_ttl));
        let wait = if self.is_scheduler() { Some(client.options.retry.outage) } else { NO_WAIT };
        let opened = client.open_session(ttl, client.now(), wait).await;
        let session = match opened.inspect(|own| client.run_sessions.add(own.clone())) {
            Err(failure) if failure.is_of_session_limit() && self.can_share_session() => {
                client.session(client.now(), NO_WAIT).await?
            }
            opened => opened?,
        };
        Ok(RunSession::new(client.clone(), session))
    }

    /// Sends one start under one ID. `session` has a report for as long as that start has begun a run, or a late copy
    /// of it still can.
    async fn send_start(&self, session: &mut RunSession) -> Result<(JobStart, Moment), Failure> {
        let number = session.state.requests.add(None);
        let handle = session.state.handle;
        let mut call = StartJob { name: self.name.clone(), body: self.body.clone() };
        (call.body.session, call.body.request_id) = (Some(handle), Some(number.id()));
        session.report = Some(Report {
            name: self.name.clone(),
            session: handle,
            outcome: RunOutcome::NotBegun,
            number,
        });

        let mut state = self.retry_state(session.state.lease.ttl);
        let (response, sent) = self.client.wait_for_answer(call, &mut state, |_, _| {}).await?;
        if !response.started && !state.may_have_happened {
            session.report = None;
        }
        Ok((response, sent))
    }

    fn retry_state(&self, ttl: Duration) -> RetryState {
        let (now, mut limits) = (self.client.now(), self.client.options.retry);
        let is_waiting = self.body.continuation.is_some();
        if is_waiting {
            // A client that was asked to wait outlasts the same outages as a run. One can begin at the end of a hold.
            let longest =
                limits.outage.max(ttl).saturating_add(self.body.hold.unwrap_or_default().get());
            let allowed = self.wait_end.map(|end| end.since(now).saturating_add(limits.allowance));
            limits.outage = longest.min(allowed.unwrap_or(longest));
        }
        let mut state = RetryState::new(now, NO_WAIT, limits);
        state.was_queued = is_waiting || self.is_scheduler();
        state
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
            .ok_or_else(|| Failure::unavailable("the server did not respond in time"))?
            .map_err(Denied::SessionEnded)?;
        let pending = PendingRequests::new(client.clone(), Vec::new());
        let number = session.report.as_ref().map(|report| report.number.clone());
        Ok(Granted { answer, validity, session: Some(session.state.clone()), number, pending })
    }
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
