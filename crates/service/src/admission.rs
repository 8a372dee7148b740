//! Admits new work if its API key has room in the limits of the whole server. It is checked before a command is
//! submitted, so the rules need not know which keys there are. Nothing that keeps or ends a grant is checked.

mod request_ids;
mod stored;
#[cfg(test)]
#[cfg(feature = "log")]
mod tests;

use std::time::Duration;

use tenure_core::{KeyName, Unready, limits};

use crate::error::Error;
use crate::host::CountedEvent;
use crate::identity::{Identity, Limited};
use crate::service::Service;
use crate::shares::{Demand, Reservation, SharedLimit, Shortage};

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// By then, abandoned sessions with the default TTL have ended.
const SESSION_RETRY_DELAY: Duration = Duration::from_secs(15);

impl Service {
    pub(crate) async fn admit_session(
        &self,
        identity: &Identity,
    ) -> Result<Option<Reservation<'_>>, Error> {
        let (mut max, key) = (self.host.sessions_max(), &identity.name);
        if max == usize::MAX {
            return Ok(None);
        }
        if max > limits::SESSIONS_MAX && self.backend.status().store.is_none() {
            max = limits::SESSIONS_MAX;
        }
        let demand = Demand::one(SharedLimit::Sessions, max, self.backend.session_count().await?);
        if !self.host.has_several_keys() {
            return self.check_room(demand).map(|()| None);
        }
        if let Some(reserved) = self.shares.reserve_if_plenty(Some(key), demand) {
            return Ok(Some(reserved));
        }
        let (stats, usages) = self.backend.local_counts(std::slice::from_ref(key)).await?;
        let own = Some(usages[0].sessions as usize);
        self.reserve(Some(key), Demand { total: stats.sessions, own, ..demand }).map(Some)
    }

    /// Counts the response to a request that may wait as delayed, or rejects the request if there are too many.
    pub(crate) fn delay_response(
        &self,
        identity: &Identity,
        wait: Duration,
    ) -> Result<Option<impl Send + use<'_>>, Error> {
        if wait.is_zero() {
            return Ok(None);
        }
        // Only reservations use this limit.
        let mut demand = Demand::one(SharedLimit::Waiters, self.host.waiters_max(), 0);
        demand.own = self.host.has_several_keys().then_some(0);
        Ok(Some((self.reserve(Some(&identity.name), demand)?, self.host.delay_response())))
    }

    fn reserve(&self, key: Option<&KeyName>, demand: Demand) -> Result<Reservation<'_>, Error> {
        self.shares.reserve(key, demand).map_err(|shortage| self.limit_error(demand, shortage))
    }

    /// For a limit that is not divided. It reserves nothing, so that the key gets all of it: between its commit and its
    /// response, a reserved amount counts twice.
    fn check_room(&self, demand: Demand) -> Result<(), Error> {
        demand.check().map_err(|shortage| self.limit_error(demand, shortage))
    }

    /// Also counts that the limit was reached.
    fn limit_error(&self, demand: Demand, shortage: Shortage) -> Error {
        let (limit, max) = (demand.limit.name(), demand.max as u64);
        self.host.count(CountedEvent::LimitReached(limit, max));
        let mut error = match demand.limit {
            SharedLimit::Waiters => Error::unavailable(Unready::Overloaded),
            SharedLimit::Sessions => {
                Limited { limit, max, retry_after: SESSION_RETRY_DELAY }.into()
            }
            _ => Limited { limit, max, retry_after: RETRY_DELAY }.into(),
        };
        (error.limit, error.max) = (Some(limit.to_owned()), Some(max));
        if shortage == Shortage::Share {
            error.detail = Some(format!(
                "this key has used its share of the limit {limit} of {max}; the rest is for other keys, so try again when this key uses less"
            ));
        }
        error
    }
}
