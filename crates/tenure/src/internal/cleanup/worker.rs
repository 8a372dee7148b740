//! The task that cleans up. Many releases at once are sent as one call.

use std::time::Duration;

use tenure_api::{Code, CompareRequest, ManyResult, ReleaseRequest};
use tenure_core::Lease;
use tokio::sync::mpsc;

use super::work::AbandonedWork;
use super::{CleanupTask, PendingRelease, cancellations, must_repeat};
use crate::internal::calls::{Release, ReleaseMany};
use crate::internal::lease::comparison;
use crate::internal::retry::Backoff;
use crate::internal::{Client, Failure};

/// Most leases in one call.
const LEASES_MAX: usize = 256;
/// Most tasks that are taken from the queue at once.
const NEW_TASKS_MAX: usize = 4096;
/// Most calls under way at once that release a single thing.
const CALLS_MAX: usize = 32;
/// Most uncertain rows that are remembered, with their values. If there are more, the oldest is forgotten.
const ROWS_MAX: usize = 256;

impl CleanupTask {
    /// Whether a flush waits for it. It does not wait for begins that may never have been executed: they end with the
    /// session.
    fn is_flushed(&self) -> bool {
        !matches!(self, CleanupTask::FailWork(AbandonedWork::Uncertain(_)))
    }
}

/// Does all tasks that are received. Failed ones are repeated after a delay that does not hold up new ones. The queue
/// needs no limit: it cannot be longer than what this program held.
pub(crate) async fn run(client: &Client, mut received: mpsc::UnboundedReceiver<CleanupTask>) {
    let (mut pending, mut backoff, mut due) = (Vec::new(), Backoff::default(), client.now());
    loop {
        let mut tasks = Vec::new();
        let is_due = tokio::select! {
            biased;
            () = async { client.runtime.sleep_until(due).await }, if !pending.is_empty() => true,
            _ = received.recv_many(&mut tasks, NEW_TASKS_MAX) => false,
        };
        // A flush waits for earlier tasks that have failed, too.
        if is_due || tasks.iter().any(|task| matches!(task, CleanupTask::Flush(_))) {
            pending.append(&mut tasks);
            std::mem::swap(&mut pending, &mut tasks);
        }
        let failed = run_once(client, tasks).await;
        if !failed.is_empty() {
            if !is_due {
                backoff.reset();
            }
            due = client.now() + backoff.next(Duration::ZERO, client.runtime.random());
        }
        pending.extend(failed);
        forget_oldest_rows(&mut pending);
    }
}

fn forget_oldest_rows(pending: &mut Vec<CleanupTask>) {
    let is_row = |task: &CleanupTask| matches!(task, CleanupTask::DeleteRow(_));
    let rows = pending.iter().filter(|task| is_row(task)).count();
    let mut too_many = rows.saturating_sub(ROWS_MAX);
    pending.retain(|task| {
        let is_forgotten = too_many > 0 && is_row(task);
        too_many -= usize::from(is_forgotten);
        !is_forgotten
    });
}

/// Makes one attempt for each task. Returns those to be repeated, in their order.
async fn run_once(client: &Client, tasks: Vec<CleanupTask>) -> Vec<CleanupTask> {
    let (mut leases, mut singles, mut flushes) = (Vec::new(), Vec::new(), Vec::new());
    let mut abandoned = Vec::new();
    for task in tasks {
        match task {
            CleanupTask::Release(release) if release.request.is_none() => leases.push(release),
            CleanupTask::GiveUp(request) => abandoned.push(request),
            CleanupTask::Flush(done) => flushes.push(done),
            single => singles.push(single),
        }
    }
    let mut again = Vec::new();
    while !leases.is_empty() {
        let batch = leases.split_off(leases.len().saturating_sub(LEASES_MAX));
        again.extend(release_many(client, batch).await.into_iter().map(CleanupTask::Release));
    }
    let rest = cancellations::send(client, abandoned).await;
    again.extend(rest.failed.into_iter().map(CleanupTask::GiveUp));
    singles.extend(rest.alone.into_iter().map(CleanupTask::GiveUp));
    let mut singles = singles.into_iter().peekable();
    while singles.peek().is_some() {
        let batch: Vec<_> = singles.by_ref().take(CALLS_MAX).collect();
        let attempts = batch.into_iter().map(|single| run_single(client, single));
        again.extend(futures::future::join_all(attempts).await.into_iter().flatten());
    }
    if !again.iter().any(CleanupTask::is_flushed) {
        for done in flushes {
            // The caller may have stopped waiting.
            let _not_awaited = done.send(());
        }
        return again;
    }
    again.extend(flushes.into_iter().map(CleanupTask::Flush));
    again
}

/// Returns the releases to be repeated.
async fn release_many(client: &Client, batch: Vec<PendingRelease>) -> Vec<PendingRelease> {
    let answer = match batch.as_slice() {
        [release] => client.send(&Release(release.release_request())).await.map(|_| Vec::new()),
        _ => {
            let leases = batch.iter().map(|release| release.lease).collect();
            let body = ReleaseRequest { leases, ..ReleaseRequest::default() };
            client.send(&ReleaseMany(body)).await.map(|many| many.results)
        }
    };
    let is_done = |release: &PendingRelease| {
        is_settled(&answer, release.lease) || release.give_up_at.is_reached(client.now())
    };
    batch.into_iter().filter(|release| !is_done(release)).collect()
}

/// Whether the answer to several releases settles this one.
fn is_settled(answer: &Result<Vec<ManyResult>, Failure>, lease: Lease) -> bool {
    match answer {
        Ok(results) => !is_temporary(results, lease),
        // A lost or finished grant need not be released.
        Err(failure) => failure.is_definitive(),
    }
}

/// Whether one of several releases has failed for a reason that may pass.
fn is_temporary(results: &[ManyResult], lease: Lease) -> bool {
    let result = results.iter().find(|result| result.lease == lease);
    result.is_some_and(|r| matches!(r.code, Some(Code::Unavailable | Code::Unknown | Code::Limit)))
}

/// Returns the task if it has to be repeated.
async fn run_single(client: &Client, task: CleanupTask) -> Option<CleanupTask> {
    let (body, give_up_at) = match task {
        CleanupTask::Release(ref release) => (release.release_request(), &release.give_up_at),
        CleanupTask::GiveUp(ref request)
            if request.give_up_at.session().is_some_and(|it| client.is_ending(it)) =>
        {
            return None;
        }
        CleanupTask::GiveUp(ref request) => (request.release_request(), &request.give_up_at),
        CleanupTask::EndSession(session) => return session.end(client).await,
        CleanupTask::EndRun(run) => return run.end(client).await,
        CleanupTask::DeleteRow(row) => {
            return row.delete(client).await.map(CleanupTask::DeleteRow);
        }
        CleanupTask::FailWork(work) => {
            return work.end(client).await.map(CleanupTask::FailWork);
        }
        CleanupTask::ReportLostSession(session) => {
            let _refused = comparison::send(client, session, CompareRequest::default()).await;
            return None;
        }
        CleanupTask::Flush(_) => return None,
    };
    let failure = client.send(&Release(body)).await.err();
    must_repeat(give_up_at, failure.as_ref(), client.now()).then_some(task)
}

#[cfg(test)]
mod tests {
    use tenure_runtime::Moment;

    use super::*;
    use crate::error::{LossReason, Refusal};
    use crate::internal::Denied;
    use crate::internal::cleanup::GiveUpAt;

    fn unavailable() -> Failure {
        Failure::unavailable("gone")
    }

    fn refused(code: Code) -> Failure {
        Failure::Refused(Refusal::new(code, "no"))
    }

    #[test]
    fn a_task_is_repeated_after_temporary_failures_only() {
        let now = Moment::default();
        let give_up_at = GiveUpAt::after(now, Duration::ZERO);
        let lost = Failure::from(Denied::Lost(LossReason::Expired));
        for done in [None, Some(&lost), Some(&refused(Code::BadRequest))] {
            assert!(!must_repeat(&give_up_at, done, now), "{done:?}");
        }
        let unknown = Failure::Unknown("cut".into());
        let proxy = Failure::NotUnderstood("status 404 without a problem in it".into());
        for temporary in [unavailable(), unknown, proxy, refused(Code::Limit)] {
            assert!(must_repeat(&give_up_at, Some(&temporary), now), "{temporary:?}");
        }
        let past = GiveUpAt::Time(now);
        assert!(!must_repeat(&past, Some(&unavailable()), now), "it has expired");
    }

    #[test]
    fn each_of_several_releases_has_its_own_result() {
        let lease = |seed| Lease::from_random([seed; 32]);
        let result = |seed, code: Option<Code>| -> ManyResult {
            let result = serde_json::json!({ "lease": lease(seed).as_str(), "code": code });
            serde_json::from_value(result).unwrap()
        };
        let answer = Ok(vec![
            result(1, None),
            result(2, Some(Code::Lost)),
            result(3, Some(Code::Unavailable)),
            result(4, Some(Code::Unknown)),
            result(5, Some(Code::Limit)),
        ]);
        let settled = [1, 2, 3, 4, 5].map(|seed| is_settled(&answer, lease(seed)));
        assert_eq!(settled, [true, true, false, false, false]);
        assert!(!is_settled(&Err(unavailable()), lease(1)));
    }
}
