//! A database that is started for a measurement, and its own counters. The functions block.

use std::time::Duration;

use tenure_bench::BenchError;
use tenure_test_databases::ServerError;
use tenure_test_databases::etcd::Etcd;
use tenure_test_databases::mariadb::MariaDb;
use tenure_test_databases::postgres::Postgres;
use tenure_test_databases::redis::Redis;

use super::figures::Counts;
use super::figures::Quantity::{Bytes, Commits, Pages, Returned, Statements};
use super::options::Kind;
use crate::databases::failed;

/// The default cache, and no checkpoint: after one, the WAL gets a copy of each page that changes.
const POSTGRES_SETTINGS: [&str; 4] = [
    "shared_buffers=128MB",
    "checkpoint_timeout=1d",
    "max_wal_size=16GB",
    "shared_preload_libraries=pg_stat_statements",
];
/// With SCRAM, the logins of a debug build can exceed their time limit on a busy machine.
const POSTGRES_LOGINS: &str = "DO $$ BEGIN
EXECUTE format('COPY (SELECT %L) TO %L', 'host all all 127.0.0.1/32 password', current_setting('hba_file'));
PERFORM pg_reload_conf(); END $$";
/// Commits are counted by transaction IDs, because `pg_stat_database` is seconds behind and includes reads.
const POSTGRES_COUNTERS: &str = "
SELECT pg_current_wal_insert_lsn() - '0/0', sum(calls), pg_snapshot_xmax(pg_current_snapshot()),
       sum(rows), sum(shared_blks_hit + shared_blks_read)
FROM pg_stat_statements(false) JOIN pg_database ON oid = dbid WHERE datname <> current_database()";
const MARIADB_SETTINGS: [&str; 2] =
    ["--innodb-buffer-pool-size=128M", "--innodb-monitor-enable=trx_rw_commits"];
const MARIADB_COUNTERS: &str = "
SELECT sum(variable_value * (variable_name = 'innodb_lsn_current')),
       sum(variable_value * (variable_name = 'questions')),
       (SELECT `count` FROM information_schema.innodb_metrics WHERE name = 'trx_rw_commits'),
       sum(variable_value * (variable_name = 'rows_sent')),
       sum(variable_value * (variable_name = 'innodb_buffer_pool_read_requests'))
FROM information_schema.global_status";
const MARIADB_TABLES: &str = "information_schema.tables WHERE table_schema = database()";
/// etcd updates its file, and with it the size that it reports, every 100 ms.
const ETCD_FLUSH_DELAY: Duration = Duration::from_millis(150);

/// The server, and the name of the database if it has one.
pub(super) enum MeteredDatabase {
    Postgres(Postgres, String),
    MariaDb(MariaDb, String),
    Redis(Redis),
    Etcd(Etcd),
}

impl MeteredDatabase {
    pub(super) fn start(kind: Kind) -> Result<Self, ServerError> {
        Ok(match kind {
            Kind::Postgres => {
                let postgres = Postgres::start(&POSTGRES_SETTINGS)?;
                postgres.sql("postgres", "CREATE EXTENSION pg_stat_statements")?;
                postgres.sql("postgres", POSTGRES_LOGINS)?;
                let name = postgres.fresh_database()?;
                Self::Postgres(postgres, name)
            }
            Kind::Mariadb => {
                let mariadb = MariaDb::start(&MARIADB_SETTINGS)?;
                let name = mariadb.fresh_database()?;
                Self::MariaDb(mariadb, name)
            }
            Kind::Redis => Self::Redis(Redis::start(&[("auto-aof-rewrite-percentage", "0")])?),
            Kind::Etcd => Self::Etcd(Etcd::start(1)?),
        })
    }

    pub(super) fn url(&self) -> String {
        match self {
            Self::Postgres(it, name) => {
                format!("postgres://{}@127.0.0.1:{}/{name}", it.login(), it.port)
            }
            Self::MariaDb(it, name) => {
                format!("mysql://{}@127.0.0.1:{}/{name}", it.login(), it.port)
            }
            Self::Redis(it) => format!("redis://127.0.0.1:{}", it.port),
            Self::Etcd(it) => format!("etcd://{}", it.addresses()),
        }
    }

    /// The counters since its start.
    pub(super) fn read_counters(&self) -> Result<Counts, BenchError> {
        match self {
            Self::Postgres(it, _) => parse_row(it.sql("postgres", POSTGRES_COUNTERS)),
            Self::MariaDb(it, _) => parse_row(it.sql("", MARIADB_COUNTERS)),
            Self::Redis(redis) => Ok(Counts::from([
                (Bytes, read_info(redis, "persistence", "aof_current_size:")?),
                (Statements, read_info(redis, "commandstats", "cmdstat_evalsha:calls=")?),
                (Returned, read_info(redis, "stats", "total_net_output_bytes:")? / 1e3),
            ])),
            Self::Etcd(etcd) => {
                std::thread::sleep(ETCD_FLUSH_DELAY);
                let metrics = etcd.members[0].metrics().map_err(failed)?;
                let sum = |name| sum_of_metric(&metrics, name);
                Ok(Counts::from([
                    (Bytes, sum("etcd_mvcc_db_total_size_in_use_in_bytes ")?),
                    (Statements, sum("grpc_server_started_total{")?),
                    (Commits, sum("etcd_debugging_mvcc_current_revision ")?),
                    (Returned, sum("etcd_network_client_grpc_sent_bytes_total ")? / 1e3),
                ]))
            }
        }
    }

    /// The bytes of all data, with indexes and earlier versions.
    pub(super) fn read_space(&self) -> Result<f64, BenchError> {
        match self {
            Self::Postgres(it, name) => {
                parse(&it.sql(name, "SELECT pg_database_size(current_database())").map_err(failed)?)
            }
            Self::MariaDb(it, name) => {
                let sql = |statement: String| it.sql(name, &statement).map_err(failed);
                let tables = sql(format!("SELECT group_concat(table_name) FROM {MARIADB_TABLES}"))?;
                sql(format!("ANALYZE TABLE {tables}"))?;
                parse(&sql(format!(
                    "SELECT sum(data_length + index_length) FROM {MARIADB_TABLES}"
                ))?)
            }
            Self::Redis(redis) => read_info(redis, "memory", "used_memory:"),
            Self::Etcd(_) => Ok(self.read_counters()?[&Bytes]),
        }
    }
}

/// The number after `prefix` in a section of `INFO`.
pub(super) fn read_info(redis: &Redis, section: &str, prefix: &str) -> Result<f64, BenchError> {
    let info = redis.ask(&["INFO", section]).map_err(failed)?;
    let number = info.lines().find_map(|line| line.strip_prefix(prefix)?.split(',').next());
    parse(number.ok_or_else(|| failed(format!("INFO lacks `{prefix}`")))?)
}

fn parse_row(row: Result<String, ServerError>) -> Result<Counts, BenchError> {
    let row = row.map_err(failed)?;
    let columns = [Bytes, Statements, Commits, Returned, Pages].into_iter();
    columns.zip(row.split(['|', '\t'])).map(|(quantity, it)| Ok((quantity, parse(it)?))).collect()
}

fn sum_of_metric(metrics: &str, prefix: &str) -> Result<f64, BenchError> {
    let series = metrics.lines().filter(|line| line.starts_with(prefix));
    let values = series.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
    values.reduce(|sum, it| sum + it).ok_or_else(|| failed(format!("no metric `{prefix}`")))
}

fn parse(number: &str) -> Result<f64, BenchError> {
    number.trim().parse().map_err(|_| failed(format!("the counter `{number}` is no number")))
}
