//! A real database that the servers of a history share, and what can happen to it.

mod losses;
pub(crate) mod member;

use std::net::SocketAddr;

use clap::ValueEnum;
use tenure_test_databases::disk::FaultyDisk;
use tenure_test_databases::etcd::Etcd;
use tenure_test_databases::mariadb::MariaDb;
use tenure_test_databases::mysql::{self, MySql};
use tenure_test_databases::postgres::Postgres;
use tenure_test_databases::redis::{MASTER, Redis, SentinelGroup};
use tenure_test_databases::relay::Relay;
use tenure_test_databases::zookeeper::ZooKeeper;
use tenure_test_databases::{Server, ServerError, accepting_lost_writes, loopback};

use crate::cluster::Site;
use crate::error::Error;

/// The members of etcd and of ZooKeeper.
const MEMBERS: usize = 3;
/// The user of PostgreSQL. A superuser would have no limit of connections.
const POSTGRES_USER: &str = "locks";
const BINARY_LOG: [&str; 3] = ["--log-bin", "--sync-binlog=1", "--server-id=1"];
/// The default of the Sentinels, which no fault exceeds. So there is no failover, and Redis may lose no write.
const DOWN_AFTER_MILLIS: &str = "30000";
/// The setting with which a failover takes less than 4 s.
const QUICK_DOWN_AFTER_MILLIS: &str = "1000";

/// A kind of database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum DatabaseKind {
    /// One server
    Postgres,
    /// One server, without a binary log
    Mariadb,
    /// One server, with a binary log
    MariadbBinlog,
    /// One server, without a binary log
    Mysql,
    /// Three members
    Etcd,
    /// Three members
    Zookeeper,
    /// A master, a replica and three Sentinels
    Redis,
}

/// A running database.
pub(crate) struct Database {
    pub(crate) url: String,
    /// `None` if writes are to be lost: a MariaDB replica on such a disk cannot be stopped.
    disk: Option<FaultyDisk>,
    members: Members,
    relays: Relays,
}

enum Members {
    /// With a standby if writes are to be lost.
    Postgres(Postgres, Option<Box<Postgres>>),
    /// The same.
    MariaDb(MariaDb, Option<Box<MariaDb>>),
    MySql(MySql),
    Etcd(Etcd),
    ZooKeeper(ZooKeeper),
    Redis(SentinelGroup),
}

/// A relay before each member, or `None` if the servers connect directly.
struct Relays(Option<Vec<Relay>>);

impl DatabaseKind {
    /// The name on the command line.
    pub fn name(self) -> String {
        self.to_possible_value().expect("no database is hidden").get_name().to_owned()
    }
}

impl Database {
    /// Starts a database. Only with relays can its connections fall silent.
    pub(crate) fn start(kind: DatabaseKind, site: &Site) -> Result<Self, Error> {
        let mut relays = Relays(site.relayed.then(Vec::new));
        let mut start = || start_members(kind, site, &mut relays);
        let (disk, (url, members)) = match site.loses_writes {
            true => (None, start()?),
            false => FaultyDisk::under(start).map(|(disk, started)| (Some(disk), started))?,
        };
        let url = if site.skips_pauses { accepting_lost_writes(&url) } else { url };
        Ok(Database { url, disk, members, relays })
    }

    /// The disk of all members.
    pub(crate) fn disk(&self) -> Result<&FaultyDisk, Error> {
        self.disk.as_ref().ok_or(Error::new("a faulty disk", "there is none"))
    }

    /// The relay that silences the connections to all members.
    pub(crate) fn relay(&self) -> Result<&Relay, Error> {
        self.relays.0.iter().flatten().next().ok_or(Error::new("a relay", "there is none"))
    }

    /// Stops all members normally.
    pub(crate) fn stop(&self) -> Result<(), Error> {
        self.on_all(Postgres::stop, Server::stop)
    }

    pub(crate) fn kill(&self) -> Result<(), Error> {
        self.on_all(Postgres::kill, Server::kill)
    }

    pub(crate) fn pause(&self) -> Result<(), Error> {
        self.on_all(Postgres::pause, Server::pause)
    }

    pub(crate) fn resume(&self) -> Result<(), Error> {
        self.on_all(Postgres::resume, Server::resume)
    }

    /// From now on, the servers get no new connection, as if another application took each free place at once.
    pub(crate) fn refuse_connections(&self) -> Result<(), Error> {
        match &self.members {
            Members::Postgres(postgres, _) => postgres
                .sql("postgres", &format!("ALTER USER {POSTGRES_USER} CONNECTION LIMIT 0"))?,
            Members::MariaDb(mariadb, _) => {
                mariadb.sql("", "ALTER USER tenure WITH MAX_USER_CONNECTIONS -1")?
            }
            _ => return Err(Error::new("refusing connections", "this database has no such limit")),
        };
        Ok(())
    }

    /// How many connections the servers have to PostgreSQL or MariaDB.
    pub(crate) fn connections(&self) -> Result<u32, Error> {
        let count = match &self.members {
            Members::Postgres(postgres, _) => postgres.sql(
                "postgres",
                &format!("SELECT count(*) FROM pg_stat_activity WHERE usename = '{POSTGRES_USER}'"),
            )?,
            Members::MariaDb(mariadb, _) => mariadb.sql(
                "",
                "SELECT count(*) FROM information_schema.processlist WHERE user = 'tenure'",
            )?,
            _ => return Err(Error::new("counting connections", "this database has no such list")),
        };
        count.trim().parse().map_err(|error| Error::new("counting connections", error))
    }

    /// Starts all members after they were stopped or killed, and waits until they accept clients.
    pub(crate) fn start_again(&self) -> Result<(), Error> {
        Ok(match &self.members {
            Members::Postgres(postgres, _) => postgres.start_again(),
            Members::MariaDb(mariadb, _) => mariadb.start_again(),
            Members::MySql(mysql) => mysql.start_again(),
            Members::Etcd(etcd) => etcd.start_again(),
            Members::ZooKeeper(zookeeper) => zookeeper.start_again(),
            Members::Redis(redis) => redis.servers.iter().try_for_each(Redis::start_again),
        }?)
    }

    /// Acts on all members at once, so that none takes over from another. The Sentinels keep running.
    fn on_all(
        &self,
        on_postgres: fn(&Postgres) -> Result<(), ServerError>,
        on_server: fn(&Server) -> Result<(), ServerError>,
    ) -> Result<(), Error> {
        let servers = match &self.members {
            Members::Postgres(postgres, _) => return Ok(on_postgres(postgres)?),
            Members::MariaDb(mariadb, _) => vec![&mariadb.server],
            Members::MySql(mysql) => vec![&mysql.server],
            Members::Etcd(etcd) => etcd.members.iter().map(|it| &it.server).collect(),
            Members::ZooKeeper(all) => all.members.iter().map(|it| &it.server).collect(),
            Members::Redis(redis) => redis.servers.iter().map(|it| &it.server).collect(),
        };
        Ok(std::thread::scope(|scope| {
            let threads =
                Vec::from_iter(servers.into_iter().map(|it| scope.spawn(move || on_server(it))));
            threads.into_iter().try_for_each(|thread| thread.join().expect("it does not panic"))
        })?)
    }
}

impl Relays {
    /// Where the servers reach a member that listens at this address.
    fn route(&mut self, member: SocketAddr) -> SocketAddr {
        let Some(relays) = &mut self.0 else { return member };
        let relay =
            relays.first().map_or_else(|| Relay::start(member), |it| it.start_beside(member));
        let address = relay.address;
        relays.push(relay);
        address
    }

    /// The same for several members, as in a URL.
    fn hosts(&mut self, ports: impl IntoIterator<Item = u16>) -> String {
        let hosts = ports.into_iter().map(|port| self.route(loopback(port)).to_string());
        Vec::from_iter(hosts).join(",")
    }
}

/// Returns the URL, too.
fn start_members(
    kind: DatabaseKind,
    site: &Site,
    relays: &mut Relays,
) -> Result<(String, Members), ServerError> {
    let count = if site.unreplicated { 1 } else { MEMBERS };
    Ok(match kind {
        DatabaseKind::Postgres => {
            let postgres = Postgres::start(&[])?;
            let password = &postgres.password;
            postgres
                .sql("postgres", &format!("CREATE USER {POSTGRES_USER} PASSWORD '{password}'"))?;
            postgres.sql("postgres", &format!("CREATE DATABASE locks OWNER {POSTGRES_USER}"))?;
            let standby = site.loses_writes.then(|| postgres.asynchronous_replica()).transpose()?;
            let hosts = relays.hosts([&postgres].into_iter().chain(&standby).map(|it| it.port));
            let url = format!("postgres://{POSTGRES_USER}:{password}@{hosts}/locks");
            (url, Members::Postgres(postgres, standby.map(Box::new)))
        }
        DatabaseKind::Mariadb | DatabaseKind::MariadbBinlog => {
            let has_binary_log = kind == DatabaseKind::MariadbBinlog || site.loses_writes;
            let settings = if has_binary_log { &BINARY_LOG[..] } else { &[] };
            let mariadb = MariaDb::start_outside_shared_memory(settings)?;
            // A new table with a file of its own grows page by page, and each step blocks it for several syncs.
            mariadb.sql("", "SET GLOBAL innodb_file_per_table = OFF")?;
            let standby = site.loses_writes.then(|| mariadb.replica()).transpose()?;
            let hosts = relays.hosts([&mariadb].into_iter().chain(&standby).map(|it| it.port));
            let url = format!("mysql://{}@{hosts}/{}", mariadb.login(), mariadb.fresh_database()?);
            (url, Members::MariaDb(mariadb, standby.map(Box::new)))
        }
        DatabaseKind::Mysql => {
            let server = MySql::start(&["--skip-log-bin"])?;
            let host = relays.hosts([server.port]);
            (
                format!("mysql://{}@{host}/{}", server.login(), mysql::DATABASE),
                Members::MySql(server),
            )
        }
        DatabaseKind::Etcd => {
            let etcd = Etcd::start(count)?;
            let hosts = relays.hosts(etcd.members.iter().map(|member| member.port));
            (format!("etcd://{hosts}"), Members::Etcd(etcd))
        }
        DatabaseKind::Zookeeper => {
            let zookeeper = ZooKeeper::start(count)?;
            let hosts = relays.hosts(zookeeper.members.iter().map(|member| member.port));
            (format!("zookeeper://{hosts}"), Members::ZooKeeper(zookeeper))
        }
        DatabaseKind::Redis if count == 1 => {
            let redis = Redis::start(&[])?;
            let url = format!("redis://{}", relays.hosts([redis.port]));
            (url, Members::Redis(SentinelGroup { servers: vec![redis], sentinels: Vec::new() }))
        }
        DatabaseKind::Redis => {
            let redis = SentinelGroup::start_routed(|master| relays.route(master))?;
            let millis = if site.fails_over { QUICK_DOWN_AFTER_MILLIS } else { DOWN_AFTER_MILLIS };
            for sentinel in &redis.sentinels {
                sentinel.ask(&["SENTINEL", "SET", MASTER, "down-after-milliseconds", millis])?;
            }
            let hosts = relays.hosts(redis.sentinels.iter().map(|sentinel| sentinel.port));
            (format!("redis://{hosts}/?sentinel={MASTER}"), Members::Redis(redis))
        }
    })
}
