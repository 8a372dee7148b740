//! Opens a file: checks its location and the version of its tables, and configures the connections.

use std::path::{Path, PathBuf};
use std::time::Duration;

use async_trait::async_trait;
use sqlx::sqlite::{SqliteConnectOptions, SqliteJournalMode, SqliteSynchronous};
use sqlx::{ConnectOptions, Connection, SqliteConnection, query_scalar};
use tokio::time::{Instant, sleep};

use super::file_location::{self, LocationError};
use super::{Sqlite, statements};
use crate::drivers::sql::{self, Connect, ConnectError, Pool, SqlOptions};
use crate::error::OpenError;
use crate::url::{BadUrl, StoreUrl};

/// Opens connections to one file.
pub(super) struct SqliteFile {
    options: SqliteConnectOptions,
    path: PathBuf,
}

impl SqliteFile {
    pub(super) fn with(options: SqliteConnectOptions) -> Self {
        let path = options.get_filename().into();
        SqliteFile { options, path }
    }
}

#[async_trait]
impl Connect for SqliteFile {
    type Connection = SqliteConnection;

    async fn connect(&self) -> Result<SqliteConnection, ConnectError> {
        Ok(self.options.connect().await?)
    }

    /// Connections to a file that was replaced or renamed still write to the old one, while new connections use the
    /// new one.
    fn target(&self) -> Option<(u64, u64)> {
        file_location::identity(&self.path)
    }
}

pub(super) async fn open(url: &StoreUrl) -> Result<Sqlite, OpenError> {
    let options = SqlOptions::of(url, 1)?;
    let path = file_path(url)?;
    let warnings = check_local(url, &path)?.into_iter().collect();
    file_location::create_private(&path);
    let file = connect_options(&path, options.timeout);
    let id = prepare(url, &file, options.timeout).await?;
    // If the file is deleted, a new one would have no tables.
    let file = file.create_if_missing(false);
    let writer = Pool::new(SqliteFile::with(file.clone()), 1, options.timeout);
    let readers = Pool::new(SqliteFile::with(file), options.connections_max, options.timeout);
    Ok(Sqlite { id, options, writer, readers, warnings })
}

pub(super) fn file_path(url: &StoreUrl) -> Result<PathBuf, BadUrl> {
    let part = |part, why: &str| Err(BadUrl::Part { part, why: why.into() });
    if !url.hosts.is_empty() {
        return part("the host", "is not allowed for a file: write `sqlite:/path/to/file`");
    }
    if url.path.is_empty() || url.path == ":memory:" {
        return part("the path", "is missing: write `sqlite:/path/to/file`, or `memory:`");
    }
    Ok(PathBuf::from(&url.path))
}

/// Rejects a file whose users may not see each other's locks, or returns a warning.
pub(super) fn check_local(url: &StoreUrl, path: &Path) -> Result<Option<String>, OpenError> {
    file_location::check_location(path).map_err(|unusable| match unusable {
        LocationError::Unreadable(why) => OpenError::Unavailable { url: url.to_string(), why },
        LocationError::Unfit(why) => sql::unfit(url, why),
    })
}

/// The options that all connections to a file have.
pub(super) fn file_options(path: &Path) -> SqliteConnectOptions {
    // On macOS a plain `fsync` leaves the data in the cache of the drive. Other systems ignore the pragma.
    let options = SqliteConnectOptions::new().filename(path).pragma("fullfsync", "ON");
    // The same as `FULL` with a write-ahead log. A rollback journal commits by its deletion, which only this level syncs.
    options.synchronous(SqliteSynchronous::Extra)
}

fn connect_options(path: &Path, timeout: Duration) -> SqliteConnectOptions {
    file_options(path).create_if_missing(true).busy_timeout(timeout).disable_statement_logging()
}

/// Checks the version of the tables, creates them if necessary, and returns their id.
async fn prepare(
    url: &StoreUrl,
    file: &SqliteConnectOptions,
    timeout: Duration,
) -> Result<String, OpenError> {
    let mut connection = file.connect().await.map_err(|error| open_error(url, &error))?;
    let version = statements::version(&mut connection).await;
    let version = version.map_err(|error| open_error(url, &error))?;
    sql::check_version(url, version.as_deref())?;
    // Nothing has been changed before this line.
    let mut wal = enable_wal(file, timeout).await.map_err(|error| open_error(url, &error))?;
    if version.is_none() {
        let id = sql::new_id().map_err(|error| OpenError::Unavailable {
            url: url.to_string(),
            why: error.to_string(),
        })?;
        statements::create(&mut wal, &id).await.map_err(|error| open_error(url, &error))?;
        let has_row_locks =
            query_scalar("SELECT count(*) > 0 FROM sqlite_schema WHERE name = 'tenure_engines'");
        if has_row_locks.fetch_one(&mut wal).await.map_err(|error| open_error(url, &error))? {
            sql::warn_beside_row_locks(url);
        }
        // Another version of the program may have been faster.
        let version = statements::version(&mut wal).await;
        sql::check_version(url, version.map_err(|error| open_error(url, &error))?.as_deref())?;
    }
    let id = statements::id(&mut wal).await.map_err(|error| open_error(url, &error))?;
    for connection in [connection, wal] {
        // Nothing was written since, so errors do not matter.
        let _ = connection.close().await;
    }
    Ok(id)
}

/// Sets the journal mode, which is stored in the file. This reads first and then writes. If two processes do so at
/// once, SQLite rejects one without waiting, whatever its timeout, because of the deadlock. That one has to start
/// again.
async fn enable_wal(
    file: &SqliteConnectOptions,
    timeout: Duration,
) -> Result<SqliteConnection, sqlx::Error> {
    let file = file.clone().journal_mode(SqliteJournalMode::Wal);
    let deadline = Instant::now() + timeout;
    loop {
        match file.connect().await {
            Err(error) if kind(&error) == BUSY && Instant::now() < deadline => {
                sleep(RETRY_DELAY).await;
            }
            settled => return settled,
        }
    }
}

/// SQLITE_BUSY.
const BUSY: i32 = 5;
/// Delay before a busy file is opened again.
const RETRY_DELAY: Duration = Duration::from_millis(5);
/// SQLITE_PERM, READONLY, CORRUPT, CANTOPEN, AUTH, NOTADB: repeating does not help.
const PERMANENT_ERRORS: [i32; 6] = [3, 8, 11, 14, 23, 26];

pub(super) fn open_error(url: &StoreUrl, error: &sqlx::Error) -> OpenError {
    let kind = kind(error);
    let why = sql::error_message(error);
    let advice = match kind {
        3 | 8 | 14 => {
            ": this user needs write access to the file and to its directory, where SQLite keeps \
            its log"
        }
        _ => "",
    };
    let (url, why) = (url.to_string(), format!("{why}{advice}"));
    if PERMANENT_ERRORS.contains(&kind) {
        return OpenError::Unfit { url, why };
    }
    OpenError::Unavailable { url, why }
}

fn kind(error: &sqlx::Error) -> i32 {
    let code = error.as_database_error().and_then(sqlx::error::DatabaseError::code);
    code.map_or(0, |code| kind_of(&code))
}

/// The primary error code. The client library returns the extended code, with details in its upper bits.
pub(super) fn kind_of(code: &str) -> i32 {
    code.parse::<i32>().map_or(0, |code| code & 0xff)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connections_ask_for_full_syncs() {
        let directory = tempfile::tempdir().unwrap();
        let options = connect_options(&directory.path().join("locks.db"), Duration::from_secs(30));
        let mut connection = options.connect().await.unwrap();
        let read = sqlx::query_scalar::<_, bool>("PRAGMA fullfsync").fetch_one(&mut connection);
        assert!(read.await.unwrap());
        let read = sqlx::query_scalar::<_, i32>("PRAGMA synchronous").fetch_one(&mut connection);
        assert_eq!(read.await.unwrap(), 3);
    }

    #[test]
    fn extended_error_codes_are_reduced_to_their_kind() {
        // SQLITE_READONLY_DIRECTORY, SQLITE_CANTOPEN_ISDIR: repeating does not help.
        assert!(["1544", "526", "8"].iter().all(|code| PERMANENT_ERRORS.contains(&kind_of(code))));
        // SQLITE_BUSY_SNAPSHOT.
        assert_eq!(kind_of("517"), BUSY);
    }
}
