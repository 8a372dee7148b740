//! The processes of `tenure serve`, and their settings.

use std::cell::RefCell;
use std::convert::identity;
use std::fs::File;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};
use tenure_test_databases::free_address;
use tenure_test_databases::tenure::{self, TenureServer};

use crate::Outcome;
use crate::client::{eventually, require};
use crate::options::{Options, Setup};
use crate::storage::Storage;

pub(crate) const OPERATOR_KEY: &str = "soak-0123456789abcdef0123456789abcdef";
const TIMER_VARIABLE: &str = "TENURE_LONG_TIMER_SECONDS";

/// The `[limits]` of each server: enough for the programs that behave, and soon reached by others.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) connections: usize,
    pub(crate) waiters: usize,
    pub(crate) sessions: usize,
    pub(crate) session_waits: usize,
}

pub(crate) struct Server {
    pub(crate) url: String,
    pub(crate) redis: SocketAddr,
    pub(crate) log: PathBuf,
    process: RefCell<TenureServer>,
}

impl Limits {
    pub(crate) fn of(options: &Options) -> Self {
        // A key that uses about half of a limit gets no more once another has taken its share.
        let idle = options.idle_programs;
        Limits {
            connections: idle + 160,
            waiters: 32,
            sessions: 3 * idle + 72,
            session_waits: 2 * idle + 28,
        }
    }
}

impl Server {
    /// Starts the servers of a set-up, and does not wait for them. Over a database they delete no name until they restart.
    pub(crate) fn start_all(
        options: &Options,
        setup: Setup,
        storage: &Storage,
    ) -> Outcome<Vec<Self>> {
        let directory = options.output.join(setup.to_string());
        let config = config(options);
        let create = |index: usize| {
            let home = directory.join(format!("server-{}", index + 1));
            let mut process = TenureServer::new(&home, &config)?;
            let (redis, log) = (free_address(), home.with_extension("log"));
            process.flags.extend([storage.flag(index), format!("--redis-listen={redis}")]);
            File::create(&log)?;
            process.log.clone_from(&log);
            Ok(Server {
                url: format!("http://{}", process.address),
                redis,
                log,
                process: process.into(),
            })
        };
        let is_cluster = setup == Setup::Cluster;
        let count = if is_cluster { 3 } else { 2 };
        let mut servers = (0..count).map(create).collect::<Outcome<Vec<_>>>()?;
        if is_cluster {
            tenure::form_cluster(servers.iter_mut().map(|it| it.process.get_mut()), identity)?;
        }
        for server in &mut servers {
            let mut command = program(options.first_program(), OPERATOR_KEY);
            // All nodes must apply the log by the same rules, also after a restart. A release has no short timers.
            if is_cluster && options.upgrade_from.is_none() {
                command.env(TIMER_VARIABLE, options.timer_seconds.to_string());
            }
            server.process.get_mut().start(&mut command)?;
        }
        Ok(servers)
    }

    pub(crate) fn process_id(&self) -> u32 {
        self.process.borrow().process_id()
    }

    /// Ends the process by a signal, and starts one with short timers.
    pub(crate) async fn restart(&self, signal: Signal, options: &Options) -> Outcome {
        require(self.is_running(), "the server has ended by itself")?;
        kill_process(Pid::from_raw(self.process_id().try_into()?).ok_or("no process")?, signal)?;
        let mut command = program(&options.program, OPERATOR_KEY);
        command.env(TIMER_VARIABLE, options.timer_seconds.to_string());
        self.replace(command, &[]).await
    }

    /// Waits until the process has ended, and starts a [`program`] with the same settings. `flags` are for this start only.
    pub(crate) async fn replace(&self, mut command: Command, flags: &[String]) -> Outcome {
        eventually(async || require(!self.is_running(), "the server does not stop")).await?;
        let mut process = self.process.borrow_mut();
        let lasting = process.flags.len();
        process.flags.extend_from_slice(flags);
        process.start(&mut command)?;
        process.flags.truncate(lasting);
        Ok(())
    }

    pub(crate) fn is_running(&self) -> bool {
        self.process.borrow_mut().exit_status().is_none()
    }
}

/// The program under test, without the user's variables. The kernel kills it when this thread ends.
pub(crate) fn program(path: &Path, key: &str) -> Command {
    let mut command = tenure::command(path);
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.env("TENURE_API_KEY", key);
    command
}

fn config(options: &Options) -> String {
    let Limits { connections, waiters, sessions, session_waits } = Limits::of(options);
    let timer = options.timer_seconds;
    let config = format!(
        "[server]\ndrain = 0.5\n[limits]\nchanges_kept = {timer}\nincidents_kept = {timer}\n"
    );
    // The new program must serve the old clients with its default limits.
    if options.upgrade_from.is_some() {
        return config;
    }
    format!(
        "{config}connections = {connections}\nwaiters = {waiters}\nsessions = {sessions}\n\
         session_waits = {session_waits}\n"
    )
}
