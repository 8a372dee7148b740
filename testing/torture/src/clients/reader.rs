//! Readers of the feed, which continue from their cursor at any node.

use std::time::{Duration, Instant};

use super::Client;
use super::rows::LAST_ROW;
use crate::history::{Answer, Operation};

/// How long a reader looks for the last row after all other clients have stopped.
const END_MAX: Duration = Duration::from_secs(30);

impl Client {
    pub(super) async fn read_changes(mut self, mut after: String) {
        let mut end = None;
        let mut has_last_row = false;
        loop {
            if self.is_over() {
                // The last writers may need as long as their requests wait.
                let end = end.get_or_insert_with(Instant::now);
                if end.elapsed() > END_MAX * 4 {
                    return;
                }
            }
            match self.call_any_node(Operation::ReadChanges { after: after.clone() }).await {
                Answer::Changes { changes, cursor, .. } => {
                    // Over a database, earlier changes of other rows and of locks can follow the last row.
                    if has_last_row && changes.is_empty() {
                        return;
                    }
                    has_last_row |= changes.iter().any(|change| change.subject.name() == LAST_ROW);
                    after = cursor;
                }
                _ => self.pause().await,
            }
        }
    }
}
