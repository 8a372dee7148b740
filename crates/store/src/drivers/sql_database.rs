//! Access to any tables of an SQL database, for data that cannot be rows of a store.
//!
//! URLs, connections, timeouts and error handling are those of the drivers.

use async_trait::async_trait;
use futures::future::BoxFuture;

use super::sql::SqlOptions;
use super::sql::executor::SqlExecutor;
use super::sql::publications::PgCatalogue;
use super::sql::statement::{Dialect, SqlRow, SqlStatement};
use crate::drivers::find_driver;
use crate::error::{OpenError, StoreError};
use crate::paths::with_full_paths;
use crate::tls_demands;
use crate::url::{BadUrl, StoreUrl};

/// Built in or not.
const SQL_DRIVERS: [&str; 3] = ["mysql", "postgres", "sqlite"];

/// An SQL database with a small pool of connections. Each statement is a transaction.
pub struct SqlDatabase {
    dialect: Dialect,
    executor: Box<dyn SqlExecutor>,
}

impl SqlDatabase {
    /// Connects once, to check that the database can be used.
    ///
    /// # Errors
    /// As for the driver. The URL of a database without SQL, or without a driver in this build, is a [`BadUrl`].
    pub fn open(url: &StoreUrl) -> BoxFuture<'_, Result<Self, OpenError>> {
        Box::pin(async move {
            if let Some(info) = find_driver(&url.driver) {
                url.allow_options(info.options)?;
            }
            tls_demands::log_unused_authority(url);
            let url = &with_full_paths(url)?;
            let options = SqlOptions::of(url, 1)?;
            let (dialect, executor) = match url.driver.as_str() {
                #[cfg(feature = "postgres")]
                "postgres" => (Dialect::Postgres, super::postgres::executor(url, &options).await),
                #[cfg(feature = "mysql")]
                "mysql" => (Dialect::MySql, super::mysql::executor(url, &options).await),
                #[cfg(feature = "sqlite")]
                "sqlite" => (Dialect::Sqlite, super::sqlite::executor(url, &options).await),
                other if SQL_DRIVERS.contains(&other) => {
                    return Err(BadUrl::Driver { driver: other.into() }.into());
                }
                other => {
                    let why = format!("must be postgres, mysql or sqlite, not {other}");
                    return Err(BadUrl::Part { part: "the scheme", why }.into());
                }
            };
            let executor = executor.map_err(|error| error.with_advice(url))?;
            Ok(SqlDatabase { dialect, executor })
        })
    }

    /// The SQL dialect.
    pub fn dialect(&self) -> Dialect {
        self.dialect
    }

    /// Executes a statement that changes rows, and returns the number of matched rows. It is repeated if the database
    /// rolled it back because of concurrent transactions.
    ///
    /// # Errors
    /// [`StoreError::Unknown`] if it may have been executed.
    pub async fn change(&self, statement: &SqlStatement) -> Result<u64, StoreError> {
        self.executor.change(statement).await
    }

    /// Executes two changes in one transaction, the second only if the first matched a row. Returns whether they were
    /// executed.
    ///
    /// # Errors
    /// As for [`SqlDatabase::change`].
    pub async fn change_both(
        &self,
        first: &SqlStatement,
        second: &SqlStatement,
    ) -> Result<bool, StoreError> {
        self.executor.change_both(first, second).await
    }

    /// Reads rows.
    ///
    /// # Errors
    /// Never [`StoreError::Unknown`].
    pub async fn read(&self, statement: &SqlStatement) -> Result<Vec<SqlRow>, StoreError> {
        self.executor.read(statement).await
    }

    /// Executes statements that change tables, one by one on a separate connection and without a time limit. `done`
    /// is called after each.
    ///
    /// # Errors
    /// The first error. The statements after it are not executed.
    pub async fn alter(
        &self,
        statements: &[String],
        done: &mut (dyn for<'a> FnMut(&'a str) + Send),
    ) -> Result<(), StoreError> {
        self.executor.alter(statements, done).await
    }
}

#[async_trait]
impl PgCatalogue for &SqlDatabase {
    type Error = StoreError;

    async fn read_text(
        &mut self,
        query: &'static str,
        values: &[&str],
    ) -> Result<Option<String>, StoreError> {
        let values = values.iter().map(|value| (*value).into()).collect();
        let rows = self.read(&SqlStatement { text: query.into(), values }).await?;
        Ok(rows.into_iter().flatten().next().flatten())
    }
}
