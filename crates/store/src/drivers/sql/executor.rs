//! Executes statements on any tables, with the connections and the error handling of the drivers.

use std::time::Duration;

use async_trait::async_trait;
use sqlx::error::ErrorKind;
use tokio::time::timeout_at;

use super::error_text::{database_message, error_message};
use super::pool::{Connect, ConnectError, Pool, QueryError};
use super::statement::{SqlRow, SqlStatement};
use crate::error::StoreError;

/// Executes statements on a pool of connections.
#[async_trait]
pub(crate) trait SqlExecutor: Send + Sync {
    async fn change(&self, statement: &SqlStatement) -> Result<u64, StoreError>;
    async fn change_both(
        &self,
        first: &SqlStatement,
        second: &SqlStatement,
    ) -> Result<bool, StoreError>;
    async fn read(&self, statement: &SqlStatement) -> Result<Vec<SqlRow>, StoreError>;
    async fn alter(
        &self,
        statements: &[String],
        done: &mut (dyn for<'a> FnMut(&'a str) + Send),
    ) -> Result<(), StoreError>;
}

/// The differences between the databases.
#[async_trait]
pub(crate) trait SqlDialect: Connect {
    /// Disables the time limit for statements on large tables. Waiting for a lock remains limited.
    const WITHOUT_TIMEOUT: Option<&'static str>;

    async fn change(
        connection: &mut Self::Connection,
        statement: &SqlStatement,
    ) -> Result<u64, sqlx::Error>;

    /// Like [`change`](SqlDialect::change), for a statement that is a transaction of its own.
    async fn commit_change(
        connection: &mut Self::Connection,
        statement: &SqlStatement,
    ) -> Result<u64, sqlx::Error> {
        Self::change(connection, statement).await
    }

    async fn read(
        connection: &mut Self::Connection,
        statement: &SqlStatement,
    ) -> Result<Vec<SqlRow>, sqlx::Error>;

    async fn alter(connection: &mut Self::Connection, statement: &str) -> Result<(), sqlx::Error>;

    /// Classifies an error as the driver does for its own writes, except for [`is_refused`](SqlDialect::is_refused).
    fn classify<T>(result: Result<T, QueryError>) -> Option<Result<T, StoreError>>;

    /// Whether the values or the tables caused the error: the statement was not executed, and repeating it does not
    /// help.
    fn is_refused(code: &str) -> bool;
}

#[async_trait]
impl<C: SqlDialect> SqlExecutor for Pool<C> {
    async fn change(&self, statement: &SqlStatement) -> Result<u64, StoreError> {
        let changed = self.retry(|mut pooled| {
            Box::pin(async move {
                let deadline = pooled.deadline();
                let change = C::commit_change(pooled.connection(), statement);
                let result = timeout_at(deadline, change).await;
                classify::<C, _>(pooled.finish(result))
            })
        });
        changed.await
    }

    async fn change_both(
        &self,
        first: &SqlStatement,
        second: &SqlStatement,
    ) -> Result<bool, StoreError> {
        let changed = self.retry(|mut pooled| {
            Box::pin(async move {
                let deadline = pooled.deadline();
                let both = both::<C>(pooled.connection(), first, second);
                let result = timeout_at(deadline, both).await;
                classify::<C, _>(pooled.finish(result))
            })
        });
        changed.await
    }

    async fn read(&self, statement: &SqlStatement) -> Result<Vec<SqlRow>, StoreError> {
        let read = self.retry(|mut pooled| {
            Box::pin(async move {
                let deadline = pooled.deadline();
                let result = timeout_at(deadline, C::read(pooled.connection(), statement)).await;
                let read = classify::<C, _>(pooled.finish(result))?;
                Some(read.map_err(|error| match error {
                    StoreError::Refused(why) => StoreError::Refused(why),
                    error => StoreError::Unavailable(why(&error)),
                }))
            })
        });
        read.await
    }

    async fn alter(
        &self,
        statements: &[String],
        done: &mut (dyn for<'a> FnMut(&'a str) + Send),
    ) -> Result<(), StoreError> {
        let mut connection = self.connection().await?;
        let failed = |error| {
            let failed = match error {
                error if C::is_not_primary(&error) => QueryError::NotPrimary(error_message(&error)),
                sqlx::Error::Database(error) => QueryError::Database(error),
                error => QueryError::ConnectionLost(error.to_string()),
            };
            match classify::<C, ()>(Err(failed)) {
                Some(Err(error)) => error,
                _ => StoreError::Unavailable(
                    "another transaction has locked the table for too long; try again when \
                     it has ended"
                        .into(),
                ),
            }
        };
        if let Some(setting) = C::WITHOUT_TIMEOUT {
            C::alter(&mut connection, setting).await.map_err(failed)?;
        }
        for statement in statements {
            C::alter(&mut connection, statement).await.map_err(failed)?;
            done(statement);
        }
        Ok(())
    }
}

/// If a statement fails, the connection is closed, which rolls the transaction back.
async fn both<C: SqlDialect>(
    connection: &mut C::Connection,
    first: &SqlStatement,
    second: &SqlStatement,
) -> Result<bool, sqlx::Error> {
    C::alter(connection, "BEGIN").await?;
    let has_matched = C::change(connection, first).await? > 0;
    if has_matched {
        C::change(connection, second).await?;
    }
    C::alter(connection, if has_matched { "COMMIT" } else { "ROLLBACK" }).await?;
    Ok(has_matched)
}

fn classify<C: SqlDialect, T>(result: Result<T, QueryError>) -> Option<Result<T, StoreError>> {
    if let Err(QueryError::Database(error)) = &result {
        let by_values = !matches!(error.kind(), ErrorKind::Other);
        if by_values || C::is_refused(&error.code().unwrap_or_default()) {
            return Some(Err(StoreError::Refused(database_message(&**error))));
        }
    }
    C::classify(result)
}

fn why(error: &StoreError) -> String {
    match error {
        StoreError::Unavailable(why)
        | StoreError::Unknown(why)
        | StoreError::Refused(why)
        | StoreError::Full { why, .. } => why.clone(),
    }
}

/// A pool whose first connection is already open.
pub(crate) async fn connected_pool<C: SqlDialect>(
    connect: C,
    connections_max: usize,
    timeout: Duration,
) -> Result<Box<dyn SqlExecutor>, ConnectError> {
    let pool = Pool::new(connect, connections_max, timeout);
    let pooled = pool.take().await?;
    // The connection is unused, so it can go to the pool.
    drop(pooled.finish(Ok(Ok(()))));
    Ok(Box::new(pool))
}

/// Binds the values of a statement with their types.
#[cfg(any(feature = "mysql", feature = "sqlite"))]
macro_rules! bind_values {
    ($statement:expr) => {{
        use crate::drivers::sql::statement::SqlValue;
        let mut query = sqlx::query(sqlx::AssertSqlSafe($statement.text.as_str()));
        for value in &$statement.values {
            query = match value {
                SqlValue::Null => query.bind(None::<String>),
                SqlValue::Bool(value) => query.bind(*value),
                SqlValue::Number(value) => query.bind(*value),
                SqlValue::Real(value) => query.bind(*value),
                SqlValue::Text(value) => query.bind(value.clone()),
                SqlValue::Bytes(value) => query.bind(value.clone()),
            };
        }
        query
    }};
}
#[cfg(any(feature = "mysql", feature = "sqlite"))]
pub(crate) use bind_values;

/// The columns of all rows, as text.
macro_rules! text_columns {
    ($rows:expr) => {{
        use sqlx::Row;
        $rows.iter().map(|row| (0..row.len()).map(|at| row.try_get(at)).collect()).collect()
    }};
}
pub(crate) use text_columns;
