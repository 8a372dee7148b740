//! A table whose rows can be locked, on each SQL database.

use std::path::Path;

use sqlx::mysql::MySqlConnection;
use sqlx::postgres::PgConnection;
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection, SqliteJournalMode, SqliteSynchronous};
use sqlx::{ConnectOptions, Executor};
use tempfile::TempDir;
use tenure_bench::BenchError;
use tenure_rowlock::{Database, Engine, Rows};
use tenure_store::{BadUrl, StoreUrl};

use super::Plan;
use crate::databases::writes::failed;
use crate::databases::{mysql, postgres};

/// A table as its user has it, with `id` and `status`. It is created anew each time.
const TABLE: [&str; 3] = [
    "DROP TABLE IF EXISTS bench_resource",
    "CREATE TABLE bench_resource (id BIGINT PRIMARY KEY, status VARCHAR(20))",
    "INSERT INTO bench_resource (id) VALUES (1), (2), (3)",
];

/// A database with such a table.
pub(super) struct Ground {
    /// As in its URL.
    pub(super) driver: String,
    url: StoreUrl,
    pub(super) rows: Rows,
    /// Sends heartbeats for as long as it exists.
    _engine: Engine,
    /// The directory of a database that is a file.
    _folder: Option<TempDir>,
}

/// A connection by the database's own client.
pub(super) enum Connection {
    Postgres(PgConnection),
    MySql(MySqlConnection),
    Sqlite(SqliteConnection),
}

/// The databases of the plan that speak SQL, and SQLite.
pub(super) async fn grounds(plan: &Plan) -> Result<Vec<Ground>, BenchError> {
    let mut grounds = Vec::new();
    for text in &plan.urls {
        let url: StoreUrl = text.parse().map_err(|error: BadUrl| failed(error))?;
        if matches!(url.driver.as_str(), "postgres" | "mysql") {
            grounds.push(Ground::make(text, None).await?);
        }
    }
    let folder = file_folder(&plan.disk)?;
    let text = format!("sqlite:{}", folder.path().join("resources.db").display());
    grounds.push(Ground::make(&text, Some(folder)).await?);
    Ok(grounds)
}

/// An absolute path, as the URL of a file requires.
fn file_folder(disk: &Path) -> Result<TempDir, BenchError> {
    let doing = || BenchError::io(format!("a folder in {}", disk.display()));
    let disk = disk.canonicalize().map_err(doing())?;
    tempfile::tempdir_in(disk).map_err(doing())
}

impl Ground {
    async fn make(text: &str, folder: Option<TempDir>) -> Result<Self, BenchError> {
        let url: StoreUrl = text.parse().map_err(|error: BadUrl| failed(error))?;
        let mut connection = Connection::open(&url).await?;
        for statement in TABLE {
            connection.run(statement).await?;
        }
        let database = Database::connect(text).await.map_err(failed)?;
        let migration = database.migration("bench_resource", "id").await.map_err(failed)?;
        database.apply(&migration, |_| {}).await.map_err(failed)?;
        let engine = Engine::register(&database).await.map_err(failed)?;
        let rows = engine.rows("bench_resource", "id").await.map_err(failed)?;
        Ok(Ground { driver: url.driver.clone(), url, rows, _engine: engine, _folder: folder })
    }

    pub(super) async fn connect(&self) -> Result<Connection, BenchError> {
        Connection::open(&self.url).await
    }
}

impl Connection {
    async fn open(url: &StoreUrl) -> Result<Self, BenchError> {
        Ok(match url.driver.as_str() {
            "postgres" => Connection::Postgres(postgres::connect(url).await?),
            "mysql" => Connection::MySql(mysql::connect(url).await?),
            _ => {
                let file = SqliteConnectOptions::new()
                    .filename(&url.path)
                    .create_if_missing(true)
                    .journal_mode(SqliteJournalMode::Wal)
                    .synchronous(SqliteSynchronous::Full)
                    .disable_statement_logging();
                Connection::Sqlite(file.connect().await.map_err(failed)?)
            }
        })
    }

    async fn run(&mut self, statement: &'static str) -> Result<(), BenchError> {
        let done = match self {
            Connection::Postgres(connection) => connection.execute(statement).await.map(drop),
            Connection::MySql(connection) => connection.execute(statement).await.map(drop),
            Connection::Sqlite(connection) => connection.execute(statement).await.map(drop),
        };
        done.map_err(failed)
    }
}
