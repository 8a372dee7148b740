//! What this program knows about one of its sessions: how long it is certainly valid, and its grants.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_api::{LostEvent, RecalledEvent, SessionOpened};
use tenure_core::{RequestId, SessionHandle};
use tokio::sync::watch;

use crate::backend::SessionEvent;
use crate::clock::{Moment, sleep_until};
use crate::error::{LossReason, SessionEnd};
use crate::grant_record::{GrantRecord, Recall};
use crate::promise::Promise;
use crate::weak_list::WeakList;

/// Losses that are remembered for grants whose answers are still on their way.
const RECENT_LOSSES_MAX: usize = 256;

/// One session.
pub(crate) struct SessionState {
    pub(crate) handle: SessionHandle,
    pub(crate) ttl: Duration,
    next_request: AtomicU64,
    inner: Mutex<Inner>,
    /// Notified when the promise changes or the session ends.
    changed: watch::Sender<()>,
}

struct Inner {
    promise: Promise,
    ended: Option<SessionEnd>,
    grants: WeakList<GrantRecord>,
    recent_losses: VecDeque<LostEvent>,
}

impl SessionState {
    /// `sent`: when the request to open it was sent.
    pub(crate) fn new(opened: &SessionOpened, sent: Moment) -> Self {
        let inner = Inner {
            promise: Promise::of(sent, Duration::ZERO, opened.valid_for.get()),
            ended: None,
            grants: WeakList::default(),
            recent_losses: VecDeque::new(),
        };
        SessionState {
            handle: opened.session,
            ttl: opened.ttl.get(),
            next_request: AtomicU64::new(1),
            inner: Mutex::new(inner),
            changed: watch::channel(()).0,
        }
    }

    /// The id of the next request. Ids rise, so that the server need not remember each of them.
    pub(crate) fn next_request(&self) -> RequestId {
        let number = self.next_request.fetch_add(1, Ordering::Relaxed);
        RequestId::new(format!("seq-{number:010}")).expect("14 letters and digits are a request id")
    }

    /// How long everything that it holds is certainly valid.
    pub(crate) fn promise(&self) -> Promise {
        self.inner.lock().promise
    }

    /// Why it has ended, if it has.
    pub(crate) fn ended(&self) -> Option<SessionEnd> {
        self.inner.lock().ended.clone()
    }

    /// Adds a new grant. `promise` comes from the answer that granted it.
    pub(crate) fn add(&self, grant: &Arc<GrantRecord>, promise: Promise) {
        self.extend(promise, Moment::now());
        let inner = self.inner.lock();
        // The event of its loss may have arrived before the answer.
        let lost = inner.recent_losses.iter().find(|lost| grant.has(&lost.name, lost.token));
        if let Some(lost) = lost {
            grant.lose(lost.into());
        }
        if let Some(end) = &inner.ended {
            grant.lose(end.into());
        }
        inner.grants.add(grant);
        drop(inner);
        self.changed.send_replace(());
    }

    /// Records a new promise. If the old one was over before the new one arrived, all grants under it are lost
    /// nevertheless.
    pub(crate) fn extend(&self, promise: Promise, now: Moment) {
        self.check_promise(now);
        let mut inner = self.inner.lock();
        inner.promise = inner.promise.or(promise);
        drop(inner);
        self.changed.send_replace(());
    }

    /// Loses all grants if the promise is over.
    fn check_promise(&self, now: Moment) {
        if self.promise().is_over(now) {
            self.lose_all(&LossReason::Unreachable);
        }
    }

    fn lose_all(&self, reason: &LossReason) {
        let grants = self.inner.lock().grants.take();
        for grant in grants {
            grant.lose(reason.clone());
        }
    }

    /// Records that the session has ended and all its grants are lost. The first reason stays.
    pub(crate) fn end(&self, end: SessionEnd) {
        let end = self.inner.lock().ended.get_or_insert(end).clone();
        self.lose_all(&LossReason::from(&end));
        self.changed.send_replace(());
    }

    pub(crate) fn record_loss(&self, lost: LostEvent) {
        let mut inner = self.inner.lock();
        if inner.recent_losses.contains(&lost) {
            return;
        }
        for grant in inner.grants.all() {
            if grant.has(&lost.name, lost.token) {
                grant.lose((&lost).into());
            }
        }
        inner.recent_losses.push_back(lost);
        if inner.recent_losses.len() > RECENT_LOSSES_MAX {
            inner.recent_losses.pop_front();
        }
    }

    pub(crate) fn record_recall(&self, recalled: &RecalledEvent) {
        let grants = self.inner.lock().grants.all();
        for grant in grants.iter().filter(|grant| grant.has(&recalled.name, recalled.token)) {
            let by = recalled.by.as_ref().map(|by| by.to_string());
            let (within, reason) = (recalled.within.get(), recalled.reason.to_string());
            grant.recall(Recall { within, reason, by });
        }
    }

    pub(crate) fn record(&self, event: SessionEvent) {
        match event {
            SessionEvent::Lost(lost) => self.record_loss(lost),
            SessionEvent::Recalled(recalled) => self.record_recall(&recalled),
            SessionEvent::Ended(end) => self.end(end),
            SessionEvent::Draining => {}
        }
    }

    /// Resolves when the session has ended.
    pub(crate) async fn over(&self) -> SessionEnd {
        let mut changed = self.changed.subscribe();
        loop {
            if let Some(end) = self.ended() {
                return end;
            }
            changed.changed().await.expect("the sender is this session's own");
        }
    }

    /// Why what depends on this session is no longer certainly valid, if so.
    pub(crate) fn loss_at(&self, now: Moment) -> Option<LossReason> {
        match self.ended() {
            Some(end) => Some(LossReason::from(&end)),
            None => self.promise().is_over(now).then_some(LossReason::Unreachable),
        }
    }

    /// Resolves when what depends on this session is no longer certainly valid.
    pub(crate) async fn lost(&self) -> LossReason {
        let mut changed = self.changed.subscribe();
        loop {
            if let Some(reason) = self.loss_at(Moment::now()) {
                return reason;
            }
            tokio::select! {
                _renewed = changed.changed() => {}
                () = sleep_until(self.promise().until) => {}
            }
        }
    }

    /// Resolves after the next renewal, or when the session has ended.
    pub(crate) async fn renewed(&self) {
        let old = self.promise();
        let mut changed = self.changed.subscribe();
        while self.promise() == old && self.ended().is_none() {
            changed.changed().await.expect("the sender is this session's own");
        }
    }

    /// Loses all grants each time that a promise ends without a renewal.
    pub(crate) async fn watch_promise(&self) {
        let mut changed = self.changed.subscribe();
        loop {
            sleep_until(self.promise().until).await;
            self.check_promise(Moment::now());
            if self.promise().is_over(Moment::now()) && changed.changed().await.is_err() {
                return;
            }
            changed.mark_unchanged();
        }
    }
}

#[cfg(test)]
impl SessionState {
    /// A session with a ttl of 10 s that was opened `ago`.
    pub(crate) fn opened(ago: Duration) -> Arc<Self> {
        use tenure_api::Seconds;
        use tenure_core::{SessionId, SessionSecret};

        let (id, ttl) = (SessionId(1), Seconds::from_secs(10));
        let session = SessionHandle { id, secret: SessionSecret::from_random([1; 32]) };
        let opened = SessionOpened { id, session, ttl, valid_for: ttl, expires_in: ttl };
        Arc::new(SessionState::new(&opened, Moment::now().minus(ago)))
    }
}
