//! API keys: merges the configured ones with those created at run time, and finds the key of a request.
//!
//! Only hashes are stored. A key has at least 128 random bits, so one round of SHA-256 is enough. Keys are looked up by
//! hash, so the time of a lookup does not show how similar a wrong key is. Each thread keeps the last key that it has
//! identified.

mod failures;
mod rate_limiter;
mod refresh;
mod secrets;

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use http::{HeaderMap, header};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use subtle::ConstantTimeEq;
use tenure_core::{KeyName, KeyRecord, Prefix, Prefixes, Quota, ReachedLimit, Role};
use tenure_service::KeyPrefixes;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::certificate_name::CertificateName;
use crate::config::KeyConfig;
use crate::identity::{Identity, Limited, NotIdentified, Peer, Unauthenticated};
use crate::metrics::Metrics;

pub(crate) use failures::network;
use failures::{FAILURES_PER_SECOND_MAX, Failures};
use rate_limiter::RateLimiter;
pub(crate) use refresh::KeyRefresh;
pub(crate) use secrets::{first_line, is_quoted, read_first_line, read_or_create};
pub use secrets::{new_secret, weakness};

/// The name of the limit of wrong keys per address, in errors and metrics.
pub(crate) const AUTH_FAILURES: &str = "auth_failures";
/// The optional prefix of the name of a key that belongs to a client certificate. The rest is the certificate's
/// subject.
const CERTIFICATE: &str = "cert:";

/// The API keys of a server; cheap to clone.
#[derive(Clone)]
pub struct Keys(Arc<KeysInner>);

struct KeysInner {
    table: ArcSwap<Table>,
    sources: Mutex<Sources>,
    /// Incremented at each change of the table, for responses that are still open.
    changed: watch::Sender<u64>,
    failures: Failures,
    metrics: Metrics,
}

/// The keys from which the table is built.
#[derive(Default)]
struct Sources {
    fixed: Vec<KeyConfig>,
    run_time: Vec<KeyRecord>,
}

#[derive(Default)]
struct Table {
    by_hash: HashMap<[u8; 32], Arc<Entry>>,
    by_subject: HashMap<CertificateName, Arc<Entry>>,
    prefixes: Arc<KeyPrefixes>,
    prefixes_by_key: HashMap<KeyName, Prefixes>,
    rates: HashMap<KeyName, Arc<RateLimiter>>,
    has_several: bool,
}

/// One secret of a key; a key in rotation has two.
struct Entry {
    sha256: [u8; 32],
    /// For requests on `admin_listen`, or on any address if there is no `admin_listen`.
    identity: Arc<Identity>,
    /// For requests on the public addresses, if there is an `admin_listen`.
    public: Arc<Identity>,
    valid_until: Option<Instant>,
}

/// The last key that a thread has identified. Most requests have the same one, and it is compared in a fraction of the
/// time that its hash takes.
struct LastKey {
    secret: Box<[u8]>,
    entry: Arc<Entry>,
    /// The table that has the entry. Another table may not have it.
    table: Arc<Table>,
}

thread_local! {
    static LAST_KEY: RefCell<Option<LastKey>> = const { RefCell::new(None) };
}

impl LastKey {
    fn find(secret: &[u8], table: &Arc<Table>) -> Option<Arc<Entry>> {
        LAST_KEY.with_borrow(|last| {
            let last = last.as_ref().filter(|last| Arc::ptr_eq(&last.table, table))?;
            bool::from(last.secret.ct_eq(secret)).then(|| last.entry.clone())
        })
    }

    fn remember(secret: &[u8], table: &Arc<Table>, entry: &Arc<Entry>) {
        let (entry, table) = (entry.clone(), table.clone());
        LAST_KEY.replace(Some(LastKey { secret: secret.into(), entry, table }));
    }
}

impl Keys {
    /// Creates the table with the configured keys.
    pub fn new(fixed: Vec<KeyConfig>, metrics: Metrics) -> Self {
        let keys = Keys(Arc::new(KeysInner {
            table: ArcSwap::default(),
            sources: Mutex::new(Sources::default()),
            changed: watch::Sender::new(0),
            failures: Failures::default(),
            metrics,
        }));
        keys.replace_fixed(fixed);
        keys
    }

    /// Replaces the configured keys, as after SIGHUP.
    pub fn replace_fixed(&self, fixed: Vec<KeyConfig>) {
        let mut sources = self.0.sources.lock();
        sources.fixed = fixed;
        self.rebuild(&sources);
    }

    /// Replaces the keys created at run time.
    pub fn replace_run_time(&self, run_time: Vec<KeyRecord>) {
        let mut sources = self.0.sources.lock();
        if run_time.is_empty() && sources.run_time.is_empty() {
            return;
        }
        sources.run_time = run_time;
        self.rebuild(&sources);
    }

    /// Whether the configuration has a key of this name, so that none can be created at run time.
    pub fn is_fixed(&self, name: &KeyName) -> bool {
        self.0.sources.lock().fixed.iter().any(|key| key.name == *name)
    }

    /// The prefixes of all keys.
    pub(crate) fn prefixes(&self) -> Arc<KeyPrefixes> {
        self.0.table.load().prefixes.clone()
    }

    /// The configured keys.
    pub fn fixed(&self) -> Vec<KeyConfig> {
        self.0.sources.lock().fixed.clone()
    }

    /// The keys made at run time, as they were last read.
    pub(crate) fn run_time(&self) -> Vec<KeyRecord> {
        self.0.sources.lock().run_time.clone()
    }

    /// The key of a request: from the `Authorization` header, or else from the connection's client certificate.
    pub fn identify(
        &self,
        headers: &HeaderMap,
        peer: &Peer,
    ) -> Result<Arc<Identity>, NotIdentified> {
        match bearer(headers) {
            Ok(Some(secret)) => self.identify_secret(secret, peer),
            Ok(None) => self.identify_subject(peer),
            Err(malformed) => {
                self.0.metrics.auth_failure("malformed");
                Err(malformed.into())
            }
        }
    }

    /// The key with this secret, for routes that do not use the `Authorization` header.
    pub fn identify_secret(
        &self,
        secret: &[u8],
        peer: &Peer,
    ) -> Result<Arc<Identity>, NotIdentified> {
        let now = Instant::now();
        match self.find(secret).filter(|entry| entry.valid_until.is_none_or(|end| now < end)) {
            Some(entry) => Ok(entry.identity_for(peer)),
            None if is_quoted(secret) => Err(self.reject(Unauthenticated::Quoted, peer, now)),
            None => Err(self.reject(Unauthenticated::Wrong, peer, now)),
        }
    }

    /// Counts requests against the rate of a key: all of them, or none. Essential requests are not charged.
    pub(crate) fn charge(&self, key: &KeyName, requests: usize) -> Result<(), Limited> {
        let table = self.0.table.load();
        let Some(rate) = table.rates.get(key) else { return Ok(()) };
        rate.take(requests, Instant::now()).map_err(|retry_after| {
            let (name, max) = ("requests_per_second", u64::from(rate.per_second()));
            self.0.metrics.limit_reached(ReachedLimit { name, max, times: 1 }, Some(key));
            Limited { limit: name, max, retry_after }
        })
    }

    /// Whether the key has a `requests_per_second`.
    pub(crate) fn has_rate(&self, key: &KeyName) -> bool {
        self.0.table.load().rates.contains_key(key)
    }

    /// Whether there is more than one key, so that each gets only a share of a limit.
    pub(crate) fn has_several(&self) -> bool {
        self.0.table.load().has_several
    }

    /// The name of the valid key with this secret; without one, that of the certificate. Counts no failure.
    pub(crate) fn name_of(&self, secret: Option<&[u8]>, peer: &Peer) -> Option<KeyName> {
        let entry = match secret {
            Some(secret) => self.find(secret)?,
            None => self.0.table.load().find_certificate(peer.certificate.as_ref()?)?.clone(),
        };
        entry
            .valid_until
            .is_none_or(|end| Instant::now() < end)
            .then(|| entry.identity.name.clone())
    }

    /// Whether a key has this secret. Counts no failure.
    pub(crate) fn has_secret(&self, secret: &[u8]) -> bool {
        self.find(secret).is_some()
    }

    fn find(&self, secret: &[u8]) -> Option<Arc<Entry>> {
        let table = self.0.table.load();
        LastKey::find(secret, &table).or_else(|| {
            let found = table.find(secret)?;
            LastKey::remember(secret, &table, &found);
            Some(found)
        })
    }

    fn identify_subject(&self, peer: &Peer) -> Result<Arc<Identity>, NotIdentified> {
        let Some(names) = &peer.certificate else {
            self.0.metrics.auth_failure("missing");
            return Err(Unauthenticated::Missing.into());
        };
        let table = self.0.table.load();
        match table.find_certificate(names) {
            Some(entry) => Ok(entry.identity_for(peer)),
            None => Err(self.reject(Unauthenticated::UnknownSubject, peer, Instant::now())),
        }
    }

    /// The error for a wrong key, or for too many wrong keys from its address. Valid keys are not limited with their
    /// address: another client behind the same gateway could keep holders from renewing. The limit only saves work
    /// and log lines, since a key of 128 bits cannot be guessed.
    fn reject(&self, why: Unauthenticated, peer: &Peer, now: Instant) -> NotIdentified {
        self.0.metrics.auth_failure("wrong");
        match self.0.failures.note(peer.address, now) {
            None => why.into(),
            Some(retry_after) => {
                let max = u64::from(FAILURES_PER_SECOND_MAX);
                self.0.metrics.limit_hit(AUTH_FAILURES, max);
                Limited { limit: AUTH_FAILURES, max, retry_after }.into()
            }
        }
    }

    fn rebuild(&self, sources: &Sources) {
        let old = self.0.table.load_full();
        let new = Table::of(sources, &old, Instant::now());
        let is_same = new.has_same_rights(&old);
        self.0.table.store(Arc::new(new));
        // The table is rebuilt every second; open responses are woken only if it has changed.
        if !is_same {
            self.0.changed.send_modify(|times| *times += 1);
        }
    }

    /// Resolves when the key of an open response is no longer valid: deleted, rotated, expired, or with fewer rights.
    pub(crate) async fn revoked(&self, identity: &Identity) {
        let mut changed = self.0.changed.subscribe();
        while let Some(valid_until) = self.validity(identity) {
            let ran_out = async {
                match valid_until {
                    Some(end) => tokio::time::sleep_until(end).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                // The sender lives as long as these keys.
                _ = changed.changed() => {}
                () = ran_out => {}
            }
        }
    }

    /// Until when a key that was found earlier is valid: `None` if it is not valid any more, `Some(None)` if it does
    /// not expire.
    fn validity(&self, identity: &Identity) -> Option<Option<Instant>> {
        let table = self.0.table.load();
        let entry = identity.sha256.and_then(|sha256| table.by_hash.get(&sha256)).or_else(|| {
            table.by_subject.values().find(|entry| entry.identity.name == identity.name)
        });
        let entry = entry.filter(|entry| {
            entry.identity.name == identity.name
                && entry.identity.sha256 == identity.sha256
                && entry.identity.includes(identity)
                && entry.valid_until.is_none_or(|end| Instant::now() < end)
        })?;
        Some(entry.valid_until)
    }
}

impl Table {
    /// Builds the table. It keeps the state of the rate limits of the `old` one, and shares its prefixes where they are the
    /// same. A configured key has precedence over one of the same name that was created at run time.
    fn of(sources: &Sources, old: &Table, now: Instant) -> Self {
        let mut table = Table { rates: old.rates.clone(), ..Table::default() };
        for key in &sources.run_time {
            if sources.fixed.iter().any(|fixed| fixed.name == key.name) {
                continue;
            }
            table.add_run_time(key, old.prefixes_for(&key.name, &key.prefixes), now);
        }
        for key in &sources.fixed {
            table.add_fixed(key, old.prefixes_for(&key.name, &key.prefixes), now);
        }
        let entries = table.by_hash.values().chain(table.by_subject.values());
        let keys = Vec::from_iter(entries.map(|entry| &entry.identity));
        table.prefixes_by_key =
            keys.iter().map(|it| (it.name.clone(), it.prefixes.clone())).collect();
        table.prefixes = match table.has_same_rights(old) {
            true => old.prefixes.clone(),
            false => Arc::new(KeyPrefixes::new(keys.iter().map(|it| (&it.name, &it.prefixes[..])))),
        };
        table.rates.retain(|name, _| table.prefixes_by_key.contains_key(name));
        table.has_several = table.prefixes_by_key.len() > 1;
        table
    }

    fn prefixes_for(&self, key: &KeyName, given: &[Prefix]) -> Prefixes {
        let known = self.prefixes_by_key.get(key).filter(|known| known[..] == *given);
        known.cloned().unwrap_or_else(|| given.iter().cloned().collect())
    }

    /// The entry of a key, which may have expired.
    fn find(&self, secret: &[u8]) -> Option<Arc<Entry>> {
        let sha256: [u8; 32] = Sha256::digest(secret).into();
        let entry = self.by_hash.get(&sha256)?;
        bool::from(entry.sha256.ct_eq(&sha256)).then(|| entry.clone())
    }

    fn find_certificate(&self, names: &[CertificateName]) -> Option<&Arc<Entry>> {
        names.iter().find_map(|name| self.by_subject.get(name))
    }

    /// Whether both tables have the same keys with the same rights; times of expiry may differ.
    fn has_same_rights(&self, other: &Table) -> bool {
        let same = |entry: &Arc<Entry>, other: Option<&Arc<Entry>>| {
            other.is_some_and(|other| {
                entry.identity == other.identity
                    && entry.valid_until.is_some() == other.valid_until.is_some()
            })
        };
        self.by_hash.len() == other.by_hash.len()
            && self.by_subject.len() == other.by_subject.len()
            && self.by_hash.iter().all(|(hash, entry)| same(entry, other.by_hash.get(hash)))
            && self.by_subject.iter().all(|(name, entry)| same(entry, other.by_subject.get(name)))
    }

    fn add_fixed(&mut self, key: &KeyConfig, prefixes: Prefixes, now: Instant) {
        let identity = Identity {
            name: key.name.clone(),
            roles: key.roles.clone(),
            prefixes,
            ttl_max: key.ttl_max,
            quota: key.quota.clone(),
            sha256: key.sha256,
            operators_elsewhere: false,
        };
        self.set_rate(&key.name, key.requests_per_second, now);
        match key.sha256 {
            Some(sha256) => self.insert(sha256, identity, None),
            None => {
                let subject = key.name.as_str();
                let subject = subject.strip_prefix(CERTIFICATE).unwrap_or(subject);
                // The hash ends open responses when the key is given to another certificate.
                let sha256 =
                    key.certificate.as_ref().map(|name| Sha256::digest(name.as_str()).into());
                let identity = Identity { sha256, ..identity };
                let subject = key
                    .certificate
                    .clone()
                    .unwrap_or_else(|| CertificateName::Common(subject.to_owned()));
                self.by_subject.insert(subject, Arc::new(Entry::new([0; 32], identity, None)));
            }
        }
    }

    fn add_run_time(&mut self, key: &KeyRecord, prefixes: Prefixes, now: Instant) {
        let identity = Identity {
            name: key.name.clone(),
            roles: key.roles.clone(),
            prefixes,
            ttl_max: key.ttl_max,
            quota: Some(key.quota.clone()).filter(|quota| *quota != Quota::default()),
            sha256: Some(key.sha256),
            operators_elsewhere: false,
        };
        self.set_rate(&key.name, key.requests_per_second, now);
        let end = key.expires_in.map(|left| now + left);
        if let Some(old) = &key.old {
            let old_end = now + old.good_for;
            let until = end.map_or(old_end, |end| end.min(old_end));
            let identity = Identity { sha256: Some(old.sha256), ..identity.clone() };
            self.insert(old.sha256, identity, Some(until));
        }
        self.insert(key.sha256, identity, end);
    }

    fn insert(&mut self, sha256: [u8; 32], identity: Identity, valid_until: Option<Instant>) {
        self.by_hash.insert(sha256, Arc::new(Entry::new(sha256, identity, valid_until)));
    }

    fn set_rate(&mut self, name: &KeyName, per_second: Option<u32>, now: Instant) {
        let known = self.rates.remove(name);
        let Some(per_second) = per_second else { return };
        let known = known.filter(|rate| rate.per_second() == per_second);
        let rate = known.unwrap_or_else(|| Arc::new(RateLimiter::new(per_second, now)));
        self.rates.insert(name.clone(), rate);
    }
}

impl Entry {
    fn new(sha256: [u8; 32], identity: Identity, valid_until: Option<Instant>) -> Self {
        let public = Identity { operators_elsewhere: true, ..identity.clone() };
        let (identity, public) = (Arc::new(identity), Arc::new(public));
        Entry { sha256, identity, public, valid_until }
    }

    fn identity_for(&self, peer: &Peer) -> Arc<Identity> {
        if peer.allows_operators { &self.identity } else { &self.public }.clone()
    }
}

/// Whether a key's name can be one segment of a path, which the routes to delete and rotate it need.
pub(crate) fn is_path_segment(name: &KeyName) -> bool {
    let name = name.as_str();
    !name.contains('/') && !matches!(name, "." | "..")
}

/// A key with all roles.
pub(crate) fn full_key(name: &KeyName, secret: &str) -> KeyConfig {
    KeyConfig {
        name: name.clone(),
        sha256: Some(Sha256::digest(secret.as_bytes()).into()),
        certificate: None,
        roles: vec![Role::Read, Role::Lock, Role::Write, Role::Operator],
        prefixes: Vec::new(),
        ttl_max: None,
        quota: None,
        requests_per_second: None,
    }
}

/// The secret of `Authorization: Bearer SECRET`; `None` without the header. Two headers are rejected: a proxy may
/// have checked the other one.
pub(crate) fn bearer(headers: &HeaderMap) -> Result<Option<&[u8]>, Unauthenticated> {
    let mut values = headers.get_all(header::AUTHORIZATION).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(Unauthenticated::Malformed);
    }
    let value = value.as_bytes();
    let (scheme, rest) = value.split_at_checked(7).ok_or(Unauthenticated::Malformed)?;
    let secret = rest.trim_ascii();
    if !scheme.eq_ignore_ascii_case(b"bearer ") || secret.is_empty() {
        return Err(Unauthenticated::Malformed);
    }
    Ok(Some(secret))
}

#[cfg(test)]
mod tests;
