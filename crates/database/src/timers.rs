//! Many timers that one task serves.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use tenure_core::{LockName, SessionId};
use tenure_runtime::{Moment, Runtime};
use tokio::sync::Notify;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum TimerSubject {
    Lock(LockName),
    Session(SessionId),
}

/// At most one timer for each subject `S`, with a value `V`.
#[derive(Debug)]
pub(crate) struct Timers<S = TimerSubject, V = ()> {
    queue: Mutex<TimerQueue<S, V>>,
    notify: Notify,
}

#[derive(Debug)]
struct TimerQueue<S, V> {
    order: BTreeSet<(Moment, S)>,
    timers: BTreeMap<S, (Moment, V)>,
    /// When the task wakes by itself. Only an earlier timer has to wake it.
    wakeup: Option<Moment>,
}

impl<S, V> Default for Timers<S, V> {
    fn default() -> Self {
        let queue = TimerQueue { order: BTreeSet::new(), timers: BTreeMap::new(), wakeup: None };
        Timers { queue: Mutex::new(queue), notify: Notify::new() }
    }
}

impl Timers {
    /// Sets the timer of a lock; `None` removes it.
    pub(crate) fn set(&self, name: &LockName, at: Option<Moment>) {
        self.set_subject(TimerSubject::Lock(name.clone()), at);
    }

    /// Sets the timer of a session; `None` removes it.
    pub(crate) fn set_session(&self, id: SessionId, at: Option<Moment>) {
        self.set_subject(TimerSubject::Session(id), at);
    }
}

impl<S: Clone + Ord> Timers<S> {
    pub(crate) fn set_subject(&self, subject: S, at: Option<Moment>) {
        self.update(subject, |_| at.map(|at| (at, ())));
    }

    /// Removes and returns the first `max` subjects that are due.
    pub(crate) fn take_due(&self, now: Moment, max: usize) -> Vec<S> {
        let mut queue = self.queue.lock();
        let mut due = Vec::new();
        while due.len() < max && queue.order.first().is_some_and(|(at, _)| *at <= now) {
            let Some((_, subject)) = queue.order.pop_first() else { break };
            queue.timers.remove(&subject);
            due.push(subject);
        }
        due
    }
}

impl<S: Clone + Ord, V: Copy> Timers<S, V> {
    /// Replaces the timer of a subject.
    pub(crate) fn update(
        &self,
        subject: S,
        replace: impl FnOnce(Option<(Moment, V)>) -> Option<(Moment, V)>,
    ) {
        let mut queue = self.queue.lock();
        let before = queue.timers.remove(&subject);
        if let Some((at, _)) = before {
            queue.order.remove(&(at, subject.clone()));
        }
        let Some((at, value)) = replace(before) else { return };
        queue.timers.insert(subject.clone(), (at, value));
        queue.order.insert((at, subject));
        if queue.wakeup.is_none_or(|wakeup| at < wakeup) {
            queue.wakeup = Some(at);
            self.notify.notify_one();
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.queue.lock().timers.len()
    }

    /// Returns the first timer that is due, and sets it to `retry_at`.
    pub(crate) fn postpone_next(&self, now: Moment, retry_at: Moment) -> Option<(S, V)> {
        let mut queue = self.queue.lock();
        queue.order.first().filter(|(at, _)| *at <= now)?;
        let (_, subject) = queue.order.pop_first()?;
        queue.order.insert((retry_at, subject.clone()));
        let (at, value) = queue.timers.get_mut(&subject)?;
        *at = retry_at;
        Some((subject, *value))
    }

    /// Waits until a timer is due.
    pub(crate) async fn wait(&self, runtime: &(dyn Runtime + 'static)) {
        loop {
            let next = {
                let mut queue = self.queue.lock();
                queue.wakeup = queue.order.first().map(|(at, _)| *at);
                queue.wakeup
            };
            match next {
                Some(at) if at <= runtime.now() => return,
                Some(at) => drop(runtime.until(at, self.notify.notified()).await),
                None => self.notify.notified().await,
            }
        }
    }
}
