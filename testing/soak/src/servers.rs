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
    settings: Settings,
    process: RefCell<OwnedProcess>,
}

/// What all processes of one server are started with.
#[derive(Default)]
struct Settings {
    flags: Vec<String>,
    variables: Vec<(&'static str, String)>,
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
            let mut settings = Settings::default();
            settings.flags.extend([format!("--config={}", config.display()), storage.flag(index)]);
            if setup == Setup::Cluster {
                settings.flags.push(format!("--node-id={}", index + 1));
                settings.flags.push(format!("--peer-listen={}", peers[index]));
                settings
                    .flags
                    .push(format!("--peers=1={},2={},3={}", peers[0], peers[1], peers[2]));
                settings.variables.push(("TENURE_PEER_SECRET", PEER_SECRET.to_owned()));
            }
            // All nodes must apply the log by the same rules, also after a restart. A release has no short timers.
            if setup == Setup::Cluster && options.upgrade_from.is_none() {
                settings.variables.push((TIMER_VARIABLE, options.timer_seconds.to_string()));
            }
            let log = directory.join(format!("server-{}.log", index + 1));
            Server::start(serve(options.first_program()), settings, log)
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
        let mut command = serve(&options.program);
        command.env(TIMER_VARIABLE, options.timer_seconds.to_string());
        self.replace(command).await
    }

    /// Waits until the process has ended, and starts a command of [`serve`] with the same settings.
    pub(crate) async fn replace(&self, command: Command) -> Outcome {
        eventually(async || require(!self.is_running(), "the server does not stop")).await?;
        self.process.replace(self.settings.spawn(command, &self.log)?);
        Ok(())
    }

    pub(crate) fn is_running(&self) -> bool {
        matches!(self.process.borrow_mut().0.try_wait(), Ok(None))
    }

    fn start(command: Command, mut settings: Settings, log: PathBuf) -> Outcome<Self> {
        let (address, redis) = (free_address(), free_address());
        settings.flags.extend([format!("--listen={address}"), format!("--redis-listen={redis}")]);
        File::create(&log)?;
        let process = settings.spawn(command, &log)?.into();
        Ok(Server { url: format!("http://{address}"), redis, log, settings, process })
    }
}

impl Settings {
    fn spawn(&self, mut command: Command, log: &Path) -> Outcome<OwnedProcess> {
        let log = File::options().append(true).open(log)?;
        command.args(&self.flags).envs(self.variables.clone());
        Ok(OwnedProcess(command.stdout(log.try_clone()?).stderr(log).spawn()?))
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
pub(crate) fn program(path: &Path, key: &str) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL"]).arg(path);
    command.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
    command.env("TENURE_API_KEY", key);
    command
}

pub(crate) fn serve(path: &Path) -> Command {
    let mut command = program(path, OPERATOR_KEY);
    command.arg("serve");
    command
}

fn write_config(options: &Options, path: &Path) -> Outcome {
    let Limits { connections, waiters, sessions, session_waits } = Limits::of(options);
    let timer = options.timer_seconds;
    let config = format!(
        "[server]\ndrain = 0.5\n[limits]\nchanges_kept = {timer}\nincidents_kept = {timer}\n"
    );
    // The new program must serve the old clients with its default limits.
    if options.upgrade_from.is_some() {
        return Ok(fs::write(path, config)?);
    }
    let config = format!(
        "{config}connections = {connections}\nwaiters = {waiters}\nsessions = {sessions}\n"
    );
    fs::write(path, format!("{config}session_waits = {session_waits}\n"))?;
    // Earlier releases reject that setting.
    if !serve(&options.program).args(["--check", "--config"]).arg(path).output()?.status.success() {
        fs::write(path, config)?;
    }
    Ok(())
}

fn free_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, free_port()).into()
}
