//! Transactions. The machine cannot undo a command, so it first checks all that could refuse a write.

use std::collections::BTreeSet;
use std::time::Duration;

use super::Machine;
use super::checks::{RuleResult, check_ttl, invalid, refuse};
use crate::amend::{Amend, NewTtl};
use crate::answer::{Answer, Refusal};
use crate::attributes::Attributes;
use crate::caller::Caller;
use crate::claim::Claim;
use crate::command::{Acquire, Command, Life, Release, Renew, RequestName, Shorten, Target, Want};
use crate::id::{LeaseRecord, lease_key};
use crate::marks;
use crate::text::LockName;
use crate::transaction::{Expected, KeyWrite, NewValue, Step, Transaction};

impl Machine {
    pub(super) fn transact(
        &mut self,
        Transaction { caller, steps }: &Transaction,
    ) -> RuleResult<Answer> {
        if !steps.is_sorted_by(|earlier, later| earlier.name < later.name) {
            return Err(invalid("steps", "must be sorted by name"));
        }
        if !steps.iter().all(|step| step.expected.is_met_by(&self.occupancy(&step.name))) {
            return refuse(Refusal::LockChanged);
        }
        self.check_new_leases(steps)?;
        // Acquires go first: a release can grant a waiter, which uses the quota.
        let (acquires, others): (Vec<_>, Vec<_>) = steps.iter().partition(|it| it.is_acquire());
        if !acquires.is_empty() {
            self.check_tokens(steps.len() as u64)?;
            self.check_quota(caller, acquires.len() as u32, true)?;
        }
        let mut commands = Vec::with_capacity(steps.len());
        for step in acquires.into_iter().chain(others) {
            commands.extend(self.checked_command(caller, step)?);
        }
        let answers = commands.iter().map(|it| self.execute(it).unwrap_or_else(Answer::Refused));
        Ok(Answer::Committed(answers.collect()))
    }

    fn check_new_leases(&self, steps: &[Step]) -> RuleResult<()> {
        let mut new = BTreeSet::new();
        for value in steps.iter().filter_map(|step| step.write.as_ref()?.value()) {
            if self.ticket_of_lease(&value.lease).is_some() || !new.insert(lease_key(&value.lease))
            {
                return Err(invalid("lease", "is already in use (random id collision)"));
            }
        }
        Ok(())
    }

    fn checked_command(&self, caller: &Caller, step: &Step) -> RuleResult<Option<Command>> {
        let Some(write) = &step.write else { return Ok(None) };
        write.ttl().map_or(Ok(()), check_ttl)?;
        let lease = match (step.expected, step.is_acquire()) {
            (Expected::Available, true) => [0; 32],
            (Expected::Lease(lease, _), false) => {
                self.check_grant(&lease, write)?;
                lease
            }
            _ => return Err(invalid("steps", "must expect what they change")),
        };
        let command = write.clone().into_command(caller.clone(), step.name.clone(), lease);
        if let Command::Acquire(acquire) = &command {
            self.check_kinds(&acquire.wants)?;
        }
        Ok(Some(command))
    }

    fn check_grant(&self, lease: &[u8; 32], write: &KeyWrite) -> RuleResult<()> {
        let ticket = self.ticket(self.held_by_lease(lease, None)?);
        match *write {
            _ if ticket.session().is_some() => Err(invalid("lease", "belongs to a session")),
            KeyWrite::Amend(..) | KeyWrite::Shorten(..) if ticket.parts.as_slice().len() > 1 => {
                refuse(Amend::SEVERAL_LOCKS)
            }
            KeyWrite::Amend(_, NewTtl::Exactly { if_expires_at, .. })
            | KeyWrite::Shorten(_, if_expires_at)
                if if_expires_at != self.expires_at(&ticket.life) =>
            {
                refuse(Refusal::DeadlineChanged)
            }
            _ => Ok(()),
        }
    }
}

impl KeyWrite {
    /// The command that makes this write alone. `lease` is the hash that the key has now; an acquire ignores it.
    pub fn into_command(self, caller: Caller, name: LockName, lease: [u8; 32]) -> Command {
        let target = Target::Lease(lease);
        match self {
            KeyWrite::Acquire(value, ttl) => {
                Command::Acquire(value.into_acquire(caller, name, ttl))
            }
            KeyWrite::Amend(NewValue { lease: new_lease, note, details }, ttl) => {
                let attributes = Attributes { redis_details: details, ..Attributes::default() };
                let amend =
                    Amend { name, lease, new_lease, note, ttl, can_hand_over: true, attributes };
                Command::Amend(amend.into())
            }
            KeyWrite::Renew(ttl) => {
                let (name, ttl, attributes) = (Some(name), Some(ttl), marks::of_redis_ttl(ttl));
                Command::Renew(Renew { caller, name, target, ttl, note: None, attributes }.into())
            }
            KeyWrite::Shorten(ttl, if_expires_at) => {
                let attributes = marks::of_redis_ttl(ttl);
                Command::Shorten(Shorten { name, lease, ttl, if_expires_at, attributes }.into())
            }
            KeyWrite::Release(receipt) => {
                let (name, names, request) = (None, vec![name], None);
                Command::Release(Release { caller, name, target, names, request, receipt }.into())
            }
        }
    }
}

impl NewValue {
    /// The request for a key with this value. It does not wait.
    pub fn into_acquire(self, caller: Caller, name: LockName, ttl: Duration) -> Box<Acquire> {
        Box::new(Acquire {
            caller,
            wants: vec![Want { name, claim: Claim::Exclusive }],
            life: Life::Own(ttl),
            wait: Duration::ZERO,
            owner: None,
            reentrant: false,
            lock_delay: Duration::ZERO,
            at_least: Duration::ZERO,
            note: Some(self.note),
            request: RequestName::Unnamed,
            lease: LeaseRecord::Hashed(self.lease),
            under: None,
            attributes: Attributes { redis_details: self.details, ..marks::of_redis_ttl(ttl) },
            start: None,
        })
    }
}
