//! Connects to a writable host.

use std::time::Duration;

use async_trait::async_trait;
use sqlx::error::DatabaseError;
use sqlx::mysql::{MySqlConnectOptions, MySqlConnection, MySqlSslMode};
use sqlx::{AssertSqlSafe, ConnectOptions, Executor, query_as};

use super::durability::PoolConnection;
use super::{losses, role, statements};
use crate::drivers::sql::{
    Connect, ConnectError, Host, HostSettings, Hosts, LowMarks, apply_settings, connect_for_guard,
};
use crate::encryption::Encryption;
use crate::url::StoreUrl;

const PORT: u16 = 3306;

/// What the statements rely on, whatever the server's defaults are: a commit starts no transaction and keeps the connection,
/// no statement is refused or cut short for its size, whole keys are sorted, and duplicates are detected at once.
///
/// Other SQL modes change the syntax, truncate values, or turn an empty value into NULL. The checks of dates stay, because
/// row locks write the user's columns.
const SESSION: &str = "SET SESSION autocommit = 1, completion_type = 'NO_CHAIN', \
    sql_safe_updates = 0, sql_big_selects = 1, sql_select_limit = 18446744073709551615, \
    max_sort_length = 4096, unique_checks = 1, \
    sql_mode = CONCAT_WS(',', 'STRICT_TRANS_TABLES,ERROR_FOR_DIVISION_BY_ZERO,NO_ENGINE_SUBSTITUTION', \
    IF(FIND_IN_SET('NO_ZERO_DATE', @@sql_mode), 'NO_ZERO_DATE', NULL), \
    IF(FIND_IN_SET('NO_ZERO_IN_DATE', @@sql_mode), 'NO_ZERO_IN_DATE', NULL))";

/// One server, which must be writable.
pub(super) struct MySqlHost(MySqlConnectOptions);

/// The hosts of the URL.
pub(super) type MySqlHosts = Hosts<MySqlHost>;

/// Connects to a writable host of a URL, without the driver's settings and time limit.
pub async fn connect_to_mysql(url: &StoreUrl) -> sqlx::Result<MySqlConnection> {
    connect_for_guard::<MySqlHost>(url).await
}

#[async_trait]
impl Host for MySqlHost {
    type Connection = MySqlConnection;

    fn new(_: &StoreUrl, settings: &HostSettings<'_>) -> Self {
        let mode = match settings.encryption {
            Encryption::Verified | Encryption::VerifiedAuthority => MySqlSslMode::VerifyIdentity,
            Encryption::Required => MySqlSslMode::Required,
            Encryption::Preferred => MySqlSslMode::Preferred,
            Encryption::Disabled => MySqlSslMode::Disabled,
        };
        let options = MySqlConnectOptions::new().port(settings.port.unwrap_or(PORT)).ssl_mode(mode);
        MySqlHost(apply_settings!(options, settings, ssl_ca_from_pem))
    }

    async fn log_in(&self) -> Result<MySqlConnection, sqlx::Error> {
        self.0.connect().await
    }

    async fn check_role(&self, connection: &mut MySqlConnection) -> Result<(), ConnectError> {
        if role::is_writable(&role::role_of(connection).await?) {
            return Ok(());
        }
        let (host, port) = (self.0.get_host(), self.0.get_port());
        let why = format!("{host}:{port} is read-only: the URL must name the primary");
        Err(ConnectError::Unsuitable(why))
    }

    /// READ COMMITTED: conditions are compared with committed data, not with a snapshot from the start of the
    /// transaction. The time limit for locks is shorter than that for responses, so that a write that waits for a lock
    /// certainly fails.
    async fn connect(&self, timeout: Duration) -> Result<MySqlConnection, ConnectError> {
        let mut connection = self.log_in().await?;
        connection.execute("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED").await?;
        let lock_wait = (timeout / 4).as_secs().max(1);
        let settings = format!("{SESSION}, innodb_lock_wait_timeout = {lock_wait}");
        connection.execute(AssertSqlSafe(settings)).await?;
        if is_galera(&mut connection).await? {
            // Reads and the conditions of updates wait for writes that were committed on other nodes.
            connection.execute("SET SESSION wsrep_sync_wait = 3").await?;
        }
        self.check_role(&mut connection).await?;
        Ok(connection)
    }

    fn is_not_primary(error: &sqlx::Error) -> bool {
        role::is_read_only_error(error)
    }
}

async fn is_galera(connection: &mut MySqlConnection) -> Result<bool, sqlx::Error> {
    let wsrep: Option<(String, String)> =
        query_as("SHOW VARIABLES LIKE 'wsrep_on'").fetch_optional(connection).await?;
    Ok(wsrep.is_some_and(|(_, value)| value == "ON"))
}

/// Creates the pooled connections. Each looks for a [loss](losses) of writes.
pub(super) struct MySqlConnector {
    pub(super) hosts: MySqlHosts,
    pub(super) low_marks: LowMarks,
}

#[async_trait]
impl Connect for MySqlConnector {
    type Connection = PoolConnection;

    async fn connect(&self) -> Result<PoolConnection, ConnectError> {
        let mut connection = self.hosts.connect().await?;
        let is_galera = is_galera(&mut connection).await?;
        if is_galera {
            losses::read_marks(&mut connection, &self.low_marks).await?;
        } else {
            losses::notice(&mut connection, &self.low_marks).await??;
        }
        Ok(PoolConnection::new(connection, is_galera))
    }

    fn target(&self) -> Option<(u64, u64)> {
        Some(self.low_marks.target())
    }

    fn is_not_primary(error: &sqlx::Error) -> bool {
        statements::is_missing_key(error) || role::is_read_only_error(error)
    }

    /// `innodb_lock_wait_timeout`. The procedures roll back after any error.
    fn is_wait_timeout(error: &dyn DatabaseError) -> bool {
        statements::error_number(error) == 1205
    }
}
