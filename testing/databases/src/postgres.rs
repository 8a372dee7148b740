//! PostgreSQL: one server, or a primary and a replica that can take over.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::owner::{change_owner, command_as, password, run};
use crate::ports::listens;
use crate::process::retry;
use crate::{Database, Running, Server, ServerError, free_port, missing, needed, wait_until};

/// Debian packages.
pub const PACKAGES: &[&str] = &["postgresql"];
/// Gives Tenure's empty tables the layout that its first release made.
pub const TABLES_TO_VERSION_1: &str = "UPDATE tenure.meta SET value = '1' WHERE name = 'version'; \
    ALTER TABLE tenure.change RENAME written_at TO at; ALTER TABLE tenure.change ALTER at SET DEFAULT now()";
/// A single server, for the table of all databases.
pub(crate) const DATABASE: Database = Database {
    name: "postgres",
    packages: PACKAGES,
    is_installed: is_here,
    start: || {
        let postgres = Postgres::start(&[])?;
        let (login, database) = (postgres.login(), postgres.fresh_database()?);
        let url = format!("postgres://{login}@127.0.0.1:{}/{database}", postgres.port);
        Ok(Running::new(url, postgres))
    },
};

/// The user that runs the server when it is started by root.
const USER: &str = "postgres";
/// The user of the databases.
const LOGIN: &str = "tenure";
/// The processes whose commit waits for a synchronous replica.
const WAITING: &str = "pg_stat_activity WHERE wait_event = 'SyncRep'";
/// Time limit for the processes of a killed server to end.
const GONE_MAX: Duration = Duration::from_secs(30);
/// Time limit for a replica to follow or to be promoted, and for new settings to apply.
const FOLLOW_MAX: Duration = Duration::from_secs(60);

/// A server.
pub struct Postgres {
    /// Its process. Use [`Postgres::kill`], [`Postgres::stop`] and [`Postgres::pause`], which also cover its child
    /// processes.
    pub server: Server,
    /// Its loopback port for clients.
    pub port: u16,
    /// The password of [`Postgres::login`].
    pub password: String,
    databases: AtomicU64,
}

/// PgBouncer in front of a server.
pub struct PgBouncer {
    /// Its loopback port for clients.
    pub port: u16,
    _server: Server,
}

impl Postgres {
    /// Creates and starts a server with additional settings (`name=value`).
    pub fn start(settings: &[&str]) -> Result<Self, ServerError> {
        if !is_here() {
            needed("initdb", PACKAGES)?;
        }
        retry(|| Self::try_to_start(settings))
    }

    fn try_to_start(settings: &[&str]) -> Result<Self, ServerError> {
        let password = password()?;
        let made = |directory: &Path| {
            let file = directory.join("password");
            std::fs::write(&file, &password).map_err(|error| ServerError::new("a file", error))?;
            change_owner(USER, directory)?;
            let mut initdb = command_as(USER, program("initdb"));
            initdb.args(["--username", LOGIN, "--auth=scram-sha-256", "--encoding=UTF8"]);
            initdb.args(["--locale=C", "--no-sync", "--pwfile"]).arg(&file);
            run(initdb.arg("--pgdata").arg(directory.join("data"))).map(drop)
        };
        let (server, port) = server(settings, made)?;
        let postgres = Postgres { server, port, password, databases: AtomicU64::new(0) };
        postgres.server.start(|| postgres.serves())?;
        Ok(postgres)
    }

    /// Starts a replica, and waits until the primary replicates synchronously to it.
    pub fn replica(&self) -> Result<Self, ServerError> {
        let replica = self.asynchronous_replica()?;
        self.sql("postgres", "ALTER SYSTEM SET synchronous_standby_names = '*'")?;
        self.sql("postgres", "SELECT pg_reload_conf()")?;
        wait_until("waiting for the replica", FOLLOW_MAX, || {
            let states = self.sql("postgres", "SELECT sync_state FROM pg_stat_replication");
            states.is_ok_and(|states| states.trim() == "sync")
        })?;
        Ok(replica)
    }

    /// Starts a replica for which no commit waits, as by default.
    pub fn asynchronous_replica(&self) -> Result<Self, ServerError> {
        retry(|| self.try_to_copy())
    }

    /// Lets a replica miss all later writes.
    pub fn stop_following(&self) -> Result<(), ServerError> {
        self.sql("postgres", "ALTER SYSTEM SET primary_conninfo = ''")?;
        self.sql("postgres", "SELECT pg_reload_conf()")?;
        wait_until("waiting for the end of replication", FOLLOW_MAX, || {
            let receivers = self.sql("postgres", "SELECT count(*) FROM pg_stat_wal_receiver");
            receivers.is_ok_and(|count| count.trim() == "0")
        })
    }

    fn try_to_copy(&self) -> Result<Self, ServerError> {
        let made = |directory: &Path| {
            change_owner(USER, directory)?;
            let mut backup = command_as(USER, program("pg_basebackup"));
            backup.args(["--write-recovery-conf", "--checkpoint=fast", "--no-sync"]);
            backup.args(["--host=127.0.0.1", &format!("--port={}", self.port)]);
            backup.args(["--username", LOGIN, "--pgdata"]).arg(directory.join("data"));
            run(backup.env("PGPASSWORD", &self.password)).map(drop)
        };
        let (server, port) = server(&[], made)?;
        let password = self.password.clone();
        let replica = Postgres { server, port, password, databases: AtomicU64::new(0) };
        replica.server.start(|| replica.serves())?;
        Ok(replica)
    }

    /// Whether a commit waits for a synchronous replica.
    pub fn has_waiting_commit(&self) -> Result<bool, ServerError> {
        Ok(self.sql("postgres", &format!("SELECT count(*) FROM {WAITING}"))?.trim() != "0")
    }

    /// Calls `pg_cancel_backend` or `pg_terminate_backend` for each commit that waits for a synchronous replica.
    pub fn interrupt_commits(&self, function: &str) -> Result<(), ServerError> {
        self.sql("postgres", &format!("SELECT {function}(pid) FROM {WAITING}")).map(drop)
    }

    /// Promotes a replica to primary.
    pub fn promote(&self) -> Result<(), ServerError> {
        self.sql("postgres", "SELECT pg_promote()").map(drop)
    }

    /// Kills the server, and waits until all its processes are gone.
    pub fn kill(&self) -> Result<(), ServerError> {
        let children = self.children();
        self.server.kill()?;
        // They would end by themselves, but not while they wait for the disk.
        signal("KILL", &children)?;
        wait_until("waiting for the processes of a killed server", GONE_MAX, || {
            children.iter().all(|child| !Path::new("/proc").join(child).exists())
        })
    }

    /// Stops the server as its service does, without waiting for its clients.
    pub fn stop(&self) -> Result<(), ServerError> {
        signal("INT", &Vec::from_iter(self.server.process_id().map(|id| id.to_string())))?;
        self.server.stop()
    }

    /// Freezes all processes of the server.
    pub fn pause(&self) -> Result<(), ServerError> {
        self.server.pause()?;
        signal("STOP", &self.children())
    }

    /// Resumes a frozen server.
    pub fn resume(&self) -> Result<(), ServerError> {
        signal("CONT", &self.children())?;
        self.server.resume()
    }

    fn children(&self) -> Vec<String> {
        self.server.process_id().map(|id| children_of(&id.to_string())).unwrap_or_default()
    }

    /// Starts the server with its existing data after it was killed, and waits until it accepts clients.
    pub fn start_again(&self) -> Result<(), ServerError> {
        // The server refuses to start until the processes of the killed one are gone.
        let started = wait_until("waiting for the end of a killed server", GONE_MAX, || {
            self.server.start(|| self.serves()).is_ok()
        });
        started.map_err(|error| ServerError::new(&error.to_string(), self.server.log_tail()))
    }

    /// Turns TLS on, or replaces the certificate, and waits until new connections get it.
    pub fn use_certificate(&self, certificate: &Path, key: &Path) -> Result<(), ServerError> {
        for (file, name) in [(certificate, "data/server.crt"), (key, "data/server.key")] {
            let copy = self.server.directory().join(name);
            run(Command::new("install").arg("--mode=600").arg(file).arg(&copy))?;
            change_owner(USER, &copy)?;
        }
        self.sql("postgres", "ALTER SYSTEM SET ssl = on")?;
        let loaded_at = || self.sql("postgres", "SELECT pg_conf_load_time()");
        let before = loaded_at()?;
        self.sql("postgres", "SELECT pg_reload_conf()")?;
        wait_until("waiting for new settings", FOLLOW_MAX, || {
            loaded_at().is_ok_and(|now| now != before)
        })
    }

    /// Starts a process that archives the write-ahead log, as backup tools do.
    pub fn archive(&self) -> Result<Server, ServerError> {
        let server = Server::new(|directory| {
            change_owner(USER, directory)?;
            let mut archive = command_as(USER, program("pg_receivewal"));
            archive.arg("--directory").arg(directory).args([
                "--host=127.0.0.1",
                "--username",
                LOGIN,
            ]);
            archive.arg(format!("--port={}", self.port)).env("PGPASSWORD", &self.password);
            Ok(archive)
        })?;
        server.start(|| {
            let followers = self.sql("postgres", "SELECT count(*) FROM pg_stat_replication");
            followers.is_ok_and(|followers| followers.trim() != "0")
        })?;
        Ok(server)
    }

    /// Starts PgBouncer in front of the server with default settings and this `pool_mode`.
    pub fn pooler(&self, pool_mode: &str) -> Result<PgBouncer, ServerError> {
        needed("pgbouncer", &["pgbouncer"])?;
        retry(|| {
            let port = free_port();
            let (to, password) = (self.port, &self.password);
            let settings = format!(
                "[databases]\n* = host=127.0.0.1 port={to} user={LOGIN} password={password}\n\
                 [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n\
                 auth_type = any\npool_mode = {pool_mode}\n"
            );
            let server = Server::new(|directory| {
                let file = directory.join("pgbouncer.ini");
                std::fs::write(&file, &settings)
                    .map_err(|error| ServerError::new("a file", error))?;
                change_owner(USER, directory)?;
                let mut pooler = command_as(USER, "pgbouncer");
                pooler.arg(file);
                Ok(pooler)
            })?;
            server.start(|| listens(port))?;
            Ok(PgBouncer { port, _server: server })
        })
    }

    fn serves(&self) -> bool {
        self.sql("postgres", "SELECT 1").is_ok()
    }

    /// The user's name and password, as in a URL.
    pub fn login(&self) -> String {
        format!("{LOGIN}:{}", self.password)
    }

    /// Creates a database, and returns its name.
    pub fn fresh_database(&self) -> Result<String, ServerError> {
        let name = format!("fresh_{}", self.databases.fetch_add(1, Ordering::Relaxed));
        self.sql("postgres", &format!("CREATE DATABASE {name}"))?;
        Ok(name)
    }

    /// Runs SQL in a database, and returns the output without headings.
    pub fn sql(&self, database: &str, statement: &str) -> Result<String, ServerError> {
        let mut psql = Command::new(program("psql"));
        psql.args(["--no-psqlrc", "--quiet", "--tuples-only", "--no-align", "--host=127.0.0.1"]);
        psql.args([&format!("--port={}", self.port), "--username", LOGIN, "--dbname", database]);
        psql.args(["--set=ON_ERROR_STOP=1", "--command", statement]);
        run(psql.env("PGPASSWORD", &self.password).env("PGCONNECT_TIMEOUT", "5"))
    }
}

fn server(
    settings: &[&str],
    made: impl FnOnce(&Path) -> Result<(), ServerError>,
) -> Result<(Server, u16), ServerError> {
    let port = free_port();
    let server = Server::new(|directory| {
        made(directory)?;
        let mut command = command_as(USER, program("postgres"));
        command.arg("-D").arg(directory.join("data"));
        let port = format!("port={port}");
        let usual = [
            &*port,
            "listen_addresses=127.0.0.1",
            "unix_socket_directories=",
            // Other kinds of shared memory would stay after a kill.
            "dynamic_shared_memory_type=mmap",
            "shared_buffers=16MB",
            "max_connections=200",
            "max_wal_size=128MB",
        ];
        for setting in usual.iter().chain(settings) {
            command.args(["-c", setting]);
        }
        Ok(command)
    })?;
    Ok((server, port))
}

/// A server on the search path comes first. Debian has a directory for each version instead; the newest one is used.
fn program(name: &str) -> PathBuf {
    if !missing("initdb") {
        return name.into();
    }
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    let newest = versions
        .map(|version| version.path().join("bin").join(name))
        .filter(|program| program.is_file())
        .max();
    newest.unwrap_or_else(|| name.into())
}

/// The ids of the child processes.
fn children_of(process: &str) -> Vec<String> {
    let all = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let is_child = |child: &std::fs::DirEntry| {
        let status = std::fs::read_to_string(child.path().join("stat")).unwrap_or_default();
        // After the name in parentheses come the state and the parent's id.
        let parent = status.rsplit(") ").next().and_then(|rest| rest.split(' ').nth(1));
        parent == Some(process)
    };
    all.filter(is_child).filter_map(|child| child.file_name().into_string().ok()).collect()
}

/// Sends a signal to those of the processes that still exist.
fn signal(name: &str, processes: &[String]) -> Result<(), ServerError> {
    run(Command::new("sh").args(["-c", r#"kill -s "$0" "$@" || true"#, name]).args(processes))
        .map(drop)
}

/// Whether its programs exist.
pub(crate) fn is_here() -> bool {
    program("initdb").is_absolute() || !missing("initdb")
}
