//! API keys created at run time. They are part of the state, so that every node knows them after a restart.
//!
//! Machine time stands still during an outage, so it only decides when a key is removed. Whether a key is valid also
//! depends on the date. No rule reads that date, so a wrong clock deletes no key.

use super::Machine;
use super::checks::{RuleResult, limit, refuse};
use super::state::api_key::StoredKey;
use super::state::deadlines::NamedDeadline;
use crate::answer::{Answer, Refusal};
use crate::command::{Batch, KeyRecord};
use crate::limits;
use crate::stored::format::FormatVersion;
use crate::text::KeyName;
use crate::time::{Time, WallTime};

impl Machine {
    pub(super) fn put_key(&mut self, record: &KeyRecord) -> RuleResult<Answer> {
        if self.state.keys.len() >= limits::KEYS_MAX && !self.state.keys.contains_key(&record.name)
        {
            return refuse(limit("keys", limits::KEYS_MAX as u64));
        }
        self.unindex_key(&record.name);
        let now = self.state.now;
        let stored = StoredKey {
            expires_at: record.expires_in.map(|span| now + span),
            old_until: record.old.as_ref().map(|old| now + old.good_for),
            record: record.clone(),
        };
        if self.format >= FormatVersion::KEY_DATES && stored.has_deadline() {
            self.extensions.key_dates.insert(record.name.clone(), (now, self.state.wall));
        }
        self.state.keys.insert(record.name.clone(), stored);
        self.index_key(&record.name);
        Ok(Answer::Done)
    }

    pub(super) fn remove_key(&mut self, name: &KeyName) -> RuleResult<Answer> {
        self.unindex_key(name);
        match self.state.keys.remove(name) {
            Some(_) => Ok(Answer::Done),
            None => refuse(Refusal::NotFound { what: "key" }),
        }
    }

    /// If a batch raises the format, dates the keys by the batch before it, so that an outage between the two counts.
    pub(super) fn date_keys_before(&mut self, batch: &Batch) {
        let has_dates = |format| format >= FormatVersion::KEY_DATES;
        if has_dates(self.format) || !batch.commands.iter().any(|it| has_dates(it.version())) {
            return;
        }
        // A state that 0.7.0 has just restored has no date.
        let wall =
            if self.state.wall == WallTime::default() { batch.wall } else { self.state.wall };
        let keys = self.state.keys.iter().filter(|(_, stored)| stored.has_deadline());
        let dates = keys.map(|(name, _)| (name.clone(), (self.state.now, wall)));
        self.extensions.key_dates.extend(dates);
    }

    pub(super) fn index_key(&mut self, name: &KeyName) {
        let Some(stored) = self.state.keys.get(name) else { return };
        for at in stored.deadlines() {
            self.index.deadlines.add_named(at, NamedDeadline::KeyExpires(name.clone()));
        }
    }

    fn unindex_key(&mut self, name: &KeyName) {
        self.extensions.key_dates.remove(name);
        let Some(stored) = self.state.keys.get(name) else { return };
        for at in stored.deadlines() {
            self.index.deadlines.remove_named(at, NamedDeadline::KeyExpires(name.clone()));
        }
    }

    /// Removes a key, or its previous secret, when its time is over.
    pub(super) fn expire_key(&mut self, name: &KeyName) {
        let now = self.state.now;
        let Some(stored) = self.state.keys.get_mut(name) else { return };
        if stored.expires_at.is_some_and(|at| at <= now) {
            self.state.keys.remove(name);
        } else if stored.old_until.is_some_and(|at| at <= now) {
            stored.old_until = None;
            stored.record.old = None;
        }
        if !self.state.keys.get(name).is_some_and(StoredKey::has_deadline) {
            self.extensions.key_dates.remove(name);
        }
    }

    /// The API keys created at run time that are valid at this date, with their remaining time.
    pub fn keys(&self, date: WallTime) -> Vec<KeyRecord> {
        let shown = |(name, stored): (&KeyName, &StoredKey)| {
            let dated = self.extensions.key_dates.get(name);
            let by_date = dated.map_or(Time::ZERO, |(time, wall)| *time + date.since(*wall));
            stored.at(self.state.now.max(by_date))
        };
        self.state.keys.iter().filter_map(shown).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::command::{Command, OldSecret};

    const HOUR: Duration = Duration::from_secs(3600);
    const MADE: WallTime = WallTime(1_800_000_000_000);

    fn apply(machine: &mut Machine, wall: WallTime, command: Command) {
        machine.apply(&Batch { now: Time::ZERO, wall, commands: vec![command] });
    }

    /// With a key for three hours, whose old secret is valid for one.
    fn with_key(format: FormatVersion) -> Machine {
        let name = KeyName::new("ci").unwrap();
        let record = KeyRecord {
            name: name.clone(),
            sha256: [1; 32],
            old: Some(OldSecret { sha256: [2; 32], good_for: HOUR }),
            roles: Vec::new(),
            prefixes: Vec::new(),
            ttl_max: None,
            quota: crate::Quota::default(),
            requests_per_second: None,
            expires_in: Some(3 * HOUR),
            by: name,
        };
        let mut machine = Machine::new();
        apply(&mut machine, MADE, Command::RaiseFormat { to: format });
        apply(&mut machine, MADE, Command::PutKey(Box::new(record)));
        Machine::restore(&machine.snapshot()).unwrap()
    }

    fn left(machine: &Machine, date: WallTime) -> Option<(Duration, bool)> {
        machine.keys(date).pop().map(|key| (key.expires_in.unwrap(), key.old.is_some()))
    }

    #[test]
    fn outage_counts_for_a_key_and_its_old_secret() {
        for format in [FormatVersion::TRANSACTIONS, FormatVersion::KEY_DATES] {
            let mut machine = with_key(format);
            apply(
                &mut machine,
                MADE.after(2 * HOUR),
                Command::RaiseFormat { to: FormatVersion::LATEST },
            );
            assert_eq!(left(&machine, MADE.after(2 * HOUR)), Some((HOUR, false)), "{format}");
            assert_eq!(left(&machine, MADE.after(4 * HOUR)), None, "{format}");
        }
    }

    #[test]
    fn wrong_date_neither_deletes_nor_extends_a_key() {
        let mut machine = with_key(FormatVersion::KEY_DATES);
        apply(&mut machine, MADE.after(999 * HOUR), Command::Tick);
        assert_eq!(left(&machine, MADE.before(HOUR)), Some((3 * HOUR, true)));
    }

    #[test]
    fn state_without_a_date_keeps_its_keys() {
        let mut machine = with_key(FormatVersion::TRANSACTIONS);
        apply(&mut machine, WallTime::default(), Command::Tick);
        apply(&mut machine, MADE, Command::RaiseFormat { to: FormatVersion::LATEST });
        assert_eq!(left(&machine, MADE), Some((3 * HOUR, true)));
    }
}
