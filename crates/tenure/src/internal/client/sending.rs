//! Sends calls: once, or again by a rule. Callers use names without the URL's prefix.

use std::borrow::Cow;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures::FutureExt;
use tenure_core::LockName;
use tenure_core::budget::LATE;
use tenure_runtime::Moment;

use super::Client;
use crate::error::Error;
use crate::internal::Failure;
use crate::internal::arrival::Arrival;
use crate::internal::call::Call;
use crate::internal::call_kind::CallKind;
use crate::internal::retry::Backoff;
use crate::internal::retry::rule::RetryRule;
use crate::internal::retry::waiting::{NextStep, RetryState};

impl Client {
    /// Sends a call, and repeats it during an outage as far as its kind allows.
    pub(crate) async fn call<C: Call>(&self, call: &C) -> Result<C::Answer, Error> {
        self.retry(call, RetryRule::DuringOutage).await.map_err(|failure| match call.kind() {
            CallKind::AtMostOnce => failure.into(),
            _ => failure.of_repeatable().into(),
        })
    }

    /// Sends a call, and again after failures as `rule` allows it.
    pub(crate) fn retry<C: Call>(
        &self,
        call: &C,
        rule: RetryRule,
    ) -> impl Future<Output = Result<C::Answer, Failure>> {
        self.retry_after(None, call, rule)
    }

    /// Like [`Client::retry`]. `first` is the result of a first attempt, if the caller has made one.
    pub(crate) async fn retry_after<C: Call>(
        &self,
        mut first: Option<Result<C::Answer, Failure>>,
        call: &C,
        rule: RetryRule,
    ) -> Result<C::Answer, Failure> {
        let give_up_at = self.now() + self.options.retry.outage;
        let (mut backoff, mut may_have_happened) = (Backoff::default(), false);
        loop {
            let result = match first.take() {
                Some(result) => result,
                None => {
                    self.check_open()?;
                    self.send(call).await
                }
            };
            let failure = match result {
                Ok(answer) => return Ok(answer),
                Err(failure) => failure,
            };
            if may_have_happened && let Some(answer) = C::earlier_success(&failure) {
                return Ok(answer);
            }
            // Whether a read was executed does not matter, and must not hide the last failure.
            may_have_happened |= failure.may_have_happened() && call.kind() != CallKind::Read;
            let next = self.now() + backoff.after(&failure, self.runtime.random());
            if !rule.allows(call.kind(), &failure, backoff.failures(), next < give_up_at) {
                // Without a time limit only an answer ends the loop, and the caller wants it as it is.
                let is_uncertain = may_have_happened && rule != RetryRule::Unbounded;
                return Err(if is_uncertain { failure.after_unknown_outcome() } else { failure });
            }
            self.runtime.sleep_until(next).await;
        }
    }

    /// Sends a call until it is answered or `pointless` resolves, such as the loss of the grant that the call is about.
    /// `None`: it was not answered in time.
    pub(crate) async fn retry_until<C: Call>(
        &self,
        call: &C,
        pointless: impl Future,
    ) -> Option<Result<C::Answer, Failure>> {
        tokio::select! {
            biased;
            answer = self.retry(call, RetryRule::Unbounded) => Some(answer),
            _ = pointless => None,
        }
    }

    /// Sends a request that may wait at the server, until `state` has the answer or gives up. `update` may change it
    /// before each attempt. Returns the answer, and when the attempt that got it was sent.
    pub(crate) async fn wait_for_answer<C: Call>(
        &self,
        mut call: C,
        state: &mut RetryState,
        update: impl Fn(&mut C, Moment),
    ) -> Result<(C::Answer, Moment), Failure> {
        loop {
            self.check_open()?;
            let sent = self.now();
            update(&mut call, sent);
            let failure = match self.send(&call).await {
                Ok(answer) => return Ok((answer, sent)),
                Err(failure) => failure,
            };
            self.pause_or_give_up(state, failure, sent).await?;
        }
    }

    /// Waits until the next attempt is due after one that was sent at `sent`. An error: there is none.
    pub(crate) async fn pause_or_give_up(
        &self,
        state: &mut RetryState,
        failure: Failure,
        sent: Moment,
    ) -> Result<(), Failure> {
        match state.next(&failure, sent, self.now(), self.runtime.random()) {
            NextStep::RepeatNow => {}
            NextStep::RepeatAfter(delay) => self.runtime.sleep(delay).await,
            NextStep::GiveUp if state.may_have_happened => {
                return Err(Failure::Unknown(failure.outage().unwrap_or_default()));
            }
            NextStep::Final | NextStep::GiveUp => return Err(failure),
        }
        Ok(())
    }

    /// Waits for the next delay of `backoff`.
    pub(crate) async fn back_off(&self, backoff: &mut Backoff, retry_after: Duration) {
        self.runtime.sleep(backoff.next(retry_after, self.runtime.random())).await;
    }

    /// Sends a call once; the router may try several connections for that.
    pub(crate) fn send<C: Call>(
        &self,
        call: &C,
    ) -> impl Future<Output = Result<C::Answer, Failure>> {
        self.send_hedged(call, LATE)
    }

    /// Like [`Client::send_hedged`], for a task that others depend on. It outlasts a panic of the program's logger,
    /// which a backend in this process calls.
    pub(crate) async fn send_in_background<C: Call>(
        &self,
        call: &C,
        late: Duration,
    ) -> Result<C::Answer, Failure> {
        let answer = AssertUnwindSafe(self.send_hedged(call, late)).catch_unwind().await;
        answer.unwrap_or_else(|_| Err(Failure::panicked()))
    }

    /// Like [`Client::send`]. After `late`, a renewal or read goes to the next connection, too.
    async fn send_hedged<C: Call>(&self, call: &C, late: Duration) -> Result<C::Answer, Failure> {
        let mut call = Cow::Borrowed(call);
        if !self.namespace.is_empty() {
            self.add_prefix(call.to_mut())?;
        }
        // A session's wait is open for long, and would hide the outages of other calls. A failed comparison is none.
        let is_tracked = !matches!(call.kind(), CallKind::SessionWait | CallKind::Comparison);
        let reachability = self.options.reachability.as_ref().filter(|_| is_tracked);
        let tracked =
            reachability.map(|watched| watched.begin(call.kind(), !call.hold().is_zero()));
        let arrival = self.route(&*call, late).await;
        if let Some(tracked) = tracked {
            tracked.end(arrival.as_ref().err());
        }
        let answer = match arrival {
            Ok(Arrival::Complete(answer)) => Ok(answer),
            Ok(Arrival::Begun(rest)) => rest.await,
            Err(failure) if C::IS_ALWAYS_FOUND => Err(failure.of_route()),
            Err(failure) => Err(failure),
        };
        self.remove_prefix::<C>(answer)
    }

    pub(crate) fn add_prefix(&self, call: &mut impl Call) -> Result<(), Failure> {
        let add = |name: &mut LockName| self.namespace.full(name).map(|full| *name = full);
        call.rename(&add).map_err(Failure::Refused)
    }

    pub(crate) fn remove_prefix<C: Call>(
        &self,
        mut answer: Result<C::Answer, Failure>,
    ) -> Result<C::Answer, Failure> {
        match &mut answer {
            _ if self.namespace.is_empty() => {}
            Ok(answer) => C::shorten(answer, &|name| *name = self.namespace.short(name.clone())),
            Err(failure) => self.namespace.shorten_failure(failure),
        }
        answer
    }

    #[cfg(not(feature = "testing"))]
    fn route<C: Call>(
        &self,
        call: &C,
        late: Duration,
    ) -> impl Future<Output = Result<Arrival<C::Answer>, Failure>> {
        self.router.send(call, late)
    }

    #[cfg(feature = "testing")]
    async fn route<C: Call>(
        &self,
        call: &C,
        late: Duration,
    ) -> Result<Arrival<C::Answer>, Failure> {
        self.faults.before(call.kind(), &*self.runtime).await?;
        let answer = self.router.send(call, late).await;
        self.faults.after(call.kind())?;
        answer
    }
}
