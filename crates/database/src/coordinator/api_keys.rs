//! API keys that operators create at run time. Each has a record. Their expiry is a date, because they may outlive
//! every process.
//!
//! Each change has a higher version, and a removal leaves an expired key for an hour. So after a loss of writes, the latest
//! change that any server remembers wins.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use serde::{Deserialize, Serialize};
use tenure_core::{
    Answer, KeyName, KeyRecord, Refusal, Sections, SubmitError, Unready, WallTime, limits,
    long_timer,
};
use tenure_runtime::Moment;
use tenure_store::{Expected, Found, Key, Page, Prefix, Revision, Written};

use crate::answers::refused;
use crate::conditional_write::{ConditionalWrite, WriteOutcome};
use crate::context::{read_error, unreadable_record};
use crate::coordinator::Coordinator;
use crate::dispatcher::Flow;
use crate::meta::{Meta, meta_key};
use crate::metrics::RestoredKind;
use crate::options::Scope;
use crate::pause::RECOVERING;
use crate::record::{Authorship, BadRecord, decode_with_sections, encode, format_of};

/// Prefix of the records of API keys.
const KEYS: &str = "keys/";

/// Attempts of a write when others change the record.
const TRIES_MAX: usize = 20;

/// How long the record of a removed key stays.
const REMOVED_RETENTION: Duration = Duration::from_secs(3600);

/// The tag of the section with [`StoredKey::version`].
const VERSION: u32 = 1;

#[derive(Default)]
pub(super) struct KnownKeys {
    /// The last list, with the own changes since.
    keys: BTreeMap<Key, StoredKey>,
    listed_at: Moment,
    own_changes: u64,
}

type ListedKeys = BTreeMap<Key, (StoredKey, Revision)>;

impl Coordinator {
    pub(crate) async fn put_key(&self, record: KeyRecord) -> Result<Answer, SubmitError> {
        let known = self.keys().await?;
        if known.len() >= limits::KEYS_MAX && known.iter().all(|key| key.name != record.name) {
            let max = limits::KEYS_MAX as u64;
            let limit = tenure_core::DeniedBy { limit: "keys", max };
            return Ok(refused(Refusal::Limit(limit)));
        }
        let key = record_key(&record.name);
        self.replace(&key, StoredKey { record, put_at: self.context.wall(), version: 0 })
            .await
            .map(|_| Answer::Done)
    }

    pub(crate) async fn remove_key(&self, name: &KeyName) -> Result<Answer, SubmitError> {
        let (key, began) = (&record_key(name), self.context.now());
        for _ in 0..TRIES_MAX {
            let was_valid = self.replace(key, StoredKey::expired(name)).await?;
            if was_valid == Some(true) {
                return Ok(Answer::Done);
            }
            if !self.context.is_restored_since(began) {
                return Err(RECOVERING);
            }
            if was_valid.is_some()
                || !self.context.reads_may_be_stale
                || self.confirm_absent(name).await?
            {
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

    /// Replaces a record, unless it has a later format version. Returns whether it had a valid key. `None`: there was no
    /// record to remove.
    async fn replace(&self, key: &Key, mut new: StoredKey) -> Result<Option<bool>, SubmitError> {
        for _ in 0..TRIES_MAX {
            let found = self.context.get(&Flow::API_KEYS.into(), key).await.map_err(read_error)?;
            let is_expired = |it| remaining_key(it, self.context.wall()).is_none();
            let has_expired = matches!(&found, Found::Row(row) if StoredKey::decode(&row.value).is_ok_and(is_expired));
            let (expected, order) = match found {
                Found::Row(row) => match format_of(&row.value) {
                    Err(newer @ BadRecord::Newer { .. }) => {
                        return Err(read_error(unreadable_record(newer.at(key))));
                    }
                    _ => (Expected::Revision(row.revision), row.revision.order()),
                },
                Found::Absent { .. } if new.is_removed() => return Ok(None),
                Found::Absent { floor } => (Expected::Absent, floor),
            };
            new.version = order.max(self.context.store.failover_floor(key)) + 1;
            if self.try_write(key, Some(new.encode()), expected).await? {
                let mut known = self.known_keys.lock();
                known.keys.insert(key.clone(), new);
                known.own_changes += 1;
                return Ok(Some(!has_expired));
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

    /// The keys that have not expired, with their remaining lifetimes. After a loss of writes, it first restores them.
    pub(crate) async fn keys(&self) -> Result<Vec<KeyRecord>, SubmitError> {
        let (had_restored, changes) = (self.has_restored(), self.known_keys.lock().own_changes);
        let mut listed = self.list_keys().await?;
        if had_restored && self.has_restored() {
            self.remember_keys(&listed, changes);
        } else if self.restore_keys(&listed).await? {
            listed = self.list_keys().await?;
        }
        let now = self.context.wall();
        Ok(listed.into_values().filter_map(|(stored, _)| remaining_key(stored, now)).collect())
    }

    async fn list_keys(&self) -> Result<ListedKeys, SubmitError> {
        let prefix = Prefix::new(KEYS).expect("a word is a prefix");
        let (mut keys, mut after) = (ListedKeys::new(), None);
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
                keys.insert(key, (stored, row.revision));
            }
            if !listed.more {
                return Ok(keys);
            }
        }
    }

    /// Remembers a list, unless it may lack an own change. `changes` is their number before it.
    fn remember_keys(&self, listed: &ListedKeys, changes: u64) {
        let delete_at = self.context.now() + long_timer(REMOVED_RETENTION);
        for (key, (stored, revision)) in listed {
            if stored.is_removed() && self.context.scope == Scope::All {
                self.context.maintenance.schedule_deletion(key.clone(), *revision, delete_at);
            }
        }
        let mut known = self.known_keys.lock();
        if known.own_changes == changes {
            known.listed_at = self.context.now();
            known.keys =
                listed.iter().map(|(key, (stored, _))| (key.clone(), stored.clone())).collect();
        }
    }

    /// Writes back the remembered changes that a list lacks. Returns whether there were any.
    async fn restore_keys(&self, listed: &ListedKeys) -> Result<bool, SubmitError> {
        let (mut lost, listed_at) = {
            let known = self.known_keys.lock();
            (known.keys.clone(), known.listed_at)
        };
        // After a longer time, the record of an absent key may have been deleted after its removal.
        let is_recent = self.context.now().since(listed_at) < long_timer(REMOVED_RETENTION);
        lost.retain(|key, known| {
            listed.get(key).map_or(is_recent, |(it, _)| it.version < known.version)
        });
        for (key, known) in &lost {
            let expected = listed.get(key).map_or(Expected::Absent, |it| Expected::Revision(it.1));
            if !self.try_write(key, Some(known.encode()), expected).await? {
                return Err(RECOVERING);
            }
            self.context.metrics.count_restored(RestoredKind::Key);
        }
        Ok(!lost.is_empty())
    }

    pub(crate) async fn raise_epoch(&self, epoch: u64) -> Result<Answer, SubmitError> {
        let key = &meta_key();
        for _ in 0..TRIES_MAX {
            let read = self.context.read_meta(&Flow::API_KEYS.into()).await;
            let (stored, expected) = read.map_err(read_error)?;
            let known = stored.unwrap_or_else(|| self.context.known_meta());
            if epoch <= known.epoch || epoch > limits::EPOCH_MAX {
                let why = "must be higher than the last and at most 127";
                return Ok(refused(Refusal::Invalid { field: "epoch", why }));
            }
            if self.try_write(key, Some(Meta { epoch, ..known }.encode()), expected).await? {
                self.context.begin_epoch(epoch);
                return Ok(Answer::Done);
            }
        }
        Err(SubmitError::Unavailable(Unready::Overloaded))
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
    /// Higher than that of each earlier change, also of a lost one. 0 if an earlier program has written the record.
    #[serde(skip)]
    version: u64,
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
        StoredKey { record, put_at: WallTime(0), version: 0 }
    }

    fn is_removed(&self) -> bool {
        self.record == Self::expired(&self.record.name).record
    }

    fn encode(&self) -> Bytes {
        let mut sections = Sections::default();
        sections.put(VERSION, &self.version);
        if sections.is_empty() { encode(self) } else { encode(&(self, sections)) }
    }

    fn decode(bytes: &[u8]) -> Result<Self, BadRecord> {
        let (stored, mut sections) = decode_with_sections(bytes)?;
        Ok(StoredKey { version: sections.take(VERSION)?, ..stored })
    }
}
