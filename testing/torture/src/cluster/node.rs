//! One `tenure serve` process, started as operators do.

use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus};

use rustix::process::{Pid, Signal, kill_process};

use super::disk::Disk;
use crate::error::Error;
use crate::http_client::API_KEY;

/// The secret that all nodes of a cluster share.
const PEER_SECRET: &str = "of all nodes that are tortured together, and only of them";
/// Debian's library that changes the wall clock of a process, but not its monotonic clock.
const FAKETIME: &str = "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1";

/// The addresses of a node.
#[derive(Clone, Debug)]
pub(crate) struct Addresses {
    /// For clients.
    pub(crate) clients: String,
    /// For other nodes.
    pub(crate) peers: String,
}

/// One node: its disk, and its process while it runs.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) number: u64,
    pub(crate) addresses: Addresses,
    pub(crate) disk: Disk,
    /// How often it was started.
    pub(crate) starts: u64,
    process: Option<Child>,
    /// Its settings, which survive a power failure.
    settings: PathBuf,
    log: PathBuf,
}

impl Node {
    pub(crate) fn new(number: u64, addresses: Addresses, disk: Disk) -> Result<Self, Error> {
        let (log, settings) = (disk.home.with_extension("log"), disk.home.with_extension("etc"));
        let made = std::fs::create_dir(&settings);
        made.map_err(|error| Error::new(settings.display().to_string(), error))?;
        let node = Node { number, addresses, disk, starts: 0, process: None, settings, log };
        let files =
            [("key", API_KEY), ("secret", PEER_SECRET), ("tenure.toml", ""), ("clock", "+0")];
        for (name, text) in files {
            let written = std::fs::write(node.settings.join(name), text);
            written.map_err(|error| Error::new(name, error))?;
        }
        Ok(node)
    }

    /// Starts the node. `command` is `tenure serve`. `peers` lists all nodes with their addresses, and is `None` for
    /// a single node.
    pub(crate) fn start(
        &mut self,
        mut command: Command,
        peers: Option<&str>,
        other_clock: bool,
    ) -> Result<(), Error> {
        let Addresses { clients, peers: peer_listen } = &self.addresses;
        command.args(["--insecure", "--api-key-file", "key", "--listen", clients]);
        command.arg("--data").arg(self.disk.home.join("data"));
        if let Some(peers) = peers {
            command.args(["--node-id", &self.number.to_string(), "--peer-listen", peer_listen]);
            command.args(["--peers", peers, "--peer-secret-file", "secret"]);
        }
        command.current_dir(&self.settings).env("TENURE_CONFIG", "tenure.toml");
        if other_clock {
            command
                .env("LD_PRELOAD", FAKETIME)
                .env("FAKETIME_TIMESTAMP_FILE", self.settings.join("clock"));
            command.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("FAKETIME_NO_CACHE", "1");
        }
        let failed = |error| Error::new(format!("node {}", self.number), error);
        let log = self.open_log().map_err(failed)?;
        command.stdout(log.try_clone().map_err(failed)?).stderr(log);
        self.starts += 1;
        self.process = Some(command.spawn().map_err(failed)?);
        Ok(())
    }

    fn open_log(&self) -> std::io::Result<File> {
        OpenOptions::new().create(true).append(true).open(&self.log)
    }

    /// The file with its output.
    pub(crate) fn log(&self) -> &Path {
        &self.log
    }

    /// Kills the process at once with SIGKILL, even if it is stopped.
    pub(crate) fn kill(&mut self) {
        if let Some(mut process) = self.process.take() {
            // It may have ended by itself.
            let _ = process.kill();
            let _ = process.wait();
        }
    }

    /// Its exit status, if it has ended.
    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        self.process.as_mut()?.try_wait().ok()?
    }

    /// Sends a signal that stops or continues the process.
    pub(crate) fn signal(&self, signal: Signal) -> Result<(), Error> {
        let id = self.process.as_ref().map(Child::id).and_then(|id| i32::try_from(id).ok());
        let id = id.and_then(Pid::from_raw).ok_or(Error::new("a signal", "no process"))?;
        kill_process(id, signal).map_err(|error| Error::new("a signal", error))
    }

    /// Sets the difference between the node's wall clock and the real one, in seconds.
    pub(crate) fn set_clock(&self, seconds: i64) -> Result<(), Error> {
        // Replaced atomically, or the node could read half of it.
        let (new, clock) = (self.settings.join("clock.new"), self.settings.join("clock"));
        let written = std::fs::write(&new, format!("{seconds:+}"));
        written
            .and_then(|()| std::fs::rename(new, clock))
            .map_err(|error| Error::new("a clock", error))
    }

    /// Delays each sync of the node by this many milliseconds while the returned process runs.
    pub(crate) fn slow_syncs(&self, millis: u64) -> Result<Child, Error> {
        let id =
            self.process.as_ref().map(Child::id).ok_or(Error::new("slow syncs", "no process"))?;
        let slow = format!("inject=fdatasync,fsync:delay_enter={}", millis * 1_000);
        let mut strace = Command::new("strace");
        strace.args(["-f", "-qq", "-o", "/dev/null", "-e", "trace=fdatasync,fsync", "-e", &slow]);
        strace.args(["-p", &id.to_string()]).spawn().map_err(|error| Error::new("strace", error))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.kill();
    }
}
