//! Checks the settings and the version of a server. They are read as text: some settings are numbers in one version
//! and words in another, or missing.

use std::collections::HashMap;

use sqlx::mysql::MySqlConnection;
use sqlx::query_as;

use crate::limits::VALUE_BYTES_MAX;

/// The largest value, with space for the key and the protocol.
const PACKET_BYTES_MIN: usize = VALUE_BYTES_MAX + 64 * 1024;

pub(super) struct MySqlSettings(HashMap<String, String>);

impl MySqlSettings {
    pub(super) async fn read(connection: &mut MySqlConnection) -> Result<Self, sqlx::Error> {
        let settings: Vec<(String, String)> = query_as(
            "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('binlog_format', 'innodb_flush_log_at_trx_commit', \
             'innodb_flush_method', 'log_bin', 'max_allowed_packet', 'rpl_semi_sync_master_enabled', \
             'rpl_semi_sync_source_enabled', 'sync_binlog', 'version', 'wsrep_on')",
        )
        .fetch_all(connection)
        .await?;
        Ok(MySqlSettings(settings.into_iter().collect()))
    }

    pub(super) fn has_binary_log(&self) -> bool {
        !matches!(self.get("log_bin"), "" | "0" | "OFF")
    }

    fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    /// Why the server cannot be used: it could lose acknowledged writes, or the driver would not work.
    pub(super) fn unsupported(&self, accepts_lost_writes: bool) -> Option<String> {
        let takes_back = "a crash can lose acknowledged writes: set";
        let (flush, sync) = (self.get("innodb_flush_log_at_trx_commit"), self.get("sync_binlog"));
        let is_logged = self.has_binary_log();
        let packet = self.get("max_allowed_packet");
        let why = if flush != "1" {
            format!("innodb_flush_log_at_trx_commit is {flush}, so {takes_back} it to 1")
        } else if self.get("innodb_flush_method").eq_ignore_ascii_case("nosync") {
            format!("innodb_flush_method is nosync, so {takes_back} it to O_DIRECT")
        } else if is_logged && sync != "1" {
            format!("sync_binlog is {sync} with a binary log, so {takes_back} it to 1")
        } else if is_logged && self.get("binlog_format") == "STATEMENT" {
            "binlog_format is STATEMENT, which excludes READ COMMITTED: set it to ROW".into()
        } else if packet.parse::<usize>().is_ok_and(|bytes| bytes < PACKET_BYTES_MIN) {
            format!("max_allowed_packet is {packet}: set it to {PACKET_BYTES_MIN} or more")
        } else if self.get("wsrep_on") == "ON" && !accepts_lost_writes {
            "wsrep_on is ON, and Galera can lose acknowledged writes without a sign, so that two clients hold \
             one lock: use a server with replicas, or add lost_writes=accept to the URL"
                .into()
        } else {
            return None;
        };
        Some(why)
    }

    /// Why locks on this server are for efficiency only, if the URL has this number of hosts.
    pub(super) fn warnings(&self, hosts: usize, accepts_lost_writes: bool) -> Vec<String> {
        let replication = if self.get("wsrep_on") == "ON" {
            Some(
                "a Galera cluster can lose acknowledged writes when nodes crash or are \
                partitioned, so that two clients hold the same lock",
            )
        } else if hosts > 1 {
            Some(
                "the first writable host counts as the primary: set read_only on replicas; a \
                replica that takes over may lack the last writes, and can grant their locks again",
            )
        } else if self.get("rpl_semi_sync_master_enabled") == "ON"
            || self.get("rpl_semi_sync_source_enabled") == "ON"
        {
            Some(
                "semi-synchronous replication acknowledges writes without a replica after its \
                timeout: a replica that takes over may lack them, and can grant their locks again",
            )
        } else {
            None
        };
        let replication = replication.filter(|_| accepts_lost_writes).map(str::to_owned);
        replication.into_iter().chain(known_fault(self.get("version"))).collect()
    }
}

/// The defect of a version that loses acknowledged writes. `docs/design/store.md` names the sources.
fn known_fault(version: &str) -> Option<String> {
    let mut numbers = version.split(|c: char| !c.is_ascii_digit()).map(str::parse::<u32>);
    let (Some(Ok(major)), Some(Ok(minor)), Some(Ok(patch))) =
        (numbers.next(), numbers.next(), numbers.next())
    else {
        return None;
    };
    if version.contains("MariaDB") {
        let fixed_in = match (major, minor) {
            (10, 5) => 23,
            (10, 6) => 16,
            (10, 7..=9) => u32::MAX,
            (10, 10) => 7,
            (10, 11) => 6,
            (11, 0) => 4,
            (11, 1) => 3,
            (11, 2) => 2,
            (11, 3) => 1,
            _ => 0,
        };
        return (patch < fixed_in).then(|| {
            format!(
                "MariaDB {major}.{minor}.{patch} can lose acknowledged writes in a power failure: \
                upgrade to 10.11.6, 11.4 or newer"
            )
        });
    }
    ((major, minor, patch) == (8, 0, 29)).then(|| {
        "MySQL 8.0.29 can damage tables when it recovers from a crash, and was withdrawn: upgrade \
        it"
        .into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The variables of a server with safe settings, some of them replaced.
    fn settings(others: &[(&str, &str)]) -> MySqlSettings {
        let good = [
            ("binlog_format", "MIXED"),
            ("innodb_flush_log_at_trx_commit", "1"),
            ("innodb_flush_method", "O_DIRECT"),
            ("log_bin", "ON"),
            ("max_allowed_packet", "16777216"),
            ("sync_binlog", "1"),
            ("version", "10.11.19-MariaDB-0+deb12u1-log"),
            ("wsrep_on", "OFF"),
        ];
        let all = good.iter().chain(others);
        MySqlSettings(all.map(|(name, value)| ((*name).into(), (*value).into())).collect())
    }

    #[test]
    fn settings_that_lose_writes_are_unsupported() {
        assert_eq!(settings(&[]).unsupported(false), None);
        assert_eq!(settings(&[("log_bin", "OFF"), ("sync_binlog", "0")]).unsupported(false), None);
        for setting in [
            ("innodb_flush_log_at_trx_commit", "2"),
            ("innodb_flush_method", "nosync"),
            ("sync_binlog", "0"),
            ("binlog_format", "STATEMENT"),
            ("max_allowed_packet", "1048576"),
        ] {
            let why = settings(&[setting]).unsupported(false).unwrap();
            assert!(why.contains(setting.0), "{why}");
        }
    }

    #[test]
    fn galera_and_versions_that_lose_writes_cause_a_warning() {
        assert!(settings(&[]).warnings(1, true).is_empty());
        assert!(settings(&[]).warnings(2, true)[0].contains("read_only"));
        assert!(settings(&[]).warnings(2, false).is_empty());
        let galera = settings(&[("wsrep_on", "ON")]);
        assert!(galera.unsupported(false).unwrap().contains("lost_writes=accept"));
        assert_eq!(galera.unsupported(true), None);
        assert!(galera.warnings(3, true)[0].contains("Galera"));
        for (version, is_known) in [
            ("10.11.5-MariaDB-log", true),
            ("10.11.6-MariaDB", false),
            ("11.2.1-MariaDB", true),
            ("11.4.2-MariaDB-ubu2404", false),
            ("12.0.2-MariaDB", false),
            ("8.0.29-21", true),
            ("8.0.30", false),
            ("8.4.3", false),
        ] {
            let warnings = settings(&[("version", version)]).warnings(1, true);
            assert_eq!(!warnings.is_empty(), is_known, "{version}: {warnings:?}");
        }
    }
}
