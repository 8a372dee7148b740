//! Processes of `tenure serve`, alone or as the nodes of a cluster.
//!
//! Unlike a database, each is a child of this process: tests signal it, read its exit status, and replace its program.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use crate::ports::free_address;
use crate::process::read_tail;

/// Time limit for a server to print its URL.
const START_MAX: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
const PEER_SECRET: &str = "of all nodes of a test, and only of them";
/// Changes the wall clock of a process. The dynamic linker replaces `$LIB`.
const LIBFAKETIME: &str = "/usr/$LIB/faketime/libfaketimeMT.so.1";
/// Files in the directory of a server.
const CONFIG: &str = "tenure.toml";
const CLOCK_OFFSET: &str = "clock-offset";

/// A process that is killed when this is dropped.
#[derive(Debug)]
pub struct OwnedProcess(pub Child);

/// A server: its settings, which stay from one start to the next, and its process. Dropping it kills the process.
#[derive(Debug)]
pub struct TenureServer {
    /// Where it listens for clients.
    pub address: SocketAddr,
    /// Further arguments of `tenure serve`.
    pub flags: Vec<String>,
    /// The file with the output of all its processes.
    pub log: PathBuf,
    /// The length of that file before the latest start.
    earlier_log_bytes: u64,
    directory: PathBuf,
    process: Option<OwnedProcess>,
}

/// A program without the user's `TENURE_` variables, and with the default action for every signal. The kernel kills it
/// when the *thread* that started it ends, for whatever reason.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new("setpriv");
    command.args(["--pdeathsig", "KILL", "env", "--default-signal"]).arg(program);
    remove_settings(&mut command);
    command
}

/// Keeps the `TENURE_` variables of the user who runs the tests from a command.
pub fn remove_settings(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("TENURE_") {
            command.env_remove(name);
        }
    }
}

/// Makes servers the nodes 1, 2, … of one cluster. `route` returns where the others reach a node that listens at an
/// address: there, or at a proxy. Start all nodes before waiting for one, because each waits for the others.
pub fn form_cluster<'a>(
    servers: impl IntoIterator<Item = &'a mut TenureServer>,
    mut route: impl FnMut(SocketAddr) -> SocketAddr,
) -> io::Result<()> {
    let nodes = Vec::from_iter((1..).zip(servers).map(|(id, server)| (id, free_address(), server)));
    let peers = Vec::from_iter(nodes.iter().map(|(id, listen, _)| (*id, route(*listen))));
    nodes.into_iter().try_for_each(|(id, listen, server)| server.join(id, listen, &peers))
}

impl TenureServer {
    /// Creates a server with a free address and this text as its configuration, and does not start it. The caller
    /// chooses its storage and its API key, and deletes the directory.
    pub fn new(directory: &Path, config: &str) -> io::Result<Self> {
        let directory = std::path::absolute(directory)?;
        fs::create_dir_all(&directory)?;
        fs::write(directory.join(CONFIG), config)?;
        let (address, flags, log) = (free_address(), Vec::new(), directory.join("server.log"));
        Ok(TenureServer { address, flags, log, earlier_log_bytes: 0, directory, process: None })
    }

    /// Adds a flag for the next start, or changes its value.
    pub fn set_flag(&mut self, name: &str, value: impl ToString) {
        match self.flags.iter().position(|flag| flag == name) {
            Some(index) => self.flags[index + 1] = value.to_string(),
            None => self.flags.extend([name.to_owned(), value.to_string()]),
        }
    }

    /// From its next start on, it is a node that listens for its peers at `listen`. They include itself.
    pub fn join(
        &mut self,
        id: u64,
        listen: SocketAddr,
        peers: &[(u64, SocketAddr)],
    ) -> io::Result<()> {
        let peers = Vec::from_iter(peers.iter().map(|(id, address)| format!("{id}={address}")));
        let secret = self.directory.join("secret");
        self.set_flag("--node-id", id);
        self.set_flag("--peer-listen", listen);
        self.set_flag("--peers", peers.join(","));
        self.set_flag("--peer-secret-file", secret.display());
        fs::write(secret, PEER_SECRET)
    }

    /// Sets by how much its wall clock is ahead. The first call takes effect with the next start. Needs `faketime`.
    pub fn set_clock(&self, offset_seconds: i64) -> io::Result<()> {
        // Replaced atomically, or the server could read half of it.
        let next = self.directory.join("next-offset");
        fs::write(&next, format!("{offset_seconds:+}"))?;
        fs::rename(next, self.directory.join(CLOCK_OFFSET))
    }

    /// Starts a process, and does not wait for it. `tenure` is a [`command`] that ends with the path of the program.
    pub fn start(&mut self, tenure: &mut Command) -> io::Result<()> {
        let log = File::options().create(true).append(true).open(&self.log)?;
        self.earlier_log_bytes = log.metadata()?.len();
        self.add_settings(tenure).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.process = Some(OwnedProcess(tenure.spawn()?));
        Ok(())
    }

    /// Adds `serve` and all settings to a command, for a test that runs it itself.
    pub fn add_settings<'a>(&self, tenure: &'a mut Command) -> &'a mut Command {
        let offset = self.directory.join(CLOCK_OFFSET);
        if offset.exists() {
            tenure.env("LD_PRELOAD", LIBFAKETIME).env("FAKETIME_TIMESTAMP_FILE", offset);
            tenure.env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("FAKETIME_NO_CACHE", "1");
        }
        tenure.env("TENURE_CONFIG", self.directory.join(CONFIG));
        tenure.args(["serve", "--listen", &self.address.to_string()]).args(&self.flags)
    }

    /// Waits until the process says that it serves, and returns its URL. An error contains the end of its output.
    pub fn await_serving(&mut self) -> io::Result<String> {
        let begun = Instant::now();
        loop {
            let log = fs::read(&self.log)?;
            let output = String::from_utf8_lossy(&log[self.earlier_log_bytes as usize..]);
            let rest = output.split_once(" serving at ").map_or("", |(_, rest)| rest);
            if let Some((url, _)) = rest.split_once('\n') {
                return Ok(url.to_owned());
            }
            if self.exit_status().is_some() || begun.elapsed() > START_MAX {
                return Err(io::Error::other(format!("it does not serve: {}", self.log_tail())));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Kills the process, even if it is stopped, and waits for its end.
    pub fn kill(&mut self) {
        self.process = None;
    }

    /// The id of the process, which must have been started and not killed.
    pub fn process_id(&self) -> u32 {
        self.process.as_ref().expect("the server has a process").0.id()
    }

    /// How the process has ended, unless it runs or [`Self::kill`] ended it.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.process.as_mut()?.0.try_wait().ok()?
    }

    /// The end of its output.
    pub fn log_tail(&self) -> String {
        read_tail(&self.log)
    }
}

impl Drop for OwnedProcess {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    fn start(server: &mut TenureServer, script: &str) -> io::Result<String> {
        server.start(command("sh").args(["-c", script]).env("TENURE_DATA", "there"))?;
        server.await_serving()
    }

    #[test]
    fn a_server_ends_with_its_thread_and_a_failed_restart_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let mut server = TenureServer::new(directory.path(), "").unwrap();
        let serve = || start(&mut server, "echo sh serving at $TENURE_DATA; exec sleep 60");
        let url = std::thread::scope(|scope| scope.spawn(serve).join().unwrap());
        assert_eq!(url.unwrap(), "there");
        assert_eq!(server.process.as_mut().unwrap().0.wait().unwrap().signal(), Some(9));
        let error = start(&mut server, "echo out of order").unwrap_err().to_string();
        assert!(error.contains("out of order"), "{error}");
    }
}
