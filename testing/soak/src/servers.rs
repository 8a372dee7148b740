//! The processes of `tenure serve`, and their settings.

use std::cell::RefCell;
use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

use rustix::process::{Pid, Signal, kill_process};
use tenure_test_databases::free_port;

use crate::Outcome;
use crate::client::{eventually, require};
use crate::options::{Options, Setup};
use crate::storage::Storage;

pub(crate) const OPERATOR_KEY: &str = "soak-0123456789abcdef0123456789abcdef";
const TIMER_VARIABLE: &str = "TENURE_LONG_TIMER_SECONDS";
const PEER_SECRET: &str = "shared by the three nodes of one soak test";

/// The `[limits]` of each server: enough for the programs that behave, and soon reached by others.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) connections: usize,
    pub(crate) waiters: usize,
    pub(crate) sessions: usize,
    pub(crate) session_waits: usize,
}

/// A process that is killed when this is dropped.
pub(crate) struct OwnedProcess(pub(crate) Child);

pub(crate) struct Server {
    pub(crate) url: String,
    pub(crate) redis: SocketAddr,
    pub(crate) log: PathBuf,
    command: RefCell<Command>,
    process: RefCell<OwnedProcess>,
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
        fs::create_dir_all(&directory)?;
        let config = directory.join("tenure.toml");
        write_config(options, &config)?;
        let peers = [(); 3].map(|()| free_address());
        let start = |index: usize| {
            let mut command = serve(options, &config);
            command.arg(storage.flag(index));
            if setup == Setup::Cluster {
                command.arg(format!("--node-id={}", index + 1));
                command.arg(format!("--peer-listen={}", peers[index]));
                command.arg(format!("--peers=1={},2={},3={}", peers[0], peers[1], peers[2]));
                command.env("TENURE_PEER_SECRET", PEER_SECRET);
                // All nodes must apply the log by the same rules, also after a restart.
                command.env(TIMER_VARIABLE, options.timer_seconds.to_string());
            }
            Server::start(command, directory.join(format!("server-{}.log", index + 1)))
        };
        (0..if setup == Setup::Cluster { 3 } else { 2 }).map(start).collect()
    }

    pub(crate) fn process_id(&self) -> u32 {
        self.process.borrow().0.id()
    }

    /// Ends the process by a signal, and starts one with short timers.
    pub(crate) async fn restart(&self, signal: Signal, options: &Options) -> Outcome {
        require(self.is_running(), "the server has ended by itself")?;
        kill_process(Pid::from_child(&self.process.borrow().0), signal)?;
        eventually(async || require(!self.is_running(), "the server does not stop")).await?;
        let mut command = self.command.borrow_mut();
        command.env(TIMER_VARIABLE, options.timer_seconds.to_string());
        self.process.replace(OwnedProcess(command.spawn()?));
        Ok(())
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(self.process.borrow_mut().0.try_wait(), Ok(None))
    }

    fn start(mut command: Command, log: PathBuf) -> Outcome<Self> {
        let (address, redis, file) = (free_address(), free_address(), File::create(&log)?);
        command.args([format!("--listen={address}"), format!("--redis-listen={redis}")]);
        command.stdout(file.try_clone()?).stderr(file);
        let process = OwnedProcess(command.spawn()?).into();
        Ok(Server {
            url: format!("http://{address}"),
            redis,
            log,
            command: command.into(),
            process,
        })
    }
}

impl Drop for OwnedProcess {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The program under test, without the user's variables. The kernel kills it when this thread ends.
pub(crate) fn program(options: &Options, key: &str) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL"]).arg(&options.program);
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.env("TENURE_API_KEY", key);
    command
}

fn serve(options: &Options, config: &Path) -> Command {
    let mut command = program(options, OPERATOR_KEY);
    command.args(["serve", "--config"]).arg(config);
    command
}

fn write_config(options: &Options, path: &Path) -> Outcome {
    let Limits { connections, waiters, sessions, session_waits } = Limits::of(options);
    let timer = options.timer_seconds;
    let config = format!(
        "[server]\ndrain = 0.5\n[limits]\nchanges_kept = {timer}\nincidents_kept = {timer}\n\
         connections = {connections}\nwaiters = {waiters}\nsessions = {sessions}\n"
    );
    fs::write(path, format!("{config}session_waits = {session_waits}\n"))?;
    // Earlier releases reject that setting.
    if !serve(options, path).arg("--check").output()?.status.success() {
        fs::write(path, config)?;
    }
    Ok(())
}

fn free_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, free_port()).into()
}
