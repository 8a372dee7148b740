//! Watches: etcd's own, from a revision on, at any member that answers.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::EtcdInner;
use super::members::WatchResponses;
use super::protocol::{
    DELETED, KeyValue, ResponseHeader, WatchCreateRequest, WatchOp, WatchRequest, WatchResponse,
};
use crate::drivers::options::jittered;
use crate::{Cursor, WatchError};

/// Delay before a watch is opened again.
const RETRY: Duration = Duration::from_millis(100);

/// A position in the total order of all changes of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClusterPosition {
    /// The id of the cluster. Another cluster has other revisions.
    pub(super) cluster: u64,
    /// The last revision that was read.
    pub(super) revision: i64,
}

impl ClusterPosition {
    pub(super) fn of(header: &ResponseHeader) -> Self {
        ClusterPosition { cluster: header.cluster_id, revision: header.revision }
    }

    pub(super) fn read(cursor: &Cursor) -> Option<Self> {
        let (cluster, revision) = cursor.as_str().split_once('-')?;
        let cluster = u64::from_str_radix(cluster, 16).ok()?;
        let revision = revision.parse().ok().filter(|revision| *revision > 0)?;
        Some(ClusterPosition { cluster, revision })
    }
}

impl From<ClusterPosition> for Cursor {
    fn from(position: ClusterPosition) -> Self {
        Cursor::new(format!("{:x}-{}", position.cluster, position.revision))
    }
}

/// A write to a key in etcd.
pub(super) struct KeyWrite {
    pub(super) key: Bytes,
    /// `None` for a deletion.
    pub(super) value: Option<Bytes>,
    pub(super) revision: i64,
    /// The position from which a watch can continue.
    pub(super) position: ClusterPosition,
}

/// An event of a watch.
pub(super) enum WatchEvent {
    /// The watch is open: it reports all writes from now on.
    Open,
    Write(KeyWrite),
}

/// Watches the keys from `first` up to, but not including, `end`, after a position or from now on.
pub(super) struct EtcdWatch {
    inner: Arc<EtcdInner>,
    first: Vec<u8>,
    end: Vec<u8>,
    position: Option<ClusterPosition>,
    open: Option<WatchResponses>,
    pending: VecDeque<WatchEvent>,
    is_first: bool,
    /// The member is behind the position of this watch.
    is_ahead: bool,
}

impl EtcdWatch {
    pub(super) fn new(
        inner: Arc<EtcdInner>,
        first: Vec<u8>,
        end: Vec<u8>,
        position: Option<ClusterPosition>,
    ) -> Self {
        let pending = VecDeque::new();
        EtcdWatch {
            inner,
            first,
            end,
            position,
            open: None,
            pending,
            is_first: true,
            is_ahead: false,
        }
    }

    /// The next change. Continues at another member when a connection breaks.
    pub(super) async fn next(&mut self) -> Result<WatchEvent, WatchError> {
        loop {
            if self.is_ahead {
                self.check_cluster_revision().await?;
            }
            if let Some(pending) = self.pending.pop_front() {
                return Ok(pending);
            }
            let Some(open) = &mut self.open else {
                self.reopen().await;
                continue;
            };
            match open.stream.message().await {
                Ok(Some(response)) => self.handle(response)?,
                Ok(None) | Err(_) => {
                    self.inner.members.switch_from(open.member);
                    self.open = None;
                }
            }
        }
    }

    /// Distinguishes a member that lags behind from a cluster that was restored from a backup and has lower
    /// revisions.
    async fn check_cluster_revision(&mut self) -> Result<(), WatchError> {
        match (self.inner.now().await, self.position) {
            (Ok(now), Some(position)) if now.revision < position.revision => {
                Err(WatchError::Resync)
            }
            (Ok(_), _) => {
                self.is_ahead = false;
                Ok(())
            }
            (Err(_), _) => {
                tokio::time::sleep(jittered(RETRY)).await;
                Ok(())
            }
        }
    }

    async fn reopen(&mut self) {
        if !self.is_first {
            tokio::time::sleep(jittered(RETRY)).await;
        }
        self.is_first = false;
        if self.position.is_none() {
            // The present revision of a member that lags behind would let earlier writes through.
            self.position = self.inner.now().await.ok();
        }
        let Some(position) = self.position else { return };
        let create = WatchCreateRequest {
            key: self.first.clone(),
            range_end: self.end.clone(),
            // Starts at the last revision read and skips its writes, instead of starting at the next one: if the next
            // one is the revision of a deletion and of a compaction, etcd before 3.4.36 and 3.5.18 reports neither.
            start_revision: position.revision,
            progress_notify: true,
        };
        let create = WatchRequest { op: Some(WatchOp::Create(create)) };
        self.open = self.inner.members.watch(create).await.ok();
    }

    fn handle(&mut self, response: WatchResponse) -> Result<(), WatchError> {
        let header = response.header.unwrap_or_default();
        if response.compact_revision > 0 {
            return Err(WatchError::Resync);
        }
        if response.canceled {
            // The member has lost its leader, or does not know the token.
            if let Some(open) = self.open.take() {
                self.inner.members.handle_cancellation(&open, &response.cancel_reason);
            }
            return Ok(());
        }
        if response.created {
            let position = *self.position.get_or_insert(ClusterPosition::of(&header));
            // Another cluster has other revisions.
            if position.cluster != header.cluster_id {
                return Err(WatchError::Resync);
            }
            self.is_ahead = position.revision > header.revision;
            self.pending.push_back(WatchEvent::Open);
            return Ok(());
        }
        let cluster = header.cluster_id;
        let last = response.events.last().and_then(|event| event.kv.as_ref());
        // Without events, it tells up to which revision nothing happened.
        let seen = last.map_or(header.revision, |last| last.mod_revision);
        let known = self.position.map_or(0, |position| position.revision);
        let writes = response.events.into_iter().filter_map(|event| {
            let is_deletion = event.kind == DELETED;
            // The first answer repeats the last revision read; a member that lagged behind may repeat more.
            event.kv.filter(|kv| kv.mod_revision > known).map(|kv| (kv, is_deletion))
        });
        self.pending
            .extend(with_positions(writes.collect(), cluster).into_iter().map(WatchEvent::Write));
        let revision = self.position.map_or(seen, |position| position.revision.max(seen));
        self.position = Some(ClusterPosition { cluster, revision });
        Ok(())
    }
}

/// The writes of one transaction share a revision, so only the last one gets a position to continue from.
fn with_positions(writes: Vec<(KeyValue, bool)>, cluster: u64) -> Vec<KeyWrite> {
    let revisions: Vec<i64> = writes.iter().map(|(kv, _)| kv.mod_revision).collect();
    let position = |index: usize| {
        let own = revisions[index];
        let goes_on = revisions.get(index + 1) == Some(&own);
        ClusterPosition { cluster, revision: if goes_on { own - 1 } else { own } }
    };
    let written = |(index, (kv, is_deletion)): (usize, (KeyValue, bool))| KeyWrite {
        key: kv.key,
        value: (!is_deletion).then_some(kv.value),
        revision: kv.mod_revision,
        position: position(index),
    };
    writes.into_iter().enumerate().map(written).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_position_advances_after_the_last_write_of_a_transaction() {
        let write = |mod_revision| (KeyValue { mod_revision, ..KeyValue::default() }, false);
        let written = with_positions(vec![write(5), write(7), write(7), write(8)], 1);
        let revisions: Vec<i64> = written.iter().map(|written| written.position.revision).collect();
        assert_eq!(revisions, [5, 6, 7, 8]);
    }

    #[test]
    fn positions_survive_encoding() {
        let position = ClusterPosition { cluster: u64::MAX, revision: 12 };
        assert_eq!(ClusterPosition::read(&position.into()), Some(position));
        for strange in ["", "12", "-1", "x-1", "1-0", "99999999999999999999999-1"] {
            assert_eq!(ClusterPosition::read(&Cursor::new(strange)), None);
        }
    }
}
