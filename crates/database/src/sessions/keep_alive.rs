//! Keep-alives extend sessions: each raises a counter in the record.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::{LostGrant, SessionEnd, SessionHandle, SessionId, SubmitError, Unready};
use tenure_runtime::Moment;
use tenure_store::{Expected, Revision};
use tokio::sync::oneshot;

use crate::conditional_write::WriteOutcome;
use crate::context::REQUEST_TIMEOUT;
use crate::delays::Round;
use crate::dispatcher::{Activity, Flow, Flows};
use crate::injected_bug::InjectedBug;
use crate::sessions::entry::{SessionEntry, SessionValidity, unmatchable_secret};
use crate::sessions::record::SessionRecord;
use crate::sessions::{SessionError, Sessions};

/// The session is alive, but its record has just been changed by another write.
const RECORD_CHANGED: SessionError =
    SessionError::Submit(SubmitError::Unavailable(Unready::Overloaded));

/// Which write of its session a keep-alive may take for its own, if it has waited for that write.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sharing {
    /// One that began after its arrival. That proves that the session was alive then.
    LaterWrite,
    /// Also the one that was in flight at its arrival. The session then lasts for less than the TTL from there.
    WriteInFlight,
}

impl Sessions {
    /// Waits for the end of the current [`Round`], and returns its flow. `None`: this keep-alive joins none.
    pub(crate) async fn wait_for_round(&self, handle: &SessionHandle) -> Option<Flow> {
        let (now, members_max) = (self.context.now(), self.context.call_limits.batch_keys_max);
        let entry = self.known(handle.id).filter(|_| members_max > 1)?;
        let idle_for = entry.state.lock().idle_for(now);
        let (_, record) = entry.state.lock().row.clone()?;
        if !Round::admits(record.ttl, idle_for, self.count()) || !record.has_secret(&handle.secret)
        {
            return None;
        }
        let filled = self.round_filled.notified();
        let ends_at = self.round.lock().join(now, members_max)?;
        if ends_at == now {
            self.round_filled.notify_waiters();
        }
        self.context.runtime.until(ends_at, filled).await;
        Some(Flow { activity: Activity::KeepAliveRound, ..self.keep_alive_flow(handle.id) })
    }

    /// Extends a session by a keep-alive. Returns until when the client may consider it valid, and its TTL.
    pub(crate) async fn extend(
        self: &Arc<Self>,
        flows: &Flows,
        handle: &SessionHandle,
        sharing: Sharing,
    ) -> Result<(Moment, Duration), SessionError> {
        self.check(flows, handle)
            .await
            .map_err(SessionError::Submit)?
            .map_err(SessionError::Ended)?;
        let of_round =
            Some(flows.most_urgent()).filter(|it| it.activity == Activity::KeepAliveRound);
        let flow = of_round.unwrap_or_else(|| self.keep_alive_flow(handle.id));
        self.keep_alive_detached(flow, handle.id, sharing).await
    }

    /// Like [`Self::extend`], for a client that has proved its identity by something other than the session's secret.
    pub(crate) async fn extend_unchecked(
        self: &Arc<Self>,
        id: SessionId,
    ) -> Result<(Moment, Duration), SessionError> {
        self.keep_alive_detached(self.keep_alive_flow(id), id, Sharing::LaterWrite).await
    }

    /// For all that holds the `keep_alive_mutex` of a session, because its keep-alives wait for that.
    pub(super) fn keep_alive_flow(&self, id: SessionId) -> Flow {
        Flow { key: self.live.lock().key_of(id).cloned(), ..Flow::KEEP_ALIVE }
    }

    /// It goes on if its caller leaves. Otherwise nobody would note the new revision, and the next keep-alive would conflict.
    /// Over a slow database, its client would leave, too, and so on.
    async fn keep_alive_detached(
        self: &Arc<Self>,
        flow: Flow,
        id: SessionId,
        sharing: Sharing,
    ) -> Result<(Moment, Duration), SessionError> {
        let (sessions, (sender, result)) = (self.clone(), oneshot::channel());
        self.context.spawn(async move {
            drop(sender.send(sessions.write_keep_alive(&flow.into(), id, sharing).await));
        });
        result.await.map_err(|_| SessionError::Submit(SubmitError::Unknown))?
    }

    async fn write_keep_alive(
        &self,
        flows: &Flows,
        id: SessionId,
        sharing: Sharing,
    ) -> Result<(Moment, Duration), SessionError> {
        let requested_at = self.context.now();
        let entry = self.entry(id);
        let valid_until_before = entry.state.lock().valid_until;
        let _guard = entry.keep_alive_mutex.lock().await;
        if self.context.now().since(requested_at) >= REQUEST_TIMEOUT {
            return Err(SessionError::Submit(SubmitError::Unavailable(Unready::StoreDown)));
        }
        loop {
            let row = self.row(flows, id, &entry).await.map_err(SessionError::Submit)?;
            let Some((revision, record)) = row else {
                return Err(SessionError::Ended(SessionEnd::Unknown));
            };
            if let Some(end) = record.ended {
                return Err(SessionError::Ended(end));
            }
            let started_at = self.context.now();
            let is_shared = |until: &Moment| match sharing {
                Sharing::LaterWrite => *until > requested_at + record.ttl,
                Sharing::WriteInFlight => Some(*until) > valid_until_before,
            };
            let fresh = entry.state.lock().fresh_keep_alive(started_at);
            if let Some(until) = fresh.filter(is_shared) {
                return Ok((until, record.ttl));
            }
            let raised = u64::from(!self.context.has(InjectedBug::KeepsAliveWithoutRaising));
            let keep_alives = record.keep_alives + raised;
            let next =
                record.with_keep_alives(self.context.author(), keep_alives, self.context.wall());
            let ttl = next.ttl;
            match self.write_record(flows, id, &next, Expected::Revision(revision)).await {
                WriteOutcome::Written(revision) => {
                    self.observe_own_write(id, revision, next, started_at);
                }
                // It was executed. Another write could lose its response in the same way.
                WriteOutcome::Overwritten => {
                    entry.state.lock().invalidate();
                    self.row(flows, id, &entry).await.map_err(SessionError::Submit)?;
                    self.note_own_keep_alive(id, started_at + ttl);
                }
                WriteOutcome::Conflict => {
                    entry.state.lock().invalidate();
                    if self.context.now().since(requested_at) < REQUEST_TIMEOUT {
                        continue;
                    }
                    return Err(SessionError::Submit(SubmitError::Unknown));
                }
                WriteOutcome::Failed(error) => return Err(SessionError::Submit(error)),
                WriteOutcome::Unknown => return Err(SessionError::Submit(SubmitError::Unknown)),
            }
            let has_bug = self.context.has(InjectedBug::PromisesFromAnswer);
            let until = if has_bug { self.context.now() + ttl } else { started_at + ttl };
            // The process may have been suspended since.
            if until <= self.context.now() {
                return Err(SessionError::Submit(SubmitError::Unknown));
            }
            return Ok((until, ttl));
        }
    }

    /// Confirms that a session is alive by a recent keep-alive of this coordinator. Writes one if necessary.
    pub(crate) async fn ensure_alive(
        self: &Arc<Self>,
        flows: &Flows,
        handle: &SessionHandle,
    ) -> Result<SessionValidity, SessionError> {
        let entry = self.entry(handle.id);
        if let Some(validity) = self.known_alive(handle, &entry)? {
            return Ok(validity);
        }
        let (until, _) = self.extend(flows, handle, Sharing::WriteInFlight).await?;
        let validity = entry.state.lock().validity(handle.id, handle.secret, until);
        validity.ok_or(RECORD_CHANGED)
    }

    /// Whether [`Self::ensure_alive`] would answer from memory.
    pub(crate) fn has_fresh_keep_alive(&self, id: SessionId) -> bool {
        let now = self.context.now();
        self.known(id).is_some_and(|entry| entry.state.lock().fresh_keep_alive(now).is_some())
    }

    /// Like [`Self::ensure_alive`], for a client that has proved its identity by something other than the session's secret.
    pub(crate) async fn ensure_alive_unchecked(
        self: &Arc<Self>,
        id: SessionId,
    ) -> Result<SessionValidity, SessionError> {
        let entry = self.entry(id);
        let fresh_keep_alive = entry.state.lock().fresh_keep_alive(self.context.now());
        let until = match fresh_keep_alive {
            Some(until) => until,
            None => self.extend_unchecked(id).await?.0,
        };
        let validity = entry.state.lock().validity(id, unmatchable_secret(), until);
        validity.ok_or(RECORD_CHANGED)
    }

    fn known_alive(
        &self,
        handle: &SessionHandle,
        entry: &SessionEntry,
    ) -> Result<Option<SessionValidity>, SessionError> {
        let now = self.context.now();
        let state = entry.state.lock();
        let Some((_, record)) = &state.row else { return Ok(None) };
        if !record.has_secret(&handle.secret) {
            return Err(SessionError::Ended(SessionEnd::Unknown));
        }
        if let Some(end) = &record.ended {
            return Err(SessionError::Ended(end.clone()));
        }
        Ok(state
            .fresh_keep_alive(now)
            .and_then(|until| state.validity(handle.id, handle.secret, until)))
    }

    pub(super) fn observe_own_write(
        &self,
        id: SessionId,
        revision: Revision,
        record: SessionRecord,
        started_at: Moment,
    ) {
        self.note_own_keep_alive(id, started_at + record.ttl);
        self.observe(id, revision, record);
    }

    fn note_own_keep_alive(&self, id: SessionId, until: Moment) {
        let entry = self.entry(id);
        let mut state = entry.state.lock();
        let before = state.valid_until;
        state.valid_until = before.max(Some(until));
        drop(state);
        if let Some(before) = before {
            let now = self.context.now();
            self.context.metrics.keep_alive(now, before.since(now));
        }
    }

    /// The grants that a keep-alive reports as lost.
    pub(crate) fn recently_lost(&self, id: SessionId, ttl: Duration) -> Vec<LostGrant> {
        let entry = self.entry(id);
        let mut state = entry.state.lock();
        let mut lost = state.lost_since(self.context.now(), ttl * 2);
        let written = state.row.iter().flat_map(|(_, record)| &record.lost);
        let unreported = written
            .map(|(_, unreported)| unreported)
            .filter(|unreported| !lost.contains(unreported));
        let unreported: Vec<LostGrant> = unreported.cloned().collect();
        lost.extend(unreported);
        lost
    }
}
