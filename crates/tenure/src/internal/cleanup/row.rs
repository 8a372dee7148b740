//! Rows whose creation had an unknown outcome.

use std::time::Duration;

use tenure_core::{Condition, Revision};
use tenure_runtime::Moment;

use super::{GiveUpAt, must_repeat};
use crate::internal::Client;
use crate::internal::calls::{DeleteRow, PutRow};

/// For how long the library tries to delete such a row.
const DELETE_TIME_MAX: Duration = Duration::from_secs(3600);

/// A row that may have been created, although its creator got [`Error::Unknown`](crate::Error::Unknown).
#[derive(Clone)]
pub(crate) struct UncertainRow {
    put: PutRow,
    /// The revision of the creation, once it is known.
    created: Option<Revision>,
    give_up_at: GiveUpAt,
}

impl UncertainRow {
    pub(crate) fn new(put: PutRow, now: Moment) -> Self {
        UncertainRow { put, created: None, give_up_at: GiveUpAt::after(now, DELETE_TIME_MAX) }
    }

    /// Makes one attempt to delete the row, and returns it if that has to be repeated.
    ///
    /// The creation is sent once more with the same request id. The server answers it as the first time, or executes
    /// it only now; in both cases the revision is known then. Or the row has been written by another client since,
    /// and stays.
    pub(super) async fn delete(mut self, client: &Client) -> Option<Self> {
        let created = match self.created {
            Some(revision) => Ok(revision),
            None => client.send(&self.put).await.map(|row| Revision(row.revision)),
        };
        let failure = match created {
            Ok(revision) => {
                self.created = Some(revision);
                let condition = Condition::At(revision);
                client.send(&DeleteRow { name: self.put.name.clone(), condition }).await.err()
            }
            Err(failure) => Some(failure),
        };
        must_repeat(&self.give_up_at, failure.as_ref(), client.now()).then_some(self)
    }
}
