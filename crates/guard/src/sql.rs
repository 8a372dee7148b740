//! PostgreSQL, MariaDB, MySQL and SQLite: the token is compared in the transaction that writes.
//!
//! ```no_run
//! # async fn run(pool: sqlx::PgPool, grant: tenure::Grant) -> Result<(), Box<dyn std::error::Error>> {
//! use tenure_guard::sql;
//!
//! let mut transaction = pool.begin().await?;
//! sql::accept(&mut *transaction, grant.full_name(), grant.token()).await?; // first of all
//! sqlx::query("UPDATE invoice SET total = 995 WHERE id = 42").execute(&mut *transaction).await?;
//! transaction.commit().await?; // the token and the total, or neither
//! # Ok(())
//! # }
//! ```
//!
//! The row of the mark stays locked until that transaction ends, and both are committed or rolled back
//! together. So a later holder's call waits for the transaction of the earlier one, and then reads what it
//! wrote. In PostgreSQL transactions of the same holder do not wait for each other; in MariaDB, MySQL and
//! SQLite they do.
//!
//! [`install`] creates the table and the procedure, as `tenure guard sql --install` does.

use async_trait::async_trait;
use futures::future::BoxFuture;
use sqlx::{Connection, Database, Executor, Pool, query, raw_sql};
#[cfg(feature = "postgres")]
use tenure_store::{PgCatalogue, SchemaChange};

use crate::{Fenced, LockName, NotAccepted, NotInstalled, Token};

/// Every database's error for a stale token contains this text.
const STALE: &str = "tenure_guard: stale token";
/// Separates statements for the `mysql` client, which would otherwise end them inside a procedure.
const DELIMITER: &str = "//\n";

/// A database that the guard supports.
#[async_trait]
pub trait Dialect: Database {
    #[doc(hidden)]
    const SCRIPT: &'static str;

    /// Whether the procedure refuses a call outside a transaction.
    #[doc(hidden)]
    const NEEDS_TRANSACTION: bool;

    #[doc(hidden)]
    async fn call(connection: &mut Self::Connection, lock: &str, token: i64) -> sqlx::Result<()>;
}

macro_rules! dialect {
    ($feature:literal, $database:ty, $script:literal, $needs_transaction:literal, $call:literal) => {
        #[cfg(feature = $feature)]
        #[async_trait]
        impl Dialect for $database {
            const SCRIPT: &'static str = include_str!($script);
            const NEEDS_TRANSACTION: bool = $needs_transaction;

            async fn call(
                connection: &mut Self::Connection,
                lock: &str,
                token: i64,
            ) -> sqlx::Result<()> {
                query($call).bind(lock).bind(token).execute(connection).await.map(drop)
            }
        }
    };
}

dialect!("postgres", sqlx::Postgres, "sql/postgres.sql", false, "SELECT tenure_guard($1, $2)");
dialect!("mysql", sqlx::MySql, "sql/mysql.sql", true, "CALL tenure_guard(?, ?)");
dialect!("sqlite", sqlx::Sqlite, "sql/sqlite.sql", false, "INSERT INTO tenure_guard VALUES (?, ?)");

/// The SQL that creates the table and the procedure, for the command-line client (`psql`, `mysql`, `sqlite3`)
/// of this URL's database. `None` if this crate was built without support for that database.
pub fn script(url: &str) -> Option<&'static str> {
    match driver(url) {
        #[cfg(feature = "postgres")]
        "postgres" => Some(sqlx::Postgres::SCRIPT),
        #[cfg(feature = "mysql")]
        "mysql" => Some(sqlx::MySql::SCRIPT),
        #[cfg(feature = "sqlite")]
        "sqlite" => Some(sqlx::Sqlite::SCRIPT),
        _ => None,
    }
}

/// Creates the table if it is missing, and creates or replaces the procedure. The marks stay.
pub fn install(url: &str) -> BoxFuture<'_, Result<(), NotInstalled>> {
    Box::pin(connect_and_install(url))
}

async fn connect_and_install(url: &str) -> Result<(), NotInstalled> {
    #[cfg(any(feature = "mysql", feature = "postgres"))]
    let parse =
        || tenure_store::StoreUrl::for_guard(url).map_err(|bad| NotInstalled::Url(bad.into()));
    match driver(url) {
        #[cfg(feature = "postgres")]
        "postgres" => {
            let url = parse()?;
            let opened = tenure_store::connect_to_postgres(&url).await;
            let mut connection = opened.map_err(|error| failed(error).with_tls_advice(&url))?;
            let marks = SchemaChange::NewTable("tenure_marks".into());
            if let Some(why) = connection.check_publications(&marks).await.map_err(failed)? {
                let remedy = "run the SQL that `tenure guard sql --show` prints, first on each \
                    subscriber and then here, and refresh the subscriptions";
                return Err(NotInstalled::Refused(format!("{why}: {remedy}").into()));
            }
            install_in::<sqlx::Postgres>(connection).await
        }
        #[cfg(feature = "mysql")]
        "mysql" => {
            let url = parse()?;
            let opened = tenure_store::connect_to_mysql(&url).await;
            let connection = opened.map_err(|error| failed(error).with_tls_advice(&url))?;
            install_in::<sqlx::MySql>(connection).await
        }
        #[cfg(feature = "sqlite")]
        "sqlite" => {
            let opened = sqlx::SqliteConnection::connect(url).await;
            install_in::<sqlx::Sqlite>(opened.map_err(|error| failed(of_file(url, error)))?).await
        }
        // The error does not show it: text without a scheme may contain a password.
        _ => Err(NotInstalled::Url(
            "the URL must begin with postgres:, mysql: or sqlite:, and this program must be \
             built with that driver"
                .into(),
        )),
    }
}

fn failed(error: sqlx::Error) -> NotInstalled {
    match error {
        sqlx::Error::Configuration(why) => NotInstalled::Url(why),
        // Its `Display` would add a line number of PostgreSQL's source code.
        sqlx::Error::Database(error) => {
            let code = error.code().map(|code| format!(" (code {code})")).unwrap_or_default();
            NotInstalled::Refused(format!("{}{code}", error.message()).into())
        }
        other => NotInstalled::Unavailable(other.into()),
    }
}

/// SQLite reports a missing file as one that it cannot open, and names none.
#[cfg(feature = "sqlite")]
fn of_file(url: &str, error: sqlx::Error) -> sqlx::Error {
    let Ok(options) = url.parse::<sqlx::sqlite::SqliteConnectOptions>() else { return error };
    let file = options.get_filename();
    if error.as_database_error().is_none() || !matches!(file.try_exists(), Ok(false)) {
        return error;
    }
    let file = std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
    let why = format!(
        "{} does not exist: the URL must name the database that your application writes to",
        file.display()
    );
    sqlx::Error::Configuration(why.into())
}

fn driver(url: &str) -> &str {
    tenure_store::driver_of_scheme(url.split(':').next().unwrap_or_default())
}

async fn install_in<D: Dialect>(mut connection: D::Connection) -> Result<(), NotInstalled>
where
    for<'c> &'c mut D::Connection: Executor<'c, Database = D>,
{
    for statement in statements(D::SCRIPT) {
        connection.execute(raw_sql(statement)).await.map_err(failed)?;
    }
    // All is committed. A server may close its socket before TLS has ended, which is an error here.
    let _ = connection.close().await;
    Ok(())
}

/// `DELIMITER` is a command of the `mysql` client, not of the server. The scripts for the other databases
/// contain none and are sent unchanged.
fn statements(script: &'static str) -> impl Iterator<Item = &'static str> {
    let parts = script.split(DELIMITER);
    parts.filter(|part| !part.trim_end().ends_with("DELIMITER") && !part.starts_with("DELIMITER"))
}

/// Accepts a token in the transaction that will write, or rejects it.
///
/// Call it first in the transaction: it waits for the transaction of an earlier holder, so data read before
/// may be outdated. After any error, roll back. PostgreSQL enforces that, the other databases do not.
///
/// The transaction must be one of sqlx, from `begin` or `begin_with`. Any other connection is refused with
/// [`NotAccepted::Unavailable`]. To send a token without a write, call [`Fenced::accept`] on a pool.
pub async fn accept<C>(connection: &mut C, lock: &LockName, token: Token) -> Result<(), NotAccepted>
where
    C: Connection,
    C::Database: Dialect,
{
    if !connection.is_in_transaction() {
        let why = "the guard protects only the writes of its transaction: call `begin` first";
        return Err(NotAccepted::Unavailable(why.into()));
    }
    call::<C::Database>(connection, lock, token).await
}

/// Marks in a database, for guards of other resources: several processes that serve one resource can share
/// them.
#[async_trait]
impl<D: Dialect> Fenced for Pool<D> {
    async fn accept(&self, lock: &LockName, token: Token) -> Result<(), NotAccepted> {
        let unavailable = |error: sqlx::Error| NotAccepted::Unavailable(error.into());
        // Without a transaction, a pause of this process keeps no row locked.
        if !D::NEEDS_TRANSACTION {
            let mut connection = self.acquire().await.map_err(unavailable)?;
            return call::<D>(&mut connection, lock, token).await;
        }
        let mut transaction = self.begin().await.map_err(unavailable)?;
        call::<D>(&mut transaction, lock, token).await?;
        transaction.commit().await.map_err(|error| NotAccepted::Unknown(error.into()))
    }
}

async fn call<D: Dialect>(
    connection: &mut D::Connection,
    lock: &LockName,
    token: Token,
) -> Result<(), NotAccepted> {
    let number = i64::try_from(token.get()).expect("tokens are below 2^53");
    D::call(connection, lock.as_str(), number).await.map_err(|error| match &error {
        sqlx::Error::Database(database_error) if database_error.message().contains(STALE) => {
            NotAccepted::stale(lock, token)
        }
        // An error reported by the database means that the statement was rolled back.
        sqlx::Error::Database(_) => NotAccepted::Unavailable(error.into()),
        _ => NotAccepted::Unknown(error.into()),
    })
}
