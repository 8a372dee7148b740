//! API keys.

use super::*;

pub(super) struct Key {
    record: KeyRecord,
    stored_at: Time,
}

impl Key {
    pub(super) fn name(&self) -> KeyName {
        self.record.name.clone()
    }

    /// When it ends, and when its old secret does.
    pub(super) fn deadlines(&self) -> impl Iterator<Item = Time> {
        let old = self.record.old.as_ref().map(|old| old.good_for);
        old.into_iter().chain(self.record.expires_in).map(|span| self.stored_at + span)
    }

    /// With the remaining times.
    pub(super) fn shown(&self, now: Time) -> KeyRecord {
        let left = |span| (self.stored_at + span).since(now);
        let old =
            self.record.old.clone().map(|old| OldSecret { good_for: left(old.good_for), ..old });
        KeyRecord { old, expires_in: self.record.expires_in.map(left), ..self.record.clone() }
    }
}

impl Naive {
    pub(super) fn put_key(&mut self, record: &KeyRecord) -> String {
        self.take_key(&record.name);
        self.keys.push(Key { record: record.clone(), stored_at: self.now });
        self.keys.sort_by_key(Key::name);
        "done".into()
    }

    pub(super) fn remove_key(&mut self, name: &KeyName) -> ModelAnswer {
        self.take_key(name).ok_or("not found key")?;
        Ok("done".into())
    }

    pub(super) fn expire_key(&mut self, name: &KeyName) {
        let place = self.keys.iter().position(|key| key.name() == *name).expect("it is due");
        if self.keys[place].shown(self.now).expires_in == Some(Duration::ZERO) {
            let key = self.keys.remove(place);
            self.unused_secret_ends.extend(key.deadlines().map(|at| (name.clone(), at)));
        } else {
            self.keys[place].record.old = None;
        }
    }

    fn take_key(&mut self, name: &KeyName) -> Option<Key> {
        let key = self.keys.remove(self.keys.iter().position(|key| key.name() == *name)?);
        self.unused_secret_ends
            .retain(|(of, end)| of != name || key.deadlines().all(|at| at != *end));
        Some(key)
    }
}
