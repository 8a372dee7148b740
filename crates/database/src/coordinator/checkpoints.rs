//! Writes [checkpoints](crate::checkpoint): now and then, and before a stop. One that fails only lets a TTL last longer.

use std::time::Duration;

use futures::{StreamExt, stream};

use crate::checkpoint::{CHECKPOINT_INTERVAL_MIN, Countdown};
use crate::coordinator::Coordinator;
use crate::options::Scope;
use crate::timers::TimerSubject;

/// How long checkpoints delay a stop, and how many are written at once.
const STOP_DELAY_MAX: Duration = Duration::from_secs(2);
const STOP_WRITES_MAX: usize = 32;
/// Less time than this is not worth a write before a stop.
const ELAPSED_MIN: Duration = Duration::from_secs(1);

impl Coordinator {
    /// Begins with the records that would lose the most time.
    pub(crate) async fn write_last_checkpoints(&self) {
        if !self.context.health.status().ready {
            return;
        }
        let locks = self
            .locks
            .known_entries()
            .into_iter()
            .map(|entry| TimerSubject::Lock(entry.name.clone()));
        let sessions = self.sessions.live.lock().ids().into_iter().map(TimerSubject::Session);
        let mut subjects: Vec<_> =
            locks.chain(sessions).filter_map(|it| Some((self.countdown(&it)?.since, it))).collect();
        let now = self.context.now();
        if self.context.scope == Scope::Own {
            // So waits that are shorter than the TTL of a crashed holder add up. The end of each has written the lock's time.
            subjects.retain(|(_, subject)| {
                matches!(subject, TimerSubject::Session(id) if self.sessions.is_overdue(*id, None))
            });
        } else {
            subjects.retain(|(since, _)| now.since(*since) >= ELAPSED_MIN);
        }
        subjects.sort();
        let writes = stream::iter(subjects)
            .for_each_concurrent(STOP_WRITES_MAX, |(_, subject)| self.write_checkpoint(subject));
        tokio::select! {
            biased;
            () = writes => {}
            () = self.context.sleep(STOP_DELAY_MAX) => {}
        }
    }

    pub(super) async fn write_checkpoint_if_due(&self, subject: TimerSubject) {
        let now = self.context.now();
        if self.context.checkpoint_at(self.countdown(&subject)).is_none_or(|at| at > now) {
            return;
        }
        // For the case of a failure. The next state of the record replaces this timer.
        let retry_at = now + CHECKPOINT_INTERVAL_MIN;
        self.context.maintenance.checkpoints.set_subject(subject.clone(), Some(retry_at));
        self.write_checkpoint(subject).await;
    }

    fn countdown(&self, subject: &TimerSubject) -> Option<Countdown> {
        match subject {
            TimerSubject::Lock(name) => self.locks.known_entry(name)?.state.lock().countdown(),
            TimerSubject::Session(id) => self.sessions.known(*id)?.state.lock().countdown(),
        }
    }

    async fn write_checkpoint(&self, subject: TimerSubject) {
        match subject {
            TimerSubject::Lock(name) => self.locks.write_checkpoint(&name).await,
            TimerSubject::Session(id) => self.sessions.write_checkpoint(id).await,
        }
    }
}
