//! What `tenure bench` does: loads a running server as much as one thread can, and measures the responses.
//!
//! The load generator shares the machine with the server, so it has one thread. [`run`] measures one server over HTTP. The
//! modules are public for the comparisons in `testing/bench`: a *load* ([`cycles`], [`hand_over`]) runs against any
//! [`contender::Contender`], a lock server whose clients can acquire and release.

pub mod contender;
pub mod crowd;
pub mod cycles;
mod error;
pub mod floor;
pub mod hand_over;
pub mod http;
pub mod listeners;
mod options;
pub mod process;
mod report;
pub mod spread;
pub mod tenure;

pub use crowd::{Held, Waiting};
pub use cycles::Cycles;
pub use error::BenchError;
pub use floor::Floor;
pub use hand_over::HandOver;
pub use listeners::Beside;
pub use options::Options;
pub use report::Report;
pub use spread::Latency;

use process::Process;
use tenure::Tenure;

/// Measures the server. Blocks until it is done. It has its own thread and its own runtime, so it can be called from
/// anywhere.
///
/// # Errors
/// If the server cannot be reached or rejects a request. A figure that this machine cannot provide (no process id, no
/// disk) is left out of the report instead.
pub fn run(options: &Options) -> Result<Report, BenchError> {
    run_with_progress(options, &|_| {})
}

/// Measures the server like [`run`], and calls `progress` before each run with what is measured next.
///
/// # Errors
/// Those of [`run`].
pub fn run_with_progress(
    options: &Options,
    progress: &(dyn Fn(&str) + Sync),
) -> Result<Report, BenchError> {
    on_own_thread(|| measure(options, progress))
}

/// Runs `work` on one thread with one runtime, because the load generator must not take the server's processors.
pub fn on_own_thread<T: Send>(
    work: impl AsyncFnOnce() -> Result<T, BenchError> + Send,
) -> Result<T, BenchError> {
    std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            let mut builder = tokio::runtime::Builder::new_current_thread();
            let runtime =
                builder.enable_all().build().map_err(BenchError::io("starting a runtime"))?;
            tokio::task::LocalSet::new().block_on(&runtime, work())
        });
        thread.join().expect("the measuring thread does not panic")
    })
}

/// Measures the memory of held locks, if the options have their number and the id of the process.
pub async fn held(tenure: &Tenure, options: &Options) -> Result<Option<Held>, BenchError> {
    match options.server_pid {
        Some(pid) if options.held_locks > 0 => {
            let held = crowd::hold(tenure, &[Process(pid)], options.held_locks).await?;
            Ok(held.and_then(|held| held.first().copied()))
        }
        _ => Ok(None),
    }
}

/// Measures a release beside many waiters, if the options have their number.
pub async fn waiting(tenure: &Tenure, options: &Options) -> Result<Option<Waiting>, BenchError> {
    if options.waiters == 0 {
        return Ok(None);
    }
    crowd::wait(tenure, options.waiters).await.map(Some)
}

/// Begins with what needs a server whose memory is still fresh.
async fn measure(
    options: &Options,
    progress: &(dyn Fn(&str) + Sync),
) -> Result<Report, BenchError> {
    let tenure = Tenure::find(options)?;
    progress("memory of held locks");
    let held = held(&tenure, options).await?;
    let mut floors = Vec::new();
    let mut cycles = vec![Vec::new(); options.clients.len()];
    let mut hand_overs = Vec::new();
    for round in 1..=options.rounds {
        let begin = |what: &str| progress(&format!("round {round} of {}: {what}", options.rounds));
        let disk = options.disk.as_deref();
        begin("the machine alone");
        floors.push(floor::measure(&tenure.server, disk, options.period).await?);
        for (runs, clients) in cycles.iter_mut().zip(&options.clients) {
            begin(&format!("clients at once: {clients}"));
            runs.push(cycles::run(&tenure, *clients, options.period).await?);
        }
        begin("hand-over");
        hand_overs.push(hand_over::run(&tenure, options.period).await?);
    }
    progress("cycles beside listeners");
    let beside = listeners::run(&tenure, options.period, options.rounds).await?;
    progress("waiters on one lock");
    let waiting = waiting(&tenure, options).await?;
    Ok(Report {
        url: options.url.clone(),
        rounds: options.rounds,
        floor: Floor::median(&floors),
        cycles: cycles.iter().map(|runs| Cycles::median(runs)).collect(),
        hand_over: HandOver::median(&hand_overs),
        held,
        beside,
        waiting,
    })
}
