//! Acquires for each purpose, cancels, listeners and sessions.

use tenure_core::*;

use super::values::name;
use super::{Draw, Focus};
use crate::backend::Storage;

impl Draw<'_> {
    pub(super) fn acquire(&self) -> Acquire {
        let (locks, jobs) = (self.weight(Focus::Locks), self.weight(Focus::Jobs));
        let (jobs, redis) = (jobs * jobs.div_ceil(4), self.weight(Focus::RedisKeys));
        let has_jobs = self.machine.format() >= FormatVersion::JOBS;
        let mut acquire = self.plain_acquire();
        match self.below(5 * locks + 4 * jobs + 2 * redis) {
            n if n < 4 * locks => {}
            n if n < 5 * locks => self.add_purpose(&mut acquire),
            n if n < 5 * locks + 3 * jobs && (has_jobs || self.one_in(8)) => {
                self.make_start(&mut acquire)
            }
            n if n < 5 * locks + 4 * jobs => self.make_earlier_start(&mut acquire),
            _ => acquire = self.redis_key(),
        }
        acquire
    }

    fn plain_acquire(&self) -> Acquire {
        let owners = ["x", "y", "x", "y", "oncet", "candidates"];
        let owner = self.one_in(2).then(|| self.text(&owners, limits::OWNER_BYTES_MAX));
        Acquire {
            caller: self.caller(),
            wants: self.wants(),
            life: self.life(),
            wait: self.seconds(&[0, 1, 3, 10, 50, 50]),
            owner: owner.map(|owner| Owner::new(owner).expect("valid owner")),
            reentrant: self.one_in(2),
            lock_delay: self.seconds(&[0, 0, 0, 0, 2]),
            at_least: self.seconds(&[0, 0, 0, 0, 4]),
            note: self.one_in(3).then(|| self.note(&["n", "n", "failed: n", "redis:v"])),
            request: self.request(),
            lease: self.new_lease(),
            under: self.one_in(4).then(|| self.grant().lease),
            attributes: self.attributes(Attributes::default()),
            start: None,
        }
    }

    /// Clients send the mark in the owner, and the service adds the attribute if the format has it.
    fn add_purpose(&self, acquire: &mut Acquire) {
        let purpose = variant!(self, Purpose {
            Purpose::Election, 4 => Purpose::Election;
            Purpose::Job, 1 => Purpose::Job;
        });
        let owner = match purpose {
            Purpose::Election => self.of(&["candidate", "candidate-1", "candidate-2"]),
            Purpose::Job => self.of(&["once", "once-1"]),
        };
        if !self.one_in(6) {
            acquire.owner = Owner::new(owner).ok();
        }
        let attributes = &mut acquire.attributes;
        attributes.purpose = Some(purpose).filter(|_| !self.one_in(6));
        attributes.has_other_lock = purpose == Purpose::Election && self.one_in(8);
        if self.one_in(8) {
            attributes.unknown.put(900, &self.number(&[7]));
        }
    }

    fn redis_key(&self) -> Acquire {
        let ttl = self.redis_ttl();
        let mut attributes = self.attributes_of_ttl(Some(ttl));
        Acquire {
            caller: self.caller(),
            note: Some(self.redis_value(&mut attributes)),
            lease: LeaseRecord::Hashed(self.redis_lease()),
            attributes,
            ..Acquire::exclusive(self.name().as_str(), ttl)
        }
    }

    /// In most cases `pool` is a semaphore with three permits, and the others are plain locks.
    fn wants(&self) -> Vec<Want> {
        if self.is_extreme() && self.one_in(4) {
            let want = |n: u32| Want { name: name(&format!("{}", n % 300)), claim: Claim::Shared };
            return (0..self.of(&[0, 20, 257])).map(want).collect();
        }
        let several = [&["a", "b"][..], &["b", "pool"], &["b", "a", "pool"]];
        let names = match self.below(40) {
            _ if self.plan.storage == Storage::Record => vec![self.name()],
            0 => vec![self.name(), self.name()],
            1..=10 => self.of(&several).iter().copied().map(name).collect(),
            _ => vec![self.name()],
        };
        names.into_iter().map(|name| Want { claim: self.claim_of(&name), name }).collect()
    }

    fn claim_of(&self, name: &LockName) -> Claim {
        let is_pool = match self.plan.storage {
            Storage::Log => name.as_str() == "pool",
            Storage::Record if self.machine.stats().held == 0 => self.one_in(4),
            Storage::Record => self.machine.lock(name).kind == LockKind::Semaphore,
        };
        let (plain, pool) = if is_pool { (1, 20) } else { (20, 1) };
        variant!(self, Claim {
            Claim::Exclusive, plain => Claim::Exclusive;
            Claim::Shared, plain => Claim::Shared;
            Claim::Permits { .. }, pool => {
                let weight = Weight::new(self.permits(&[1, 1, 2]).get()).expect("it is in range");
                Claim::Permits { permits: self.permits(&[3, 3, 3, 3, 3, 3, 2, 1]), weight }
            };
        })
    }

    pub(super) fn permits(&self, usual: &[u32]) -> Permits {
        let number = if self.is_extreme() { limits::PERMITS_MAX } else { self.of(usual) };
        Permits::new(number).expect("it is in range")
    }

    /// In most cases of an earlier request.
    pub(super) fn cancel(&self) -> Cancel {
        let earlier = self.recent(&self.known.requests).filter(|_| !self.one_in(5));
        let Acquire { caller, wants, life, request, .. } =
            earlier.unwrap_or_else(|| self.plain_acquire());
        let names = wants.into_iter().rev().map(|want| want.name);
        Cancel {
            caller,
            names: if self.one_in(8) { vec![] } else { names.collect() },
            session: if let Life::Session(handle) = life { Some(handle) } else { None },
            request: match request {
                RequestName::Client(id) if !self.one_in(4) => id,
                _ => self.recent(&self.known.request_ids).unwrap_or_else(|| self.request_id()),
            },
            attributes: Default::default(),
        }
    }

    pub(super) fn detach(&self) -> Detach {
        Detach { ticket: self.ticket(), returning: !self.one_in(3) }
    }

    pub(super) fn announce_listeners(&self) -> Command {
        Command::AnnounceListeners { tickets: self.tickets(), open: self.one_in(2) }
    }

    pub(super) fn absent(&self) -> Command {
        let within = self.seconds(&[0, 2, 2, 10]);
        Command::Absent { tickets: self.tickets(), within, gives_back: self.one_in(2) }
    }

    fn tickets(&self) -> Vec<TicketId> {
        (0..self.of(&[0, 1, 1, 1, 2, 3])).map(|_| self.ticket()).collect()
    }

    pub(super) fn open_session(&self) -> Command {
        let long = if self.plan.focus == Focus::Jobs { 100_000 } else { 30 };
        Command::OpenSession(Box::new(OpenSession {
            caller: self.caller(),
            ttl: self.seconds(&[3, 10, 100, long, long]),
            note: self.one_in(4).then(|| self.note(&["host"])),
            request: self.request(),
            secret: SessionSecret::from_random(self.secret()),
        }))
    }

    pub(super) fn end_session(&self) -> EndSession {
        let SessionHandle { id, secret } = self.session();
        let by = variant!(self, EndedBy {
            EndedBy::Itself(_), 1 => EndedBy::Itself(secret);
            EndedBy::Operator { .. }, 1 => {
                EndedBy::Operator { reason: self.operator().reason, scope: self.scope() }
            };
        });
        EndSession { caller: self.caller(), id, by }
    }
}
