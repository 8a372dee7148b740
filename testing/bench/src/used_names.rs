//! Measures the memory of a server whose clients use each lock name only once, as with one lock for each order.

use std::ops::Range;

use futures::{StreamExt, TryStreamExt, stream};
use tenure_bench::contender::{Client, Contender};
use tenure_bench::process::Process;
use tenure_bench::spread::median;
use tenure_bench::{BenchError, on_own_thread};

use crate::library::Library;
use crate::markdown::grouped;
use crate::servers;
use crate::versus::Match;

const WORKERS: usize = 64;
/// The memory is read after each step. In the second half of a full run, the server's history has reached its limits.
const STEPS: usize = 16;
const MIB: f64 = (1 << 20) as f64;

/// Returns sentences on the memory of a server with the built-in storage, and of one over each PostgreSQL in `urls`. Blocks
/// until it is done.
///
/// # Errors
/// If the server does not start, ends, or rejects a request.
pub fn run(plan: &Match, urls: &[String]) -> Result<String, BenchError> {
    let mut sentences = vec![on_built_in_storage(plan)?];
    for url in urls.iter().filter(|url| url.starts_with("postgres")) {
        sentences.push(over_postgres(plan, url)?);
    }
    Ok(sentences.join("\n"))
}

fn over_postgres(plan: &Match, url: &str) -> Result<String, BenchError> {
    on_own_thread(async || {
        let (server, _) = servers::start_with_defaults(&plan.program, Some(url)).await?;
        let library = Library::connect(&server.options()).await?;
        let names = plan.held_locks / 2;
        let before = resident_bytes(server.process())?;
        use_names(&library, 0..names).await?;
        let first = resident_bytes(server.process())?;
        use_names(&library, names..2 * names).await?;
        let second = resident_bytes(server.process())?;
        Ok(format!(
            "Over PostgreSQL, it grows by {} bytes for each of the first {} names, and by {} for each further one.",
            grouped((first - before) / names as f64),
            grouped(names as f64),
            grouped((second - first) / names as f64),
        ))
    })
}

fn on_built_in_storage(plan: &Match) -> Result<String, BenchError> {
    on_own_thread(async || {
        let (server, _) = servers::start_with_defaults(&plan.program, None).await?;
        let (library, process) = (Library::connect(&server.options()).await?, server.process());
        let read = || resident_bytes(process);
        let (names, mut levels) = (plan.held_locks / 2, vec![read()?]);
        for step in 0..STEPS {
            use_names(&library, step * names..(step + 1) * names).await?;
            let level = read()?;
            eprintln!("used names: step {} of {STEPS}, {:.0} MiB", step + 1, level / MIB);
            levels.push(level);
        }
        Ok(format!(
            "With {} names that were used once, it grows by {} bytes for each.\n\
             In a run with {} such names, it settles at {:.0} MiB, and peaks at {:.0} MiB.",
            grouped(names as f64),
            grouped((levels[1] - levels[0]) / names as f64),
            grouped((STEPS * names) as f64),
            median(levels.split_off(STEPS / 2)) / MIB,
            process.peak_bytes().ok_or_else(ended)? as f64 / MIB,
        ))
    })
}

fn resident_bytes(process: Process) -> Result<f64, BenchError> {
    process.resident_bytes().map(|bytes| bytes as f64).ok_or_else(ended)
}

fn ended() -> BenchError {
    BenchError::answer("reading the memory", "nothing, because it has ended")
}

async fn use_names(library: &Library, numbers: Range<usize>) -> Result<(), BenchError> {
    let cycle = async |number| {
        let mut task = library.client(&format!("shop/orders/{number:012}")).await?;
        task.acquire_in_turn().await?;
        task.release().await
    };
    stream::iter(numbers).map(Ok).try_for_each_concurrent(WORKERS, cycle).await
}
