//! Lets the periodic keep-alives of many sessions wait for each other, so that they share a batch.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::SessionHandle;
use tenure_runtime::Moment;
use tokio::sync::Notify;

use crate::context::Context;
use crate::scheduler::{Activity, Flow};
use crate::sessions::Sessions;

const ROUND_TIME: Duration = Duration::from_millis(250);
/// From this TTL on, clients wait about a second for the response before they try another server.
const TTL_MIN: Duration = Duration::from_secs(10);
/// How far from its due time a periodic keep-alive may arrive. The previous one may have waited for a round.
const DUE_TOLERANCE: Duration = ROUND_TIME.saturating_mul(2);
/// Fewer sessions would rarely meet in a round.
const SESSIONS_MIN: usize = 100;
/// After this many rounds in a row with one member, rounds pause: a client may wait for each response before it sends the next.
const SINGLE_ROUNDS_MAX: usize = 2;
const ROUNDS_PAUSE: Duration = Duration::from_secs(10);

impl Sessions {
    /// Waits for the end of the current round, and returns its flow. `None`: this keep-alive joins none.
    pub(crate) async fn wait_for_round(&self, handle: &SessionHandle) -> Option<Flow> {
        let (ttl, idle_for) = self.known(handle.id).and_then(|entry| {
            let state = entry.state.lock();
            let (_, record) = state.row.as_ref().filter(|it| it.1.has_secret(&handle.secret))?;
            Some((record.ttl, state.idle_for(self.context.now())))
        })?;
        (may_wait(ttl, idle_for, self.count()) && self.rounds.wait(&self.context).await)
            .then(|| Flow { activity: Activity::KeepAliveRound, ..self.keep_alive_flow(handle.id) })
    }
}

fn may_wait(ttl: Duration, idle_for: Duration, sessions: usize) -> bool {
    sessions >= SESSIONS_MIN && ttl >= TTL_MIN && idle_for.abs_diff(ttl / 3) <= DUE_TOLERANCE
}

#[derive(Default)]
pub(super) struct Rounds(Mutex<LatestRound>);

#[derive(Default)]
struct LatestRound {
    ends_at: Moment,
    members: usize,
    filled: Arc<Notify>,
    /// Rounds in a row with one member, including this one.
    single_rounds: usize,
}

impl Rounds {
    /// Waits for the end of the current round. False: there is none.
    pub(super) async fn wait(&self, context: &Context) -> bool {
        let (now, members_max) = (context.now(), context.batch_writes_max());
        let (ends_at, filled) = {
            let mut round = self.0.lock();
            if members_max == 1 || !round.join(now) {
                return false;
            }
            let filled = round.filled.clone().notified_owned();
            if round.members >= members_max {
                round.ends_at = now;
                round.filled.notify_waiters();
            }
            (round.ends_at, filled)
        };
        context.runtime.until(ends_at, filled).await;
        true
    }
}

impl LatestRound {
    fn join(&mut self, now: Moment) -> bool {
        if now < self.ends_at {
            (self.members, self.single_rounds) = (self.members + 1, 0);
        } else if self.single_rounds < SINGLE_ROUNDS_MAX || now >= self.ends_at + ROUNDS_PAUSE {
            (self.ends_at, self.members) = (now + ROUND_TIME, 1);
            self.single_rounds += 1;
        }
        now < self.ends_at
    }
}
