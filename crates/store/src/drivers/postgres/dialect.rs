//! Statements on any tables: see [`crate::SqlDatabase`].

use async_trait::async_trait;
use sqlx::postgres::PgConnection;
use sqlx::{AssertSqlSafe, Executor, query, raw_sql};

use super::connector::PgHosts;
use super::{setup, standby, statements};
use crate::drivers::sql::executor::{SqlDialect, SqlExecutor, connected_pool, text_columns};
use crate::drivers::sql::statement::{SqlRow, SqlStatement};
use crate::drivers::sql::{QueryError, SqlOptions};
use crate::error::{OpenError, StoreError};
use crate::url::StoreUrl;

pub(crate) async fn executor(
    url: &StoreUrl,
    options: &SqlOptions,
) -> Result<Box<dyn SqlExecutor>, OpenError> {
    let hosts = PgHosts::of(url, options.timeout)?;
    let connected_pool = connected_pool(hosts, options.connections_max, options.timeout).await;
    connected_pool.map_err(|error| setup::open_error(url, error))
}

/// Binds all values as text. The statement casts them, so that any type can be written.
macro_rules! bind_values {
    ($statement:expr) => {{
        let mut query = query(AssertSqlSafe($statement.text.as_str()));
        for value in &$statement.values {
            query = query.bind(value.as_text());
        }
        query
    }};
}

#[async_trait]
impl SqlDialect for PgHosts {
    const WITHOUT_TIMEOUT: Option<&'static str> = Some("SET statement_timeout = 0");

    async fn change(
        connection: &mut PgConnection,
        statement: &SqlStatement,
    ) -> Result<u64, sqlx::Error> {
        Ok(bind_values!(statement).execute(connection).await?.rows_affected())
    }

    async fn commit_change(
        connection: &mut PgConnection,
        statement: &SqlStatement,
    ) -> Result<u64, sqlx::Error> {
        standby::observe(Self::change(connection, statement)).await.confirmed(connection).await
    }

    async fn read(
        connection: &mut PgConnection,
        statement: &SqlStatement,
    ) -> Result<Vec<SqlRow>, sqlx::Error> {
        text_columns!(bind_values!(statement).fetch_all(connection).await?)
    }

    async fn alter(connection: &mut PgConnection, statement: &str) -> Result<(), sqlx::Error> {
        connection.execute(raw_sql(AssertSqlSafe(statement))).await.map(drop)
    }

    fn classify<T>(result: Result<T, QueryError>) -> Option<Result<T, StoreError>> {
        statements::classify(result)
    }

    /// Unsupported features, invalid data, violated constraints, errors raised by triggers.
    fn is_refused(code: &str) -> bool {
        ["0A", "22", "23", "P0"].iter().any(|class| code.starts_with(class))
    }
}
