//! Opens a database: checks the server and the version of the tables, and creates them if necessary.

use sqlx::mysql::MySqlConnection;
use sqlx::{Connection, Executor, query, query_scalar};
use tokio::time::timeout;

use super::connector::{MySqlConnector, MySqlHosts};
use super::durability::DurableCounters;
use super::settings::MySqlSettings;
use super::{MySql, batches, losses, statements};
use crate::drivers::options::accepts_lost_writes;
use crate::drivers::sql::{
    self, Connect, ConnectError, LowMarks, Pool, SqlOptions, Tables, VERSION,
};
use crate::error::OpenError;
use crate::url::StoreUrl;

pub(super) async fn open(url: &StoreUrl) -> Result<MySql, OpenError> {
    let options = SqlOptions::of(url, MySql::PARTITIONS)?;
    let accepts_lost_writes = accepts_lost_writes(url)?;
    let hosts = MySqlHosts::of(url, options.timeout)?;
    let mut connection = hosts.connect().await.map_err(|error| open_error(url, error))?;
    let prepared = timeout(options.timeout, async {
        let settings = MySqlSettings::read(&mut connection).await;
        let settings = settings.map_err(|error| failed(url, &error))?;
        if let Some(why) = settings.unsupported(accepts_lost_writes) {
            return Err(sql::unfit(url, why));
        }
        let id = prepare(url, &mut connection, options.timeout.as_secs()).await?;
        let has_batches = batches::prepare(&mut connection).await;
        let has_batches = has_batches.map_err(|error| failed(url, &error))?;
        // The connection is not needed any more, so errors do not matter.
        let _ = connection.close().await;
        Ok::<_, OpenError>((settings, id, has_batches))
    });
    let late = |_| OpenError::Unavailable {
        url: url.to_string(),
        why: format!("no answer within {:?}", options.timeout),
    };
    let (settings, id, has_batches) = prepared.await.map_err(late)??;
    let warnings = settings.warnings(url.hosts.len(), accepts_lost_writes);
    let has_binary_log = settings.has_binary_log();
    let low_marks = LowMarks::default();
    let connector = MySqlConnector { hosts, low_marks: low_marks.clone() };
    let pool = Pool::new(connector, options.connections_max, options.timeout);
    let durable = DurableCounters::new(MySql::PARTITIONS + 1);
    Ok(MySql {
        id,
        options,
        pool,
        low_marks,
        accepts_lost_writes,
        durable,
        has_batches,
        has_binary_log,
        warnings,
    })
}

pub(super) fn open_error(url: &StoreUrl, error: ConnectError) -> OpenError {
    match error {
        ConnectError::Client(error) => failed(url, &error),
        ConnectError::Unsuitable(why) => sql::unfit(url, why),
        ConnectError::Timeout(why) => OpenError::Unavailable { url: url.to_string(), why },
    }
}

fn failed(url: &StoreUrl, error: &sqlx::Error) -> OpenError {
    let number = error.as_database_error().map_or(0, statements::error_number);
    let (url, why) = (url.to_string(), sql::error_message(error));
    if is_unsupported_login(&why) {
        // The client library adds a place in its source code.
        let why = why.split(" (sqlx").next().unwrap_or_default();
        let why =
            format!("{why}: create the user with mysql_native_password or caching_sha2_password");
        return OpenError::Unfit { url, why };
    }
    match number {
        1044 | 1045 | 1698 => OpenError::Credentials { url, why },
        // Missing database, missing permission, unknown syntax, or other objects with our names.
        1049 | 1054 | 1064 | 1142 | 1146 | 1227 | 1370 => OpenError::Unfit { url, why },
        _ => OpenError::Unavailable { url, why },
    }
}

/// Creates the tables if there are none, and returns their id. Each table is committed separately, so the one with
/// the version comes last, and a named lock serialises concurrent calls.
async fn prepare(
    url: &StoreUrl,
    connection: &mut MySqlConnection,
    timeout_seconds: u64,
) -> Result<String, OpenError> {
    let failed = |error| failed(url, &error);
    let found = version(connection).await.map_err(failed)?;
    sql::check_version(url, found.as_deref())?;
    if found.is_none() {
        let id = sql::new_id().map_err(|error| OpenError::Unavailable {
            url: url.to_string(),
            why: error.to_string(),
        })?;
        create(connection, &id, timeout_seconds).await.map_err(failed)?;
        if has_table(connection, "tenure_engines").await.map_err(failed)? {
            sql::warn_beside_row_locks(url);
        }
        let found = version(connection).await.map_err(failed)?;
        sql::check_version(url, found.as_deref())?;
    }
    let foreign_tables: i64 = query_scalar(
        "SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = DATABASE() \
         AND table_name LIKE 'tenure\\_%' AND engine <> 'InnoDB'",
    )
    .fetch_one(&mut *connection)
    .await
    .map_err(failed)?;
    if foreign_tables > 0 {
        return Err(sql::unfit(url, "its tables do not use InnoDB: ALTER TABLE … ENGINE=InnoDB"));
    }
    create_missing_procedures(url, connection).await?;
    let id: Vec<u8> = query_scalar("SELECT value FROM tenure_meta WHERE name = 'id'")
        .fetch_one(connection)
        .await
        .map_err(failed)?;
    Ok(String::from_utf8_lossy(&id).into_owned())
}

/// A dump has no procedures by default. Those that exist need no permission to create them.
async fn create_missing_procedures(
    url: &StoreUrl,
    connection: &mut MySqlConnection,
) -> Result<(), OpenError> {
    let existing: Vec<Vec<u8>> = query_scalar(
        "SELECT CAST(routine_name AS BINARY) FROM information_schema.routines \
         WHERE routine_schema = DATABASE() AND routine_name LIKE 'tenure%'",
    )
    .fetch_all(&mut *connection)
    .await
    .map_err(|error| failed(url, &error))?;
    for (name, create) in statements::PROCEDURES {
        if existing.iter().any(|it| it == name.as_bytes()) {
            continue;
        }
        connection.execute(create).await.map_err(|error| match failed(url, &error) {
            OpenError::Credentials { why, .. } => sql::unfit(
                url,
                format!("it lacks the procedure {name}: grant CREATE ROUTINE and EXECUTE ({why})"),
            ),
            other => other,
        })?;
    }
    Ok(())
}

/// Whether the server requires a login method that the client library does not have.
fn is_unsupported_login(why: &str) -> bool {
    why.contains("unknown authentication plugin")
}

async fn has_table(connection: &mut MySqlConnection, name: &str) -> Result<bool, sqlx::Error> {
    let count: i64 = query_scalar(
        "SELECT COUNT(*) FROM information_schema.tables \
         WHERE table_schema = DATABASE() AND table_name = ?",
    )
    .bind(name)
    .fetch_one(connection)
    .await?;
    Ok(count > 0)
}

async fn version(connection: &mut MySqlConnection) -> Result<Option<String>, sqlx::Error> {
    if !has_table(connection, "tenure_meta").await? {
        return Ok(None);
    }
    let version: Option<Vec<u8>> =
        query_scalar("SELECT value FROM tenure_meta WHERE name = 'version'")
            .fetch_optional(connection)
            .await?;
    Ok(version.map(|version| String::from_utf8_lossy(&version).into_owned()))
}

/// If this fails, closing the connection releases the lock. Galera clusters have no named locks. Then concurrent
/// calls are safe because each statement can be repeated, and the first version and id win.
async fn create(
    connection: &mut MySqlConnection,
    id: &str,
    timeout_seconds: u64,
) -> Result<(), sqlx::Error> {
    // A name has at most 64 characters.
    let database: Vec<u8> =
        query_scalar("SELECT CAST(DATABASE() AS BINARY)").fetch_one(&mut *connection).await?;
    let name = format!("tenure.{}", losses::hash(&database));
    let taken: Result<Option<i64>, _> = query_scalar("SELECT CAST(GET_LOCK(?, ?) AS SIGNED)")
        .bind(&name)
        .bind(timeout_seconds)
        .fetch_one(&mut *connection)
        .await;
    let is_locked = is_locked(taken)?;
    for statement in statements::CREATE {
        connection.execute(statement).await?;
    }
    query("INSERT IGNORE INTO tenure_meta VALUES ('version', ?), ('id', ?)")
        .bind(VERSION.as_bytes())
        .bind(id.as_bytes())
        .execute(&mut *connection)
        .await?;
    losses::record_server(connection).await?;
    if is_locked {
        query("DO RELEASE_LOCK(?)").bind(&name).execute(connection).await?;
    }
    Ok(())
}

/// Whether the named lock is held. Servers without named locks return an error.
fn is_locked(taken: Result<Option<i64>, sqlx::Error>) -> Result<bool, sqlx::Error> {
    match taken {
        Ok(Some(1)) => Ok(true),
        Ok(_) => Err(sqlx::Error::Configuration(
            "another process has been creating Tenure's tables for too long: try again, \
             or stop that process if it hangs"
                .into(),
        )),
        Err(sqlx::Error::Database(_)) => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_locks_are_optional() {
        assert!(is_locked(Ok(Some(1))).unwrap());
        assert!(is_locked(Ok(Some(0))).is_err(), "another process is creating the tables");
        assert!(is_locked(Err(sqlx::Error::PoolClosed)).is_err());
        let open_error = sqlx::Error::Database(Box::new(Prohibited));
        assert!(!is_locked(Err(open_error)).unwrap());
    }

    /// The error of Percona XtraDB Cluster with `pxc_strict_mode=ENFORCING`.
    #[derive(Debug, thiserror::Error)]
    #[error("Percona-XtraDB-Cluster prohibits use of GET_LOCK with pxc_strict_mode = ENFORCING")]
    struct Prohibited;

    impl sqlx::error::DatabaseError for Prohibited {
        fn message(&self) -> &str {
            "Percona-XtraDB-Cluster prohibits use of GET_LOCK with pxc_strict_mode = ENFORCING"
        }

        fn kind(&self) -> sqlx::error::ErrorKind {
            sqlx::error::ErrorKind::Other
        }

        fn as_error(&self) -> &(dyn std::error::Error + Send + Sync + 'static) {
            self
        }

        fn as_error_mut(&mut self) -> &mut (dyn std::error::Error + Send + Sync + 'static) {
            self
        }

        fn into_error(self: Box<Self>) -> Box<dyn std::error::Error + Send + Sync + 'static> {
            self
        }
    }
}
