//! The waiting requests of a session, and the news that the session's wait brings for each of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use parking_lot::Mutex;
use tenure_api::{Grant, SessionUpdates};
use tenure_core::{LockName, RequestId};
use tenure_runtime::Moment;
use tokio::sync::Notify;

use super::Failure;

/// A lock, with the URL's prefix, and the owner that waits for it.
pub(crate) type WaitKey = (LockName, String);

/// The requests that rely on the wait of one session.
#[derive(Default)]
pub(crate) struct Waiters(Mutex<Mailboxes>);

#[derive(Default)]
struct Mailboxes {
    by_request: BTreeMap<RequestId, Arc<Mailbox>>,
    by_wait: BTreeMap<WaitKey, BTreeMap<RequestId, Arc<Mailbox>>>,
    answered_at: Moment,
}

#[derive(Default)]
struct Mailbox {
    result: Mutex<Option<Box<Result<Grant, Failure>>>>,
    has_news: Notify,
    /// Whether its caller waits for news.
    is_queued: AtomicBool,
}

/// Receives the news of one request until it is dropped.
pub(crate) struct Waiter<'a> {
    waiters: &'a Waiters,
    request: RequestId,
    waits: Vec<WaitKey>,
    mailbox: Arc<Mailbox>,
}

impl Waiters {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().by_request.is_empty()
    }

    /// When the server last responded to the session's wait.
    pub(crate) fn answered_at(&self) -> Moment {
        self.0.lock().answered_at
    }

    /// Call this before the request is sent: its news can overtake its response.
    pub(crate) fn add(&self, request: RequestId, waits: Vec<WaitKey>) -> Waiter<'_> {
        let (mut all, mailbox) = (self.0.lock(), Arc::<Mailbox>::default());
        all.by_request.insert(request.clone(), mailbox.clone());
        for wait in &waits {
            all.by_wait.entry(wait.clone()).or_default().insert(request.clone(), mailbox.clone());
        }
        Waiter { waiters: self, request, waits, mailbox }
    }

    /// Passes the news on. Those for unknown requests are ignored.
    pub(crate) fn deliver(&self, updates: SessionUpdates, now: Moment) {
        let (mut all, mut woken) = (self.0.lock(), Vec::new());
        all.answered_at = now;
        for grant in updates.granted {
            if let Some(mailbox) = all.by_request.get(&grant.request_id) {
                *mailbox.result.lock() = Some(Box::new(Ok(grant)));
                woken.push(mailbox.clone());
            }
        }
        for changed in updates.changed {
            let mailboxes = all.by_wait.get(&(changed.name, changed.owner));
            woken.extend(mailboxes.into_iter().flat_map(BTreeMap::values).cloned());
        }
        // A waker may drop a task, and with it a waiter.
        drop(all);
        woken.iter().for_each(|mailbox| mailbox.has_news.notify_one());
        if updates.resync {
            self.wake_all();
        }
    }

    /// The number and each lock of the requests that are in a queue, as far as this program knows.
    pub(crate) fn queued(&self) -> Vec<(u64, LockName)> {
        let mut queued = Vec::new();
        for ((name, _), mailboxes) in &self.0.lock().by_wait {
            let requests = mailboxes.iter().filter(|(_, mailbox)| mailbox.is_queued.load(Relaxed));
            queued.extend(requests.filter_map(|(id, _)| Some((id.sequence()?, name.clone()))));
        }
        queued
    }

    /// Has the requests with these numbers sent again.
    pub(crate) fn wake(&self, numbers: &[u64]) {
        for number in numbers {
            let mailbox = self.0.lock().by_request.get(&RequestId::numbered(*number)).cloned();
            mailbox.inspect(|mailbox| mailbox.has_news.notify_one());
        }
    }

    /// Ends the requests that wait for news, because the session's wait was refused.
    pub(crate) fn fail(&self, failure: &Failure) {
        let all: Vec<_> = self.0.lock().by_request.values().cloned().collect();
        for mailbox in all.iter().filter(|mailbox| mailbox.is_queued.load(Relaxed)) {
            mailbox.result.lock().get_or_insert_with(|| Box::new(Err(failure.clone())));
            mailbox.has_news.notify_one();
        }
    }

    /// Has all requests sent again.
    pub(crate) fn wake_all(&self) {
        let all: Vec<_> = self.0.lock().by_request.values().cloned().collect();
        all.iter().for_each(|mailbox| mailbox.has_news.notify_one());
    }
}

impl Waiter<'_> {
    /// Records whether the last answer to its request was `waiting`, and no other copy was sent since.
    pub(crate) fn set_queued(&self, is_queued: bool) {
        self.mailbox.is_queued.store(is_queued, Relaxed);
    }

    /// Waits for news. `None`: the request has to be sent again for its result.
    pub(crate) async fn news(&self) -> Result<Option<Grant>, Failure> {
        self.mailbox.has_news.notified().await;
        self.mailbox.result.lock().take().map(|result| *result).transpose()
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut all = self.waiters.0.lock();
        all.by_request.remove(&self.request);
        for wait in &self.waits {
            let Some(mailboxes) = all.by_wait.get_mut(wait) else { continue };
            mailboxes.remove(&self.request);
            if mailboxes.is_empty() {
                all.by_wait.remove(wait);
            }
        }
    }
}
