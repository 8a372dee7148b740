//! Finds sessions that are [overdue](crate::locks::overdue).

use std::time::Duration;

use tenure_core::{SessionId, SubmitError, WallTime};

use crate::dispatcher::Flows;
use crate::sessions::Sessions;

/// The longest TTL for which a client watches a holder. Up to this, a wrong hint costs only time.
const WATCHED_TTL_MAX: Duration = Duration::from_secs(30);

impl Sessions {
    /// The time that a holder's session has left, if it is overdue. `granted_on` is the date of its grant.
    pub(crate) async fn overdue(
        &self,
        flows: &Flows,
        id: SessionId,
        granted_on: Option<WallTime>,
    ) -> Result<Option<Duration>, SubmitError> {
        let Some((date, ttl)) = self.last_keep_alive(id) else { return Ok(None) };
        if date.is_none() && ttl > WATCHED_TTL_MAX {
            // An earlier program has written the record. The checkpoint gives it a date for later calls.
            self.write_checkpoint(id).await;
            return Ok(None);
        }
        if !self.is_overdue(id, granted_on) {
            return Ok(None);
        }
        // The cached record may be the old one.
        self.fresh_status(flows, id).await?;
        let Some(entry) = self.known(id) else { return Ok(Some(Duration::ZERO)) };
        let expires_at = entry.state.lock().expires_at();
        Ok(match expires_at {
            Some(at) => self.is_overdue(id, granted_on).then(|| at.since(self.context.now())),
            // It has just ended, so the next request succeeds.
            None => Some(Duration::ZERO),
        })
    }

    /// Whether a session's TTL has passed by the date of its cached record, or else by `fallback`.
    pub(crate) fn is_overdue(&self, id: SessionId, fallback: Option<WallTime>) -> bool {
        self.last_keep_alive(id).is_some_and(|(date, ttl)| {
            date.or(fallback).is_some_and(|date| self.context.wall().since(date) >= ttl)
        })
    }

    /// Its date, and the TTL of the session.
    fn last_keep_alive(&self, id: SessionId) -> Option<(Option<WallTime>, Duration)> {
        let entry = self.known(id)?;
        let state = entry.state.lock();
        state.row.as_ref().map(|(_, record)| (record.kept_alive_on, record.ttl))
    }
}
