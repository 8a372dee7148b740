//! A watch: reads the changes of each partition whose counter differs from the reader's position.
//! A write of this store needs no read if its revision is the next one.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use tokio::sync::broadcast::error::TryRecvError;
use tokio::sync::{broadcast, watch};

use super::change_poller::{Interest, NumberedChange, PollerGuard};
use super::partitions;
use super::tables::{CHANGES_READ_MAX, ChangeRange, Changes, Shared, Tables, number};
use super::watch_timeout::WatchTimeout;
use crate::cursor::Cursor;
use crate::drivers::options::jittered;
use crate::error::{StoreError, WatchError};
use crate::key::Prefix;
use crate::revision::Revision;
use crate::store::{Change, KeyFilter, WatchDelay};

/// Delay before a failed read is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Most changes of all partitions in a read.
const ROWS_MAX: usize = 256;

struct ChangeReader<T: Tables> {
    shared: Arc<Shared<T>>,
    updates: watch::Receiver<Vec<u64>>,
    own_changes: broadcast::Receiver<NumberedChange>,
    _poller: Arc<PollerGuard>,
    _interest: Arc<Interest>,
    prefix: Prefix,
    positions: Vec<u64>,
    ready: VecDeque<Change>,
    /// How long to wait after news, so that one read finds the changes of that time.
    delay: Duration,
    /// Whether the last read found all changes that were known before it.
    is_up_to_date: bool,
    timeout: WatchTimeout,
}

enum ReaderState<T: Tables> {
    /// Not started yet.
    New(Arc<Shared<T>>, Prefix, Cursor, WatchDelay),
    Going(Box<ChangeReader<T>>),
    Ended,
}

pub(super) fn watch<T: Tables>(
    shared: Arc<Shared<T>>,
    prefix: Prefix,
    from: Cursor,
    delay: WatchDelay,
) -> BoxStream<'static, Result<Change, WatchError>> {
    stream::unfold(ReaderState::New(shared, prefix, from, delay), |state| async {
        let mut reader = match state {
            ReaderState::New(shared, prefix, from, delay) => {
                match ChangeReader::begin(shared, prefix, &from, delay).await {
                    Some(reader) => Box::new(reader),
                    None => return Some((Err(WatchError::Resync), ReaderState::Ended)),
                }
            }
            ReaderState::Going(reader) => reader,
            ReaderState::Ended => return None,
        };
        match reader.next().await {
            Ok(change) => Some((Ok(change), ReaderState::Going(reader))),
            Err(resync) => Some((Err(resync), ReaderState::Ended)),
        }
    })
    .boxed()
}

impl<T: Tables> ChangeReader<T> {
    async fn begin(
        shared: Arc<Shared<T>>,
        prefix: Prefix,
        from: &Cursor,
        delay: WatchDelay,
    ) -> Option<Self> {
        let positions = partitions::read(from, shared.tables.id(), T::PARTITIONS)?;
        let (updates, poller) = (shared.newest.subscribe(), shared.poller());
        let interest = shared.poller.add_interest(urgent_keys(&prefix, delay.is_urgent));
        let mut timeout = WatchTimeout::new();
        while timeout.run(&shared, |shared| async move { shared.refresh().await }).await.is_err() {
            tokio::time::sleep(jittered(RETRY_DELAY)).await;
        }
        Some(ChangeReader {
            own_changes: shared.newest.subscribe_to_own(),
            shared,
            updates,
            _poller: poller,
            _interest: interest,
            prefix,
            positions,
            ready: VecDeque::new(),
            delay: delay.time,
            is_up_to_date: false,
            timeout,
        })
    }

    async fn next(&mut self) -> Result<Change, WatchError> {
        loop {
            if let Some(change) = self.ready.pop_front() {
                return Ok(change);
            }
            if self.is_up_to_date {
                // The sender exists as long as `shared`.
                let _ = self.updates.changed().await;
                if self.delay.is_zero() {
                    // The writers note their results first, so that the reader need not decode them.
                    tokio::task::yield_now().await;
                } else {
                    tokio::time::sleep(self.delay).await;
                }
            }
            self.is_up_to_date = match self.read().await {
                Ok(is_all) => is_all,
                Err(StopReason::Resync) => return Err(WatchError::Resync),
                Err(StopReason::Unavailable) => {
                    tokio::time::sleep(jittered(RETRY_DELAY)).await;
                    false
                }
            };
        }
    }

    /// Reads the partitions that have changed. Returns whether this were all their changes.
    async fn read(&mut self) -> Result<bool, StopReason> {
        let (newest, own_changes) = self.take_news();
        for change in own_changes {
            if self.positions[change.partition] == change.revision - 1 {
                self.report(change);
            }
        }
        let after: Vec<(usize, i64)> = (self.positions.iter().enumerate())
            .filter(|(partition, position)| newest[*partition] != **position)
            .map(|(partition, position)| (partition, i64::try_from(*position).unwrap_or(i64::MAX)))
            .collect();
        if after.is_empty() {
            return Ok(true);
        }
        let (partitions, limit) = (after.len(), CHANGES_READ_MAX.min(ROWS_MAX / after.len()));
        let prefix = self.prefix.clone();
        let read = self.timeout.run(&self.shared, |shared| async move {
            shared.tables.changes(&ChangeRange { prefix: &prefix, after, limit }).await
        });
        let read = read.await?;
        if read.len() != partitions {
            return Err(StopReason::Resync);
        }
        let mut is_all = true;
        for changes in read {
            is_all &= self.report_partition(changes, limit)?;
        }
        Ok(is_all)
    }

    /// The known counters, and the own changes up to them.
    fn take_news(&mut self) -> (Vec<u64>, Vec<NumberedChange>) {
        // No change is added while the counters are borrowed.
        let newest = self.updates.borrow_and_update();
        let mut changes = Vec::new();
        loop {
            match self.own_changes.try_recv() {
                Ok(change) => changes.push(change),
                Err(TryRecvError::Lagged(_)) => {}
                Err(TryRecvError::Empty | TryRecvError::Closed) => {
                    return (newest.clone(), changes);
                }
            }
        }
    }

    /// Returns whether these were all changes of the partition.
    fn report_partition(&mut self, read: Changes, limit: usize) -> Result<bool, StopReason> {
        let (partition, newest, low) = (read.partition, number(read.newest)?, number(read.low)?);
        if !(low..=newest).contains(&self.positions[partition]) {
            return Err(StopReason::Resync);
        }
        let is_all = read.rows.len() < limit;
        for (revision, key, previous, value) in read.rows {
            self.report(NumberedChange {
                partition,
                revision: number(revision)?,
                previous: number(previous)?,
                key: partitions::key_of(key)?,
                value: value.map(Into::into),
            });
        }
        if is_all {
            self.positions[partition] = newest;
        }
        Ok(is_all)
    }

    fn report(&mut self, change: NumberedChange) {
        self.positions[change.partition] = change.revision;
        if change.key.as_str().starts_with(self.prefix.as_str()) {
            self.ready.push_back(Change {
                key: change.key,
                value: change.value,
                revision: Revision::new(change.revision),
                previous: Some(change.previous).filter(|previous| *previous > 0),
                cursor: partitions::cursor(self.shared.tables.id(), &self.positions),
            });
        }
    }
}

fn urgent_keys(prefix: &Prefix, is_urgent: Option<KeyFilter>) -> Interest {
    if prefix.as_str().is_empty() {
        return is_urgent;
    }
    let prefix = prefix.clone();
    Some(Arc::new(move |key| {
        key.as_str().starts_with(prefix.as_str()) && is_urgent.as_ref().is_none_or(|it| it(key))
    }))
}

enum StopReason {
    Unavailable,
    Resync,
}

impl From<StoreError> for StopReason {
    fn from(_: StoreError) -> Self {
        StopReason::Unavailable
    }
}
