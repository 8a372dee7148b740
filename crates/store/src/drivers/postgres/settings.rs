//! Checks the settings, the version and the standbys of a server.

use sqlx::postgres::PgConnection;
use sqlx::query_as;

use crate::capabilities::Survives;

/// The oldest tested version.
const VERSION_MIN: i32 = 120_000;
/// Clients that copy the log but never take over: PostgreSQL's own tools, and Barman by its default names.
const BACKUPS: [&str; 4] =
    ["pg_receivewal", "pg_basebackup", "barman_receive_wal", "barman_streaming_backup"];

#[derive(Clone, Debug, Default)]
pub(super) struct PgSettings {
    /// As one number: 150018 is 15.18.
    version: i32,
    fsync: String,
    full_page_writes: String,
    synchronous_standby_names: String,
    /// The names of standbys that can take over.
    standbys: Option<String>,
}

impl PgSettings {
    /// Subscribers of a logical slot are excluded: they copy rows, and cannot take over.
    pub(super) async fn read(connection: &mut PgConnection) -> Result<Self, sqlx::Error> {
        let (version, fsync, full_page_writes, synchronous_standby_names, standbys) = query_as(
            "SELECT current_setting('server_version_num')::int, current_setting('fsync'), \
             current_setting('full_page_writes'), current_setting('synchronous_standby_names'), \
             (SELECT string_agg(DISTINCT r.application_name, ', ') FROM pg_stat_replication r \
              LEFT JOIN pg_replication_slots s ON s.active_pid = r.pid \
              WHERE s.slot_type IS DISTINCT FROM 'logical' AND r.application_name <> ALL ($1))",
        )
        .bind(&BACKUPS[..])
        .fetch_one(connection)
        .await?;
        Ok(PgSettings { version, fsync, full_page_writes, synchronous_standby_names, standbys })
    }

    /// Why the server cannot be used.
    pub(super) fn unsupported(&self) -> Option<&'static str> {
        if self.version < VERSION_MIN {
            return Some("it is older than PostgreSQL 12: upgrade it");
        }
        (self.fsync == "off")
            .then_some("fsync is off, so a crash can lose acknowledged writes: set fsync = on")
    }

    fn is_synchronous(&self) -> bool {
        !self.synchronous_standby_names.is_empty()
    }

    pub(super) fn survives(&self) -> Survives {
        if self.is_synchronous() { Survives::Failover } else { Survives::Restart }
    }

    /// Why locks on this server are for efficiency only, if the URL has this number of hosts.
    pub(super) fn warnings(&self, hosts: usize, accepts_lost_writes: bool) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.full_page_writes == "off" {
            warnings.push(
                "full_page_writes is off, so a crash of the machine can damage rows: set \
                 full_page_writes = on"
                    .into(),
            );
        }
        if accepts_lost_writes && !self.is_synchronous() && (self.standbys.is_some() || hosts > 1) {
            let who = self.standbys.as_ref().map_or(String::new(), |names| format!(" ({names})"));
            warnings.push(format!(
                "its standbys{who} are asynchronous: one that takes over may lack the last writes, \
                and can grant their locks again; remove lost_writes=accept from the URL, or list the \
                 standbys that can take over in synchronous_standby_names"
            ));
        }
        if self.is_synchronous() && !super::warnings::is_detectable() {
            let why = "this program cannot notice a cancelled wait for a standby: build it without \
                the features of `tracing` that remove the level `warn`";
            warnings.push(why.into());
        }
        warnings.extend(self.known_fault());
        warnings
    }

    /// The defect of a version that loses acknowledged writes. `docs/design/store.md` names the sources.
    fn known_fault(&self) -> Option<String> {
        let (major, minor) = (self.version / 10_000, self.version % 10_000);
        let (crash_fixed, standby_fixed) = match major {
            12 => (i32::MAX, i32::MAX),
            13 => (19, 21),
            14 => (16, 18),
            15 => (11, 13),
            16 => (7, 9),
            17 => (3, 5),
            _ => (0, 0),
        };
        let what = if minor < crash_fixed {
            "can restore deleted rows after a crash of the machine"
        } else if self.is_synchronous() && minor < standby_fixed {
            "can acknowledge writes before its standby has them, for a moment after each start"
        } else {
            return None;
        };
        Some(format!("PostgreSQL {major}.{minor} {what}: upgrade to the newest minor release"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> PgSettings {
        PgSettings {
            version: 150_018,
            fsync: "on".into(),
            full_page_writes: "on".into(),
            ..PgSettings::default()
        }
    }

    #[test]
    fn asynchronous_standbys_cause_a_warning() {
        assert!(settings().warnings(1, true).is_empty());
        let followed = PgSettings { standbys: Some("replica_1".into()), ..settings() };
        assert!(
            followed.warnings(1, true)[0].contains("(replica_1)"),
            "{:?}",
            followed.warnings(1, true)
        );
        assert!(followed.warnings(2, false).is_empty());
        let synchronous = PgSettings { synchronous_standby_names: "*".into(), ..followed };
        assert!(synchronous.warnings(2, true).is_empty());
        assert_eq!(synchronous.survives(), Survives::Failover);
    }

    #[test]
    fn versions_that_lose_writes_cause_a_warning() {
        let of = |version, names: &str| {
            let names = names.into();
            !PgSettings { version, synchronous_standby_names: names, ..settings() }
                .warnings(1, true)
                .is_empty()
        };
        assert!(of(150_010, "") && of(150_010, "*") && of(120_022, ""));
        assert!(!of(150_012, "") && of(150_012, "*"));
        assert!(!of(150_013, "*") && !of(180_000, "*"));
    }
}
