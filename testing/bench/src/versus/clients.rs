//! Compares the processor time of the clients for Go, TypeScript and Java with that of a Redis lock library each. The
//! script `bench` of a client measures both, and prints its row of the table.

use std::process::{Command, Stdio};

use tenure_bench::{BenchError, on_own_thread};

use super::Match;
use crate::markdown::table;
use crate::{servers, setting};

/// How a user starts this benchmark.
const COMMAND: &str = "cargo xtask bench --clients";
const LANGUAGES: [&str; 3] = ["go", "typescript", "java"];
/// Those of the scripts.
const ROUNDS: usize = 5;

/// Starts both servers, runs the scripts, and ends the servers. Blocks until it is done.
///
/// # Errors
/// If a server does not start, or a script fails.
pub fn run(plan: &Match) -> Result<String, BenchError> {
    let setting = setting::describe(COMMAND, &[setting::REDIS], ROUNDS);
    on_own_thread(async || {
        let (_own_server, options) = servers::start(&plan.program)?;
        let (_redis_server, redis) = servers::start_redis()?;
        let mut rows = Vec::new();
        for language in LANGUAGES {
            let script = format!("clients/{language}/bench");
            eprintln!("{script}");
            let mut command = Command::new(&script);
            command.env("TENURE_URL", &options.url).env("TENURE_API_KEY", servers::KEY);
            command.env("REDIS_URL", format!("redis://{}", redis.address)).stderr(Stdio::inherit());
            let output = command.output().map_err(BenchError::io(script.clone()))?;
            if !output.status.success() {
                return Err(BenchError::answer(script, output.status.to_string()));
            }
            let row = String::from_utf8_lossy(&output.stdout);
            rows.push(
                row.trim()
                    .trim_matches('|')
                    .split('|')
                    .map(|cell| cell.trim().to_owned())
                    .collect(),
            );
        }
        let table = table(&["language", "peer", "Tenure", "peer", "ratio"], 2, rows);
        Ok(format!("{table}\n\n{setting}"))
    })
}
