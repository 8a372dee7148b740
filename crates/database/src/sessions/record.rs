//! The record of a session as it is stored.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use tenure_core::{
    KeyName, LostGrant, Note, Sections, SessionEnd, SessionId, SessionSecret, WallTime,
};
use tenure_store::Key;

use crate::record::{Author, BadRecord, decode_with_sections, encode};

/// Prefix of the keys of sessions.
pub(crate) const SESSIONS: &str = "sessions/";
/// Keep-alives with which a lost grant is reported, because any response may be lost.
const LOSS_KEEP_ALIVES: u64 = 6;
/// The tag of the section with [`SessionRecord::idle_for`]. Earlier programs ignore it, and drop it with their next write.
const IDLE_FOR: u32 = 1;
/// The tag of the section with [`SessionRecord::closed_on`].
const CLOSED_ON: u32 = 2;
/// The tag of the section with [`SessionRecord::kept_alive_on`].
const KEPT_ALIVE_ON: u32 = 3;

pub(crate) fn session_key(id: SessionId) -> Key {
    Key::new(&format!("{SESSIONS}{id}")).expect("letters and digits are a key")
}

/// The session that a record belongs to.
pub(crate) fn session_of(key: &Key) -> Option<SessionId> {
    key.as_str().strip_prefix(SESSIONS)?.parse().ok()
}

/// The record of a session. The order of the fields is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SessionRecord {
    pub(crate) author: Author,
    pub(crate) secret_sha256: [u8; 32],
    pub(crate) key: KeyName,
    pub(crate) note: Option<Note>,
    pub(crate) ttl: Duration,
    /// Counts keep-alives. Raised only for a live client.
    pub(crate) keep_alives: u64,
    pub(crate) ended: Option<SessionEnd>,
    /// Lost grants, each with the number of keep-alives until then, so that any coordinator can report them.
    pub(crate) lost: Vec<(u64, LostGrant)>,
    /// The time that had passed, at least, between the last keep-alive and this write.
    #[serde(skip)]
    pub(crate) idle_for: Duration,
    /// The date on which its client closed it, if that was in a program without a server.
    #[serde(skip)]
    pub(crate) closed_on: Option<WallTime>,
    /// The date of the last keep-alive, or a later one. Only a [hint](crate::locks::overdue). Earlier programs write none.
    #[serde(skip)]
    pub(crate) kept_alive_on: Option<WallTime>,
}

impl SessionRecord {
    pub(crate) fn encode(&self) -> Bytes {
        let mut sections = Sections::default();
        sections.put(IDLE_FOR, &self.idle_for);
        sections.put(CLOSED_ON, &self.closed_on);
        sections.put(KEPT_ALIVE_ON, &self.kept_alive_on);
        if sections.is_empty() { encode(self) } else { encode(&(self, sections)) }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, BadRecord> {
        let (record, mut sections) = decode_with_sections(bytes)?;
        let (idle_for, closed_on) = (sections.take(IDLE_FOR)?, sections.take(CLOSED_ON)?);
        let kept_alive_on = sections.take(KEPT_ALIVE_ON)?;
        Ok(SessionRecord { idle_for, closed_on, kept_alive_on, ..record })
    }

    /// The record after a keep-alive. Drops losses that were reported often enough.
    pub(crate) fn with_keep_alives(self, author: Author, keep_alives: u64, date: WallTime) -> Self {
        let mut lost = self.lost;
        lost.retain(|(then, _)| then + LOSS_KEEP_ALIVES >= keep_alives);
        let (idle_for, kept_alive_on) = (Duration::ZERO, Some(date));
        SessionRecord { author, keep_alives, lost, idle_for, kept_alive_on, ..self }
    }

    pub(crate) fn has_secret(&self, secret: &SessionSecret) -> bool {
        self.secret_sha256 == hash_of(secret)
    }
}

pub(crate) fn hash_of(secret: &SessionSecret) -> [u8; 32] {
    Sha256::digest(secret.as_str()).into()
}
