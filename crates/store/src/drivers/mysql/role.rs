//! Whether a server is the primary. A planned switchover makes the old primary read-only but keeps its connections
//! open, so each statement checks the role.

/// An SQL expression that identifies the server.
macro_rules! server {
    () => {
        "CAST(CONCAT_WS(':', @@hostname, @@port, @@server_id) AS BINARY)"
    };
}

/// The role as an SQL expression. It is text, because `read_only` is a number on some servers and a word on others.
/// Aurora marks its readers with `innodb_read_only`. A further word says that a proxy has moved the connection away from the server
/// to which `losses.rs` has bound it.
macro_rules! role {
    () => {
        concat!(
            "CAST(CONCAT_WS(' ', @@global.read_only, @@global.innodb_read_only, IF(@tenure_server <> ",
            $crate::drivers::mysql::role::server!(),
            ", 'moved', NULL)) AS CHAR)"
        )
    };
}

/// An SQL condition that holds if the server accepts writes.
macro_rules! is_primary {
    () => {
        concat!(role!(), " IN ('0 0', 'OFF 0', '0 OFF', 'OFF OFF')")
    };
}
pub(super) use {is_primary, role, server};

use sqlx::mysql::MySqlConnection;
use sqlx::query_scalar;

use super::statements;

pub(super) async fn role_of(connection: &mut MySqlConnection) -> Result<String, sqlx::Error> {
    query_scalar(concat!("SELECT ", role!())).fetch_one(connection).await
}

/// The server was the primary when the connection was opened.
#[derive(Debug, thiserror::Error)]
#[error(
    "the server has become read-only: another server is the primary now, and the URL must list \
     it"
)]
pub(super) struct ReadOnlyServer;

/// Whether a server with this role accepts writes.
pub(super) fn is_writable(role: &str) -> bool {
    !role.is_empty() && role.split(' ').all(|word| matches!(word, "0" | "OFF"))
}

/// The result of a statement that also read the role, if the server was the primary then.
pub(super) fn if_primary<T>(role: &str, read: T) -> Result<T, sqlx::Error> {
    if is_writable(role) {
        Ok(read)
    } else {
        Err(sqlx::Error::Configuration(ReadOnlyServer.into()))
    }
}

/// Whether the server rejects writes.
pub(super) fn is_read_only_error(error: &sqlx::Error) -> bool {
    match error {
        sqlx::Error::Configuration(error) => error.is::<ReadOnlyServer>(),
        // Read-only option, read-only transaction, read-only mode.
        sqlx::Error::Database(error) => {
            matches!(statements::error_number(&**error), 1290 | 1792 | 1836)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_writable_server_is_the_primary() {
        assert!(["0 0", "OFF 0", "OFF OFF"].into_iter().all(is_writable));
        // MariaDB 12 has further values.
        let others = ["1 0", "ON 0", "NO_LOCK 0", "NO_LOCK_NO_ADMIN 0", "0 1", "OFF ON", ""];
        assert!(!others.into_iter().any(is_writable));
    }
}
