//! Tracks which clients believe to hold which locks, in true time (G1).
//!
//! A client of locks believes what the library tells it. So this also checks `Grant`: it is valid for as long as its state
//! said, and once it is lost it stays lost.

use std::collections::{BTreeMap, BTreeSet};

use tenure::Loss;
use tenure_core::{Claim, LockName, SessionId, Token};

use super::violation::{Finding, violated};

/// The belief of a client that it holds a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Belief {
    /// The client.
    pub client: usize,
    /// The lock.
    pub name: String,
    /// The token of its grant.
    pub token: u64,
    /// How it holds the lock.
    pub claim: Claim,
    /// The session that keeps the grant alive.
    pub session: Option<SessionId>,
    /// The true time at which the grant has expired by the client's own clock.
    pub until: u64,
}

/// All beliefs by lock and token, including expired ones.
#[derive(Debug, Default)]
pub(super) struct Beliefs {
    held: BTreeMap<(String, u64), Belief>,
    /// Grants that ended without the help of their holder. No client may begin to believe in them.
    ended: BTreeSet<(String, u64)>,
    /// Grants that an operator ended. Their holders may believe in them until they learn of it.
    excused: BTreeSet<(String, u64)>,
    excused_sessions: BTreeSet<SessionId>,
    /// Grants that the library has reported as lost.
    lost: BTreeSet<(String, u64)>,
}

impl Beliefs {
    pub(super) fn begin(&mut self, belief: Belief, now: u64) -> Finding {
        let (name, key) = (belief.name.clone(), (belief.name.clone(), belief.token));
        if self.lost.contains(&key) {
            return violated("G1", format!("a grant that was lost is valid again: {belief:?}"));
        }
        let by_session = belief.session.is_some_and(|id| self.excused_sessions.contains(&id));
        if by_session || self.excused.contains(&key) {
            return Ok(());
        }
        let until = self.held.get(&key).map_or(belief.until, |known| known.until.max(belief.until));
        if until > now && self.ended.contains(&key) {
            let what =
                format!("client {} believes in a grant that has ended: {belief:?}", belief.client);
            return violated("G1", what);
        }
        self.held.insert(key, Belief { until, ..belief });
        self.fit(&name, now)
    }

    pub(super) fn extend_session(&mut self, session: SessionId, until: u64, now: u64) -> Finding {
        let mut names = Vec::new();
        for belief in self.held.values_mut().filter(|belief| belief.session == Some(session)) {
            belief.until = belief.until.max(until);
            if until > now && self.ended.contains(&(belief.name.clone(), belief.token)) {
                let what =
                    format!("a session extends the belief in a grant that has ended: {belief:?}");
                return violated("G1", what);
            }
            names.push(belief.name.clone());
        }
        names.iter().try_for_each(|name| self.fit(name, now))
    }

    pub(super) fn end(&mut self, name: &str, token: u64) {
        self.held.remove(&(name.to_owned(), token));
    }

    /// The library reports the loss of a grant. It must not do so while the grant is valid by its own earlier word, unless
    /// an operator has ended one of its locks.
    pub(super) fn lose(
        &mut self,
        tokens: &BTreeMap<LockName, Token>,
        loss: &Loss,
        now: u64,
    ) -> Finding {
        let mut left = u64::MAX;
        for (name, token) in tokens {
            let key = (name.as_str().to_owned(), token.get());
            left =
                left.min(self.held.remove(&key).map_or(0, |held| held.until.saturating_sub(now)));
            self.lost.insert(key);
        }
        if left == 0 {
            return Ok(());
        }
        violated(
            "G3",
            format!("a grant is reported lost {left} µs before its promised time: {loss}"),
        )
    }

    /// An operator ended a grant, it was replaced by one with a new token, or its client has given it up.
    pub(super) fn excuse(&mut self, name: &str, token: u64) {
        self.end(name, token);
        self.excused.insert((name.to_owned(), token));
    }

    /// An operator ended a session.
    pub(super) fn excuse_session(&mut self, session: SessionId) {
        self.end_session(session);
        self.excused_sessions.insert(session);
    }

    pub(super) fn end_session(&mut self, session: SessionId) {
        self.held.retain(|_, belief| belief.session != Some(session));
    }

    pub(super) fn end_client(&mut self, client: usize) {
        self.held.retain(|_, belief| belief.client != client);
    }

    /// The lock and the token of each grant that a client relies on now.
    pub(super) fn all(&self, now: u64) -> impl Iterator<Item = (&str, u64)> {
        self.held.values().filter(move |it| it.until > now).map(|it| (it.name.as_str(), it.token))
    }

    pub(super) fn has(&self, name: &str, token: u64, now: u64) -> bool {
        self.all(now).any(|grant| grant == (name, token))
    }

    /// Checks that all clients that believe to hold the lock now may hold it together.
    fn fit(&self, name: &str, now: u64) -> Finding {
        let of_it = self.held.values().filter(|belief| belief.name == name && belief.until > now);
        let believers: Vec<&Belief> = of_it.collect();
        if fits(believers.iter().map(|belief| belief.claim)) {
            return Ok(());
        }
        violated("G1", format!("all of these believe that they hold `{name}`: {believers:?}"))
    }

    /// Checks a grant that ended without the help of its holder.
    pub(super) fn has_no_believer(&mut self, name: &str, token: u64, now: u64) -> Finding {
        let key = (name.to_owned(), token);
        self.ended.insert(key.clone());
        match self.held.get(&key) {
            Some(belief) if belief.until > now => violated(
                "G1",
                format!(
                    "the grant {token} of `{name}` was ended while client {} believes in it for another {} µs",
                    belief.client,
                    belief.until - now
                ),
            ),
            _ => Ok(()),
        }
    }

    /// Checks a session that ended without the help of its client.
    pub(super) fn session_has_no_believer(&mut self, session: SessionId, now: u64) -> Finding {
        let of_it = self.held.values().filter(|belief| belief.session == Some(session));
        let all: Vec<_> = of_it.map(|belief| (belief.name.clone(), belief.token)).collect();
        all.iter().try_for_each(|(name, token)| self.has_no_believer(name, *token, now))
    }
}

/// Whether all of these may hold one lock together.
pub(super) fn fits(claims: impl Iterator<Item = Claim>) -> bool {
    let (mut exclusive, mut others, mut weight, mut capacity) = (0u64, 0u64, 0, u64::MAX);
    for claim in claims {
        match claim {
            Claim::Exclusive => exclusive += 1,
            Claim::Shared => others += 1,
            Claim::Permits { permits, weight: its } => {
                others += 1;
                weight += u64::from(its.get());
                capacity = capacity.min(u64::from(permits.get()));
            }
        }
    }
    exclusive + u64::from(others > 0) <= 1 && weight <= capacity
}
