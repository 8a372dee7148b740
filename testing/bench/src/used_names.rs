//! Measures the memory of a server whose clients use each lock name only once, as with one lock for each order.

use std::ops::Range;

use futures::{StreamExt, TryStreamExt, stream};
use tenure_bench::contender::{Client, Contender};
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

/// Starts a server, and returns two sentences on its memory. Blocks until it is done.
///
/// # Errors
/// If the server does not start, ends, or rejects a request.
pub fn run(plan: &Match) -> Result<String, BenchError> {
    on_own_thread(async || {
        let (server, _) = servers::start_with_defaults(&plan.program, None).await?;
        let (library, process) = (Library::connect(&server.options()).await?, server.process());
        let ended = || BenchError::answer("reading the memory", "nothing, because it has ended");
        let read = || process.resident_bytes().map(|bytes| bytes as f64).ok_or_else(ended);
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

async fn use_names(library: &Library, numbers: Range<usize>) -> Result<(), BenchError> {
    let cycle = async |number| {
        let mut task = library.client(&format!("shop/orders/{number:012}")).await?;
        task.acquire_in_turn().await?;
        task.release().await
    };
    stream::iter(numbers).map(Ok).try_for_each_concurrent(WORKERS, cycle).await
}
