//! Lets the calls of one client for a pool join the queues in the order in which they were made, although their tries of the
//! members can end in any order.

use std::collections::BTreeSet;

use tenure_core::LockName;
use tokio::sync::watch;

/// The calls that have not joined the queues yet, by their first member and their order.
pub(crate) type Turns = watch::Sender<BTreeSet<(LockName, u64)>>;

/// Later calls for the same pool wait until this is dropped.
pub(super) struct Turn {
    turns: Turns,
    first_member: LockName,
    number: u64,
}

impl Turn {
    pub(super) fn last(turns: Turns, first_member: LockName) -> Self {
        let mut number = 0;
        turns.send_modify(|turns| {
            let last = turns
                .range((first_member.clone(), 0)..(first_member.clone(), u64::MAX))
                .next_back();
            number = last.map_or(0, |(_, last)| last + 1);
            turns.insert((first_member.clone(), number));
        });
        Turn { turns, first_member, number }
    }

    pub(super) async fn wait(&self) {
        let earlier = (self.first_member.clone(), 0)..(self.first_member.clone(), self.number);
        let mut turns = self.turns.subscribe();
        // This turn has a sender, so the channel stays open.
        drop(turns.wait_for(|turns| turns.range(earlier.clone()).next().is_none()).await);
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let own = (self.first_member.clone(), self.number);
        self.turns.send_if_modified(|turns| turns.remove(&own));
    }
}
