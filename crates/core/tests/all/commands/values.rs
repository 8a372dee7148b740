//! Random numbers, and the values that several commands have.

use std::time::Duration;

use tenure_core::*;

use super::{Draw, Focus, NAMES};
use crate::backend::{Storage, record_session};

const EXTREME_SPANS: [Duration; 8] = [
    Duration::ZERO,
    Duration::from_nanos(1),
    Duration::from_micros(1),
    limits::TTL_MIN,
    limits::WAIT_MAX,
    limits::TTL_MAX,
    Duration::from_micros(u64::MAX),
    Duration::MAX,
];

/// A grant that exists, or did, or never did.
pub(super) struct Grant {
    pub(super) name: LockName,
    pub(super) lease: [u8; 32],
    pub(super) token: Token,
    pub(super) expires_at: Time,
}

impl Draw<'_> {
    /// SplitMix64.
    pub(super) fn below(&self, end: u64) -> u64 {
        let mut bits = self.random.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        self.random.set(bits ^ (bits >> 31));
        self.random.get() % end
    }

    pub(super) fn one_in(&self, count: u64) -> bool {
        self.below(count) == 0
    }

    pub(super) fn of<T: Clone>(&self, choices: &[T]) -> T {
        self.any(choices).expect("there is a choice")
    }

    pub(super) fn any<T: Clone>(&self, choices: &[T]) -> Option<T> {
        choices.get(self.below(choices.len().max(1) as u64) as usize).cloned()
    }

    /// In most cases one of the last elements.
    pub(super) fn recent<T: Clone>(&self, all: &[T]) -> Option<T> {
        self.any(&all[all.len().saturating_sub(self.of(&[1, 3, 6, 50]))..])
    }

    /// Whether the next value is one that no client would send.
    pub(super) fn is_extreme(&self) -> bool {
        self.plan.is_hostile && self.one_in(8)
    }

    pub(super) fn seconds(&self, usual: &[u64]) -> Duration {
        if self.is_extreme() {
            self.of(&EXTREME_SPANS)
        } else {
            Duration::from_secs(self.of(usual))
        }
    }

    pub(super) fn number(&self, usual: &[u64]) -> u64 {
        self.of(if self.is_extreme() { &[0, 1, 1 << 62, u64::MAX - 1, u64::MAX] } else { usual })
    }

    /// The longest text has characters of several bytes, so that it cannot be cut anywhere.
    pub(super) fn text(&self, usual: &[&str], bytes_max: usize) -> String {
        if self.is_extreme() { "€".repeat(bytes_max / 3) } else { self.of(usual).into() }
    }

    pub(super) fn note(&self, usual: &[&str]) -> Note {
        Note::new(self.text(usual, limits::NOTE_BYTES_MAX)).expect("valid note")
    }

    /// A record has one lock, and a run on jobs or Redis keys few.
    pub(super) fn name(&self) -> LockName {
        name(match (self.plan.storage, self.plan.focus) {
            (Storage::Record, _) => "a",
            (_, Focus::Locks | Focus::Everything) => self.of(&NAMES),
            (_, Focus::Jobs | Focus::RedisKeys) => self.of(&["a", "a", "a", "b"]),
        })
    }

    pub(super) fn caller(&self) -> Caller {
        let key = KeyName::new(self.of(&["local", "local", "local", "ci"]));
        let max = |usual| Some(self.number(&[usual]) as u32);
        let quota = || Quota { held_max: max(2), waiting_max: max(1), sessions_max: max(1) };
        let quota = self.one_in(10).then(quota).map(Box::new);
        Caller { key: key.expect("valid key name"), quota }
    }

    pub(super) fn request_id(&self) -> RequestId {
        let number = self.known.commands.len() as u64 / 2 + self.below(4);
        let text = match self.below(8) {
            _ if self.is_extreme() => self
                .of(&["srv-unused", "srv-1-abcd", "srv-1.2-ab", "seq-9999999999999999999"])
                .into(),
            0 => format!("request-{}", self.below(2)),
            1..=4 => format!("request-{number}"),
            _ => format!("seq-{number:04}"),
        };
        RequestId::new(text).expect("valid request id")
    }

    pub(super) fn request(&self) -> RequestName {
        variant!(self, RequestName {
            RequestName::Client(_), 3 => RequestName::Client(self.request_id());
            RequestName::Unnamed, 1 => RequestName::Unnamed;
        })
    }

    /// Only the first bytes are random, so that stored batches compress well.
    pub(super) fn secret(&self) -> [u8; 32] {
        std::array::from_fn(|place| if place < 6 { self.below(62) as u8 } else { 0 })
    }

    pub(super) fn new_lease(&self) -> LeaseRecord {
        let is_in_use = self.one_in(40);
        variant!(self, LeaseRecord {
            LeaseRecord::Plain(_), 3 => LeaseRecord::Plain(Lease::from_random(self.secret()));
            LeaseRecord::Hashed(_), 1 => {
                LeaseRecord::Hashed(if is_in_use { self.grant().lease } else { self.secret() })
            };
        })
    }

    pub(super) fn grant(&self) -> Grant {
        let held = self.known.leases.iter().filter_map(|lease| {
            Some((*lease, self.machine.granted_to(self.machine.ticket_of_lease(lease)?)?))
        });
        let mut grant = match self.any(&Vec::from_iter(held)).filter(|_| !self.one_in(6)) {
            Some((lease, granted)) => {
                let GrantedLock { name, token, .. } = self.of(&granted.locks);
                Grant { name, lease, token, expires_at: granted.expires_at }
            }
            None => Grant {
                name: self.name(),
                lease: self.recent(&self.known.leases).unwrap_or([7; 32]),
                token: Token::new(self.number(&[1, 2, 5])),
                expires_at: Time::from_micros(self.number(&[0])),
            },
        };
        match self.below(10) {
            0 => grant.name = self.name(),
            1 => grant.expires_at = grant.expires_at + Duration::from_micros(1),
            _ => {}
        }
        grant
    }

    /// In most cases one that waits.
    pub(super) fn ticket(&self) -> TicketId {
        let waits = |id: &TicketId| self.machine.is_granted(*id) == Some(false);
        let waiting = Vec::from_iter(RecordState::of(self.machine).ids().filter(waits));
        let ticket = self.any(&waiting).filter(|_| !self.one_in(3));
        let ticket = ticket.or_else(|| self.recent(&self.known.tickets));
        TicketId(self.number(&[ticket.map_or(77, |id| id.0)]))
    }

    /// In most cases one that is open.
    pub(super) fn session(&self) -> SessionHandle {
        let known = |id| self.known.sessions.iter().find(|handle| handle.id == id).copied();
        let open = self.any(&self.machine.sessions(None, usize::MAX));
        let open = open.map(|open| known(open.id).unwrap_or(record_session(open.id)));
        let handle =
            open.filter(|_| !self.one_in(16)).or_else(|| self.recent(&self.known.sessions));
        let handle = handle.unwrap_or(record_session(SessionId(self.number(&[1]))));
        let secret = SessionSecret::from_random([9; 32]);
        if self.one_in(40) { SessionHandle { secret, ..handle } } else { handle }
    }

    pub(super) fn life(&self) -> Life {
        let sessions = if self.machine.session_count() > 0 { 8 } else { 1 };
        variant!(self, Life {
            Life::Own(_), 8 => Life::Own(self.seconds(&[2, 5, 10, 30, 100]));
            Life::Session(_), sessions => Life::Session(self.session());
        })
    }
}

pub(crate) fn name(text: &str) -> LockName {
    LockName::new(text).expect("valid name")
}
