//! Checks of the members: versions that lose writes, disk space, and alarms.

use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::EtcdInner;
use super::error::EtcdError;
use super::protocol::{STATUS, StatusRequest, StatusResponse};
use super::quota::{MIB, assumed_quota};
use crate::drivers::version::Version;

/// The oldest version with progress notifications for watches and current reads.
const VERSION_MIN: Version = Version(3, 4, 0);
/// Versions older than those that etcd recommends for production (README.md of its change logs). According to the
/// change logs, a single member before 3.4.21 and 3.5.5 acknowledges writes that are not on its disk; members of
/// 3.5.0 to 3.5.2 can lack committed transactions after a crash; and before 3.5.6, a member that stops while it is
/// defragmented can get other revisions than the rest.
const LOSE_WRITES: [Range<Version>; 2] =
    [Version(3, 4, 0)..Version(3, 4, 22), Version(3, 5, 0)..Version(3, 5, 6)];
/// Interval between checks. Without compaction, 2 MB a second fill the default quota in 20 minutes.
const STATUS_INTERVAL: Duration = Duration::from_secs(600);

/// Why a cluster with a member of this version cannot be used.
pub(super) fn unsupported(version: &str) -> Option<String> {
    let Version(major, minor, _) = VERSION_MIN;
    let fits = Version::read(version).is_some_and(|version| version >= VERSION_MIN);
    (!fits).then(|| format!("it is etcd {version}: {major}.{minor} or newer is needed"))
}

/// The warning for a cluster with a member of this version.
pub(super) fn version_warning(version: &str) -> Option<String> {
    Version::read(version).filter(|version| version.is_in(&LOSE_WRITES)).map(|_| {
        format!(
            "etcd {version} can lose acknowledged writes when a member is killed, so that two \
            clients hold the same lock: upgrade all members to 3.4.22, 3.5.6 or newer"
        )
    })
}

/// What an operator must do soon, or all locks are lost.
fn operator_warnings(status: &StatusResponse) -> Vec<String> {
    let alarms = status.errors.iter().filter_map(|error| {
        if error.contains("NOSPACE") {
            return Some(
                "the alarm NOSPACE is active, so etcd refuses all writes: compact its history, \
                defragment its members and disarm the alarm"
                    .to_owned(),
            );
        }
        error.contains("alarm").then(|| {
            format!("an alarm of etcd is active: {} (see: etcdctl alarm list)", error.trim())
        })
    });
    alarms.chain(space_warning(status)).collect()
}

/// Warns of a member that has filled well beyond the half at which servers compact, or whose file is close to the quota.
fn space_warning(status: &StatusResponse) -> Option<String> {
    let (size, used) = (status.db_size, status.db_size_in_use);
    let (quota, is_known) = match status.db_size_quota {
        0 => (assumed_quota(size)?, false),
        quota => (quota, true),
    };
    if used < quota / 4 * 3 && size < quota / 10 * 9 {
        return None;
    }
    let unless = if is_known { "" } else { " (unless `--quota-backend-bytes` is set)" };
    Some(format!(
        "the database file has {} MiB, of which {} MiB are in use; at {} MiB{unless} etcd refuses \
        all writes, and all locks are lost. Raise that quota, or start its members with \
        `--auto-compaction-mode=periodic --auto-compaction-retention=5m` and defragment them one \
        after the other",
        size / MIB,
        used / MIB,
        quota / MIB
    ))
}

impl EtcdInner {
    /// The status of each member that answers, with its index.
    pub(super) async fn statuses(&self) -> Result<Vec<(usize, StatusResponse)>, EtcdError> {
        self.members.call_all(STATUS, StatusRequest {}).await
    }
}

/// Logs warnings, each once, even if several members report it.
pub(super) fn log_warnings(store: &str, statuses: &[(usize, StatusResponse)]) {
    let mut warnings: Vec<String> =
        statuses.iter().flat_map(|(_, status)| operator_warnings(status)).collect();
    warnings.sort_unstable();
    warnings.dedup();
    for warning in warnings {
        tracing::warn!(event = "store_warning", store, warning);
    }
}

/// Checks the members regularly for as long as the store exists.
pub(super) fn monitor(store: String, inner: &Arc<EtcdInner>) {
    let inner: Weak<EtcdInner> = Arc::downgrade(inner);
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(STATUS_INTERVAL).await;
            let Some(inner) = inner.upgrade() else { return };
            // Requests notice members that do not answer.
            let statuses = inner.statuses().await.unwrap_or_default();
            log_warnings(&store, &statuses);
            // Members may have been replaced since the store was opened.
            let mut weak: Vec<String> = statuses
                .iter()
                .filter_map(|(_, status)| version_warning(&status.version))
                .collect();
            weak.retain(|warning| !inner.warnings.contains(warning));
            weak.dedup();
            for warning in weak {
                tracing::warn!(event = "store_warning", store, warning);
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_before_3_4_are_unsupported() {
        for good in ["3.4.0", "3.4.23", "3.5.0", "3.10.0-rc.1", "4.0.0"] {
            assert_eq!(unsupported(good), None);
        }
        for bad in ["3.3.27", "2.3.8", "new", "3.4"] {
            assert!(unsupported(bad).unwrap().contains(bad));
        }
    }

    #[test]
    fn versions_that_lose_writes_cause_a_warning() {
        for bad in ["3.4.0", "3.4.21", "3.5.0", "3.5.2", "3.5.5", "3.5.0-rc.1"] {
            assert!(version_warning(bad).unwrap().contains(bad));
        }
        for good in ["3.4.22", "3.4.23", "3.5.6", "3.5.30", "3.6.0", "3.6.0-rc.1", "4.0.0"] {
            assert_eq!(version_warning(good), None);
        }
    }

    #[test]
    fn a_database_that_is_nearly_full_causes_a_warning() {
        let status = |size: i64, used: i64, quota: i64| StatusResponse {
            db_size: size * MIB,
            db_size_in_use: used * MIB,
            db_size_quota: quota * MIB,
            ..StatusResponse::default()
        };
        for calm in
            [(0, 0, 0), (1_600, 1_500, 0), (2_100, 2_000, 0), (9_000, 9_000, 0), (75, 74, 100)]
        {
            assert_eq!(operator_warnings(&status(calm.0, calm.1, calm.2)), [""; 0], "{calm:?}");
        }
        for full in
            [(1_600, 1_536, 0), (1_900, 10, 0), (7_000, 6_200, 0), (76, 75, 100), (95, 1, 100)]
        {
            let told = operator_warnings(&status(full.0, full.1, full.2));
            assert!(told.len() == 1 && told[0].contains("auto-compaction"), "{full:?}: {told:?}");
        }
    }

    #[test]
    fn alarms_cause_warnings_and_elections_do_not() {
        let errors =
            ["etcdserver: no leader", "memberID:1 alarm:NOSPACE ", "memberID:1 alarm:CORRUPT "];
        let errors = errors.map(str::to_owned).to_vec();
        let told = operator_warnings(&StatusResponse { errors, ..StatusResponse::default() });
        assert_eq!(told.len(), 2);
        assert!(told[0].contains("disarm") && told[1].contains("CORRUPT"), "{told:?}");
    }
}
