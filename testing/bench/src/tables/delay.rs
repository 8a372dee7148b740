//! Measures how soon a subscriber receives a write. The server keeps its log in memory, so the figure contains no disk:
//! only the request, the commit, and the delivery of the change.

use std::time::{Duration, Instant};

use tenure_bench::http::Server;
use tenure_bench::spread::{Latency, Spread, median, micros};
use tenure_bench::{BenchError, floor};

use super::subscriber::Subscriber;
use super::writer::Writer;

/// How long rows are written before anything counts.
const WARM_UP: Duration = Duration::from_millis(500);

/// From the moment a write is sent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Delay {
    /// Until the subscriber has read the change.
    pub(crate) delivered: Latency,
    /// Until the writer has read its answer.
    pub(crate) answered: Latency,
    /// A request without any work, and its response.
    pub(crate) round_trip_us: f64,
}

impl Delay {
    /// The median of each figure over several runs.
    pub(super) fn median(runs: &[Self]) -> Self {
        let of = |latency: fn(&Self) -> Latency| {
            Latency::median(&runs.iter().map(latency).collect::<Vec<_>>())
        };
        Delay {
            delivered: of(|run| run.delivered),
            answered: of(|run| run.answered),
            round_trip_us: median(runs.iter().map(|run| run.round_trip_us).collect()),
        }
    }
}

/// One writer and one subscriber. Call it inside a `LocalSet`.
pub(super) async fn run(server: &Server, period: Duration) -> Result<Delay, BenchError> {
    let round_trip = floor::round_trip(server).await?;
    let mut writer = Writer::connect(server, 0).await?;
    let mut stream = Subscriber::connect(server).await?;
    let counted_from = Instant::now() + WARM_UP;
    let (mut delivered, mut answered) = (Vec::new(), Vec::new());
    while counted_from.elapsed() < period {
        let sent = Instant::now();
        let (answer, change) =
            tokio::try_join!(async { writer.write().await.map(|()| sent.elapsed()) }, async {
                next_change(&mut stream).await.map(|()| sent.elapsed())
            },)?;
        if sent >= counted_from {
            answered.push(answer);
            delivered.push(change);
        }
    }
    Ok(Delay {
        delivered: Spread::of(delivered).summary(),
        answered: Spread::of(answered).summary(),
        round_trip_us: micros(round_trip),
    })
}

async fn next_change(stream: &mut Subscriber) -> Result<(), BenchError> {
    while stream.count_more().await? == 0 {}
    Ok(())
}
