//! A fixed number of cycles, for figures that are counted instead of timed.

use futures::future::try_join_all;
use tenure_bench::BenchError;
use tenure_bench::contender::{Client, Contender};

/// Cycles of all clients together before anything counts.
const WARM_UP_CYCLES: usize = 128;

/// Connects clients, each with its own lock, and warms them up.
pub(crate) async fn connect<C: Contender>(
    contender: &C,
    count: usize,
) -> Result<Vec<C::Client>, BenchError> {
    let mut clients = Vec::new();
    for number in 0..count {
        clients.push(contender.client(&format!("bench/cycles/{number}")).await?);
    }
    run(&mut clients, WARM_UP_CYCLES).await?;
    Ok(clients)
}

/// Runs so many cycles in all, which must be a multiple of the number of clients.
pub(crate) async fn run<C: Client>(clients: &mut [C], cycles: usize) -> Result<(), BenchError> {
    assert!(cycles.is_multiple_of(clients.len()), "the clients have equal shares");
    let share = cycles / clients.len();
    let repeat = async |client: &mut C| {
        for _ in 0..share {
            client.acquire().await?;
            client.release().await?;
        }
        Ok(())
    };
    try_join_all(clients.iter_mut().map(repeat)).await.map(drop)
}
