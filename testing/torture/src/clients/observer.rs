//! A client that only reads. It reveals stale reads, and the outcomes that other clients have not learned.

use tokio::task::JoinSet;

use super::{Client, SHORT_PATIENCE, lock};
use crate::history::Operation;

impl Client {
    /// Does not wait for responses, so that a paused node finds recent reads when it continues.
    pub(super) async fn observe(mut self) {
        let mut reads = JoinSet::new();
        while !self.is_over() {
            let operation = match self.rng.u8(..4) {
                0 => Operation::Read { key: self.any_counter() },
                _ => Operation::Inspect { lock: lock(self.any_lock()) },
            };
            let (node, number, http) = (self.any_node(), self.number, self.http.clone());
            reads.spawn(
                async move { http.call_within(SHORT_PATIENCE, number, node, operation).await },
            );
            while reads.try_join_next().is_some() {}
            self.rest(10, 40).await;
        }
        reads.join_all().await;
    }
}
