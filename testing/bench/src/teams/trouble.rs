//! What goes wrong in team A.

use std::fmt;
use std::time::Duration;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use sqlx::{AssertSqlSafe, Connection, Executor, MySqlConnection, PgConnection};
use tenure_bench::BenchError;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::databases::failed;

const KEY: &str = "team-a-0123456789abcdef0123456789abcdef";
/// More than a server has connections to its database.
const CLIENTS: usize = 12;
/// A client sends its request again after this time, also if it has no response.
const CLIENT_TIMEOUT: Duration = Duration::from_millis(200);
/// More than a new key can have.
const PREFIXES: usize = 30_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trouble {
    /// Its key has very many prefixes, and its clients poll for changes.
    Prefixes,
    /// A transaction locks the rows that its clients write.
    LockedSessions,
    LockedLocks,
    LockedTableRows,
}

/// A request that a client repeats.
struct Request {
    method: &'static str,
    path: String,
    /// The header that a write of a row needs.
    condition: &'static str,
    body: Option<Value>,
}

impl Trouble {
    pub(super) const LOCKED_ROWS: [Trouble; 3] =
        [Trouble::LockedSessions, Trouble::LockedLocks, Trouble::LockedTableRows];

    /// The team's key in the configuration of a server.
    pub(super) fn config(self) -> String {
        let more = if self == Trouble::Prefixes { PREFIXES - 1 } else { 0 };
        let numbered = (0..more).map(|number| format!("a{number}/"));
        let prefixes = Vec::from_iter(numbered.chain(["a/".to_owned()]));
        let hash = String::from_iter(Sha256::digest(KEY).iter().map(|byte| format!("{byte:02x}")));
        format!(
            "[[keys]]\nname = 'a'\nsha256 = '{hash}'\nroles = ['write']\nprefixes = {prefixes:?}\n"
        )
    }

    /// The trouble lasts until the tasks are dropped.
    pub(super) async fn begin(
        self,
        url: &str,
        store: Option<&str>,
    ) -> Result<JoinSet<()>, BenchError> {
        let mut tasks = JoinSet::new();
        let mut records = Vec::new();
        for _ in 0..CLIENTS {
            let (request, record) = self.prepare(url).await?;
            records.extend(record);
            tasks.spawn(request.repeat(url.to_owned()));
        }
        if let Some(store) = store {
            let transaction = lock_rows(store, &records).await.map_err(failed)?;
            tasks.spawn(async move {
                let _open = transaction;
                std::future::pending().await
            });
        }
        Ok(tasks)
    }

    /// Returns the request of one client, and the key of the record that it writes.
    async fn prepare(self, url: &str) -> Result<(Request, Option<String>), BenchError> {
        let id = getrandom::u64().map_err(failed)?;
        let post =
            |path: String, body| Request { method: "POST", path, condition: "", body: Some(body) };
        Ok(match self {
            Trouble::Prefixes => {
                let path = "/v1/changes?hold=0.1".to_owned();
                (Request { method: "GET", path, condition: "", body: None }, None)
            }
            Trouble::LockedSessions => {
                let opened = post("/v1/sessions".to_owned(), json!({"ttl": 3})).send(url).await?;
                let id = opened["id"].as_str().unwrap_or_default();
                let body = json!({"session": opened["session"]});
                (post(format!("/v1/sessions/{id}/keepalive"), body), Some(format!("sessions/{id}")))
            }
            Trouble::LockedLocks => {
                let acquire = json!({"name": format!("a/{id}"), "ttl": 3});
                let grant = post("/v1/acquire".to_owned(), acquire).send(url).await?;
                let body = json!({"lease": grant["lease"]});
                (post("/v1/renew".to_owned(), body), Some(format!("locks/a/{id}")))
            }
            Trouble::LockedTableRows => {
                let path = format!("/v1/tables/a/rows/{id}");
                let put = Request {
                    method: "PUT",
                    condition: "If-None-Match: *\r\n",
                    ..post(path, json!(1))
                };
                put.send(url).await?;
                (Request { condition: "If-Match: *\r\n", ..put }, Some(format!("rows/a/{id}")))
            }
        })
    }
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Trouble::Prefixes => write!(f, "{PREFIXES} prefixes"),
            Trouble::LockedSessions => write!(f, "{CLIENTS} locked rows of sessions"),
            Trouble::LockedLocks => write!(f, "{CLIENTS} locked rows of locks"),
            Trouble::LockedTableRows => write!(f, "{CLIENTS} locked rows of a table"),
        }
    }
}

impl Request {
    async fn repeat(self, url: String) {
        let mut ticks = interval(CLIENT_TIMEOUT);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            drop(timeout(CLIENT_TIMEOUT, self.send(&url)).await);
        }
    }

    /// Uses a connection of its own, so that the server notices when the client leaves.
    async fn send(&self, url: &str) -> Result<Value, BenchError> {
        let Request { method, path, condition, body } = self;
        let body = body.as_ref().map(Value::to_string).unwrap_or_default();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: tenure\r\nAuthorization: Bearer {KEY}\r\nConnection: close\r\n\
             {condition}Accept: application/json\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let mut response = String::new();
        let exchange = async {
            let mut stream = TcpStream::connect(url.trim_start_matches("http://")).await?;
            stream.write_all(request.as_bytes()).await?;
            stream.read_to_string(&mut response).await
        };
        exchange.await.map_err(BenchError::io("a request of team A"))?;
        let content =
            response.split_once("\r\n\r\n").filter(|_| response.starts_with("HTTP/1.1 2"));
        let parsed = content.and_then(|(_, content)| serde_json::from_str(content).ok());
        parsed.ok_or_else(|| BenchError::answer(path, response))
    }
}

/// Returns the connection whose open transaction has locked these records.
async fn lock_rows(store: &str, records: &[String]) -> sqlx::Result<Box<dyn Send>> {
    let keys = records.join("', '");
    let lock = |from: &str| {
        AssertSqlSafe(format!("BEGIN; SELECT rev FROM {from} IN ('{keys}') FOR UPDATE"))
    };
    if store.starts_with("postgres") {
        let mut connection = PgConnection::connect(store).await?;
        let locked = connection.execute(lock("tenure.kv WHERE key")).await?;
        assert_eq!(locked.rows_affected(), records.len() as u64, "each record exists");
        return Ok(Box::new(connection));
    }
    let mut connection = MySqlConnection::connect(store).await?;
    // Otherwise it could lock the gaps between rows, too.
    connection.execute("SET TRANSACTION ISOLATION LEVEL READ COMMITTED").await?;
    connection.execute(lock("tenure_kv FORCE INDEX (PRIMARY) WHERE `key`")).await?;
    Ok(Box::new(connection))
}
