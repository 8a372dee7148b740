//! Nodes of version 0.2 execute a command on several keys while they have an exclusive place in the roster's queue. They
//! do not read its keys again, so they can act on a read from before a write of this node, which takes no place.

use std::time::Duration;

use futures::future::BoxFuture;
use tenure_core::FormatVersion;

use crate::storage::{RosterRow, StorageError};
use crate::{Enrollment, Enrollments, OUTAGE_WAIT_MAX, Unconfirmed};

const POLL_INTERVAL: Duration = Duration::from_millis(10);

impl<'a> Enrollment<'a> {
    /// Waits for the end of such commands that have begun. Returns at once if the format version excludes these nodes.
    pub fn wait_for_earlier_nodes(self) -> BoxFuture<'a, Result<(), Unconfirmed>> {
        let Enrollments { service, runtime, .. } = self.enrollments;
        Box::pin(async move {
            if service.format_version() >= FormatVersion::TRANSACTIONS {
                return Ok(());
            }
            let ending = self.enrollments.end_exclusive_place();
            let ended = runtime.until(runtime.now() + OUTAGE_WAIT_MAX, ending).await;
            ended
                .and_then(Result::ok)
                .ok_or(Unconfirmed("a node of an earlier version may be using these keys; try again, and upgrade all nodes if this lasts"))
        })
    }
}

impl Enrollments {
    async fn end_exclusive_place(&self) -> Result<(), StorageError> {
        let (mut row, mut first) = (RosterRow::new(&**self.service.backend()), None);
        loop {
            if let Some(mut roster) = row.read().await? {
                let place = roster.exclusive_place().filter(|it| it == first.get_or_insert(*it));
                let Some(place) = place else { return Ok(()) };
                if roster.recall(place) && row.write(&roster).await? {
                    self.written.notify_one();
                }
            }
            self.runtime.sleep(POLL_INTERVAL).await;
        }
    }
}
