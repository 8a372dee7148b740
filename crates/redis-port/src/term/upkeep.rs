//! Keeps the session of this node alive, and the stored roster as its state wants it. The intervals here affect only speed.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tenure_runtime::system_time;
use tenure_service::Messages;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::Terms;
use super::gate::Phase;
use super::storage::{NodeSession, RosterRow, StorageError};
use crate::peers::{self, PeerId, PeerReceiver, PeerSender};

const INTERVAL: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How often a node reads the roster while it waits in the queue. Some databases deliver messages much later.
const QUEUED_INTERVAL: Duration = Duration::from_millis(10);
/// A gate stays open this long, so that nodes which take turns execute more than one command on a key in each.
const OPEN_MIN: Duration = Duration::from_millis(10);

impl Terms {
    /// Returns after [`Self::leave`]. `draining` resolves when the server begins to stop.
    pub(crate) async fn run(&self, messages: &Messages, draining: BoxFuture<'_, ()>) {
        let (sender, receiver) = peers::open(messages, "roster", PeerId::random());
        let (mut session, written) = (NodeSession::new(&**self.service.backend()), Notify::new());
        tokio::select! {
            biased;
            () = self.follow_readiness(draining) => {}
            () = self.keep_alive(&mut session) => {}
            () = self.check_predecessor() => {}
            () = self.give_up_needless_places() => {}
            () = report_writes(&written, &sender) => {}
            () = self.sync_until_left(receiver, &written) => {}
        }
        tokio::join!(session.end(), sender.send(&[]));
        self.left.notify_one();
    }

    async fn follow_readiness(&self, draining: BoxFuture<'_, ()>) {
        let mut draining = draining.fuse();
        loop {
            // Without Sentinels, nothing sends the clients of a draining node to another.
            let resigns = self.is_sentinel && self.service.refuse_while_draining().is_err();
            let is_ready = !resigns && self.service.outage().is_none();
            self.update(|state| state.set_ready(is_ready, system_time()));
            tokio::select! {
                () = sleep(INTERVAL) => {}
                () = &mut draining => {}
            }
        }
    }

    async fn keep_alive(&self, session: &mut NodeSession<'_>) {
        let mut is_failing = false;
        loop {
            let (sent_at, next) = (system_time(), sleep(INTERVAL));
            if let Some(handle) = pause_on_error(session.keep_alive().await, &mut is_failing).await
            {
                self.update(|state| state.record_keep_alive(handle.id, sent_at, system_time()));
                next.await;
            }
        }
    }

    async fn check_predecessor(&self) {
        loop {
            sleep(INTERVAL).await;
            let session = self.state.lock().roster.predecessor(self.id).map(|node| node.session);
            if let Some(id) = session
                && self.service.backend().is_over(id).await == Ok(true)
            {
                self.update(|state| state.ended_session = session);
            }
        }
    }

    /// If this node died with an exclusive place, all others would wait for the end of its term.
    async fn give_up_needless_places(&self) {
        loop {
            sleep(INTERVAL).await;
            self.state.lock().gate.close_if_needless();
        }
    }

    async fn sync_until_left(&self, mut receiver: PeerReceiver, written: &Notify) {
        let (mut row, mut is_failing) = (RosterRow::new(&**self.service.backend()), false);
        loop {
            let is_leaving = self.state.lock().is_leaving;
            match pause_on_error(self.sync(&mut row, written).await, &mut is_failing).await {
                Some(true) if is_leaving => return,
                Some(true) => {}
                _ => continue,
            }
            let is_queued = self.state.lock().gate.phase() == Phase::Queued;
            tokio::select! {
                () = sleep(if is_queued { QUEUED_INTERVAL } else { INTERVAL }) => {}
                () = self.sync_wanted.notified() => {}
                _ = receiver.next() => while receiver.next().now_or_never().is_some() {},
            }
        }
    }

    /// Reads the roster, and writes this node's changes. False: it must be read again at once.
    async fn sync(&self, row: &mut RosterRow<'_>, written: &Notify) -> Result<bool, StorageError> {
        let mut latest = row.read().await?;
        loop {
            let (has_opened, changed) = self.update_in_sync(|state| {
                if let Some(roster) = latest {
                    state.record_roster(roster, system_time());
                }
                (state.gate.advance(&state.roster), state.changed_roster())
            });
            if has_opened {
                sleep(OPEN_MIN).await;
                return Ok(false);
            }
            let Some(changed) = changed else { return Ok(true) };
            if !row.write(&changed).await? {
                return Ok(false);
            }
            written.notify_one();
            latest = Some(changed);
        }
    }
}

/// Makes the other nodes read the roster.
async fn report_writes(written: &Notify, sender: &PeerSender) {
    loop {
        written.notified().await;
        sender.send(&[]).await;
    }
}

/// Logs the first error of a series.
async fn pause_on_error<T>(result: Result<T, StorageError>, is_failing: &mut bool) -> Option<T> {
    let was_failing = std::mem::replace(is_failing, result.is_err());
    if let Err(error) = &result {
        if !was_failing {
            tracing::warn!(event = "redis_term_unconfirmed", %error);
        }
        sleep(RETRY_DELAY).await;
    }
    result.ok()
}
