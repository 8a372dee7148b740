//! Measures the delivery of each change to many subscribers, each with its own stream.

use std::cell::Cell;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use tenure_bench::BenchError;
use tenure_bench::contender::Contender;
use tenure_bench::spread::median;
use tenure_bench::tenure::Tenure;
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::subscriber::Subscriber;
use super::writer::Writer;

/// How long rows are written before anything counts.
const WARM_UP: Duration = Duration::from_millis(500);
/// Clients that write, each its own row.
const WRITERS: usize = 16;
/// How many changes the writers may be ahead of the subscribers. Without a limit, a server that cannot keep up would
/// have to disconnect them.
const AHEAD_MAX: usize = 2 * WRITERS;
/// Deliveries whose processor time is reported.
const CPU_DELIVERIES: f64 = 100_000.0;

/// The result for a number of subscribers.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FanOut {
    pub(crate) subscribers: usize,
    /// Changes that reached a subscriber, per second, over all of them.
    pub(crate) per_second: f64,
    /// Processor seconds of the server for 100,000 of them.
    pub(crate) cpu_seconds_per_100000: Option<f64>,
}

impl FanOut {
    /// The median of each figure over several runs.
    pub(super) fn median(runs: &[Self]) -> Self {
        let cpu: Option<Vec<f64>> = runs.iter().map(|run| run.cpu_seconds_per_100000).collect();
        FanOut {
            subscribers: runs.first().map_or(0, |run| run.subscribers),
            per_second: median(runs.iter().map(|run| run.per_second).collect()),
            cpu_seconds_per_100000: cpu.map(median),
        }
    }
}

/// The progress of writers and subscribers.
#[derive(Default)]
struct Progress {
    written: Cell<usize>,
    /// By all subscribers together.
    heard: Cell<usize>,
    more: Notify,
}

/// Writes rows as fast as all subscribers receive them. Call it inside a `LocalSet`.
pub(super) async fn run(
    tenure: &Tenure,
    subscribers: usize,
    period: Duration,
) -> Result<FanOut, BenchError> {
    let (progress, mut writers) = (Rc::new(Progress::default()), Vec::new());
    for number in 0..WRITERS {
        writers.push(Writer::connect(&tenure.server, number).await?);
    }
    let mut running = JoinSet::new();
    for _ in 0..subscribers {
        let stream = Subscriber::connect(&tenure.server).await?;
        running.spawn_local(hear(stream, progress.clone()));
    }
    for writer in writers {
        running.spawn_local(write(writer, subscribers, progress.clone()));
    }
    tokio::time::sleep(WARM_UP).await;
    let now = || {
        let cpu = tenure.process().and_then(|process| process.cpu_time());
        (progress.heard.get(), cpu)
    };
    let (changes_before, cpu_before) = now();
    tokio::time::sleep(period).await;
    let (changes_after, cpu_after) = now();
    // No task ends by itself. One that did was disconnected, and the figure means nothing.
    if let Some(ended) = running.try_join_next() {
        match ended.expect("a subscriber does not panic")? {}
    }
    let deliveries = (changes_after - changes_before) as f64;
    let cpu = cpu_after.zip(cpu_before).map(|(after, before)| (after - before).as_secs_f64());
    Ok(FanOut {
        subscribers,
        per_second: deliveries / period.as_secs_f64(),
        cpu_seconds_per_100000: cpu.map(|seconds| seconds / deliveries.max(1.0) * CPU_DELIVERIES),
    })
}

async fn hear(mut stream: Subscriber, progress: Rc<Progress>) -> Result<Infallible, BenchError> {
    loop {
        let changes = stream.count_more().await?;
        progress.heard.set(progress.heard.get() + changes);
        progress.more.notify_waiters();
    }
}

async fn write(
    mut writer: Writer,
    subscribers: usize,
    progress: Rc<Progress>,
) -> Result<Infallible, BenchError> {
    loop {
        while progress.heard.get() + AHEAD_MAX * subscribers < progress.written.get() * subscribers
        {
            progress.more.notified().await;
        }
        writer.write().await?;
        progress.written.set(progress.written.get() + 1);
    }
}
