//! Opens a database: checks the server and the version of the tables, and creates them if necessary.

use std::sync::Arc;

use sqlx::postgres::PgConnection;
use sqlx::{Connection, Executor, query, query_scalar, raw_sql};
use tokio::time::timeout;

use super::connector::{PgConnector, PgHosts};
use super::layout::{self, REFERENCES_VERSION, TablesOption};
use super::notifications::{NotificationListener, Notifier};
use super::pooler::SHARED_SESSION;
use super::settings::PgSettings;
use super::standby::Confirmations;
use super::{Postgres, losses, statements};
use crate::drivers::options::accepts_lost_writes;
use crate::drivers::sql::{self, Connect, ConnectError, LowMarks, Pool, SqlOptions, Tables};
use crate::error::OpenError;
use crate::url::StoreUrl;

/// The advisory lock that is held while the tables are created. Any number that no other program uses.
const SETUP_LOCK: i64 = 0x7465_6e75_7265;

pub(super) async fn open(url: &StoreUrl) -> Result<Postgres, OpenError> {
    let options = SqlOptions::of(url, Postgres::PARTITIONS)?;
    let tables = TablesOption::of(url)?;
    let accepts_lost_writes = accepts_lost_writes(url)?;
    let hosts = PgHosts::of(url, options.timeout)?;
    let mut connection = hosts.connect().await.map_err(|error| open_error(url, error))?;
    let prepared = timeout(options.timeout, async {
        let settings = PgSettings::read(&mut connection).await;
        let settings = settings.map_err(|error| failed(url, error))?;
        if let Some(why) = settings.unsupported() {
            return Err(sql::unfit(url, why));
        }
        let id = prepare(url, &mut connection, tables).await?;
        // The connection is not needed any more, so errors do not matter.
        let _ = connection.close().await;
        Ok::<_, OpenError>((
            settings.survives(),
            settings.warnings(url.hosts.len(), accepts_lost_writes),
            id,
        ))
    });
    let late = |_| OpenError::Unavailable {
        url: url.to_string(),
        why: format!("no answer within {:?}", options.timeout),
    };
    let (survives, warnings, id) = prepared.await.map_err(late)??;
    let low_marks = LowMarks::default();
    let connector = PgConnector { hosts: hosts.clone(), low_marks: low_marks.clone() };
    let pool = Pool::new(connector, options.connections_max, options.timeout);
    let notifier_pool = Pool::new(hosts.clone(), 1, options.timeout);
    let hosts = Arc::new(hosts);
    let (notifier, notifications) = (Notifier::default(), NotificationListener::default());
    Ok(Postgres {
        id,
        options,
        tables,
        pool,
        low_marks,
        accepts_lost_writes,
        confirmations: Confirmations::new(Postgres::PARTITIONS),
        notifier_pool,
        hosts,
        notifier,
        notifications,
        survives,
        warnings,
    })
}

pub(super) fn open_error(url: &StoreUrl, error: ConnectError) -> OpenError {
    match error {
        ConnectError::Client(error) => failed(url, error),
        ConnectError::Unsuitable(why) => sql::unfit(url, why),
        ConnectError::Timeout(why) => OpenError::Unavailable { url: url.to_string(), why },
    }
}

fn failed(url: &StoreUrl, error: sqlx::Error) -> OpenError {
    let code = error.as_database_error().and_then(sqlx::error::DatabaseError::code);
    let (url, why) = (url.to_string(), sql::error_message(&error));
    match code.as_deref() {
        Some("28P01" | "28000") => OpenError::Credentials { url, why },
        // A prepared statement of another client, or a missing one.
        Some("42P05" | "26000") => {
            OpenError::Unfit { url, why: format!("{why}: {SHARED_SESSION}") }
        }
        // Missing database, missing permission, or other objects with our names.
        Some(code) if code.starts_with("3D") || code.starts_with("42") => {
            OpenError::Unfit { url, why }
        }
        _ => OpenError::Unavailable { url, why },
    }
}

/// Creates the tables if there are none, and returns their id.
async fn prepare(
    url: &StoreUrl,
    connection: &mut PgConnection,
    tables: TablesOption,
) -> Result<String, OpenError> {
    let failed = |error| failed(url, error);
    if version(connection).await.map_err(failed)?.is_none() {
        if let Some(why) = layout::check_creation(connection, tables).await.map_err(failed)? {
            return Err(sql::unfit(url, why));
        }
        let id = sql::new_id().map_err(|error| OpenError::Unavailable {
            url: url.to_string(),
            why: error.to_string(),
        })?;
        create(connection, &id).await.map_err(failed)?;
        let has_row_locks = query_scalar("SELECT to_regclass('tenure_engines') IS NOT NULL");
        if has_row_locks.fetch_one(&mut *connection).await.map_err(failed)? {
            sql::warn_beside_row_locks(url);
        }
    }
    let version = version(connection).await.map_err(failed)?;
    if version.as_deref() != Some(REFERENCES_VERSION) {
        sql::check_version(url, version.as_deref())?;
    }
    query_scalar("SELECT value FROM tenure.meta WHERE name = 'id'")
        .fetch_one(connection)
        .await
        .map_err(failed)
}

async fn version(connection: &mut PgConnection) -> Result<Option<String>, sqlx::Error> {
    let there: bool = query_scalar("SELECT to_regclass('tenure.meta') IS NOT NULL")
        .fetch_one(&mut *connection)
        .await?;
    if !there {
        return Ok(None);
    }
    query_scalar("SELECT value FROM tenure.meta WHERE name = 'version'")
        .fetch_optional(connection)
        .await
}

/// Creates the tables in one transaction. An advisory lock serialises concurrent calls, and the second one finds the
/// tables. It is taken before the transaction: PostgreSQL would otherwise still see the catalogue from before. The
/// connection is closed after opening, which releases the lock in any case.
async fn create(connection: &mut PgConnection, id: &str) -> Result<(), sqlx::Error> {
    query("SELECT pg_advisory_lock($1)").bind(SETUP_LOCK).execute(&mut *connection).await?;
    let timeline = losses::read_wal(connection).await?.map(|wal| wal.timeline);
    let mut transaction = connection.begin().await?;
    if version(&mut transaction).await?.is_none() {
        transaction.execute(raw_sql(statements::CREATE)).await?;
        query("INSERT INTO tenure.meta VALUES ('version', $1), ('id', $2)")
            .bind(REFERENCES_VERSION)
            .bind(id)
            .execute(&mut *transaction)
            .await?;
        if let Some(timeline) = timeline {
            query("INSERT INTO tenure.meta VALUES ('timeline', $1)")
                .bind(timeline)
                .execute(&mut *transaction)
                .await?;
        }
    }
    transaction.commit().await?;
    query("SELECT pg_advisory_unlock($1)").bind(SETUP_LOCK).execute(connection).await.map(drop)
}
