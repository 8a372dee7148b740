//! Counts the system calls of a server for a cycle. It uses `perf`, because `strace` slows the server down so much that
//! its batches change.

use std::io::Read;
use std::process::{Command, Stdio};

use tenure_bench::contender::Contender;
use tenure_bench::tenure::Tenure;
use tenure_bench::{BenchError, on_own_thread};

use super::Match;
use crate::markdown::table;
use crate::{batch, servers};

const CLIENTS: [usize; 2] = [1, 64];
const CYCLES: usize = 1_280;
const ALL_CALLS: &str = "raw_syscalls:sys_enter";
/// Calls that have their own column, because their number depends on timing.
const CALLS: [&str; 4] = ["fdatasync", "futex", "epoll_wait", "sched_yield"];

/// Starts our server and Redis, and returns their counts as a Markdown table. Blocks until it is done.
///
/// # Errors
/// If a server does not start or rejects a request, or `perf` may not read tracepoints, which usually needs root.
pub fn run(plan: &Match) -> Result<String, BenchError> {
    on_own_thread(async || {
        let (_server, options, port) = servers::start_with_redis_port(&plan.program).await?;
        let (_redis_server, redis) = servers::start_redis()?;
        let mut rows = Vec::new();
        for clients in CLIENTS {
            rows.push(count("Redis", &redis, clients).await?);
            rows.push(count("Tenure, Redis port", &port, clients).await?);
            rows.push(count("Tenure, HTTP", &Tenure::find(&options)?, clients).await?);
        }
        let heading = [&["system calls for a cycle", "clients", "all"][..], &CALLS, &["others"]];
        Ok(table(&heading.concat(), 1, rows))
    })
}

async fn count(
    name: &str,
    server: &impl Contender,
    clients: usize,
) -> Result<Vec<String>, BenchError> {
    let mut connected = batch::connect(server, clients).await?;
    let process = server.process().expect("the server was started here");
    let mut perf = Command::new("perf");
    perf.args(["stat", "-x,", "-p", &process.0.to_string(), "-e", ALL_CALLS]);
    perf.args(CALLS.map(|call| format!("--event=syscalls:sys_enter_{call}")));
    // It counts while this command runs: from its first output until its input is closed.
    perf.args(["--", "sh", "-c", "echo; exec cat"]);
    perf.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut perf = perf.spawn().map_err(BenchError::io("starting perf"))?;
    if perf.stdout.as_mut().is_some_and(|output| output.read_exact(&mut [0]).is_ok()) {
        batch::run(&mut connected, CYCLES).await?;
    }
    let output = perf.wait_with_output().map_err(BenchError::io("perf"))?;
    let report = String::from_utf8_lossy(&output.stderr);
    let counts =
        parse(&report).ok_or_else(|| BenchError::io("perf")(std::io::Error::other(&*report)))?;
    let cells = counts.iter().map(|count| format!("{:.2}", count / CYCLES as f64));
    Ok([name.to_owned(), clients.to_string()].into_iter().chain(cells).collect())
}

/// The number of all calls, of each of [`CALLS`], and of the others.
fn parse(report: &str) -> Option<Vec<f64>> {
    let mut counts: Vec<f64> =
        report.lines().filter_map(|line| line.split_once(',')?.0.parse().ok()).collect();
    let (all, named) = counts.split_first().filter(|(_, named)| named.len() == CALLS.len())?;
    counts.push(all - named.iter().sum::<f64>());
    Some(counts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_needs_a_count_for_each_event() {
        let report = "20,,all,5\n1,,a,5\n2,,b,5\n3,,c,5\n4,,d,5\n";
        assert_eq!(parse(report).unwrap(), [20.0, 1.0, 2.0, 3.0, 4.0, 10.0]);
        assert_eq!(parse(&report.replace('3', "<not supported>")), None);
        assert_eq!(parse("No permissions to read the tracepoint"), None);
    }
}
