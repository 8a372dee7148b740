//! The user's database, as row locks see it.

use std::sync::Arc;

use tenure_store::{BadUrl, OpenError, SqlDatabase, StoreUrl};

use crate::catalogue;
use crate::error::Error;
use crate::registry::{self, EngineView};
use crate::table::{self, ROWS_READ_MAX, RowState, Table};

/// A PostgreSQL, MariaDB, MySQL or SQLite database. Clones share their connections.
#[derive(Clone)]
pub struct Database {
    pub(crate) sql: Arc<SqlDatabase>,
    url: StoreUrl,
}

impl Database {
    /// Connects to `postgres://user:password@host/database`, `mysql://…` or `sqlite:/path/to/file`.
    ///
    /// # Errors
    /// [`Error::Open`].
    pub async fn connect(url: &str) -> Result<Self, Error> {
        let url: StoreUrl = url.parse().map_err(|bad: BadUrl| OpenError::Url(bad))?;
        Ok(Database { sql: Arc::new(SqlDatabase::open(&url).await?), url })
    }

    /// Opens the same database with its own connections.
    pub(crate) async fn separate_connection(&self) -> Result<SqlDatabase, Error> {
        Ok(SqlDatabase::open(&self.url).await?)
    }

    /// All engines that are in the registry, the oldest first.
    ///
    /// # Errors
    /// [`Error::Unfit`] before `tenure rowlock migrate`.
    pub async fn engines(&self) -> Result<Vec<EngineView>, Error> {
        self.check_registry().await?;
        registry::engines(&self.sql).await
    }

    pub(crate) async fn check_registry(&self) -> Result<(), Error> {
        if catalogue::shape(&self.sql, registry::ENGINES).await?.is_some() {
            return Ok(());
        }
        let why = "there is no such table: run `tenure rowlock migrate`".to_owned();
        Err(Error::Unfit { table: registry::ENGINES.to_owned(), why })
    }

    /// Names of the tables with both lock columns.
    ///
    /// # Errors
    /// Those of a read.
    pub async fn lockable_tables(&self) -> Result<Vec<String>, Error> {
        catalogue::lockable(&self.sql).await
    }

    /// All rows of a table that are held.
    ///
    /// # Errors
    /// [`Error::Unfit`] if the table lacks the lock columns.
    pub async fn held_rows(&self, table: &str) -> Result<Vec<RowState>, Error> {
        held(&self.sql, &*self.table(table, None).await?).await
    }

    /// A table, with this id column or with the first unique one, which is the primary key if there is one.
    pub(crate) async fn table(&self, name: &str, id: Option<&str>) -> Result<Arc<Table>, Error> {
        let unfit = |why: &str| Error::Unfit { table: name.to_owned(), why: why.to_owned() };
        let shape = catalogue::shape(&self.sql, name).await?;
        let shape = shape.ok_or_else(|| {
            unfit("there is no such table: check its name, and the database in the URL")
        })?;
        let id = id.or(shape.unique.first().map(String::as_str));
        let id = id.ok_or_else(|| {
            unfit(
                "it has no unique column to identify its rows: add a primary key or a unique \
                 index on one column",
            )
        })?;
        let qualified_name = catalogue::qualified_name(&self.sql, name).await?;
        Ok(Arc::new(Table::new(self.sql.dialect(), name, &qualified_name, id, &shape)?))
    }
}

/// All rows that are held, read in pages.
pub(crate) async fn held(database: &SqlDatabase, table: &Table) -> Result<Vec<RowState>, Error> {
    let mut held: Vec<RowState> = Vec::new();
    loop {
        let after = held.last().map(|row| table.id_value(row.id.as_str().into())).transpose()?;
        let page = database.read(&table.select_held(after.as_ref())).await?;
        let is_last = page.len() < ROWS_READ_MAX;
        held.extend(page.into_iter().filter_map(table::state));
        if is_last {
            return Ok(held);
        }
    }
}
