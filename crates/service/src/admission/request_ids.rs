//! The request ids that a log remembers. At their limit the rules refuse a partial release, a hand-over and an early
//! cancel, too. So new work stops before it.

use std::sync::atomic::Ordering::Relaxed;

use tenure_core::{Command, Machine, limits};

use crate::error::Error;
use crate::service::Service;
use crate::shares::{Demand, SharedLimit, Shortage};

/// Ids that are only for ending grants.
pub(super) const RESERVED_IDS: usize = 5_000;
/// Requests after a check that need none while few ids are in use. A check waits while a batch is applied.
const UNCHECKED_MAX: usize = 256;

impl Service {
    /// Whether a command needs [`Self::admit_request_id`].
    pub(crate) fn is_short_of_ids(&self, command: &Command) -> bool {
        let unchecked = &self.shares.unchecked_ids;
        command.has_stored_request_id()
            && unchecked.fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_err()
            && self.shortage_of_ids(command).is_some()
    }

    pub(crate) async fn admit_request_id(&self, command: &Command) -> Result<(), Error> {
        // A retry must pass, and another node may have served the first attempt.
        self.backend.catch_up().await?;
        self.shortage_of_ids(command)
            .map_or(Ok(()), |(demand, shortage)| Err(self.limit_error(demand, shortage)))
    }

    fn shortage_of_ids(&self, command: &Command) -> Option<(Demand, Shortage)> {
        let (key, is_shared) = (command.key()?, self.host.has_several_keys());
        self.backend.read_machine(|machine: &Machine| {
            let (total, own) = machine.ended_request_ids(key);
            if total < limits::REQUEST_IDS_PER_KEY_MAX - 2 * RESERVED_IDS {
                self.shares.unchecked_ids.store(UNCHECKED_MAX, Relaxed);
            }
            let mut of_key =
                Demand::one(SharedLimit::RequestIds, limits::REQUEST_IDS_PER_KEY_MAX, own);
            let has_parts = matches!(command, Command::Acquire(it) if it.wants.len() > 1);
            if has_parts || machine.usage(key).held > 0 {
                of_key.reserve = RESERVED_IDS;
            }
            let mut of_all = Demand::one(SharedLimit::RequestIds, limits::REQUEST_IDS_MAX, total);
            (of_all.reserve, of_all.own) = (RESERVED_IDS, is_shared.then_some(own));
            let unmet = [of_key, of_all].into_iter().find_map(|it| Some((it, it.check().err()?)));
            unmet.filter(|_| !machine.has_request_of(command))
        })?
    }
}
