//! How a request that may wait at the server is repeated. This is decided from its answers and the time only.

use std::time::Duration;

use tenure_runtime::Moment;

use super::{Backoff, RetryLimits, jitter};
use crate::error::Held;
use crate::internal::{Denied, Failure, Obstacle};

/// Delay before the next request if an answer "still waiting" comes at once. Well below the time for which the server
/// keeps a position in the queue without requests.
const POLL_DELAY: Duration = Duration::from_millis(500);

/// The state of a request that is repeated under the same id until it is answered.
pub(crate) struct RetryState {
    began: Moment,
    /// Since when the server is away: the beginning, or the end of the last attempt that it held.
    away_since: Moment,
    /// How long the caller waits; `None`: without limit.
    wait: Option<Duration>,
    limits: RetryLimits,
    backoff: Backoff,
    pub(crate) was_queued: bool,
    pub(crate) may_have_happened: bool,
    /// Whether the request has several locks, and no other process knows its ID.
    pub(crate) may_leave_parts: bool,
    /// Whether a proxy has responded, which may have replaced the server's response.
    met_proxy: bool,
    /// Why the request has to wait, and when the server last said so.
    pub(crate) held: Option<Held>,
    queued_at: Option<Moment>,
    /// Why the last attempt since then has failed.
    outage: Option<String>,
}

/// After the answer "still waiting": repeats the request at once if the server held it, otherwise after a delay.
pub(crate) fn next_poll(answered_after: Duration, random: u64) -> NextStep {
    if answered_after >= POLL_DELAY {
        return NextStep::RepeatNow;
    }
    NextStep::RepeatAfter(jitter(POLL_DELAY * 3 / 2, random))
}

/// Whether a server held this attempt until the server had to end it or the connection broke. An attempt that found no
/// server does not count.
fn was_held(failure: &Failure, took: Duration) -> bool {
    took >= POLL_DELAY && (failure.may_have_happened() || !failure.retry_after().is_zero())
}

/// What to do after a failed attempt. Repeated requests have the same id.
#[derive(Debug, PartialEq)]
pub(crate) enum NextStep {
    RepeatNow,
    RepeatAfter(Duration),
    /// The failure is the answer.
    Final,
    /// There will be no answer in time.
    GiveUp,
}

impl RetryState {
    pub(crate) fn new(began: Moment, wait: Option<Duration>, limits: RetryLimits) -> Self {
        RetryState {
            began,
            away_since: began,
            wait,
            limits,
            backoff: Backoff::default(),
            was_queued: false,
            may_have_happened: false,
            may_leave_parts: false,
            met_proxy: false,
            held: None,
            queued_at: None,
            outage: None,
        }
    }

    /// When the caller's wait ends; `None`: never.
    pub(crate) fn wait_end(&self) -> Option<Moment> {
        self.wait.map(|wait| self.began + wait)
    }

    /// The server has answered that the request is in the queue.
    pub(crate) fn queued(&mut self, held: &Held, now: Moment) {
        self.backoff.reset();
        self.was_queued = true;
        (self.held, self.queued_at, self.outage) = (Some(held.clone()), Some(now), None);
    }

    /// Whether the server was there when the caller's wait had ended: it has answered this request since, or the
    /// session's wait at `session_answered_at`.
    pub(crate) fn was_answered_at_end(&self, session_answered_at: Option<Moment>) -> bool {
        self.outage.is_none() && self.queued_at.max(session_answered_at) >= self.wait_end()
    }

    /// The caller's time is over while an attempt may be in flight. Returns the last outage, or else a general text.
    pub(crate) fn interrupt(&mut self) -> String {
        self.may_have_happened = true;
        self.outage.take().unwrap_or_else(|| "the server did not respond in time".into())
    }

    /// What to do after an attempt that was sent at `sent` and has failed.
    pub(crate) fn next(
        &mut self,
        failure: &Failure,
        sent: Moment,
        now: Moment,
        random: u64,
    ) -> NextStep {
        if let Some(Denied::Waiting(held)) = failure.denial() {
            self.queued(held, now);
            return next_poll(now.since(sent), random);
        }
        // A server that stops sends its waiters away; it holds no other requests.
        self.was_queued |= failure.is_of(Obstacle::Restart) && now.since(sent) >= POLL_DELAY;
        // If a limit on requests is exceeded, the position in the queue is kept.
        let is_limited = self.was_queued && !failure.is_final();
        if !failure.is_worth_waiting(self.wait) && !is_limited {
            return NextStep::Final;
        }
        self.may_have_happened |= failure.may_have_happened();
        self.met_proxy |= failure.is_of(Obstacle::Proxy);
        self.outage = failure.outage();
        if self.backoff.failures() == 0 && was_held(failure, now.since(sent)) {
            self.away_since = now;
        }
        let pause = self.backoff.after(failure, random);
        // There is a last attempt at the end of the wait.
        let wait_left = self.wait_end().map(|end| end.since(now)).filter(|left| !left.is_zero());
        let pause = wait_left.map_or(pause, |left| pause.min(left));
        let is_too_late = self.give_up_at().is_some_and(|at| now + pause >= at);
        if is_too_late { NextStep::GiveUp } else { NextStep::RepeatAfter(pause) }
    }

    /// Whether the request certainly has no grant and no position in a queue after its last attempt has failed.
    pub(crate) fn holds_nothing_after(&self, failure: &Failure) -> bool {
        match failure.denial() {
            // The server does not store these answers under the request's ID. An earlier attempt without an answer may
            // still be on its way and find the lock free.
            Some(
                Denied::Held(_)
                | Denied::Overdue(..)
                | Denied::Deadlock(_)
                | Denied::AlreadyHeld(_)
                | Denied::CapacityMismatch(_),
            ) => !self.may_have_happened,
            // Over a database, one lock of a grant whose response was lost can end alone. The server must keep the others,
            // because it cannot tell that the client lacks the grant.
            Some(Denied::Finished(..) | Denied::Lost(_)) => !self.may_leave_parts,
            Some(_) => true,
            // The last attempt was not looked at, so its failure says nothing about earlier ones.
            None => !self.was_queued && !self.may_have_happened && !self.met_proxy,
        }
    }

    /// When to give up. A request that may wait without limit outlasts a restart of a server that was there a moment
    /// ago, and any outage once it is in the queue. A bounded wait has some time on top, to receive the answer that
    /// it is over.
    fn give_up_at(&self) -> Option<Moment> {
        match (self.wait, self.was_queued) {
            (Some(wait), _) => Some(self.began + self.limits.with_wait(wait)),
            (None, false) => Some(self.away_since + self.limits.restart),
            (None, true) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Refusal;

    const SECOND: Duration = Duration::from_secs(1);
    const TEN: Duration = Duration::from_secs(10);

    fn unavailable() -> Failure {
        Failure::unavailable("gone")
    }

    fn waiting() -> Failure {
        Denied::Waiting(Held::default()).into()
    }

    const LIMITS: RetryLimits = RetryLimits { outage: TEN, restart: TEN, allowance: TEN };

    fn retry_state(wait: Option<Duration>) -> (RetryState, Moment) {
        let began = Moment::default();
        (RetryState::new(began, wait, LIMITS), began)
    }

    #[test]
    fn a_request_without_any_answer_is_given_up_after_the_outage_limit() {
        let (mut retry_state, began) = retry_state(None);
        assert!(matches!(
            retry_state.next(&unavailable(), began, began, 0),
            NextStep::RepeatAfter(_)
        ));
        assert_eq!(
            retry_state.next(&unavailable(), began, began + SECOND * 11, 0),
            NextStep::GiveUp
        );
        assert!(!retry_state.may_have_happened);
    }

    #[test]
    fn a_queued_request_is_never_given_up() {
        let (mut retry_state, began) = retry_state(None);
        let answered = began + SECOND * 25;
        let next = retry_state.next(&waiting(), began, answered, 0);
        assert_eq!(next, NextStep::RepeatNow);
        let at_once = retry_state.next(&waiting(), began, began, 0);
        assert!(matches!(at_once, NextStep::RepeatAfter(_)), "{at_once:?}");
        let next = retry_state.next(&unavailable(), began, began + SECOND * 10_000, 0);
        assert!(matches!(next, NextStep::RepeatAfter(_)), "{next:?}");
    }

    #[test]
    fn the_limit_begins_anew_after_a_server_that_held_the_request() {
        let (retry_after, obstacle) = (SECOND, Obstacle::Outage);
        let overloaded = Failure::Unavailable { retry_after, why: "overloaded".into(), obstacle };
        for end in [overloaded, Failure::Unknown("the connection broke".into())] {
            let (mut retry_state, began) = retry_state(None);
            let ended = began + SECOND * 20;
            assert!(
                matches!(retry_state.next(&end, began, ended, 0), NextStep::RepeatAfter(_)),
                "{end:?}"
            );
            let next = retry_state.next(&unavailable(), ended, ended + SECOND * 5, 0);
            assert!(matches!(next, NextStep::RepeatAfter(_)), "{next:?}");
            assert_eq!(
                retry_state.next(&unavailable(), ended, ended + SECOND * 11, 0),
                NextStep::GiveUp
            );
        }
        let (mut retry_state, began) = retry_state(None);
        let unreachable = retry_state.next(&unavailable(), began, began + SECOND * 11, 0);
        assert_eq!(unreachable, NextStep::GiveUp, "no server held the request");
    }

    #[test]
    fn a_waiter_outlasts_a_restart_that_is_longer_than_the_outage_limit() {
        let began = Moment::default();
        let mut retry_state =
            RetryState::new(began, None, RetryLimits { restart: SECOND * 600, ..LIMITS });
        let next = retry_state.next(&unavailable(), began, began + SECOND * 300, 0);
        assert!(matches!(next, NextStep::RepeatAfter(_)), "{next:?}");
        assert_eq!(
            retry_state.next(&unavailable(), began, began + SECOND * 601, 0),
            NextStep::GiveUp
        );
    }

    #[test]
    fn a_waiter_of_a_draining_server_keeps_its_place() {
        let (retry_after, obstacle) = (SECOND, Obstacle::Restart);
        let stops = Failure::Unavailable { retry_after, why: "draining".into(), obstacle };
        let (mut retry_state, began) = retry_state(None);
        retry_state.next(&stops, began, began + SECOND * 3, 0);
        let next = retry_state.next(&unavailable(), began, began + SECOND * 10_000, 0);
        assert!(matches!(next, NextStep::RepeatAfter(_)), "{next:?}");
    }

    #[test]
    fn a_bounded_wait_ends_soon_after_its_bound() {
        let (mut retry_state, began) = retry_state(Some(SECOND * 60));
        retry_state.next(&waiting(), began, began, 0);
        assert!(matches!(
            retry_state.next(&unavailable(), began, began + SECOND * 65, 0),
            NextStep::RepeatAfter(_)
        ));
        assert_eq!(
            retry_state.next(&unavailable(), began, began + SECOND * 71, 0),
            NextStep::GiveUp
        );
    }

    #[test]
    fn an_uncertain_outcome_stays_uncertain() {
        let (mut retry_state, began) = retry_state(Some(Duration::ZERO));
        retry_state.next(&Failure::Unknown("cut".into()), began, began, 0);
        retry_state.next(&unavailable(), began, began, 0);
        assert!(retry_state.may_have_happened);
    }

    #[test]
    fn delays_begin_anew_after_an_answer() {
        let (mut retry_state, began) = retry_state(None);
        let first = retry_state.next(&unavailable(), began, began, 255);
        for _ in 0..5 {
            retry_state.next(&unavailable(), began, began, 255);
        }
        retry_state.next(&waiting(), began, began, 255);
        assert_eq!(retry_state.next(&unavailable(), began, began, 255), first);
    }

    #[test]
    fn a_queued_request_that_exceeds_a_limit_is_repeated() {
        let (mut retry_state, began) = retry_state(None);
        let limited = Failure::Refused(Refusal::new(tenure_api::Code::Limit, "too many requests"));
        assert_eq!(
            retry_state.next(&limited, began, began, 0),
            NextStep::Final,
            "it is not queued"
        );
        retry_state.next(&waiting(), began, began, 0);
        assert!(matches!(retry_state.next(&limited, began, began, 0), NextStep::RepeatAfter(_)));
    }

    #[test]
    fn an_exceeded_request_rate_is_repeated_only_while_the_caller_waits() {
        let limited = Failure::Refused(Refusal {
            limit: Some("requests_per_second".into()),
            retry_after: Some(SECOND),
            ..Refusal::new(tenure_api::Code::Limit, "too many requests")
        });
        for (wait, next) in
            [(TEN, NextStep::RepeatAfter(SECOND)), (Duration::ZERO, NextStep::Final)]
        {
            let (mut retry_state, began) = retry_state(Some(wait));
            assert_eq!(retry_state.next(&limited, began, began, 255), next);
        }
    }

    #[test]
    fn a_refusal_is_final() {
        let (mut retry_state, began) = retry_state(None);
        let refusal = Failure::Refused(Refusal::field("name", "is wrong"));
        assert_eq!(retry_state.next(&refusal, began, began, 0), NextStep::Final);
        let held = Failure::from(Denied::Held(Held::default()));
        assert_eq!(retry_state.next(&held, began, began, 0), NextStep::Final);
    }
}
