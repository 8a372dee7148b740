//! Test databases: each test gets a new one with a table of resources.

use std::sync::{LazyLock, mpsc};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tenure_rowlock::{Database, Engine, HeldRow, Rows, Take, Value};
use tenure_store::{SqlDatabase, SqlStatement};
use tenure_test_databases::mariadb::MariaDb;
use tenure_test_databases::postgres::Postgres;

/// Time limit for everything that a test waits for.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);
/// A time to live that tests can wait for. An engine outlasts a stall of two thirds of it.
pub(crate) const TTL: Duration = Duration::from_secs(3);

pub(crate) static POSTGRES: LazyLock<Server> =
    LazyLock::new(|| Server::Postgres(Postgres::start(&[]).unwrap()));
pub(crate) static MARIADB: LazyLock<Server> =
    LazyLock::new(|| Server::MariaDb(MariaDb::start(&[]).unwrap()));
pub(crate) static SQLITE: LazyLock<Server> = LazyLock::new(|| Server::Sqlite);

/// The server on which databases are created.
pub(crate) enum Server {
    Postgres(Postgres),
    MariaDb(MariaDb),
    Sqlite,
}

impl Server {
    pub(crate) fn port(&self) -> u16 {
        match self {
            Server::Postgres(server) => server.port,
            Server::MariaDb(server) => server.port,
            Server::Sqlite => unreachable!("a file has no wire"),
        }
    }
}

/// A database with the table `resource`: `id`, `status`, `n`.
pub(crate) struct Fixture {
    pub(crate) server: &'static Server,
    pub(crate) url: String,
    pub(crate) database: Database,
    /// Another connection, for SQL that the test runs itself.
    sql: SqlDatabase,
    _directory: TempDir,
}

impl Fixture {
    /// With ten lockable rows.
    pub(crate) async fn new(server: &'static Server) -> Self {
        let fixture = Self::bare(server).await;
        fixture.migrate().await;
        fixture.add_rows(10).await;
        fixture
    }

    /// With an empty table, before the migration.
    pub(crate) async fn bare(server: &'static Server) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let url = match server {
            Server::Postgres(server) => {
                let (login, port) = (server.login(), server.port);
                format!("postgres://{login}@127.0.0.1:{port}/{}", server.fresh_database().unwrap())
            }
            Server::MariaDb(server) => {
                let (login, port) = (server.login(), server.port);
                format!("mysql://{login}@127.0.0.1:{port}/{}", server.fresh_database().unwrap())
            }
            Server::Sqlite => {
                let file = directory.path().join("heat.db");
                std::fs::write(&file, "").unwrap();
                format!("sqlite:{}", file.display())
            }
        };
        let database = Database::connect(&url).await.unwrap();
        let sql = SqlDatabase::open(&url.parse().unwrap()).await.unwrap();
        let fixture = Fixture { server, url, database, sql, _directory: directory };
        if matches!(server, Server::Sqlite) {
            // The usual mode for a file that several processes write.
            fixture.run("PRAGMA journal_mode = WAL").await;
        }
        let create = format!(
            "CREATE TABLE resource (id {} PRIMARY KEY, status VARCHAR(20), n INTEGER NOT NULL DEFAULT 0)",
            fixture.id_type()
        );
        fixture.run(&create).await;
        fixture
    }

    /// Each server uses another type of id, so that all are tested.
    fn id_type(&self) -> &'static str {
        match self.server {
            Server::Postgres(_) => "UUID",
            Server::MariaDb(_) => "VARCHAR(40)",
            Server::Sqlite => "INTEGER",
        }
    }

    pub(crate) fn id(&self, number: usize) -> Value {
        match self.server {
            Server::Postgres(_) => format!("00000000-0000-4000-8000-{number:012}").into(),
            Server::MariaDb(_) => format!("Resource-{number}").into(),
            Server::Sqlite => i64::try_from(number).unwrap().into(),
        }
    }

    pub(crate) async fn add_rows(&self, rows: usize) {
        let row = |number| match self.id(number) {
            Value::Text(text) => format!("('{text}')"),
            Value::Number(number) => format!("({number})"),
            other => panic!("{other:?}"),
        };
        let rows: Vec<_> = (0..rows).map(row).collect();
        self.run(&format!("INSERT INTO resource (id) VALUES {}", rows.join(", "))).await;
    }

    pub(crate) async fn migrate(&self) {
        let migration = self.database.migration("resource", "id").await.unwrap();
        self.database.apply(&migration, |_| {}).await.unwrap();
    }

    /// Runs a statement.
    pub(crate) async fn run(&self, statement: &str) {
        self.sql.alter(&[statement.to_owned()], &mut |_| {}).await.unwrap();
    }

    /// Returns the first column of a query.
    pub(crate) async fn texts(&self, question: &str) -> Vec<Option<String>> {
        let question = SqlStatement { text: question.to_owned(), values: vec![] };
        let rows = self.sql.read(&question).await.unwrap();
        rows.into_iter().map(|mut row| row.remove(0)).collect()
    }

    /// Returns a column of all rows, in the order of their ids.
    pub(crate) async fn column(&self, name: &str) -> Vec<Option<String>> {
        let text = if matches!(self.server, Server::MariaDb(_)) { "CHAR" } else { "TEXT" };
        self.texts(&format!("SELECT CAST({name} AS {text}) FROM resource ORDER BY id")).await
    }

    /// An engine with the default time to live.
    pub(crate) async fn engine(&self) -> Engine {
        Engine::register(&self.database).await.unwrap()
    }

    pub(crate) async fn rows(&self) -> Rows {
        resources(&self.engine().await).await
    }
}

/// A transaction whose statements run one by one, on request.
pub(crate) struct Transaction {
    go_on: mpsc::Sender<()>,
    done: mpsc::Receiver<()>,
    task: tokio::task::JoinHandle<()>,
}

impl Transaction {
    /// Begins the transaction, and runs its first statement.
    pub(crate) async fn begin(fixture: &Fixture, statements: &[String]) -> Self {
        let sql = SqlDatabase::open(&fixture.url.parse().unwrap()).await.unwrap();
        let statements = [&["BEGIN".to_owned()], statements, &["COMMIT".to_owned()]].concat();
        let ((go_on, wait), (report, done)) = (mpsc::channel(), mpsc::channel());
        let task = tokio::spawn(async move {
            let mut step = move |statement: &str| {
                if statement != "BEGIN" {
                    report.send(()).unwrap();
                    if statement != "COMMIT" {
                        tokio::task::block_in_place(|| wait.recv().unwrap());
                    }
                }
            };
            sql.alter(&statements, &mut step).await.unwrap();
        });
        let transaction = Transaction { go_on, done, task };
        transaction.is_done();
        transaction
    }

    fn is_done(&self) {
        tokio::task::block_in_place(|| self.done.recv().unwrap());
    }

    /// Runs the next statement.
    pub(crate) fn step(&self) {
        self.go_on.send(()).unwrap();
        self.is_done();
    }

    pub(crate) async fn commit(self) {
        self.step();
        self.task.await.unwrap();
    }
}

pub(crate) async fn resources(engine: &Engine) -> Rows {
    engine.rows("resource", "id").await.unwrap()
}

pub(crate) fn ours(take: Take) -> HeldRow {
    match take {
        Take::Ours(row) => row,
        Take::No(why) => panic!("{why:?}"),
    }
}

/// Polls until there is a result.
pub(crate) async fn eventually<T>(what: &str, mut ask: impl AsyncFnMut() -> Option<T>) -> T {
    let begun = Instant::now();
    loop {
        if let Some(answer) = ask().await {
            return answer;
        }
        assert!(begun.elapsed() < TIMEOUT, "not within {TIMEOUT:?}: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
