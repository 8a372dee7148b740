//! Executes the entries of a request that several callers share.

use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tenure_api::{BadReason, Code};
use tenure_core::limits::ACQUIRES_IN_REQUEST_MAX as ENTRIES_MAX;
use tenure_runtime::Runtime;

use crate::Error;

/// How long the results that are there wait for a further one.
const NEXT_RESULT_DELAY_MAX: Duration = Duration::from_millis(250);

/// What a response does about entries that take much longer than the others, such as those of a locked row in a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlowEntries {
    /// It waits for them.
    Await,
    /// It reports their outcome as unknown.
    Report,
}

pub(super) fn check_count(entries: usize) -> Result<(), Error> {
    if (1..=ENTRIES_MAX).contains(&entries) {
        return Ok(());
    }
    let detail = format!("`requests` must have 1 to {ENTRIES_MAX} entries, not {entries}");
    Err(Error::field("requests", BadReason::Range, detail))
}

/// Begins the entries in their order, and gives `respond` a result for each. Returns when all have ended.
pub(super) async fn execute<T>(
    runtime: &dyn Runtime,
    entries: Vec<Result<BoxFuture<'_, Result<T, Error>>, Error>>,
    slow: SlowEntries,
    respond: impl FnOnce(Vec<Result<T, Error>>),
) {
    let (mut results, mut running) = (Vec::new(), FuturesUnordered::new());
    for (index, entry) in entries.into_iter().enumerate() {
        match entry {
            Ok(entry) => {
                running.push(entry.map(move |result| (index, result)));
                results.push(None);
            }
            Err(error) => results.push(Some(Err(error))),
        }
    }
    while !running.is_empty() {
        let delays_others = slow == SlowEntries::Report && running.len() < results.len();
        tokio::select! {
            biased;
            Some((index, result)) = running.next() => results[index] = Some(result),
            () = async { runtime.sleep(NEXT_RESULT_DELAY_MAX).await }, if delays_others => break,
        }
    }
    respond(results.into_iter().map(|result| result.unwrap_or_else(|| Err(too_slow()))).collect());
    while running.next().await.is_some() {}
}

fn too_slow() -> Error {
    let detail = "this entry takes longer than the others: send it again, in a request of its own";
    let mut error = Error::with_detail(Code::Unknown, detail);
    error.reason = Some("slow".to_owned());
    error
}

#[cfg(test)]
mod tests {
    use tenure_runtime::TokioRuntime;

    use super::*;

    /// Which entries of these durations have a result, and the times of the response and the end; in milliseconds.
    async fn run(durations: &[u64], slow: SlowEntries) -> (Vec<bool>, u128, u128) {
        let runtime = TokioRuntime::current();
        let (began, mut response) = (runtime.now(), None);
        let elapsed = || runtime.now().since(began).as_millis();
        let entry = |millis: &u64| runtime.sleep(Duration::from_millis(*millis)).map(Ok).boxed();
        let entries = durations.iter().map(entry).map(Ok).collect();
        execute(&runtime, entries, slow, |results| response = Some((results, elapsed()))).await;
        let (results, responded) = response.unwrap();
        (results.iter().map(Result::is_ok).collect(), responded, elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn slow_entry_goes_on_after_the_response() {
        assert_eq!(run(&[4000, 10], SlowEntries::Report).await, (vec![false, true], 260, 4000));
    }

    #[tokio::test(start_paused = true)]
    async fn response_waits_while_a_slow_backend_makes_progress() {
        assert_eq!(run(&[900, 1100, 1300], SlowEntries::Report).await, (vec![true; 3], 1300, 1300));
    }

    #[tokio::test(start_paused = true)]
    async fn slow_entry_can_be_awaited() {
        assert_eq!(run(&[4000, 10], SlowEntries::Await).await, (vec![true; 2], 4000, 4000));
    }
}
