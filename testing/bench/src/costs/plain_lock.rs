//! The durable lock that a program would use without Tenure: a row like ShedLock's, `SET … NX PX`, or etcd's own lock.

use std::net::Ipv4Addr;

use sqlx::{MySqlConnection, PgConnection, query};
use tenure_bench::BenchError;
use tenure_bench::contender::{Client, Contender};
use tenure_bench::process::Process;

use super::database::{MeteredDatabase, read_info};
use crate::databases::failed;
use crate::databases::{mysql, postgres};
use crate::peers::etcd::{Etcd, EtcdClient};
use crate::peers::redis::{Redis, RedisTask};

const TABLE: &str = "CREATE TABLE IF NOT EXISTS shedlock (name varchar(64) PRIMARY KEY, \
    lock_until timestamp(6) NULL, locked_at timestamp(6) NULL, locked_by varchar(255))";

/// For PostgreSQL and for MariaDB. The parameter is the name of the lock.
type Statement = [&'static str; 2];

const INSERT: Statement = [
    "INSERT INTO shedlock VALUES ($1, now(), now(), '')",
    "INSERT INTO shedlock VALUES (?, now(6), now(6), '')",
];
const ACQUIRE: Statement = [
    "UPDATE shedlock SET lock_until = now() + interval '1 hour', locked_at = now(), locked_by = 'host-1' \
     WHERE name = $1 AND lock_until <= now()",
    "UPDATE shedlock SET lock_until = now(6) + interval 1 hour, locked_at = now(6), locked_by = 'host-1' \
     WHERE name = ? AND lock_until <= now(6)",
];
const RELEASE: Statement = [
    "UPDATE shedlock SET lock_until = now() WHERE name = $1 AND locked_by = 'host-1'",
    "UPDATE shedlock SET lock_until = now(6) WHERE name = ? AND locked_by = 'host-1'",
];

/// A client with its own connection to the database.
pub(super) enum PlainLock {
    Row(SqlConnection, String),
    Redis(RedisTask),
    Etcd(Box<EtcdClient>),
}

pub(super) enum SqlConnection {
    Postgres(PgConnection),
    MariaDb(MySqlConnection),
}

impl Contender for MeteredDatabase {
    type Client = PlainLock;

    async fn client(&self, lock: &str) -> Result<PlainLock, BenchError> {
        match self {
            Self::Postgres(..) | Self::MariaDb(..) => {
                let mut connection = SqlConnection::open(self).await?;
                connection.change_row(INSERT, lock).await?;
                Ok(PlainLock::Row(connection, lock.to_owned()))
            }
            Self::Redis(redis) => {
                let process = Process(read_info(redis, "server", "process_id:")? as u32);
                let address = (Ipv4Addr::LOCALHOST, redis.port).into();
                Redis { address, password: None, process }.client(lock).await.map(PlainLock::Redis)
            }
            Self::Etcd(etcd) => {
                let etcd = Etcd { url: format!("http://{}", etcd.addresses()), process: None };
                Ok(PlainLock::Etcd(Box::new(etcd.client(lock).await?)))
            }
        }
    }

    fn process(&self) -> Option<Process> {
        None
    }
}

impl Client for PlainLock {
    async fn acquire(&mut self) -> Result<(), BenchError> {
        match self {
            Self::Row(connection, name) => connection.change_row(ACQUIRE, name).await,
            Self::Redis(client) => client.acquire().await,
            Self::Etcd(client) => client.acquire().await,
        }
    }

    async fn acquire_in_turn(&mut self) -> Result<(), BenchError> {
        Err(failed("a plain lock has no queue"))
    }

    async fn release(&mut self) -> Result<(), BenchError> {
        match self {
            Self::Row(connection, name) => connection.change_row(RELEASE, name).await,
            Self::Redis(client) => client.release().await,
            Self::Etcd(client) => client.release().await,
        }
    }
}

impl SqlConnection {
    /// Connects, and creates the table if it is missing.
    pub(super) async fn open(database: &MeteredDatabase) -> Result<Self, BenchError> {
        let url = database.url().parse().map_err(failed)?;
        let mut connection = match database {
            MeteredDatabase::Postgres(..) => Self::Postgres(postgres::connect(&url).await?),
            MeteredDatabase::MariaDb(..) => Self::MariaDb(mysql::connect(&url).await?),
            _ => return Err(failed("it has no SQL")),
        };
        connection.execute(TABLE).await?;
        Ok(connection)
    }

    /// Takes a snapshot as a dump does, which lasts until the connection is dropped.
    pub(super) async fn open_snapshot(&mut self) -> Result<(), BenchError> {
        let begin = match self {
            Self::Postgres(_) => "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1",
            Self::MariaDb(_) => "START TRANSACTION WITH CONSISTENT SNAPSHOT",
        };
        self.execute(begin).await
    }

    async fn execute(&mut self, text: &'static str) -> Result<(), BenchError> {
        match self {
            Self::Postgres(it) => sqlx::raw_sql(text).execute(it).await.map(drop).map_err(failed),
            Self::MariaDb(it) => sqlx::raw_sql(text).execute(it).await.map(drop).map_err(failed),
        }
    }

    /// One round trip with a prepared statement.
    async fn change_row(&mut self, statement: Statement, name: &str) -> Result<(), BenchError> {
        let [postgres, mariadb] = statement;
        let rows = match self {
            Self::Postgres(it) => {
                query(postgres).bind(name).execute(it).await.map_err(failed)?.rows_affected()
            }
            Self::MariaDb(it) => {
                query(mariadb).bind(name).execute(it).await.map_err(failed)?.rows_affected()
            }
        };
        if rows == 1 { Ok(()) } else { Err(failed("the row of a plain lock has not changed")) }
    }
}
