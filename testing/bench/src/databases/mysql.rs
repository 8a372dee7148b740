//! MariaDB and MySQL through sqlx: the server's own lock.

use sqlx::mysql::{MySqlConnectOptions, MySqlConnection, MySqlSslMode};
use sqlx::{ConnectOptions, query};
use tenure_bench::BenchError;
use tenure_bench::contender::{Client, Contender};
use tenure_bench::process::Process;
use tenure_store::StoreUrl;

use super::failed;

/// `GET_LOCK`: stored in the server's memory, and lost when the server or the connection ends.
pub(super) struct GetLock {
    pub(super) url: StoreUrl,
}

pub(super) struct Getter {
    connection: MySqlConnection,
}

impl Contender for GetLock {
    type Client = Getter;

    async fn client(&self, _: &str) -> Result<Getter, BenchError> {
        Ok(Getter { connection: connect(&self.url).await? })
    }

    fn process(&self) -> Option<Process> {
        None
    }
}

impl Getter {
    async fn call(&mut self, statement: &'static str) -> Result<(), BenchError> {
        query(statement).execute(&mut self.connection).await.map(drop).map_err(failed)
    }
}

impl Client for Getter {
    async fn acquire(&mut self) -> Result<(), BenchError> {
        self.acquire_in_turn().await
    }

    async fn acquire_in_turn(&mut self) -> Result<(), BenchError> {
        self.call("SELECT GET_LOCK('bench', 60)").await
    }

    async fn release(&mut self) -> Result<(), BenchError> {
        self.call("SELECT RELEASE_LOCK('bench')").await
    }
}

/// One connection, without encryption.
pub(crate) async fn connect(url: &StoreUrl) -> Result<MySqlConnection, BenchError> {
    let (host, port) = url.hosts.first().ok_or_else(|| failed("the URL names no host"))?;
    let mut options = MySqlConnectOptions::new()
        .host(host)
        .port(port.unwrap_or(3306))
        .database(&url.path)
        .ssl_mode(MySqlSslMode::Disabled)
        .disable_statement_logging();
    if let Some(user) = &url.user {
        options = options.username(user);
    }
    if let Some(password) = &url.password {
        options = options.password(password);
    }
    options.connect().await.map_err(failed)
}
