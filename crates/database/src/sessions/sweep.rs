//! Deletes the records of closed sessions where no server does: each end of a session removes a few old ones.
//!
//! A short program cannot measure an hour, so this goes by dates. After a deletion that a wrong clock makes too early, a delayed
//! creation could open the session again. That is harmless only if its own client has closed it, so other records have no date.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tenure_core::{SessionId, WallTime, long_timer};
use tenure_store::{Expected, Page, Prefix};

use crate::context::Context;
use crate::dispatcher::Flow;
use crate::options::Scope;
use crate::sessions::Sessions;
use crate::sessions::end::ENDED_RETENTION;
use crate::sessions::record::{SESSIONS, SessionRecord, session_key};

/// Records that one sweep reads, and deletes.
const SAMPLED_MAX: usize = 16;
const DELETED_MAX: usize = 4;
/// How long sweeps delay a stop.
const STOP_DELAY_MAX: Duration = Duration::from_secs(1);

impl Sessions {
    /// Does nothing in a server, which knows all ended sessions.
    pub(crate) fn start_sweep(&self) {
        if self.context.scope == Scope::Own {
            let (sweep, running) = (sweep(self.context.clone()), self.sweeps.subscribe());
            self.context.spawn_until_stopped(async move {
                sweep.await;
                drop(running);
            });
        }
    }

    pub(crate) async fn finish_sweeps(&self) {
        self.context.runtime.until(self.context.now() + STOP_DELAY_MAX, self.sweeps.closed()).await;
    }
}

/// Begins at a random id, so that records which stay hide no others. What fails is left to later sweeps.
async fn sweep(context: Arc<Context>) {
    let flows = &Flow::MAINTENANCE.into();
    let prefix = Prefix::new(SESSIONS).expect("a word is a prefix");
    let after = Some(session_key(SessionId(context.runtime.random() >> 2)));
    let page = Page { after, limit: SAMPLED_MAX };
    let Ok(listed) = context.list(flows, &prefix, page).await else { return };
    let old = listed.rows.iter().filter(|(_, row)| is_old(&row.value, context.wall()));
    let mut deletions = Vec::new();
    for (key, row) in old.take(DELETED_MAX) {
        deletions.push(context.write_once(flows, key, None, Expected::Revision(row.revision)));
    }
    join_all(deletions).await;
}

fn is_old(record: &[u8], now: WallTime) -> bool {
    let Ok(SessionRecord { closed_on, ttl, .. }) = SessionRecord::decode(record) else {
        return false;
    };
    closed_on.is_some_and(|date| now.since(date) >= ttl + long_timer(ENDED_RETENTION))
}
