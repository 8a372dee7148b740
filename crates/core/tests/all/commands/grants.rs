//! The commands of a holder, and the marks and attributes of Redis keys.

use std::time::Duration;

use tenure_core::*;

use super::values::Grant;
use super::{Draw, receipts};

impl Draw<'_> {
    /// A client reports the end of a run in its note, and the service adds the attribute.
    pub(super) fn renew(&self) -> Renew {
        let (name, target) = self.target();
        let ttl = self.one_in(3).then(|| self.redis_ttl());
        let outcome = self.one_in(3).then(|| self.run_end());
        let text = self.note(&["n", "progress", "failed, exit status 300: n", "failed to see"]);
        let note = match outcome {
            Some(RunEnd::Failed(status)) => Some(text.failed(status)),
            Some(RunEnd::Stopped) => Some(text.stopped("lock lost")),
            Some(RunEnd::Finished) | None => self.one_in(3).then_some(text),
        };
        let opens_at =
            self.one_in(3).then(|| self.generator.wall.after(self.seconds(&[1, 12, 80])));
        let attributes = Attributes { outcome, opens_at, ..self.attributes_of_ttl(ttl) };
        Renew { caller: self.caller(), name, target, ttl, note, attributes }
    }

    pub(super) fn shorten(&self) -> Shorten {
        let (Grant { name, lease, expires_at, .. }, ttl) = (self.grant(), self.redis_ttl());
        let attributes = self.attributes_of_ttl(Some(ttl));
        Shorten { name, lease, ttl, if_expires_at: expires_at, attributes }
    }

    pub(super) fn amend(&self) -> Amend {
        let Grant { name, lease, expires_at, .. } = self.grant();
        let ttl = variant!(self, NewTtl {
            NewTtl::Keep, 1 => NewTtl::Keep;
            NewTtl::AtLeast(_), 1 => NewTtl::AtLeast(self.redis_ttl());
            NewTtl::Exactly { .. }, 1 => {
                NewTtl::Exactly { ttl: self.redis_ttl(), if_expires_at: expires_at }
            };
        });
        let mut attributes = self.attributes_of_ttl(ttl.duration());
        let note = self.redis_value(&mut attributes);
        let new_lease = if self.one_in(16) { self.grant().lease } else { self.redis_lease() };
        let attributes = if self.one_in(8) { Attributes::default() } else { attributes };
        Amend { name, lease, new_lease, note, ttl, can_hand_over: self.one_in(2), attributes }
    }

    pub(super) fn renew_by_token(&self) -> RenewByToken {
        let (Grant { name, token, .. }, ttl) = (self.grant(), self.redis_ttl());
        RenewByToken { name, token, ttl, attributes: self.attributes_of_ttl(Some(ttl)) }
    }

    pub(super) fn release(&self) -> Release {
        let (name, target) = self.target();
        let names = (0..self.of(&[0, 0, 0, 0, 1, 1, 2])).map(|_| self.name()).collect();
        let request = self.one_in(2).then(|| self.request_id());
        let receipt = self.one_in(2).then(|| self.of(&receipts()));
        Release { caller: self.caller(), name, target, names, request, receipt }
    }

    pub(super) fn convert(&self) -> Convert {
        let Grant { name, lease, token, .. } = self.grant();
        let one = Claim::Permits { permits: Permits::ONE, weight: Weight::ONE };
        let to = self.of(&[Claim::Exclusive, Claim::Exclusive, Claim::Shared]);
        let to = if self.one_in(30) { one } else { to };
        let if_token = self.of(&[None, Some(token), Some(self.grant().token)]);
        Convert {
            caller: self.caller(),
            name,
            lease,
            to,
            if_token,
            wait: self.seconds(&[50, 10, 2, 0]),
            attributes: Default::default(),
        }
    }

    pub(super) fn hand_over(&self) -> HandOver {
        let Grant { name, lease, .. } = self.grant();
        HandOver {
            caller: self.caller(),
            name: self.one_in(2).then_some(name),
            lease,
            life: self.one_in(2).then(|| self.life()),
            new_lease: self.new_lease(),
            request: self.request(),
        }
    }

    fn target(&self) -> (Option<LockName>, Target) {
        let Grant { name, lease, .. } = self.grant();
        let target = variant!(self, Target {
            Target::Lease(_), 9 => Target::Lease(lease);
            Target::Session(_), 1 => Target::Session(self.session());
        });
        (self.one_in(2).then_some(name), target)
    }

    /// The longest TTL stands for none.
    pub(super) fn redis_ttl(&self) -> Duration {
        match self.below(24) {
            0 => Duration::ZERO,
            1..=4 => limits::TTL_MAX,
            _ => self.seconds(&[1, 3, 20]),
        }
    }

    pub(super) fn redis_lease(&self) -> [u8; 32] {
        let mut lease = self.secret();
        lease[16..].copy_from_slice(b"no lease: named.");
        lease
    }

    /// Returns the note with a value, and may add a copy and details to the attributes.
    pub(super) fn redis_value(&self, attributes: &mut Attributes) -> Note {
        let values = [(&b"v"[..], "redis:v"), (b"", "redis:"), (b"5%\n\xff", "redis:5%25%0A%FF")];
        let (value, note) = self.of(&values);
        attributes.redis_value = self.one_in(2).then(|| value.into());
        let has_details = self.machine.format() >= FormatVersion::AMEND;
        if self.one_in(if has_details { 3 } else { 12 }) {
            let details = self.text(&["hash", "set", ""], limits::REDIS_DETAILS_BYTES_MAX);
            attributes.redis_details = Some(details.as_bytes().into());
        }
        self.note(&[if self.one_in(12) { "redis:%4%zz%4a%" } else { note }])
    }

    pub(super) fn attributes_of_ttl(&self, ttl: Option<Duration>) -> Attributes {
        let has_no_ttl = ttl == Some(limits::TTL_MAX);
        self.attributes(Attributes { has_no_ttl, ..Attributes::default() })
    }

    /// The usual ones, or any mixture. It names each field, so that a new one does not compile.
    pub(super) fn attributes(&self, usual: Attributes) -> Attributes {
        if !self.is_extreme() {
            return usual;
        }
        let bytes = || self.one_in(3).then(|| self.text(&["", "v"], 5_000).as_bytes().into());
        Attributes {
            // Only a coordinator sets it.
            outer_lease: None,
            // Only a cancellation has it.
            is_superseded: false,
            // Only an upgrade has the one, and stores the other.
            keeps_first_token: false,
            first_token: None,
            purpose: self.of(&[None, Some(Purpose::Election), Some(Purpose::Job)]),
            has_other_lock: self.one_in(2),
            outcome: self.one_in(2).then(|| self.run_end()),
            redis_value: bytes(),
            has_no_ttl: self.one_in(2),
            has_not_begun: self.one_in(2),
            redis_details: bytes(),
            place: self
                .one_in(2)
                .then(|| job::Place { group: self.group(), is_standby: self.one_in(2) }),
            counts_if_cancelled: self.one_in(2),
            is_of_once: self.one_in(2),
            opens_at: self.one_in(4).then(|| WallTime(self.number(&[0]))),
            unknown: Sections::default(),
        }
    }
}
