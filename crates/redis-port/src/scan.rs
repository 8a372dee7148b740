//! `SCAN` and `KEYS`, from the list of locks.

use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use hashlink::LruCache;
use parking_lot::Mutex;
use tenure_core::LockName;
use tenure_service::Identity;

use crate::error::Error;
use crate::keys::{Database, Entry};
use crate::reply::Reply;
use crate::request::{UpperCase, integer};
use crate::{Port, glob};

const CURSORS_MAX: usize = 4_096;
const PATTERN_BYTES_MAX: usize = 1_024;
/// In the reply to `KEYS`.
pub(crate) const KEYS_MAX: usize = 10_000;

/// The names after which scans go on. Clients need a number, and may send it on another connection.
pub(crate) struct Cursors {
    names: Mutex<LruCache<u64, LockName>>,
    /// Makes the cursors of another node or start unknown here.
    hasher: RandomState,
}

pub(crate) struct Scan {
    /// `None` for `KEYS`.
    cursor: Option<u64>,
    pattern: Bytes,
    type_name: Option<Bytes>,
}

impl Default for Cursors {
    fn default() -> Self {
        Cursors { names: Mutex::new(LruCache::new(CURSORS_MAX)), hasher: RandomState::new() }
    }
}

impl Cursors {
    fn insert(&self, name: LockName) -> u64 {
        // Not zero, and exact as a number of JavaScript.
        let cursor = (self.hasher.hash_one(&name) >> 12) + 1;
        self.names.lock().insert(cursor, name);
        cursor
    }

    fn find(&self, cursor: u64) -> Result<LockName, Error> {
        let name = self.names.lock().get(&cursor).cloned();
        name.ok_or_else(|| {
            Error::limit("this node does not know the cursor; scan again from 0").generic()
        })
    }
}

impl Scan {
    pub(crate) fn of_keys(pattern: &Bytes) -> Self {
        Scan { cursor: None, pattern: pattern.clone(), type_name: None }
    }

    pub(crate) fn parse(cursor: &[u8], options: &[Bytes]) -> Result<Self, Error> {
        let cursor = str::from_utf8(cursor).ok().and_then(|text| text.parse().ok());
        let cursor = Some(cursor.ok_or_else(|| Error::usual("invalid cursor"))?);
        let mut scan = Scan { cursor, pattern: "*".into(), type_name: None };
        for option in options.chunks(2) {
            match (UpperCase::of(&option[0]).bytes(), option.get(1)) {
                (b"MATCH", Some(pattern)) => scan.pattern = pattern.clone(),
                (b"TYPE", Some(name)) => scan.type_name = Some(name.to_ascii_lowercase().into()),
                // Only a hint.
                (b"COUNT", Some(count)) if integer(count)? > 0 => {}
                _ => return Err(Error::syntax()),
            }
        }
        Ok(scan)
    }

    pub(crate) async fn run(
        &self,
        port: &Port,
        identity: &Identity,
        database: Database,
    ) -> Result<Reply, Error> {
        if self.pattern.len() > PATTERN_BYTES_MAX {
            return Err(Error::limit(format_args!(
                "a pattern must have at most {PATTERN_BYTES_MAX} bytes"
            ))
            .generic());
        }
        let literal = self.pattern.split(|byte| b"*?[\\".contains(byte)).next();
        let prefix = database.name_prefix(literal.unwrap_or_default());
        let mut after =
            self.cursor.filter(|it| *it != 0).map(|it| port.cursors.find(it)).transpose()?;
        let mut keys = Vec::new();
        loop {
            let part = port
                .service
                .occupied_locks(&prefix, after.as_ref().map_or("", LockName::as_str))
                .await?;
            for (name, lock) in part.found {
                if identity.covers(name.as_str())
                    && let Some((key, entry)) =
                        database.key(&name).zip(Entry::of(lock, &identity.name))
                    && self.type_name.as_ref().is_none_or(|it| it == entry.value.type_name())
                    && glob::matches(&self.pattern, &key)
                {
                    keys.push(Reply::Bulk(key.into()));
                }
                tokio::task::consume_budget().await;
            }
            if self.cursor.is_some() {
                let cursor = part.next.map_or(0, |name| port.cursors.insert(name));
                return Ok(Reply::Array(vec![Reply::text(cursor.to_string()), Reply::Array(keys)]));
            }
            if keys.len() > KEYS_MAX {
                return Err(Error::limit(format_args!(
                    "more than {KEYS_MAX} keys match; use SCAN"
                ))
                .generic());
            }
            after = part.next;
            if after.is_none() {
                return Ok(Reply::Array(keys));
            }
        }
    }
}
