//! Compacts the history of a cluster that is half full, unless another program does.
//!
//! By default, etcd keeps every write until its quota is reached. A compaction also drops the history of its other users, so
//! it is the last resort. Revisions have no dates, so a server knows their age only from its own observations.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::error::EtcdError;
use super::members::Members;
use super::protocol::{
    CompactionRequest, CompactionResponse, RANGE, RangeRequest, RangeResponse, ResponseHeader,
    STATUS, StatusRequest, StatusResponse,
};
use super::quota::{MIB, QuotaReader};
use crate::{BadUrl, StoreUrl};

const COMPACT: &str = "/etcdserverpb.KV/Compact";
/// The error for a revision that is no longer readable.
const COMPACTED: &str = "has been compacted";
/// The history that is kept: as much as Kubernetes keeps.
const RETENTION: Duration = Duration::from_secs(300);
/// How long the compaction is left to another program after its last one. Kubernetes compacts every five minutes.
const DEFERRAL: Duration = Duration::from_secs(360);
/// Shortest time between attempts. Each compaction visits all keys.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(60);

/// Compacts one cluster.
pub(super) struct Compactor {
    /// The URL without secrets.
    store: String,
    quotas: QuotaReader,
    history: History,
}

/// What a server has observed of the revisions of a cluster.
#[derive(Default)]
struct History {
    /// Positions, each with a time at which the cluster had reached it. Only the first can be older than [`RETENTION`].
    positions: VecDeque<(Instant, ResponseHeader)>,
    /// The oldest readable revision.
    oldest: Option<i64>,
    /// When a compaction by another program was noticed, which may be another server.
    foreign_compaction_at: Option<Instant>,
    attempted_at: Option<Instant>,
    /// Why the last attempt was refused, for as long as a compaction is needed.
    refusal: Option<String>,
}

impl History {
    fn add(&mut self, now: Instant, position: ResponseHeader) {
        let was_restored = |(_, last): &(Instant, ResponseHeader)| {
            last.cluster_id != position.cluster_id || last.revision > position.revision
        };
        if self.positions.back().is_some_and(was_restored) {
            *self = History::default();
        }
        self.positions.push_back((now, position));
        while self.positions.get(1).is_some_and(|(at, _)| now - *at >= RETENTION) {
            self.positions.pop_front();
        }
    }

    /// The revision up to which this server may compact now.
    fn due_revision(&self, now: Instant) -> Option<i64> {
        let (at, position) = self.positions.front()?;
        let may_attempt = self.attempted_at.is_none_or(|at| now - at >= ATTEMPT_INTERVAL);
        let is_due = may_attempt && now - *at >= RETENTION && Some(position.revision) > self.oldest;
        is_due.then_some(position.revision)
    }
}

impl Compactor {
    pub(super) fn of(url: &StoreUrl) -> Result<Self, BadUrl> {
        let quotas = QuotaReader::of(url)?;
        Ok(Compactor { store: url.to_string(), quotas, history: History::default() })
    }

    /// See [`Store::compact_history`](crate::Store::compact_history). `key` is any one that the user may read.
    pub(super) async fn run(&mut self, members: &Members, key: &[u8]) -> Result<(), EtcdError> {
        let Compactor { store, quotas, history } = self;
        let Some(position) = read_at(members, key, 0).await? else { return Ok(()) };
        let latest = position.revision;
        history.add(Instant::now(), position);
        notice_compactions(members, key, history, latest).await?;
        let is_left = history.foreign_compaction_at.is_some_and(|at| at.elapsed() < DEFERRAL);
        let usage = if is_left { None } else { half_full_member(members, quotas).await? };
        let Some((used, quota)) = usage else {
            history.refusal = None;
            return Ok(());
        };
        if let Some(revision) = history.due_revision(Instant::now()) {
            history.attempted_at = Some(Instant::now());
            let store = store.as_str();
            match members.call(COMPACT, CompactionRequest { revision }).await {
                Ok(CompactionResponse {}) => {
                    (history.oldest, history.refusal) = (Some(revision), None);
                    tracing::info!(
                        event = "store_compacted",
                        store,
                        revision,
                        used_mib = used / MIB,
                        quota_mib = quota / MIB,
                        "etcd has used half of its quota, and no other program compacts it: its \
                         history older than five minutes was dropped"
                    );
                }
                // Another server was faster, which the next call notices.
                Err(EtcdError::Refused(why)) if why.contains(COMPACTED) => {}
                Err(EtcdError::Refused(why)) if history.refusal.is_none() => {
                    tracing::error!(
                        event = "compaction_refused",
                        store,
                        error = why,
                        used_mib = used / MIB,
                        quota_mib = quota / MIB,
                        "etcd has used half of its quota, and this user may not compact it. When it \
                         is full, all locks are lost: start its members with \
                         `--auto-compaction-mode=periodic --auto-compaction-retention=5m`"
                    );
                    history.refusal = Some(why);
                }
                Err(failure) => return Err(failure),
            }
        }
        history.refusal.clone().map_or(Ok(()), |why| Err(EtcdError::Refused(why)))
    }
}

/// Updates the oldest readable revision, by a binary search if it has changed. A watch from the first revision would report
/// it, but makes a member load its whole history.
async fn notice_compactions(
    members: &Members,
    key: &[u8],
    history: &mut History,
    latest: i64,
) -> Result<(), EtcdError> {
    let (mut low, mut high) = (history.oldest.unwrap_or(1), latest);
    if read_at(members, key, low).await?.is_none() {
        low += 1;
        while low < high {
            let middle = low + (high - low) / 2;
            match read_at(members, key, middle).await? {
                Some(_) => high = middle,
                None => low = middle + 1,
            }
        }
        // A compaction before the first call may be years old.
        history.foreign_compaction_at = history.oldest.map(|_| Instant::now());
    }
    history.oldest = Some(low);
    Ok(())
}

/// Reads a key at a revision, and returns the position of the cluster. `None`: that revision is compacted.
async fn read_at(
    members: &Members,
    key: &[u8],
    revision: i64,
) -> Result<Option<ResponseHeader>, EtcdError> {
    let range = RangeRequest { key: key.to_vec(), revision, ..RangeRequest::default() };
    match members.call::<_, RangeResponse>(RANGE, range).await {
        Err(EtcdError::Refused(why)) if why.contains(COMPACTED) => Ok(None),
        result => result.map(|found| found.header),
    }
}

/// The bytes in use and the quota of a member that has used half of it.
async fn half_full_member(
    members: &Members,
    quotas: &QuotaReader,
) -> Result<Option<(i64, i64)>, EtcdError> {
    for (member, status) in members.call_all::<_, StatusResponse>(STATUS, StatusRequest {}).await? {
        let (used, quota) = (status.db_size_in_use, quotas.quota(member, &status).await);
        if let Some(quota) = quota.filter(|quota| used >= quota / 2) {
            return Ok(Some((used, quota)));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_of_a_restored_cluster_are_young_again() {
        let (began, mut history) = (Instant::now(), History::default());
        let mut due_after = |minutes: u64, cluster, revision| {
            let now = began + Duration::from_secs(minutes * 60);
            let header = ResponseHeader { cluster_id: cluster, revision, raft_term: 1 };
            history.add(now, header);
            history.due_revision(now)
        };
        assert_eq!([due_after(0, 1, 10), due_after(4, 1, 20)], [None; 2]);
        assert_eq!([due_after(8, 1, 30), due_after(9, 1, 40)], [Some(10), Some(20)]);
        assert_eq!([due_after(10, 1, 35), due_after(15, 1, 50)], [None, Some(35)]);
        assert_eq!(due_after(16, 2, 60), None);
    }
}
