//! Checks the reads and writes of Redis keys. Each value is written only once, and each write names the value that it was
//! decided on, so the values of a grant must form one chain.

use std::collections::BTreeMap;

use tenure_core::Action;

use super::violation::{Finding, violated};
use crate::engine::record::LockRecord;

/// A write, as a server begins it.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyWrite {
    /// The grant that it changes; `None` until it is known for a new one.
    pub(crate) token: Option<u64>,
    /// The value that the key must still have.
    pub(crate) decided_on: Option<String>,
    pub(crate) new_value: Option<String>,
    pub(crate) is_release: bool,
    /// Whether the new value may have a higher token.
    pub(crate) may_hand_over: bool,
    /// The true time until which it keeps the key at least.
    pub(crate) keeps_until: Option<u64>,
    /// Whether it also ends a longer TTL.
    pub(crate) shortens: bool,
}

/// What a server has returned for a key that exists.
#[derive(Clone, Debug)]
pub(crate) struct KeyContent {
    pub(crate) token: u64,
    pub(crate) value: String,
}

/// All keys, by name.
pub(crate) type RedisKeys = BTreeMap<String, KeyHistory>;

/// Everything that has happened to one key.
#[derive(Debug, Default)]
pub(crate) struct KeyHistory {
    /// By the name of their command.
    writes: BTreeMap<String, WriteState>,
    /// How and when each grant has ended, by token.
    ends: BTreeMap<u64, (Action, u64)>,
    /// Since when it has had a holder all the time.
    held_since: Option<u64>,
}

#[derive(Debug)]
struct WriteState {
    write: KeyWrite,
    began_at: u64,
    acknowledged_at: Option<u64>,
    /// When it was acknowledged or its value was read, whichever was first.
    known_at: Option<u64>,
    /// Whether it was reported as not executed.
    has_failed: bool,
}

impl KeyHistory {
    pub(super) fn committed(&mut self, record: &LockRecord, now: u64) -> Finding {
        for change in &record.changes {
            if let (
                Action::Released | Action::Expired | Action::Broken | Action::HandedOver,
                Some(token),
            ) = (change.action, change.token)
            {
                self.ends.insert(token.get(), (change.action, now));
                self.held_since.take_if(|_| change.action != Action::HandedOver);
            }
        }
        self.held_since = (!record.holders.is_empty()).then(|| self.held_since.unwrap_or(now));
        self.check()
    }

    pub(crate) fn write_began(&mut self, command: &str, write: KeyWrite, now: u64) -> Finding {
        let (acknowledged_at, known_at) = (None, None);
        let state =
            WriteState { write, began_at: now, acknowledged_at, known_at, has_failed: false };
        self.writes.insert(command.to_owned(), state);
        Ok(())
    }

    pub(crate) fn write_acknowledged(&mut self, command: &str, token: u64, now: u64) -> Finding {
        let state = self.writes.get_mut(command).expect("it has begun");
        state.acknowledged_at = Some(now);
        state.took_effect(token, now)?;
        self.check()
    }

    pub(crate) fn write_failed(&mut self, command: &str) -> Finding {
        self.writes.get_mut(command).expect("it has begun").has_failed = true;
        self.check()
    }

    /// A server has read this content, which may be old.
    pub(crate) fn content_read(&mut self, content: &KeyContent, now: u64) -> Finding {
        let wrote_it =
            |state: &&mut WriteState| state.write.new_value.as_ref() == Some(&content.value);
        let Some(state) = self.writes.values_mut().find(wrote_it) else {
            return violated("G8", format!("{content:?} was read, but never written"));
        };
        state.took_effect(content.token, now)?;
        self.check()
    }

    /// Checks a read that must include everything that was acknowledged before it began.
    pub(crate) fn is_current(&self, content: Option<&KeyContent>, began_at: u64) -> Finding {
        let is_old = match content {
            Some(content) => self.was_gone(content.token, Some(&content.value), began_at),
            None => self.held_since.is_some_and(|since| since < began_at),
        };
        if is_old {
            return violated("G4", format!("a read returns {content:?}, and misses a later write"));
        }
        Ok(())
    }

    /// Answers and commits arrive in any order, so this checks the whole history each time.
    fn check(&self) -> Finding {
        for (command, state) in self.writes.iter().filter(|(_, state)| state.known_at.is_some()) {
            let KeyWrite { token, decided_on, .. } = &state.write;
            let token = token.expect("it has taken effect");
            if state.has_failed {
                return violated(
                    "G10",
                    format!("{command} was reported as not executed: {state:?}"),
                );
            }
            let has_rival = state.replaces_value()
                && decided_on.as_ref().is_some_and(|value| self.successors(value).count() > 1);
            if has_rival || self.was_gone(token, decided_on.as_ref(), state.began_at) {
                return violated(
                    "G8",
                    format!("{command} was decided on an older value: {state:?}"),
                );
            }
        }
        self.ends.iter().try_for_each(|(token, (action, at))| match action {
            Action::Expired => self.may_expire(*token, *at),
            // The last check of a run takes each key as a plain lock.
            Action::Released if self.writes_of(*token).next().is_some() => {
                self.may_be_released(*token)
            }
            Action::HandedOver
                if !self.writes_of(*token).any(|it| it.write.may_hand_over && !it.has_failed) =>
            {
                violated("G3", format!("the grant {token} was handed over without a new value"))
            }
            _ => Ok(()),
        })
    }

    fn may_expire(&self, token: u64, at: u64) -> Finding {
        let ends_by_then = |state: &WriteState| state.write.keeps_until.is_none_or(|it| it <= at);
        for promise in self.writes_of(token).filter(|it| it.acknowledged_at.is_some()) {
            let may_follow = |other: &WriteState| {
                !other.has_failed && other.acknowledged_at.is_none_or(|at| at >= promise.began_at)
            };
            let mut shortenings = self.writes_of(token).filter(|it| it.write.shortens);
            if !ends_by_then(promise) && !shortenings.any(|it| may_follow(it) && ends_by_then(it)) {
                return violated(
                    "G3",
                    format!("a key expired at {at} µs, in spite of {promise:?}"),
                );
            }
        }
        Ok(())
    }

    fn may_be_released(&self, token: u64) -> Finding {
        let is_last = |value: &String| self.successors(value).all(|it| it.write.is_release);
        let mut releases = self.writes_of(token).filter(|it| it.write.is_release && !it.has_failed);
        if releases.any(|it| it.write.decided_on.as_ref().is_some_and(is_last)) {
            return Ok(());
        }
        violated("G3", format!("the grant {token} was released, but not by a release of its value"))
    }

    /// Whether the grant had ended, or the value was replaced, before this time.
    fn was_gone(&self, token: u64, value: Option<&String>, before: u64) -> bool {
        let mut successors = value.into_iter().flat_map(|value| self.successors(value));
        self.ends.get(&token).is_some_and(|(_, at)| *at < before)
            || successors.any(|it| it.known_at.is_some_and(|at| at < before))
    }

    /// The writes that are known to have replaced or deleted a value.
    fn successors(&self, value: &String) -> impl Iterator<Item = &WriteState> {
        self.writes.values().filter(move |it| {
            it.known_at.is_some()
                && it.replaces_value()
                && it.write.decided_on.as_ref() == Some(value)
        })
    }

    fn writes_of(&self, token: u64) -> impl Iterator<Item = &WriteState> {
        self.writes.values().filter(move |it| it.write.token == Some(token))
    }
}

impl WriteState {
    fn took_effect(&mut self, token: u64, now: u64) -> Finding {
        self.known_at.get_or_insert(now);
        let before = *self.write.token.get_or_insert(token);
        if token == before || self.write.may_hand_over && token > before {
            return Ok(());
        }
        violated("G2", format!("a value has moved to the token {token}: {self:?}"))
    }

    fn replaces_value(&self) -> bool {
        self.write.is_release || self.write.new_value.is_some()
    }
}
