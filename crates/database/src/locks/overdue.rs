//! Finds what is *overdue*: a grant, session or delay whose time is over by the date, but not yet by observation.
//!
//! Time counts only while a coordinator observes a record. So among short-lived programs, the grant of a crashed holder
//! would never end. The date is no proof, because clocks may be wrong. It only tells a client that it is worth staying
//! until the time has been observed.

use std::time::Duration;

use tenure_core::{Deadline, LockName, SubmitError, Token, WallTime};

use crate::dispatcher::Flows;
use crate::locks::Locks;
use crate::locks::cache::snapshot::RecordSnapshot;

/// The token of an overdue holder, or none for a delay, and how long this process must still observe it to end it.
pub type Overdue = (Option<Token>, Duration);

impl Locks {
    /// See [`Database::overdue`](crate::Database::overdue).
    pub(crate) async fn overdue(
        &self,
        flows: &Flows,
        name: &LockName,
    ) -> Result<Option<Overdue>, SubmitError> {
        let Some(entry) = self.known_entry(name) else { return Ok(None) };
        let (snapshot, observed) = {
            let state = entry.state.lock();
            let Some(snapshot) = state.last_snapshot().cloned() else { return Ok(None) };
            (snapshot, state.deadlines.clone())
        };
        let (now, wall) = (self.context.now(), self.context.wall());
        let deadlines = overdue_deadlines(&snapshot, wall);
        let left = |of: &[Deadline]| {
            let overdue = of.iter().filter(|deadline| deadlines.contains(deadline));
            overdue.filter_map(|deadline| Some(observed.until(*deadline)?.since(now))).min()
        };
        for ticket in snapshot.content.state.tickets() {
            let Some(token) = ticket.token() else { continue };
            let granted_on = snapshot.content.metadata.dates.0.get(&token).copied();
            let left = match ticket.session() {
                Some(id) => self.sessions.overdue(flows, id, granted_on).await?,
                None => left(&[Deadline::Grant(ticket.id), Deadline::Grace(ticket.id)]),
            };
            if let Some(left) = left {
                return Ok(Some((Some(token), left)));
            }
        }
        Ok(left(&[Deadline::Opens]).map(|left| (None, left)))
    }
}

fn overdue_deadlines(snapshot: &RecordSnapshot, wall: WallTime) -> Vec<Deadline> {
    let Some(record) = &snapshot.record else { return Vec::new() };
    let (dates, deadlines) = (record.end_dates(), snapshot.content.state.deadlines(snapshot.now));
    let overdue = deadlines.into_iter().filter(|(_, due)| dates.date_of(*due) <= wall);
    overdue.map(|(deadline, _)| deadline).collect()
}
