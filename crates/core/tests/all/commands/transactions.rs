//! Transactions. Most expect the locks as they are, so that one wrong step is often the only reason for a refusal.

use tenure_core::*;

use super::{Draw, NAMES, name, receipts};

impl Draw<'_> {
    pub(super) fn transaction(&self) -> Transaction {
        let names = NAMES.map(name).into_iter().filter(|_| !self.one_in(3));
        let names = names.chain(self.one_in(30).then(|| self.name()));
        Transaction { caller: self.caller(), steps: names.map(|it| self.step(it)).collect() }
    }

    fn step(&self, name: LockName) -> Step {
        let lock =
            self.machine.occupancy(&if self.one_in(12) { self.name() } else { name.clone() });
        let (token, lease, deadline) = match &lock {
            Occupancy::Held(it) => (it.token, it.hashed_lease, it.expires_at),
            _ => Default::default(),
        };
        let deadline = if self.one_in(8) { self.grant().expires_at } else { deadline };
        let (free, held) = (u64::from(lock == Occupancy::Available), u64::from(lease.is_some()));
        let expected = variant!(self, Expected {
            Expected::Available, free => Expected::Available;
            Expected::Unavailable, 1 - free => Expected::Unavailable;
            Expected::Token(_), 1 - free => Expected::Token(token);
            Expected::Lease(..), 20 * held => {
                Expected::Lease(lease.unwrap_or_default(), self.one_in(3).then_some(deadline))
            };
        });
        let has_write = if free + held > 0 { !self.one_in(3) } else { self.one_in(20) };
        Step { name, expected, write: has_write.then(|| self.key_write(free, deadline)) }
    }

    fn key_write(&self, free: u64, if_expires_at: Time) -> KeyWrite {
        let ttl = self.redis_ttl();
        let new_ttl =
            self.of(&[NewTtl::Keep, NewTtl::AtLeast(ttl), NewTtl::Exactly { ttl, if_expires_at }]);
        variant!(self, KeyWrite {
            KeyWrite::Acquire(..), 1 + 500 * free => KeyWrite::Acquire(self.new_value(), ttl);
            KeyWrite::Amend(..), 5 => KeyWrite::Amend(self.new_value(), new_ttl);
            KeyWrite::Renew(_), 5 => KeyWrite::Renew(ttl);
            KeyWrite::Shorten(..), 5 => KeyWrite::Shorten(ttl, if_expires_at);
            KeyWrite::Release(_), 10 => KeyWrite::Release(self.one_in(2).then(|| self.of(&receipts())));
        })
    }

    fn new_value(&self) -> NewValue {
        let mut attributes = Attributes::default();
        let note = self.redis_value(&mut attributes);
        let lease = if self.one_in(12) { self.grant().lease } else { self.redis_lease() };
        NewValue { lease, note, details: attributes.redis_details }
    }
}
