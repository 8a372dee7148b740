//! The task that cleans up. Its attempts overlap, so a slow lock delays nothing but its own cancellations.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use tenure_api::CompareRequest;
use tenure_core::LockName;
use tokio::sync::{mpsc, oneshot};

use super::work::AbandonedWork;
use super::{CleanupTask, must_repeat};
use crate::internal::lease::comparison;
use crate::internal::release::unsent::Origin;
use crate::internal::retry::Backoff;
use crate::internal::{Client, release};

/// Most tasks that are taken from the queue at once.
const NEW_TASKS_MAX: usize = 4096;
/// Most uncertain rows that are remembered, with their values. If there are more, the oldest is forgotten.
const ROWS_MAX: usize = 256;

/// Tasks that are attempted together: the cancellations for this lock, or else a single task.
type Round = (Option<LockName>, Vec<CleanupTask>);

/// The tasks that are not in flight.
#[derive(Default)]
struct Backlog {
    /// For each lock with cancellations in flight, those that wait for them. Otherwise the many waiters of one slow lock
    /// could take all connections.
    cancellations: BTreeMap<LockName, Vec<CleanupTask>>,
    /// They are repeated together, so that they can share calls.
    failed: Vec<CleanupTask>,
    flushes: Vec<oneshot::Sender<()>>,
}

/// Does all tasks that are received. Failed ones are repeated after a delay that does not hold up new ones. The queue
/// needs no limit: it cannot be longer than what this program held.
pub(crate) async fn run(client: &Arc<Client>, mut received: mpsc::UnboundedReceiver<CleanupTask>) {
    let mut backlog = Backlog::default();
    let mut in_flight = FuturesUnordered::new();
    let mut backoff = Backoff::default();
    let mut due = client.now();
    loop {
        let mut tasks = Vec::new();
        let has_failed = !backlog.failed.is_empty();
        tokio::select! {
            biased;
            Some(ended) = in_flight.next() => {
                tasks = backlog.end(ended);
                if !has_failed && !backlog.failed.is_empty() {
                    due = client.now() + backoff.next(Duration::ZERO, client.runtime.random());
                }
            }
            () = async { client.runtime.sleep_until(due).await }, if has_failed => {
                tasks = backlog.take_failed();
            }
            _ = received.recv_many(&mut tasks, NEW_TASKS_MAX) => {
                if !has_failed {
                    backoff.reset();
                }
            }
        }
        in_flight.extend(backlog.begin(tasks).into_iter().map(|round| run_round(client, round)));
        if in_flight.is_empty() {
            backlog.end_flushes();
        }
    }
}

impl Backlog {
    /// The rounds that can begin now.
    fn begin(&mut self, mut tasks: Vec<CleanupTask>) -> Vec<Round> {
        // The sender of a flush has little time for the delay.
        if tasks.iter().any(|task| matches!(task, CleanupTask::Flush(_))) {
            tasks.append(&mut self.take_failed());
        }
        let mut rounds = Vec::new();
        let mut by_lock = BTreeMap::<LockName, Vec<_>>::new();
        for task in tasks {
            match task {
                CleanupTask::Flush(done) => self.flushes.push(done),
                CleanupTask::GiveUp(ref request) if let Some(name) = request.names.first() => {
                    match self.cancellations.get_mut(name) {
                        Some(waiting) => waiting.push(task),
                        None => by_lock.entry(name.clone()).or_default().push(task),
                    }
                }
                single => rounds.push((None, vec![single])),
            }
        }
        for (name, tasks) in by_lock {
            self.cancellations.insert(name.clone(), Vec::new());
            rounds.push((Some(name), tasks));
        }
        rounds
    }

    /// Takes what is left of a round, and returns the tasks that have waited for it.
    fn end(&mut self, (name, mut failed): Round) -> Vec<CleanupTask> {
        self.failed.append(&mut failed);
        name.and_then(|name| self.cancellations.remove(&name)).unwrap_or_default()
    }

    fn take_failed(&mut self) -> Vec<CleanupTask> {
        forget_oldest_rows(&mut self.failed);
        take(&mut self.failed)
    }

    /// A flush does not wait for begins that may never have been executed: they end with the session.
    fn end_flushes(&mut self) {
        let is_begin = |task| matches!(task, &CleanupTask::FailWork(AbandonedWork::Uncertain(_)));
        if self.failed.iter().all(is_begin) {
            for done in self.flushes.drain(..) {
                // The sender may have stopped waiting.
                let _not_awaited = done.send(());
            }
        }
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

/// Makes one attempt for each task, and returns those to be repeated.
async fn run_round(client: &Arc<Client>, (name, tasks): Round) -> Round {
    let attempts = join_all(tasks.into_iter().map(|task| attempt(client, task)));
    (name, attempts.await.into_iter().flatten().collect())
}

/// Returns the task if it has to be repeated. Rare tasks are boxed, so that each release need not carry their memory.
async fn attempt(client: &Arc<Client>, task: CleanupTask) -> Option<CleanupTask> {
    let (request, give_up_at, origin) = match task {
        CleanupTask::Release(ref it) => (it.request.clone(), &it.give_up_at, Origin::Cleanup),
        // The end of the session would cancel it, too, but as given up.
        CleanupTask::GiveUp(ref it) if it.is_superseded() => {
            (it.release_request(), &it.give_up_at, Origin::Superseded)
        }
        CleanupTask::GiveUp(ref it)
            if it.give_up_at.session().is_some_and(|session| client.is_ending(session)) =>
        {
            return None;
        }
        CleanupTask::GiveUp(ref it) => (it.release_request(), &it.give_up_at, Origin::Cleanup),
        CleanupTask::EndSession(session) => return Box::pin(session.end(client)).await,
        CleanupTask::EndRun(run) => return Box::pin(run.end(client)).await,
        CleanupTask::DeleteRow(row) => {
            return Box::pin(row.delete(client)).await.map(CleanupTask::DeleteRow);
        }
        CleanupTask::FailWork(work) => {
            return Box::pin(work.end(client)).await.map(CleanupTask::FailWork);
        }
        CleanupTask::ReportLostSession(session) => {
            let _refused =
                Box::pin(comparison::send(client, session, CompareRequest::default())).await;
            return None;
        }
        CleanupTask::Flush(_) => return None,
    };
    let failure = release::send(client, give_up_at.session(), request, origin).await.err();
    must_repeat(give_up_at, failure.as_ref(), client.now()).then_some(task)
}

#[cfg(test)]
mod tests {
    use tenure_api::Code;
    use tenure_runtime::Moment;

    use super::*;
    use crate::error::{LossReason, Refusal};
    use crate::internal::cleanup::GiveUpAt;
    use crate::internal::{Denied, Failure};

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
}
