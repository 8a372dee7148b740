//! The start of a job, and its wait in the lock's queue.

use std::time::Duration;

use futures::future::BoxFuture;
use tenure_api::{Code, Incident, JobStart, Seconds, StartJobRequest};
use tenure_core::job::{Job, Start, StartAnswer};
use tenure_core::{
    Acquire, Answer, Claim, Command, LeaseRecord, Life, LockName, RequestId, RequestKey,
    RequestName, Want, marks,
};

use super::{check_name, ttl_max};
use crate::host::CountedEvent;
use crate::jobs::continuation::Continuation;
use crate::jobs::{start, view};
use crate::requests::fields::{HOLD_MAX, at_most};
use crate::requests::queue::{AcquireOutcome, Hold};
use crate::service::unexpected;
use crate::{Error, Identity, Service};

/// The pause of a client whose response cannot be delayed, as when the queue is full.
const UNHELD_RETRY_DELAY: Duration = Duration::from_secs(1);
/// Shortest delay of a response at the end of a wait. The leader decides that end, and its date may be behind.
const LAST_HOLD_MIN: Duration = Duration::from_millis(20);

/// What became of the request for a place.
#[derive(Clone, Copy, PartialEq, Eq)]
enum PlaceOutcome {
    /// It waits, or is granted.
    Taken,
    /// A limit of the server kept the request from the queue. A place from an earlier request may still be there.
    NotAdmitted,
    /// It was refused, or has ended.
    Gone,
}

/// One request.
struct StartCall<'a> {
    service: &'a Service,
    identity: &'a Identity,
    name: LockName,
    request: StartJobRequest,
}

impl Service {
    /// Begins a run and takes its lock, or says why not.
    pub fn start_job<'a>(
        &'a self,
        identity: &'a Identity,
        name: LockName,
        request: StartJobRequest,
    ) -> BoxFuture<'a, Result<JobStart, Error>> {
        Box::pin(async move {
            check_name(identity, &name)?;
            self.refuse_while_draining()?;
            let call = StartCall { service: self, identity, name, request };
            let hold = at_most("hold", call.request.hold, HOLD_MAX)?.unwrap_or_default();
            let mut response = match Continuation::of(&call.request)? {
                Some(continuation) => call.continue_wait(continuation, hold).await?,
                None => call.begin().await?,
            };
            if self.host.is_short_lived() && response.retry_after.is_none() {
                call.refuse_if_overdue(&response).await?;
            }
            if hold.is_zero() {
                add_pause(&mut response);
            }
            if let Some(warning) = &response.warning {
                tracing::warn!(event = "job_warning", job = call.name.as_str(), warning);
            }
            Ok(response)
        })
    }
}

impl StartCall<'_> {
    /// Responds at once, so that the client can show why it waits.
    async fn begin(&self) -> Result<JobStart, Error> {
        // An invalid request must not get the lock.
        self.read_start(None)?;
        self.acquire()?;
        let place_id = self.new_place_id()?;
        let (mut start, mut answer) = self.decide().await?;
        let wait = answer.result.as_ref().err().and_then(|skipped| skipped.wait);
        let mut must_pause = false;
        if let Some(wait) = wait.filter(|wait| wait.place.is_some()) {
            let place =
                self.wait_in_place(Continuation::new(wait, place_id), Duration::ZERO).await?;
            must_pause = place == PlaceOutcome::NotAdmitted;
            // Only the order in the queue shows which of several simultaneous starts waits.
            let first_warning = answer.warning;
            (start, answer) = self.decide().await?;
            answer.warning = answer.warning.or(first_warning);
        }
        let mut response = self.response(&start, answer, place_id);
        if must_pause {
            add_pause(&mut response);
        }
        Ok(response)
    }

    /// A start that is skipped because of a run that has crashed long ago gets the error of an acquire, so that its client
    /// stays until that run has ended.
    async fn refuse_if_overdue(&self, response: &JobStart) -> Result<(), Error> {
        if response.holders.is_empty() || self.request.continuation.is_some() {
            return Ok(());
        }
        let mut held = Error::new(tenure_api::Code::Held);
        (held.detail, held.holders) = (response.message.clone(), Some(response.holders.clone()));
        held.blocked_by = Some(vec![self.name.clone()]);
        self.service.mark_overdue(&mut held).await?;
        if held.reason.is_some() { Err(held) } else { Ok(()) }
    }

    async fn continue_wait(
        &self,
        continuation: Continuation,
        hold: Duration,
    ) -> Result<JobStart, Error> {
        // An invalid request must not get the lock.
        self.read_start(None)?;
        let left = continuation.until.since(self.service.date()).max(LAST_HOLD_MIN);
        let place = self.wait_in_place(continuation, hold.min(left)).await?;
        let place_id = match continuation.place {
            Some((_, id)) if place != PlaceOutcome::Gone => id,
            _ => self.new_place_id()?,
        };
        let (start, answer) = self.decide().await?;
        let mut response = self.response(&start, answer, place_id);
        if place != PlaceOutcome::Taken {
            add_pause(&mut response);
        }
        Ok(response)
    }

    async fn decide(&self) -> Result<(Start, StartAnswer), Error> {
        // Anew after each wait: the start stores its zone, and must not bring back one that was changed meanwhile.
        let StartJobRequest { schedule, time_zone, .. } = &self.request;
        let job = self.service.job_for_zone(&self.name, schedule, time_zone).await?;
        let start = self.read_start(job.as_deref())?;
        let _reserved = self.service.admit_job(&self.name).await?;
        let answer = self.submit(&start).await?;
        if let Ok((granted, run)) = &answer.result {
            self.service.host.count(CountedEvent::Granted(granted));
            let (owner, missed) =
                (granted.owner.clone(), view::missed_before(run, &start.schedule));
            if let Some(incident) = Incident::of_missed_runs(self.name.clone(), owner, run, missed)
            {
                // An embedded service has no recorder.
                let _unread = self.service.missed_runs.send(incident);
            }
        }
        Ok((start, answer))
    }

    async fn submit(&self, start: &Start) -> Result<StartAnswer, Error> {
        let acquire = Box::new(Acquire { start: Some(Box::new(start.clone())), ..self.acquire()? });
        match self.service.submit(self.identity, Command::Acquire(acquire)).await? {
            Answer::Start(answer) => Ok(*answer),
            other => Err(unexpected(&other)),
        }
    }

    /// Returns when the place is granted, or after `hold`.
    async fn wait_in_place(
        &self,
        continuation: Continuation,
        hold: Duration,
    ) -> Result<PlaceOutcome, Error> {
        let Some(acquire) = continuation.acquire_place(self.acquire()?, self.service.date()) else {
            return Ok(PlaceOutcome::Gone);
        };
        let hold = Hold { at_most: hold, client_returns: true };
        match self.service.run_acquire(self.identity, Box::new(acquire), hold).await {
            Ok(AcquireOutcome::Granted { .. }) => Ok(PlaceOutcome::Taken),
            Ok(AcquireOutcome::Refused { .. }) => Ok(PlaceOutcome::Gone),
            Err(error) if error.code == Code::Waiting => Ok(PlaceOutcome::Taken),
            Err(error) if error.limit.is_some() => Ok(PlaceOutcome::NotAdmitted),
            Err(error) => Err(error),
        }
    }

    fn response(&self, start: &Start, answer: StartAnswer, place_id: u64) -> JobStart {
        start::response(&self.name, &self.request, start, answer, place_id, self.service.date())
    }

    fn read_start(&self, job: Option<&Job>) -> Result<Start, Error> {
        start::read_start(&self.request, job, ttl_max(self.identity), self.service.date())
    }

    /// What the start and its place have in common.
    fn acquire(&self) -> Result<Acquire, Error> {
        let request = &self.request;
        Ok(Acquire {
            caller: self.identity.caller(),
            wants: vec![Want { name: self.name.clone(), claim: Claim::Exclusive }],
            life: Life::Session(request.session.ok_or_else(|| Error::missing("session"))?),
            wait: Duration::ZERO,
            owner: request.owner.clone(),
            reentrant: false,
            lock_delay: Duration::ZERO,
            at_least: Duration::ZERO,
            note: request.note.clone(),
            request: RequestName::Client(self.request_id()?.clone()),
            lease: LeaseRecord::Plain(self.service.new_lease()),
            under: request.under.map(|lease| lease.hash()),
            attributes: marks::of_start(request.owner.as_ref()),
            start: None,
        })
    }

    /// The same for a repeated request, which must not get a second place.
    fn new_place_id(&self) -> Result<u64, Error> {
        Ok(RequestKey::of(&[self.request_id()?.as_str().as_bytes()]).short())
    }

    fn request_id(&self) -> Result<&RequestId, Error> {
        self.request.request_id.as_ref().ok_or_else(|| Error::missing("request_id"))
    }
}

fn add_pause(response: &mut JobStart) {
    if response.retry_after == Some(Seconds(Duration::ZERO)) {
        response.retry_after = Some(Seconds(UNHELD_RETRY_DELAY));
    }
}

#[cfg(test)]
#[cfg(feature = "log")]
mod tests;
