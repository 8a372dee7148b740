//! Records whether the server answers.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_runtime::{Moment, Runtime};

use crate::internal::call_kind::CallKind;
use crate::internal::{Failure, Obstacle};

/// A call that the server may hold, and that is open for this long, shows that the server is there.
const HELD_BACK: Duration = Duration::from_millis(300);

/// Shows whether the server answers, for programs that show people why they wait. Pass it to
/// [`Connect::reachability`](crate::Connect::reachability) and read it at any time. Clones share the record.
#[derive(Clone, Debug, Default)]
pub struct Reachability(Arc<Trackers>);

#[derive(Debug, Default)]
struct Trackers {
    /// That of the first client that records here. All runtimes of a process have the same clock.
    runtime: OnceLock<Arc<dyn Runtime>>,
    requests: Mutex<OutageTracker>,
    renewals: Mutex<OutageTracker>,
}

/// A server that does not answer, or cannot serve, while the library repeats its requests.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outage {
    /// How long it has lasted.
    pub lasts: Duration,
    /// Why the last attempt failed.
    pub why: String,
    /// Whether something has answered wrongly: with an untrusted certificate, in another protocol, or as another program.
    pub is_wrong_answer: bool,
}

#[derive(Debug, Default)]
struct OutageTracker {
    /// Since when calls fail, and why the last one did.
    failing: Option<(Moment, String)>,
    is_wrong_answer: bool,
    /// The open calls: when each began, and whether the server may hold it.
    under_way: BTreeMap<u64, (Moment, bool)>,
    next: u64,
    responses: u64,
}

/// An open call.
pub(crate) struct TrackedCall<'a> {
    reachability: &'a Reachability,
    kind: CallKind,
    number: u64,
}

impl Reachability {
    /// The outage that this program's requests have now; `None`: they are answered.
    pub fn of_requests(&self) -> Option<Outage> {
        self.0.requests.lock().outage(self.now())
    }

    /// The outage that prevents renewals of locks and sessions now; `None`: they are answered.
    pub fn of_renewals(&self) -> Option<Outage> {
        self.0.renewals.lock().outage(self.now())
    }

    /// How many requests and renewals the server has served so far.
    pub fn responses(&self) -> u64 {
        let of_requests = self.0.requests.lock().responses;
        of_requests + self.0.renewals.lock().responses
    }

    /// Has to be called before anything is recorded.
    pub(crate) fn use_clock_of(&self, runtime: &Arc<dyn Runtime>) {
        self.0.runtime.get_or_init(|| runtime.clone());
    }

    fn now(&self) -> Moment {
        self.0.runtime.get().map_or_else(Moment::default, |runtime| runtime.now())
    }

    fn tracker(&self, kind: CallKind) -> &Mutex<OutageTracker> {
        if kind == CallKind::Renewal { &self.0.renewals } else { &self.0.requests }
    }

    pub(crate) fn begin(&self, kind: CallKind, may_be_held: bool) -> TrackedCall<'_> {
        let tries = &mut self.tracker(kind).lock();
        let number = tries.next;
        tries.next += 1;
        tries.under_way.insert(number, (self.now(), may_be_held));
        TrackedCall { reachability: self, kind, number }
    }

    /// Records the result of a stream.
    pub(crate) fn note(&self, failure: Option<&Failure>) {
        self.0.requests.lock().note(self.now(), failure);
    }
}

impl TrackedCall<'_> {
    pub(crate) fn end(self, failure: Option<&Failure>) {
        let tries = &mut self.reachability.tracker(self.kind).lock();
        let now = self.reachability.now();
        let (began, may_be_held) =
            tries.under_way.get(&self.number).copied().unwrap_or((now, false));
        let was_held = may_be_held && now.since(began) >= HELD_BACK;
        // The server was there all the time.
        let since = if was_held { now } else { began };
        if was_held {
            tries.failing = None;
        }
        tries.note(since, failure);
    }
}

/// A call whose caller no longer waits is not open any more.
impl Drop for TrackedCall<'_> {
    fn drop(&mut self) {
        self.reachability.tracker(self.kind).lock().under_way.remove(&self.number);
    }
}

impl OutageTracker {
    fn note(&mut self, since: Moment, failure: Option<&Failure>) {
        self.is_wrong_answer =
            failure.is_some_and(|it| it.is_of(Obstacle::Settings) || it.is_of(Obstacle::Proxy));
        self.failing = failure.and_then(Failure::outage).map(|why| {
            let since = self.failing.as_ref().map_or(since, |(since, _)| *since);
            (since, why)
        });
        self.responses += u64::from(self.failing.is_none() && failure != Some(&Failure::closed()));
    }

    fn outage(&self, now: Moment) -> Option<Outage> {
        let is_there =
            |(began, may_be_held): &(Moment, bool)| *may_be_held && now.since(*began) >= HELD_BACK;
        if self.under_way.values().any(is_there) {
            return None;
        }
        if let Some((since, why)) = &self.failing {
            return Some(Outage {
                lasts: now.since(*since),
                why: why.clone(),
                is_wrong_answer: self.is_wrong_answer,
            });
        }
        let (began, _) = self.under_way.values().find(|(_, may_be_held)| !may_be_held)?;
        Some(Outage {
            lasts: now.since(*began),
            why: "no answer yet".to_owned(),
            is_wrong_answer: false,
        })
    }
}
