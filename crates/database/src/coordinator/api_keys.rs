//! API keys that operators create at run time. Each has a record. Their expiry is a date, because they may outlive
//! every process.

use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tenure_core::{Answer, KeyName, KeyRecord, Refusal, SubmitError, Unready, WallTime, limits};
use tenure_store::{Expected, Found, Key, Page, Prefix, Written};

use crate::answers::refused;
use crate::conditional_write::{ConditionalWrite, WriteOutcome};
use crate::context::{read_error, unreadable_record};
use crate::coordinator::Coordinator;
use crate::meta::{Meta, meta_key};
use crate::record::{Authorship, BadRecord, decode, encode, format_of};
use crate::scheduler::Flow;

/// Prefix of the records of API keys.
const KEYS: &str = "keys/";

/// Attempts of a write when others change the record.
const TRIES_MAX: usize = 20;

impl Coordinator {
    pub(crate) async fn put_key(&self, record: KeyRecord) -> Result<Answer, SubmitError> {
        let known = self.keys().await?;
        if known.len() >= limits::KEYS_MAX && known.iter().all(|key| key.name != record.name) {
            let max = limits::KEYS_MAX as u64;
            let limit = tenure_core::DeniedBy { limit: "keys", max };
            return Ok(refused(Refusal::Limit(limit)));
        }
        let key = record_key(&record.name);
        let value = StoredKey { record, put_at: self.context.wall() }.encode();
        self.replace(&key, Some(value)).await.map(|_| Answer::Done)
    }

    pub(crate) async fn remove_key(&self, name: &KeyName) -> Result<Answer, SubmitError> {
        let key = &record_key(name);
        for _ in 0..TRIES_MAX {
            if self.replace(key, None).await? {
                return Ok(Answer::Done);
            }
            if !self.context.reads_may_be_stale || self.confirm_absent(name).await? {
                return Ok(refused(Refusal::NotFound { what: "key" }));
            }
        }
        Err(SubmitError::Unavailable(Unready::Overloaded))
    }

    /// Creates an expired key in place of an absent one, and deletes it again. False: there is a key.
    async fn confirm_absent(&self, name: &KeyName) -> Result<bool, SubmitError> {
        let (key, value) = (&record_key(name), Some(StoredKey::expired(name).encode()));
        let written =
            self.context.write_once(&Flow::API_KEYS.into(), key, value, Expected::Absent).await;
        let Written::At(revision) = written.map_err(read_error)? else { return Ok(false) };
        // If it stays, no list shows it.
        let _ = self
            .context
            .write_once(&Flow::API_KEYS.into(), key, None, Expected::Revision(revision))
            .await;
        Ok(true)
    }

    /// Replaces or deletes a record, unless it has a later format version. Returns whether it had a valid key.
    async fn replace(&self, key: &Key, value: Option<Bytes>) -> Result<bool, SubmitError> {
        for _ in 0..TRIES_MAX {
            let found = self.context.get(&Flow::API_KEYS.into(), key).await.map_err(read_error)?;
            let is_expired = |it| remaining_key(it, self.context.wall()).is_none();
            let has_expired = matches!(&found, Found::Row(row) if StoredKey::decode(&row.value).is_ok_and(is_expired));
            let expected = match found {
                Found::Row(row) => match format_of(&row.value) {
                    Err(newer @ BadRecord::Newer { .. }) => {
                        return Err(read_error(unreadable_record(newer.at(key))));
                    }
                    _ => Expected::Revision(row.revision),
                },
                Found::Absent { .. } if value.is_none() => return Ok(false),
                Found::Absent { .. } => Expected::Absent,
            };
            if self.try_write(key, value.clone(), expected).await? {
                return Ok(!has_expired);
            }
        }
        Err(SubmitError::Unavailable(Unready::Overloaded))
    }

    /// False: the record has changed.
    async fn try_write(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<bool, SubmitError> {
        let write = ConditionalWrite::new(key, value, expected, None);
        match self
            .context
            .write_with_timeout(&Flow::API_KEYS.into(), write, |_| Authorship::Forgotten)
            .await
        {
            WriteOutcome::Written(_) | WriteOutcome::Overwritten => Ok(true),
            WriteOutcome::Conflict => Ok(false),
            WriteOutcome::Failed(error) => Err(error),
            WriteOutcome::Unknown => Err(SubmitError::Unknown),
        }
    }

    /// The keys that have not expired, with their remaining lifetimes.
    pub(crate) async fn keys(&self) -> Result<Vec<KeyRecord>, SubmitError> {
        let prefix = Prefix::new(KEYS).expect("a word is a prefix");
        let (mut keys, mut after) = (Vec::new(), None);
        loop {
            let page = Page { after: after.take(), limit: tenure_store::PAGE_ROWS_MAX };
            let listed = self
                .context
                .list(&Flow::API_KEYS.into(), &prefix, page)
                .await
                .map_err(read_error)?;
            after = listed.rows.last().map(|(key, _)| key.clone());
            for (key, row) in listed.rows {
                let stored = StoredKey::decode(&row.value);
                let stored =
                    stored.map_err(|error| read_error(unreadable_record(error.at(&key))))?;
                keys.extend(remaining_key(stored, self.context.wall()));
            }
            if !listed.more {
                return Ok(keys);
            }
        }
    }

    pub(crate) async fn raise_epoch(&self, epoch: u64) -> Result<Answer, SubmitError> {
        let key = &meta_key();
        for _ in 0..TRIES_MAX {
            let found = self.context.get(&Flow::API_KEYS.into(), key).await.map_err(read_error)?;
            let (stored, expected) =
                Meta::of(found).map_err(|error| read_error(unreadable_record(error.at(key))))?;
            let known = stored.unwrap_or(Meta { format: self.context.format(), epoch: 0 });
            // Another server may have raised it since this one started.
            self.continue_in_epoch(known.epoch);
            if epoch <= known.epoch || epoch > limits::EPOCH_MAX {
                let why = "must be higher than the last and at most 127";
                return Ok(refused(Refusal::Invalid { field: "epoch", why }));
            }
            if self.try_write(key, Some(Meta { epoch, ..known }.encode()), expected).await? {
                self.continue_in_epoch(epoch);
                return Ok(Answer::Done);
            }
        }
        Err(SubmitError::Unavailable(Unready::Overloaded))
    }

    fn continue_in_epoch(&self, epoch: u64) {
        if self.context.begin_epoch(epoch) {
            // The cached records are of the previous epoch.
            self.locks.known_entries().iter().for_each(|entry| entry.state.lock().invalidate());
        }
    }
}

/// A key as of now, or `None` if it has expired.
fn remaining_key(stored: StoredKey, now: WallTime) -> Option<KeyRecord> {
    let passed = Duration::from_millis(now.0.saturating_sub(stored.put_at.0));
    let mut record = stored.record;
    if let Some(span) = record.expires_in {
        record.expires_in = Some(span.checked_sub(passed).filter(|left| !left.is_zero())?);
    }
    record.old = record.old.and_then(|mut old| {
        old.good_for = old.good_for.checked_sub(passed).filter(|left| !left.is_zero())?;
        Some(old)
    });
    Some(record)
}

fn record_key(name: &KeyName) -> Key {
    Key::new(&format!("{KEYS}{name}"))
        .expect("the name of an API key with 5 bytes before it is a key")
}

/// The stored form of an API key. The lifetime counts from `put_at`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredKey {
    record: KeyRecord,
    put_at: WallTime,
}

impl StoredKey {
    fn expired(name: &KeyName) -> Self {
        let record = KeyRecord {
            name: name.clone(),
            sha256: [0; 32],
            old: None,
            roles: Vec::new(),
            prefixes: Vec::new(),
            ttl_max: None,
            quota: Default::default(),
            requests_per_second: None,
            expires_in: Some(Duration::ZERO),
            by: name.clone(),
        };
        StoredKey { record, put_at: WallTime(0) }
    }

    fn encode(&self) -> Bytes {
        encode(self)
    }

    fn decode(bytes: &[u8]) -> Result<Self, BadRecord> {
        decode(bytes)
    }
}
