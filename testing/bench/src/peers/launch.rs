//! Starts servers on free ports with temporary data, and ends them by process id.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tenure_bench::BenchError;
use tenure_bench::process::Process;

use crate::delays::network::Link;

/// How long a server may take until it listens.
const LISTENING_MAX: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(20);
/// The file with the output of a server, next to its data.
const OUTPUT: &str = "output";

/// A running server. Dropping it kills the server and deletes its data. The server is also killed when the thread that
/// started it ends, for whatever reason.
#[derive(Debug)]
pub(crate) struct Launched {
    name: String,
    command: Command,
    address: SocketAddr,
    child: Child,
    /// Deleted after the server has ended, because fields are dropped after the value itself.
    data: TempDir,
}

impl Launched {
    /// Starts `command`, which must listen at `address`, and waits until it does.
    pub(crate) async fn start(
        command: Command,
        address: SocketAddr,
        data: TempDir,
    ) -> Result<Self, BenchError> {
        let mut launched = Self::begin(command, address, data)?;
        launched.listening().await?;
        Ok(launched)
    }

    /// Starts a server without waiting for it: for servers that wait for each other.
    pub(crate) fn begin(
        command: Command,
        address: SocketAddr,
        data: TempDir,
    ) -> Result<Self, BenchError> {
        let name = command.get_program().to_string_lossy().into_owned();
        let mut command = ending_with_us(&command);
        let file = std::fs::File::create(data.path().join(OUTPUT));
        let file = file.map_err(BenchError::io(name.clone()))?;
        let errors = file.try_clone().map_err(BenchError::io(name.clone()))?;
        command.stdin(Stdio::null()).stdout(file).stderr(errors);
        let child = command.spawn().map_err(BenchError::io(format!("starting {name}")))?;
        Ok(Self { name, command, address, child, data })
    }

    /// Waits until it listens.
    pub(crate) async fn listening(&mut self) -> Result<(), BenchError> {
        let began = Instant::now();
        while tokio::net::TcpStream::connect(self.address).await.is_err() {
            let ended = self.child.try_wait().map_err(BenchError::io(self.name.clone()))?.is_some();
            if ended || began.elapsed() > LISTENING_MAX {
                let said = std::fs::read_to_string(self.data.path().join(OUTPUT));
                let doing = format!("starting {}", self.name);
                return Err(BenchError::answer(doing, said.unwrap_or_default()));
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// Kills the server without a shutdown. Its data stays.
    pub(crate) fn kill(&mut self) -> Result<(), BenchError> {
        self.child.kill().map_err(BenchError::io(format!("killing {}", self.name)))?;
        self.child.wait().map(drop).map_err(BenchError::io(self.name.clone()))
    }

    /// Restarts the server with its data after it was killed, and waits until it listens.
    pub(crate) async fn start_again(&mut self) -> Result<(), BenchError> {
        let starting = || BenchError::io(format!("starting {}", self.name));
        self.child = self.command.spawn().map_err(starting())?;
        self.listening().await
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn process(&self) -> Process {
        Process(self.child.id())
    }
}

impl Drop for Launched {
    fn drop(&mut self) {
        // Its data is deleted as well, so it needs no shutdown. It may also have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Wraps a command so that the kernel kills it when the thread that started it ends.
fn ending_with_us(command: &Command) -> Command {
    let mut ending = Command::new("setpriv");
    ending.args(["--pdeathsig", "KILL", "--"]).arg(command.get_program()).args(command.get_args());
    ending.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    ending
}

/// A free address on this machine, and a directory for the data on the disk `disk`.
pub(crate) fn place(disk: &Path) -> Result<(SocketAddr, TempDir), BenchError> {
    let data = tempfile::tempdir_in(disk)
        .map_err(BenchError::io(format!("a folder in {}", disk.display())))?;
    Ok((free_address()?, data))
}

/// A link to a free address for each node of a cluster.
pub(crate) fn links(nodes: usize, round_trip: Duration) -> Result<Vec<Link>, BenchError> {
    (0..nodes).map(|_| Link::open(free_address()?, round_trip)).collect()
}

/// A port that was free a moment ago: the other servers cannot choose one and report it.
pub(crate) fn free_address() -> Result<SocketAddr, BenchError> {
    let free = || BenchError::io("looking for a free port");
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(free())?;
    listener.local_addr().map_err(free())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_ends_with_the_thread_that_started_it() {
        let started = std::thread::spawn(|| {
            let mut command = Command::new("sleep");
            command.arg("1000");
            let (address, data) = place(&std::env::temp_dir()).unwrap();
            let path = data.path().to_owned();
            let launched = Launched::begin(command, address, data).unwrap();
            let process = launched.process();
            // Before that, the kernel does not yet know that it must kill the process.
            let name = format!("/proc/{}/comm", process.0);
            while std::fs::read_to_string(&name).unwrap().trim() != "sleep" {
                std::thread::yield_now();
            }
            // As if this process had been killed: nothing is dropped.
            std::mem::forget(launched);
            (process, path)
        });
        let (process, data) = started.join().unwrap();
        let began = Instant::now();
        // It has no memory any more, but stays in the process table until this process ends.
        while process.resident_bytes().is_some() {
            assert!(began.elapsed() < LISTENING_MAX, "it goes on");
            // Real time: the end of a process that is not reaped can only be polled for.
            std::thread::sleep(POLL);
        }
        std::fs::remove_dir_all(data).unwrap();
    }

    #[test]
    fn wrapped_command_keeps_its_variables() {
        let mut command = Command::new("printenv");
        command.arg("TENURE_DATA").env("TENURE_DATA", "there");
        assert_eq!(ending_with_us(&command).output().unwrap().stdout, b"there\n");
    }
}
