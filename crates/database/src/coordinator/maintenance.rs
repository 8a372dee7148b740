//! The one loop that does the [maintenance](crate::maintenance_timers), in rounds of a limited size with a pause after each.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use tenure_store::{Expected, Key, Written};

use crate::coordinator::Coordinator;
use crate::dispatcher::Flow;
use crate::locks::stored::record::lock_of;
use crate::maintenance_timers::Deletion;

const ROUND_DELAY: Duration = Duration::from_millis(100);
/// The delay after a round in which many deletions were in vain: another server does the same work, or the database is down.
const BACKOFF_DELAY: Duration = Duration::from_millis(500);
/// Delay before a failed deletion or read is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// The work of one round.
const ROUND_CHECKPOINTS_MAX: usize = 10;
const ROUND_REREADS_MAX: usize = 50;
const ROUND_PAGES_MAX: usize = 20;
const ROUND_DELETIONS_MIN: usize = 50;
const ROUND_DELETIONS_MAX: usize = 5_000;

/// How many records a round deletes, and how many at once, if `added` were scheduled since the last one began. Twice as many go
/// as come, so a backlog shrinks under any load.
fn deletion_pace(added: usize) -> (usize, usize) {
    let count = (ROUND_DELETIONS_MIN + 2 * added).min(ROUND_DELETIONS_MAX);
    (count, count / ROUND_DELETIONS_MIN)
}

impl Coordinator {
    /// Never returns.
    pub(crate) async fn run_maintenance(self: Arc<Self>) {
        let (maintenance, runtime) = (&self.context.maintenance, &*self.context.runtime);
        let mut added = 0;
        loop {
            tokio::select! {
                biased;
                () = maintenance.checkpoints.wait(runtime) => {}
                () = maintenance.rereads.wait(runtime) => {}
                () = maintenance.pages.wait(runtime) => {}
                () = maintenance.deletions.wait(runtime) => {}
                () = maintenance.announcement.wait(runtime) => {}
            }
            let scheduled = maintenance.deletions.count();
            for subject in maintenance.checkpoints.take_due(runtime.now(), ROUND_CHECKPOINTS_MAX) {
                self.write_checkpoint_if_due(subject).await;
            }
            for name in maintenance.rereads.take_due(runtime.now(), ROUND_REREADS_MAX) {
                if self.locks.reread(&name).await.is_err() {
                    maintenance.rereads.set_subject(name, Some(runtime.now() + RETRY_DELAY));
                }
            }
            for key in maintenance.pages.take_due(runtime.now(), ROUND_PAGES_MAX) {
                if self.locks.check_page(&key).await.is_err() {
                    self.context.schedule_page_check(&key);
                }
            }
            self.announce_deletions_if_due().await;
            let (tried, deleted) = self.delete_due_records(added).await;
            let is_in_vain = 4 * deleted < 3 * tried;
            runtime
                .sleep(if is_in_vain { self.context.jitter(BACKOFF_DELAY) } else { ROUND_DELAY })
                .await;
            added = (maintenance.deletions.count() + deleted).saturating_sub(scheduled);
        }
    }

    async fn announce_deletions_if_due(&self) {
        let (context, maintenance) = (&self.context, &self.context.maintenance);
        if maintenance.announcement.take_due(context.now(), 1).is_empty() {
            return;
        }
        match context.raise_meta(&Flow::MAINTENANCE.into()).await {
            Ok(true) => context.deleted_tokens.lock().announce(context.now()),
            Ok(false) | Err(_) => maintenance.schedule_announcement(context.now() + RETRY_DELAY),
        }
    }

    /// Returns how many deletions were tried, and how many succeeded.
    async fn delete_due_records(&self, added: usize) -> (usize, usize) {
        let ((count, at_once), started_at) = (deletion_pace(added), self.context.now());
        // Each is chosen at the last moment, when the deletions of other servers are known.
        let due = std::iter::from_fn(|| {
            self.context
                .maintenance
                .deletions
                .postpone_next(started_at, self.context.now() + RETRY_DELAY)
        });
        let deletions = due
            .take(count)
            .map(|(record, deletion)| self.delete_record(record.into_key(), deletion));
        // A single deletion would lock a counter for a whole commit.
        let at_once = at_once.max(self.context.call_limits.batch_keys_max);
        let results: Vec<bool> = stream::iter(deletions).buffer_unordered(at_once).collect().await;
        (results.len(), results.iter().filter(|is_deleted| **is_deleted).count())
    }

    async fn delete_record(&self, key: Key, Deletion { revision, token }: Deletion) -> bool {
        if !self.context.deleted_tokens.lock().permits_deletion(token, self.context.now()) {
            return false;
        }
        let flows = &Flow::MAINTENANCE.into();
        let expected = Expected::Revision(revision);
        let Ok(written) = self.context.write_once(flows, &key, None, expected).await else {
            return false;
        };
        self.context.maintenance.cancel_deletion(key.clone(), revision.order());
        match (written, lock_of(&key)) {
            (Written::At(deletion), _) => self.watcher.observe_record(&key, None, deletion).await,
            // Usually the watch reports the other write first, which cancels this read.
            (Written::Conflict, Some(name)) => {
                self.context
                    .maintenance
                    .rereads
                    .set_subject(name, Some(self.context.now() + RETRY_DELAY));
            }
            // Nothing depends on knowing an ended session or a deleted row.
            (Written::Conflict, None) => self.watcher.observe_record(&key, None, revision).await,
        }
        written != Written::Conflict
    }
}
