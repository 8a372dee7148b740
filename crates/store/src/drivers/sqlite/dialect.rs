//! Statements on any tables: see [`crate::SqlDatabase`].

use async_trait::async_trait;
use sqlx::sqlite::SqliteConnection;
use sqlx::{AssertSqlSafe, ConnectOptions, Executor, raw_sql};

use super::setup::{self, SqliteFile};
use crate::drivers::sql::executor::{
    SqlDialect, SqlExecutor, bind_values, connected_pool, text_columns,
};
use crate::drivers::sql::statement::{SqlRow, SqlStatement};
use crate::drivers::sql::{ConnectError, QueryError, SqlOptions, database_message};
use crate::error::{OpenError, StoreError};
use crate::url::StoreUrl;

/// The file must exist, and its journal mode is not changed. There is a single connection: SQLite has one writer at a
/// time, and this queue serves requests in order.
pub(crate) async fn executor(
    url: &StoreUrl,
    options: &SqlOptions,
) -> Result<Box<dyn SqlExecutor>, OpenError> {
    let path = setup::file_path(url)?;
    setup::check_local(url, &path)?;
    if matches!(path.try_exists(), Ok(false)) {
        let why = "the file does not exist: check the path in the URL".to_owned();
        return Err(OpenError::Unfit { url: url.to_string(), why });
    }
    let file = setup::file_options(&path)
        // Shorter than the time limit of the request, so that a statement is not executed after the client has given
        // up.
        .busy_timeout(options.timeout / 4)
        .disable_statement_logging();
    connected_pool(SqliteFile::with(file), 1, options.timeout).await.map_err(|error| match error {
        ConnectError::Client(error) => setup::open_error(url, &error),
        ConnectError::Timeout(why) | ConnectError::Unsuitable(why) => {
            OpenError::Unavailable { url: url.to_string(), why }
        }
    })
}

#[async_trait]
impl SqlDialect for SqliteFile {
    const WITHOUT_TIMEOUT: Option<&'static str> = None;

    async fn change(
        connection: &mut SqliteConnection,
        statement: &SqlStatement,
    ) -> Result<u64, sqlx::Error> {
        Ok(bind_values!(statement).execute(connection).await?.rows_affected())
    }

    async fn read(
        connection: &mut SqliteConnection,
        statement: &SqlStatement,
    ) -> Result<Vec<SqlRow>, sqlx::Error> {
        text_columns!(bind_values!(statement).fetch_all(connection).await?)
    }

    async fn alter(connection: &mut SqliteConnection, statement: &str) -> Result<(), sqlx::Error> {
        connection.execute(raw_sql(AssertSqlSafe(statement))).await.map(drop)
    }

    /// Only *busy* excludes an execution. A full disk may be reported after the commit record was written.
    fn classify<T>(result: Result<T, QueryError>) -> Option<Result<T, StoreError>> {
        let failed = match result {
            Ok(result) => return Some(Ok(result)),
            Err(failed) => failed,
        };
        Some(Err(match failed {
            QueryError::Database(error)
                if BUSY.contains(&setup::kind_of(&error.code().unwrap_or_default())) =>
            {
                StoreError::Unavailable(database_message(&*error))
            }
            QueryError::Database(error) => StoreError::Unknown(database_message(&*error)),
            QueryError::NotPrimary(why) => StoreError::Unavailable(why),
            QueryError::ConnectionLost(why) => StoreError::Unknown(why),
        }))
    }

    fn is_refused(code: &str) -> bool {
        REFUSED.contains(&setup::kind_of(code))
    }
}

/// SQLITE_BUSY, SQLITE_LOCKED.
const BUSY: [i32; 2] = [5, 6];
/// SQLITE_ERROR (no such column), READONLY, TOOBIG, CONSTRAINT, MISMATCH, RANGE.
const REFUSED: [i32; 6] = [1, 8, 18, 19, 20, 25];
