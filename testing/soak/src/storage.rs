//! The storage of a set-up, and what it reports about itself. All functions block.

use std::path::Path;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::json;
use tempfile::TempDir;
use tenure_test_databases::etcd::Etcd;
use tenure_test_databases::mariadb::MariaDb;
use tenure_test_databases::postgres::Postgres;
use tenure_test_databases::redis::Redis;
use tenure_test_databases::scratch;

use crate::Outcome;
use crate::curves::{MEGABYTE, Quantity, sum_of_metric};
use crate::options::{Options, Setup};

/// Counts the records with a prefix, in the indexes of all hash tags.
const REDIS_COUNT: &str = "local count = 0 for tag = 0, 63 do count = count + redis.call('ZLEXCOUNT', \
    string.format('tenure:{%02d}:idx', tag), '[' .. ARGV[1], '(' .. ARGV[1] .. '~') end return count";

/// A directory for the nodes, or a database server, with the name of the database if it has one.
pub(crate) enum Storage {
    BuiltIn(TempDir),
    Postgres(Postgres, String),
    MariaDb(MariaDb, String),
    Redis(Redis),
    Etcd(Etcd),
}

impl Storage {
    /// The database's own clean-up runs as often as that of the servers.
    pub(crate) fn start(setup: Setup, options: &Options) -> Outcome<Self> {
        let seconds = options.timer_seconds;
        Ok(match setup {
            Setup::Cluster => Storage::BuiltIn(scratch(&std::env::temp_dir(), "tenure-soak")?),
            Setup::Postgres => {
                let postgres = Postgres::start(&[&format!("autovacuum_naptime={seconds}")])?;
                let name = postgres.fresh_database()?;
                Storage::Postgres(postgres, name)
            }
            Setup::Mariadb => {
                let mariadb = MariaDb::start(&[])?;
                let name = mariadb.fresh_database()?;
                Storage::MariaDb(mariadb, name)
            }
            Setup::Redis => Storage::Redis(Redis::start(&[])?),
            Setup::Etcd => {
                let seconds = options.etcd_retention().as_secs();
                let retention = format!("--auto-compaction-retention={seconds}s");
                Storage::Etcd(Etcd::start_with(
                    1,
                    &["--auto-compaction-mode=periodic", &retention],
                )?)
            }
        })
    }

    /// The flag of `tenure serve` for one server.
    pub(crate) fn flag(&self, server: usize) -> String {
        match self {
            Storage::BuiltIn(data) => format!("--data={}/{server}", data.path().display()),
            Storage::Postgres(it, name) => {
                format!("--store=postgres://{}@127.0.0.1:{}/{name}", it.login(), it.port)
            }
            Storage::MariaDb(it, name) => {
                format!("--store=mysql://{}@127.0.0.1:{}/{name}", it.login(), it.port)
            }
            Storage::Redis(it) => format!("--store=redis://127.0.0.1:{}", it.port),
            Storage::Etcd(it) => format!("--store=etcd://{}", it.addresses()),
        }
    }

    /// The size, and the connections and watches if it has any.
    pub(crate) fn measure(&self) -> Outcome<Vec<(Quantity, f64)>> {
        let mut values = match self {
            Storage::BuiltIn(data) => vec![bytes_in(&data.path().join("0"))],
            Storage::Postgres(postgres, name) => numbers(&postgres.sql(
                name,
                "SELECT pg_database_size(current_database()), count(*), count(*) FILTER (WHERE query LIKE 'LISTEN%') \
                 FROM pg_stat_activity WHERE backend_type = 'client backend'",
            )?),
            Storage::MariaDb(mariadb, name) => numbers(&mariadb.sql(
                name,
                "SELECT sum(file_size) FROM information_schema.innodb_sys_tablespaces; \
                 SELECT count(*) FROM information_schema.processlist",
            )?),
            Storage::Redis(redis) => {
                let info = redis.ask(&["INFO"])?.replace(':', " ");
                let listeners = redis.ask(&["CLIENT", "LIST", "TYPE", "pubsub"])?;
                let [bytes, clients] = ["used_memory", "connected_clients"].map(|name| sum_of_metric(&info, name));
                vec![bytes, clients, listeners.matches(" addr=").count() as f64]
            }
            Storage::Etcd(etcd) => {
                let metrics = etcd.members[0].metrics()?;
                // It does not count its connections, but each is an open file.
                let names = ["etcd_mvcc_db_total_size_in_bytes", "process_open_fds", "etcd_debugging_mvcc_watcher_total"];
                names.map(|name| sum_of_metric(&metrics, name)).to_vec()
            }
        };
        *values.first_mut().ok_or("the storage reports no size")? /= MEGABYTE;
        let quantities = [Quantity::Size, Quantity::DatabaseConnections, Quantity::Watches];
        Ok(quantities.into_iter().zip(values).collect())
    }

    /// The part of etcd's file that is not free for reuse.
    pub(crate) fn measure_bytes_in_use(&self) -> Outcome<f64> {
        let Storage::Etcd(etcd) = self else { return Err("this storage is no etcd".into()) };
        Ok(sum_of_metric(&etcd.members[0].metrics()?, "etcd_mvcc_db_total_size_in_use_in_bytes"))
    }

    /// The records of a database whose keys begin with `prefix`.
    pub(crate) fn count_records(&self, prefix: &str) -> Outcome<f64> {
        match self {
            Storage::Redis(redis) => {
                first_number(&redis.ask(&["EVAL", REDIS_COUNT, "0", prefix])?)
            }
            Storage::Etcd(etcd) => {
                let [key, end] =
                    ["", "~"].map(|end| BASE64_STANDARD.encode(format!("tenure/r/{prefix}{end}")));
                let range = json!({"key": key, "range_end": end, "count_only": true});
                let response = etcd.members[0].ask("POST", "/v3/kv/range", &range.to_string())?;
                match response.split_once("\"count\"") {
                    Some((_, count)) => first_number(count),
                    None if response.contains("\"header\"") => Ok(0.0),
                    None => Err(response.into()),
                }
            }
            _ => self.count_rows("kv", prefix),
        }
    }

    /// The changes of such records that an SQL database keeps.
    pub(crate) fn count_changes(&self, prefix: &str) -> Outcome<f64> {
        self.count_rows("change", prefix)
    }

    fn count_rows(&self, table: &str, prefix: &str) -> Outcome<f64> {
        let count = |separator| {
            format!(
                "SELECT count(*) FROM tenure{separator}{table} t WHERE t.key BETWEEN '{prefix}' AND '{prefix}~'"
            )
        };
        match self {
            Storage::Postgres(postgres, name) => first_number(&postgres.sql(name, &count('.'))?),
            Storage::MariaDb(mariadb, name) => first_number(&mariadb.sql(name, &count('_'))?),
            _ => Err("this storage has no SQL tables".into()),
        }
    }
}

fn numbers(text: &str) -> Vec<f64> {
    text.split(|c: char| !c.is_ascii_digit()).filter_map(|word| word.parse().ok()).collect()
}

fn first_number(text: &str) -> Outcome<f64> {
    numbers(text).first().copied().ok_or_else(|| format!("no number in `{text}`").into())
}

/// Files that are deleted meanwhile count as empty.
fn bytes_in(path: &Path) -> f64 {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| bytes_in(&entry.path())).sum(),
        Err(_) => path.metadata().map_or(0.0, |file| file.len() as f64),
    }
}
