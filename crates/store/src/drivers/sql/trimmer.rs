//! Deletes old changes and messages.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use super::tables::{Shared, Tables};
use crate::drivers::options::jittered;
use crate::long_timer::long_timer;

/// Delay before the first round, and after an unfinished round.
const FIRST_ROUND: Duration = Duration::from_secs(5);
/// Time between two rounds.
const ROUND: Duration = Duration::from_secs(60);
/// Most steps for each partition in one round, so that each gets its turn.
const STEPS_MAX: usize = 100;
/// Before the first round, one of this many writes trims. A step deletes more than that.
const WRITES_PER_STEP: u64 = 256;
/// How long such a step may delay the response.
const STEP_WAIT_MAX: Duration = Duration::from_millis(500);

/// Lets programs trim that end before their first round. `number` counts the writes of the partition.
pub(super) async fn trim_early<T: Tables>(shared: &Arc<Shared<T>>, partition: usize, number: u64) {
    if number.is_multiple_of(WRITES_PER_STEP)
        && !shared.trimming.has_timer_fired.load(Ordering::Relaxed)
    {
        // In a task, because interrupting it would close its connection.
        let shared = shared.clone();
        let step = tokio::spawn(async move { shared.tables.trim(partition).await });
        // After a failure, the next step deletes the rows.
        let _ = tokio::time::timeout(STEP_WAIT_MAX, step).await;
    }
}

/// Trims at intervals until the store is dropped. Several stores can trim one database.
pub(super) async fn trim<T: Tables>(shared: Weak<Shared<T>>) {
    let mut pause = FIRST_ROUND;
    loop {
        tokio::time::sleep(jittered(pause)).await;
        pause = long_timer(ROUND);
        // The last counter is that of the messages.
        for partition in 0..=T::PARTITIONS {
            for step in 1..=STEPS_MAX {
                let Some(shared) = shared.upgrade() else { return };
                shared.trimming.has_timer_fired.store(true, Ordering::Relaxed);
                let started_at = tokio::time::Instant::now();
                match shared.tables.trim(partition).await {
                    // A step can block the writes of its partition, which get as much time before the next.
                    Ok(true) if step < STEPS_MAX => tokio::time::sleep(started_at.elapsed()).await,
                    Ok(false) => break,
                    Ok(true) | Err(_) => {
                        pause = FIRST_ROUND;
                        break;
                    }
                }
            }
        }
    }
}
