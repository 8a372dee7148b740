//! Measures the processor time that a server spends on programs that only keep their sessions alive.
//!
//! Each program is a connection of the Rust library, with its own thread, session and lock. They run in several copies
//! of this process, because one process may not open enough files.

use std::io::{Read, Write};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tenure::{SESSION_TTL_DEFAULT, State, Tenure};
use tenure_bench::process::Process;
use tenure_bench::{BenchError, on_own_thread};

use crate::library::failed;
use crate::own_server;

/// The first argument of a process that has to call [`run`]. The second one is the server's URL.
pub const ARGUMENT: &str = "--idle-programs";
/// All programs of a measurement.
pub(crate) const PROGRAMS: u32 = PROCESSES * PROGRAMS_PER_PROCESS;
const PROCESSES: u32 = 5;
const PROGRAMS_PER_PROCESS: u32 = 1_000;

/// The share of one processor that the server uses, during one TTL of the sessions.
pub(crate) fn measure(url: &str, server: Process) -> Result<f64, BenchError> {
    let children: Result<Vec<Child>, _> = (0..PROCESSES).map(|_| start(url)).collect();
    let mut children = children.map_err(BenchError::io("starting idle programs"))?;
    for output in children.iter_mut().filter_map(|child| child.stdout.as_mut()) {
        output.read_exact(&mut [0]).map_err(BenchError::io("waiting for idle programs"))?;
    }
    let (began, before) = (Instant::now(), server.cpu_time());
    std::thread::sleep(SESSION_TTL_DEFAULT);
    let (took, after) = (began.elapsed(), server.cpu_time());
    for mut child in children {
        let status = child.wait().map_err(BenchError::io("ending idle programs"))?;
        if !status.success() {
            return Err(BenchError::answer("idle programs", status.to_string()));
        }
    }
    let used = after.zip(before).map(|(after, before)| after - before);
    let used = used.ok_or_else(|| BenchError::answer("idle programs", "the server has ended"))?;
    Ok(used.div_duration_f64(took))
}

fn start(url: &str) -> std::io::Result<Child> {
    let mut command = Command::new(std::env::current_exe()?);
    command.args([ARGUMENT, url]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()
}

/// Runs the programs of one process. Prints a line when all have their locks, and ends with the standard input.
///
/// # Errors
/// If a program gets no lock or loses it.
pub fn run(url: &str) -> Result<(), BenchError> {
    // Keep-alives of independent programs do not arrive together.
    let between_starts: Duration = SESSION_TTL_DEFAULT / 3 / PROGRAMS_PER_PROCESS;
    let grants = on_own_thread(async || {
        let (mut starts, mut grants) = (tokio::time::interval(between_starts), Vec::new());
        for number in 0..PROGRAMS_PER_PROCESS {
            starts.tick().await;
            let tenure = Tenure::at(url).api_key(own_server::KEY).connect().await;
            let tenure = tenure.map_err(|error| failed("connecting", &error))?;
            let name = format!("bench/idle/{}/{number}", std::process::id());
            let grant = tenure.lock(&*name).acquire().await;
            grants.push(grant.map_err(|error| failed("acquire", &error))?);
        }
        Ok(grants)
    })?;
    let ended =
        writeln!(std::io::stdout()).and_then(|()| std::io::stdin().read_to_end(&mut vec![]));
    ended.map_err(BenchError::io("waiting for the measurement"))?;
    match grants.iter().any(|grant| matches!(grant.state(), State::Lost(_))) {
        true => Err(BenchError::answer("an idle program", "its lock is lost")),
        false => Ok(()),
    }
}
