//! Opens sessions.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::{
    Answer, DeniedBy, OpenSession, Refusal, RequestKey, RequestName, SessionHandle, SessionId,
    SessionOpened, SessionSecret, SubmitError, limits,
};
use tenure_store::Expected;

use crate::answers::refused;
use crate::conditional_write::WriteOutcome;
use crate::dispatcher::Flows;
use crate::sessions::record::{SessionRecord, hash_of};
use crate::sessions::{SessionError, Sessions, Sharing};

impl Sessions {
    /// Opens a session. If the client chose a request id, the session's id and secret are derived from it, so that a
    /// repeated request finds the session at any coordinator.
    pub(crate) async fn open(
        self: &Arc<Self>,
        flows: &Flows,
        open: &OpenSession,
    ) -> Result<Answer, SubmitError> {
        if open.ttl < limits::TTL_MIN || open.ttl > limits::TTL_MAX {
            let why = "must be 100 ms to 366 days";
            return Ok(refused(Refusal::Invalid { field: "ttl", why }));
        }
        let handle = self.new_handle(open);
        let max = open.caller.quota.as_ref().and_then(|quota| quota.sessions_max);
        if let Some(max) = max
            && self.count_of(&open.caller.key) >= max as usize
            && !self.is_alive(handle.id)
        {
            let limit = DeniedBy { limit: "sessions", max: u64::from(max) };
            return Ok(refused(Refusal::Limit(limit)));
        }
        let record = SessionRecord {
            author: self.context.author(),
            secret_sha256: hash_of(&handle.secret),
            key: open.caller.key.clone(),
            note: open.note.clone(),
            ttl: open.ttl,
            keep_alives: 1,
            ended: None,
            lost: vec![],
            idle_for: Duration::ZERO,
            closed_on: None,
            kept_alive_on: Some(self.context.wall()),
        };
        let started_at = self.context.now();
        match self.write_record(flows, handle.id, &record, Expected::Absent).await {
            WriteOutcome::Written(revision) => {
                self.observe_own_write(handle.id, revision, record, started_at);
                Ok(opened(
                    handle,
                    open.ttl,
                    open.ttl.saturating_sub(self.context.now().since(started_at)),
                ))
            }
            WriteOutcome::Failed(error) => Err(error),
            WriteOutcome::Unknown => Err(SubmitError::Unknown),
            WriteOutcome::Conflict | WriteOutcome::Overwritten => {
                self.reopened(flows, handle, open).await
            }
        }
    }

    fn new_handle(&self, open: &OpenSession) -> SessionHandle {
        let RequestName::Client(text) = &open.request else {
            // Below 2⁶², because the text form of session ids has two bits less.
            return SessionHandle {
                id: SessionId(self.context.runtime.random() >> 2),
                secret: open.secret,
            };
        };
        let (key, text) = (open.caller.key.as_str().as_bytes(), text.as_str().as_bytes());
        let id = RequestKey::of(&[b"session", key, text]).short() >> 2;
        let halves = [b"secret 1".as_slice(), b"secret 2".as_slice()];
        let halves = halves.map(|half| RequestKey::of(&[half, key, text]));
        let mut random = [0; 32];
        for (index, byte) in
            halves.iter().flat_map(|h| h.letters().into_bytes()).take(32).enumerate()
        {
            random[index] = byte;
        }
        SessionHandle { id: SessionId(id), secret: SessionSecret::from_random(random) }
    }

    async fn reopened(
        self: &Arc<Self>,
        flows: &Flows,
        handle: SessionHandle,
        open: &OpenSession,
    ) -> Result<Answer, SubmitError> {
        match self.extend(flows, &handle, Sharing::LaterWrite).await {
            Ok((until, ttl)) => {
                if ttl != open.ttl {
                    return Ok(refused(Refusal::RequestIdReused));
                }
                Ok(opened(handle, open.ttl, until.since(self.context.now())))
            }
            // An earlier attempt may have opened it.
            Err(SessionError::Submit(_)) => Err(SubmitError::Unknown),
            Err(SessionError::Ended(_)) => Ok(refused(Refusal::RequestFinished {
                ended: tenure_core::Ended::SessionEnded,
                token: None,
                force: None,
            })),
        }
    }
}

fn opened(session: SessionHandle, ttl: Duration, expires_in: Duration) -> Answer {
    Answer::Opened(SessionOpened { session, ttl, expires_in })
}
