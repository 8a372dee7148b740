//! Tracks the counters of the partitions, and wakes watches.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{broadcast, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::tables::{Shared, Tables};
use super::watch_timeout::WatchTimeout;
use crate::drivers::options::jittered;
use crate::key::Key;
use crate::store::KeyFilter;

/// How many own changes are kept for a slow watch, and the size of the largest. It reads the others from the database.
const OWN_CHANGES_MAX: usize = 1_024;
const OWN_VALUE_BYTES_MAX: usize = 32 * 1024;
/// How long polls may leave out changes that are urgent for no watch.
const DEFERRAL_MAX: Duration = Duration::from_secs(5);

/// The keys whose changes are urgent for a watch. `None`: all.
pub(super) type Interest = Option<KeyFilter>;

/// A committed write, and its place among the changes.
#[derive(Clone)]
pub(super) struct NumberedChange {
    pub(super) partition: usize,
    pub(super) revision: u64,
    /// 0: the key was absent.
    pub(super) previous: u64,
    pub(super) key: Key,
    pub(super) value: Option<Bytes>,
}

/// The latest known counters. They may lag behind for a moment; a reader whose position differs reads the database.
pub(crate) struct KnownCounters {
    counters: watch::Sender<Vec<u64>>,
    own_changes: broadcast::Sender<NumberedChange>,
}

impl KnownCounters {
    /// One more than there are partitions, for messages.
    pub(super) fn new(partitions: usize) -> Self {
        KnownCounters {
            counters: watch::Sender::new(vec![0; partitions + 1]),
            own_changes: broadcast::Sender::new(OWN_CHANGES_MAX),
        }
    }

    /// Passes acknowledged writes of this store to its watches, in one step with their counters.
    pub(super) fn add_own(&self, changes: &[NumberedChange]) {
        self.counters.send_if_modified(|known| {
            for change in changes {
                known[change.partition] = change.revision.max(known[change.partition]);
                if change.value.as_ref().is_none_or(|value| value.len() <= OWN_VALUE_BYTES_MAX) {
                    // There may be no watch.
                    let _ = self.own_changes.send(change.clone());
                }
            }
            !changes.is_empty()
        });
    }

    /// Only later writes: a restore may have removed earlier ones, and their revisions are then used again.
    pub(super) fn subscribe_to_own(&self) -> broadcast::Receiver<NumberedChange> {
        self.own_changes.subscribe()
    }

    /// Raises a counter to at least this value.
    #[cfg(any(test, feature = "postgres"))]
    pub(crate) fn raise(&self, index: usize, counter: u64) {
        self.counters.send_if_modified(|known| {
            let is_news = known.get(index).is_some_and(|known| *known < counter);
            if is_news {
                known[index] = counter;
            }
            is_news
        });
    }

    pub(crate) fn known(&self) -> Vec<u64> {
        self.counters.borrow().clone()
    }

    /// Updates the counters from the database. `before` are those that were known before the read. A lower value
    /// means that the database was restored, which watches must notice. Returns whether a counter was not yet known.
    pub(crate) fn read(&self, before: &[u64], counters: &[u64]) -> bool {
        self.counters.send_if_modified(|known| {
            let mut is_news = false;
            for ((known, before), now) in known.iter_mut().zip(before).zip(counters) {
                if *now > *known || *now < *before {
                    *known = *now;
                    is_news = true;
                }
            }
            is_news
        })
    }

    pub(super) fn subscribe(&self) -> watch::Receiver<Vec<u64>> {
        self.counters.subscribe()
    }
}

/// The task that checks the database while there are watches or subscriptions.
#[derive(Default)]
pub(super) struct ChangePoller {
    task: Mutex<Weak<PollerGuard>>,
    interests: Mutex<Vec<Weak<Interest>>>,
}

impl ChangePoller {
    /// It counts until the result is dropped.
    pub(super) fn add_interest(&self, interest: Interest) -> Arc<Interest> {
        let (interest, mut all) = (Arc::new(interest), self.interests.lock());
        all.retain(|it| it.strong_count() > 0);
        all.push(Arc::downgrade(&interest));
        interest
    }

    /// That of all watches together.
    fn interest(&self) -> Interest {
        let all = self.interests.lock();
        let filters = all.iter().filter_map(Weak::upgrade).map(|it| (*it).clone());
        let filters: Vec<KeyFilter> = filters.collect::<Option<_>>()?;
        Some(Arc::new(move |key| filters.iter().any(|is_urgent| is_urgent(key))))
    }
}

/// Keeps the task running.
pub(crate) struct PollerGuard(JoinHandle<()>);

impl Drop for PollerGuard {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl<T: Tables> Shared<T> {
    /// Starts the task, unless it runs. It ends when all guards are dropped.
    pub(crate) fn poller(self: &Arc<Self>) -> Arc<PollerGuard> {
        let mut poller = self.poller.task.lock();
        if let Some(guard) = poller.upgrade() {
            return guard;
        }
        self.tables.before_listening();
        let guard = Arc::new(PollerGuard(tokio::spawn(T::listen(self.clone()))));
        *poller = Arc::downgrade(&guard);
        guard
    }

    /// Reads the counters from the database. Returns whether one was not yet known.
    pub(crate) async fn refresh(&self) -> Result<bool, crate::StoreError> {
        self.refresh_for(None).await
    }

    async fn refresh_for(&self, interest: Interest) -> Result<bool, crate::StoreError> {
        let before = self.newest.known();
        let counters = match interest {
            Some(is_urgent) => self.tables.urgent_counters(&is_urgent).await?,
            None => self.tables.counters().await?,
        };
        Ok(self.newest.read(&before, &counters))
    }
}

/// Polls the counters: often after a poll has found a change, and otherwise less often.
pub(crate) async fn poll<T: Tables>(shared: &Arc<Shared<T>>, fastest: Duration, slowest: Duration) {
    let (mut pause, mut complete_at) = (fastest, Instant::now());
    let mut timeout = WatchTimeout::new();
    loop {
        let interest = shared.poller.interest().filter(|_| complete_at.elapsed() < DEFERRAL_MAX);
        if interest.is_none() {
            complete_at = Instant::now();
        }
        // Errors are ignored: the next poll follows.
        let poll = timeout.run(shared, |shared| async move { shared.refresh_for(interest).await });
        let is_quiet = poll.await != Ok(true);
        pause = if is_quiet { (pause * 3 / 2).min(slowest) } else { fastest };
        tokio::time::sleep(jittered(pause)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_that_went_back_is_noticed() {
        let newest = KnownCounters::new(1);
        newest.raise(0, 10);
        let before = newest.known();
        newest.raise(0, 12);
        assert!(!newest.read(&before, &[11, 0]));
        assert_eq!(newest.known(), [12, 0], "an outdated read has no effect");
        let before = newest.known();
        assert!(newest.read(&before, &[5, 0]));
        assert_eq!(newest.known(), [5, 0]);
    }
}
