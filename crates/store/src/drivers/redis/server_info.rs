//! Whether a server is suitable with its settings, and what it guarantees.

use ::redis::cmd;

use super::connection::{RedisConnection, info_field, required_field, text_of};
use super::error::CommandError;
use super::nodes::Topology;
use crate::Survives;

/// The longest pause after a loss. No holder with a default TTL works for longer.
const RECENT_START_SECONDS: u64 = 40;

/// The oldest supported major version.
const MAJOR_MIN: u32 = 7;
/// Before this version, Redis 7.0 did not sync the old append-only file when it started a new one: a failure of the
/// machine could lose the last acknowledged writes.
const AOF_SYNC_FIXED_IN: [u32; 3] = [7, 0, 5];

/// The properties of a server that matter to this driver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ServerInfo {
    version: String,
    is_cluster: bool,
    /// `maxmemory-policy`
    eviction_policy: String,
    is_persistent: bool,
    /// `appendfsync`; `None` if the user may not read it.
    appendfsync: Option<String>,
    /// `no-appendfsync-on-rewrite`; `None` if the user may not read it.
    no_fsync_on_rewrite: Option<String>,
    replicas: u32,
    min_replicas: Option<u32>,
    uptime_seconds: u64,
}

impl ServerInfo {
    pub(super) async fn of(connection: &RedisConnection) -> Result<Self, CommandError> {
        let is_on = |name| info_field(&connection.info, name) == Some("1");
        let required_field = |name| required_field(&connection.info, name);
        Ok(ServerInfo {
            version: required_field("redis_version")?.into(),
            is_cluster: is_on("cluster_enabled"),
            eviction_policy: required_field("maxmemory_policy")?.into(),
            is_persistent: is_on("aof_enabled"),
            appendfsync: setting(connection, "appendfsync").await,
            no_fsync_on_rewrite: setting(connection, "no-appendfsync-on-rewrite").await,
            // An unreadable number counts as "has replicas", which weakens the guarantee.
            replicas: required_field("connected_slaves")?.parse().unwrap_or(u32::MAX),
            min_replicas: setting(connection, "min-replicas-to-write")
                .await
                .and_then(|required_field| required_field.parse().ok()),
            uptime_seconds: info_field(&connection.info, "uptime_in_seconds")
                .and_then(|seconds| seconds.parse().ok())
                .unwrap_or_default(),
        })
    }

    /// Why the server cannot be used, and how to fix it.
    pub(super) fn unsupported(&self, topology: &Topology) -> Option<String> {
        if self.numbers()[0] < MAJOR_MIN {
            let version = &self.version;
            return Some(format!("it is Redis {version}: version {MAJOR_MIN} or newer is needed"));
        }
        let policy = &self.eviction_policy;
        // The `volatile-…` policies evict only keys with an expiry, which this driver never sets.
        if policy != "noeviction" && !policy.starts_with("volatile-") {
            return Some(format!(
                "its `maxmemory-policy` is `{policy}`, which deletes locks when memory is full: \
                set `noeviction`"
            ));
        }
        let is_meant = matches!(topology, Topology::Cluster(_));
        (self.is_cluster && !is_meant)
            .then(|| "the server belongs to a cluster: add `cluster=1` to the URL".into())
    }

    /// Whether a restart may have lost all locks, whose holders may still work.
    pub(super) fn may_have_been_emptied(&self) -> bool {
        self.uptime_seconds < RECENT_START_SECONDS && self.durability_warning().is_some()
    }

    /// What acknowledged writes survive, and the settings that weaken that.
    pub(super) fn guarantees(&self, topology: &Topology) -> (Survives, Vec<String>) {
        let mut warnings: Vec<String> = self.durability_warning().into_iter().collect();
        let may_fail_over = !matches!(topology, Topology::Single(_)) || self.replicas > 0;
        if may_fail_over {
            warnings.push(
                "efficiency only: Redis replicates asynchronously, so a failover can lose granted \
                locks and grant them again"
                    .into(),
            );
        }
        if may_fail_over && self.min_replicas.unwrap_or_default() == 0 {
            warnings.push(
                "an isolated master continues to grant locks: set `min-replicas-to-write 1`".into(),
            );
        }
        let survives = if warnings.is_empty() { Survives::Restart } else { Survives::Nothing };
        (survives, warnings)
    }
}

impl ServerInfo {
    /// The numbers of the version, 0 for missing ones.
    fn numbers(&self) -> [u32; 3] {
        let mut numbers = self.version.split('.').map(|number| number.parse().unwrap_or_default());
        std::array::from_fn(|_| numbers.next().unwrap_or_default())
    }

    /// How acknowledged writes can be lost when the server or its machine fails.
    fn durability_warning(&self) -> Option<String> {
        let why = match (self.appendfsync.as_deref(), self.no_fsync_on_rewrite.as_deref()) {
            _ if !self.is_persistent => {
                "a restart loses all locks, because Redis is not persistent; set `appendonly yes` and \
                 `appendfsync always`"
                    .into()
            }
            (Some("always"), Some("no")) if self.numbers() >= AOF_SYNC_FIXED_IN => return None,
            (Some("always"), Some("no")) => format!(
                "Redis {} can lose acknowledged writes if the machine fails while the append-only \
                file is rewritten; upgrade to 7.0.5 or newer",
                self.version
            ),
            (Some("always"), Some(_)) => {
                "`no-appendfsync-on-rewrite yes` can lose up to 30 seconds of acknowledged writes \
                if the machine fails; set it to `no`"
                    .into()
            }
            (Some(appendfsync), _) if appendfsync != "always" => format!(
                "`appendfsync {appendfsync}` can lose acknowledged writes if the machine fails; \
                set `appendfsync always`"
            ),
            _ => "it is unknown whether `appendfsync` is `always` and `no-appendfsync-on-rewrite` \
                is `no`: allow the user `CONFIG GET`"
                .into(),
        };
        Some(format!("efficiency only: {why}"))
    }
}

/// A setting, if the user may read it.
async fn setting(connection: &RedisConnection, name: &str) -> Option<String> {
    let mut command = cmd("CONFIG");
    command.arg("GET").arg(name);
    let reply = connection.send_in_time(&command).await.ok()?;
    let value = match &reply {
        ::redis::Value::Map(pairs) => &pairs.first()?.1,
        ::redis::Value::Array(pair) => pair.get(1)?,
        _ => return None,
    };
    text_of(value).map(Into::into)
}

#[cfg(test)]
mod tests {
    use super::super::connection::Address;
    use super::*;

    fn single() -> Topology {
        Topology::Single(Address { host: "redis".into(), port: 6379 })
    }

    fn good() -> ServerInfo {
        ServerInfo {
            version: "7.0.15".into(),
            eviction_policy: "noeviction".into(),
            is_persistent: true,
            appendfsync: Some("always".into()),
            no_fsync_on_rewrite: Some("no".into()),
            ..ServerInfo::default()
        }
    }

    #[test]
    fn a_single_synced_server_survives_a_restart() {
        assert_eq!(good().unsupported(&single()), None);
        assert_eq!(good().guarantees(&single()), (Survives::Restart, Vec::new()));
    }

    #[test]
    fn settings_that_lose_writes_cause_a_warning() {
        let weak = [
            (single(), ServerInfo { is_persistent: false, ..good() }),
            (single(), ServerInfo { appendfsync: Some("everysec".into()), ..good() }),
            (single(), ServerInfo { appendfsync: None, ..good() }),
            (single(), ServerInfo { no_fsync_on_rewrite: Some("yes".into()), ..good() }),
            (single(), ServerInfo { no_fsync_on_rewrite: None, ..good() }),
            (single(), ServerInfo { version: "7.0.4".into(), ..good() }),
            (single(), ServerInfo { replicas: 1, ..good() }),
            (Topology::Cluster(Vec::new()), ServerInfo { is_cluster: true, ..good() }),
        ];
        for (topology, facts) in weak {
            let (survives, warnings) = facts.guarantees(&topology);
            assert_eq!(survives, Survives::Nothing, "{facts:?}");
            assert!(warnings[0].starts_with("efficiency only"), "{warnings:?}");
        }
    }

    #[test]
    fn eviction_old_versions_and_the_wrong_topology_are_unsupported() {
        let unsupported =
            |facts: ServerInfo, topology: Topology| facts.unsupported(&topology).unwrap();
        let evicting = ServerInfo { eviction_policy: "allkeys-lru".into(), ..good() };
        assert!(unsupported(evicting, single()).contains("noeviction"));
        let of_others = ServerInfo { eviction_policy: "volatile-lru".into(), ..good() };
        assert_eq!(of_others.unsupported(&single()), None);
        let old = ServerInfo { version: "6.2.1".into(), ..good() };
        assert!(unsupported(old, single()).contains("6.2.1"));
        let cluster = ServerInfo { is_cluster: true, ..good() };
        assert!(unsupported(cluster, single()).contains("cluster=1"));
    }
}
