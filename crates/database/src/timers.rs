//! Timers of all locks and sessions, served by one task.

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

#[derive(Debug, Default)]
pub(crate) struct Timers {
    queue: Mutex<TimerQueue>,
    notify: Notify,
}

#[derive(Debug, Default)]
struct TimerQueue {
    order: BTreeSet<(Moment, TimerSubject)>,
    at: BTreeMap<TimerSubject, Moment>,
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

    pub(crate) fn set_subject(&self, subject: TimerSubject, at: Option<Moment>) {
        let mut queue = self.queue.lock();
        let first = queue.order.first().map(|(at, _)| *at);
        if let Some(before) = queue.at.remove(&subject) {
            queue.order.remove(&(before, subject.clone()));
        }
        if let Some(at) = at {
            queue.at.insert(subject.clone(), at);
            queue.order.insert((at, subject));
        }
        if queue.order.first().map(|(at, _)| *at) < first || first.is_none() {
            self.notify.notify_one();
        }
    }

    pub(crate) fn take_due(&self, now: Moment) -> Result<Vec<TimerSubject>, Option<Moment>> {
        let mut queue = self.queue.lock();
        let mut due = Vec::new();
        while queue.order.first().is_some_and(|(at, _)| *at <= now) {
            let Some((_, subject)) = queue.order.pop_first() else { break };
            queue.at.remove(&subject);
            due.push(subject);
        }
        if due.is_empty() { Err(queue.order.first().map(|(at, _)| *at)) } else { Ok(due) }
    }

    /// Waits until `next`, or until an earlier timer is set.
    pub(crate) async fn wait(&self, next: Option<Moment>, runtime: &dyn Runtime) {
        let woken = self.notify.notified();
        match next {
            Some(at) => tokio::select! {
                biased;
                () = woken => {}
                () = runtime.sleep_until(at) => {}
            },
            None => woken.await,
        }
    }
}
