//! Writers of rows: shared counters, rows of their own, and allocated ids.

use tokio::task::JoinSet;

use super::Client;
use crate::history::{Answer, Operation, Row};

/// Counters that all writers share.
const COUNTERS: u64 = 2;
/// The row that is written after all clients have stopped.
pub(super) const LAST_ROW: &str = "last";

impl Client {
    pub(super) async fn write_rows(mut self) {
        while !self.is_over() {
            match self.rng.u8(..10) {
                0..9 => self.count().await,
                _ => {
                    let (request, count) = (self.new_request(), self.rng.u64(1..4));
                    self.retry(Operation::AllocateIds { request, count }).await;
                }
            }
            self.rest(20, 150).await;
        }
    }

    pub(super) fn any_counter(&mut self) -> String {
        format!("counter-{}", self.rng.u64(..COUNTERS))
    }

    /// Increments a counter, based on the value that was read.
    async fn count(&mut self) {
        let key = self.any_counter();
        let (expects, count) = match self.call_any_node(Operation::Read { key: key.clone() }).await
        {
            Answer::Found { revision, value } => (Some(revision), value.count + 1),
            Answer::Refused { .. } => (None, 1),
            _ => return,
        };
        let request = self.new_request();
        let value = Row { count, by: request.clone() };
        self.write(Operation::Write { key: key.clone(), request, expects, value }).await;
        self.call_any_node(Operation::Read { key }).await;
    }

    /// Creates rows that no other client knows, and reads them at the end: each must exist for ever, or never. Does not
    /// wait for responses, so that each fault meets writes in progress.
    pub(super) async fn create_rows(mut self) {
        let mut writes = JoinSet::new();
        while !self.is_over() {
            let request = self.new_request();
            let (key, value) = (format!("own-{request}"), Row { count: 0, by: request.clone() });
            let write = Operation::Write { key: key.clone(), request, expects: None, value };
            let (node, number, http) = (self.any_node(), self.number, self.http.clone());
            writes.spawn(async move {
                http.call(number, node, write).await;
                key
            });
            self.rest(50, 200).await;
        }
        for key in writes.join_all().await {
            self.call_any_node(Operation::Read { key }).await;
        }
    }

    /// Repeats a write without a response in half of the cases.
    async fn write(&mut self, operation: Operation) {
        if self.rng.bool() {
            self.retry(operation).await
        } else {
            self.call_any_node(operation).await
        };
    }

    pub(super) async fn write_the_last_row(mut self) {
        let request = self.new_request();
        let value = Row { count: 0, by: request.clone() };
        self.retry(Operation::Write { key: LAST_ROW.to_owned(), request, expects: None, value })
            .await;
    }
}
