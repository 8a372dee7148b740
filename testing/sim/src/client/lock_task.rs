//! The task of a client that uses locks.

use std::ops::RangeInclusive;
use std::time::Duration;

use tenure::SESSION_TTL_DEFAULT;
use tenure_core::{Claim, LockName, Permits, Want, Weight};

use crate::rng::Rng;

/// The plain locks of a run.
pub(crate) const LOCKS: [&str; 3] = ["a", "b", "c"];
/// The semaphore of a run, and its permits.
pub(crate) const POOL: (&str, u32) = ("pool", 3);

/// The limits within which the tasks of a run are drawn.
#[derive(Clone, Debug)]
pub struct TaskLimits {
    /// The TTLs of sessions and grants.
    pub ttls: RangeInclusive<Duration>,
    /// The longest time that a client holds a lock.
    pub holds_for: Duration,
    /// Whether a task may request several locks at once.
    pub many: bool,
    /// Whether the library reports a loss its default grace early. That would hide a validity that is too long.
    pub has_grace: bool,
    /// Whether tasks have [companions](Companion).
    pub has_companions: bool,
    /// If set, the holder of a raw lease ignores a renewal that succeeds when less than this is left of its validity.
    pub renewal_margin: Option<Duration>,
}

impl TaskLimits {
    /// TTLs that many faults outlast.
    pub fn short(many: bool) -> Self {
        let seconds = Duration::from_secs;
        let ttls = seconds(1)..=seconds(6);
        TaskLimits {
            ttls,
            holds_for: seconds(5),
            many,
            has_grace: false,
            has_companions: true,
            renewal_margin: None,
        }
    }

    /// The default TTL of the library, and tasks that outlast it.
    pub fn long(many: bool) -> Self {
        let ttl = SESSION_TTL_DEFAULT;
        TaskLimits {
            ttls: ttl..=ttl,
            holds_for: ttl * 2,
            has_companions: false,
            ..Self::short(many)
        }
    }

    /// One TTL, and tasks that would not end a disagreement with the storage in time by themselves.
    pub fn outlasting_two_ttls(many: bool) -> Self {
        let ttl = Duration::from_secs(3);
        TaskLimits { ttls: ttl..=ttl, holds_for: ttl * 5, ..Self::short(many) }
    }

    /// Returns a random TTL.
    pub fn ttl(&self, rng: &mut Rng) -> Duration {
        rng.span(*self.ttls.start(), *self.ttls.end())
    }
}

/// One acquire, and what follows.
#[derive(Clone, Debug)]
pub struct LockTask {
    /// Its name, which is unique in the run.
    pub name: String,
    /// The locks that it requests.
    pub wants: Vec<Want>,
    /// What keeps the grant alive.
    pub life: GrantLifetime,
    /// The TTL of the grant whenever it is not in a session.
    pub ttl: Duration,
    /// How long it waits in the queue at most.
    pub wait: Duration,
    /// When the client drops the future of the acquire, if it is still pending.
    pub gives_up_after: Option<Duration>,
    /// How long the client holds the locks.
    pub holds_for: Duration,
    /// Whether the client upgrades a shared lock, or downgrades an exclusive one, while it holds it.
    pub converts: bool,
    /// See [`tenure_core::Acquire::lock_delay`].
    pub lock_delay: Duration,
    /// How the client ends the grant.
    pub ending: Ending,
    /// What else happens meanwhile.
    pub companion: Option<Companion>,
}

/// What runs beside a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Companion {
    /// Another caller in the same session makes many short requests, most of them for the task's locks.
    Caller,
    /// Another program has the task's lease, and converts its lock.
    Script,
}

/// What keeps a grant alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrantLifetime {
    /// The client's session.
    Session,
    /// The library renews its own TTL.
    Renewed,
    /// Nothing: it is a lease of [`tenure::raw::Raw`]. The client repeats its request after a crash.
    Raw,
}

/// How a client ends a grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It releases it.
    Release,
    /// It lets it expire.
    Forget,
    /// Another process takes it over, and releases it. A raw lease is shortened and renewed instead.
    HandOver,
    /// It drops the grant, or cancels the request of a raw lease.
    GiveUp,
}

impl LockTask {
    /// Returns a random task.
    pub fn draw(rng: &mut Rng, name: String, limits: &TaskLimits) -> Self {
        let millis = Duration::from_millis;
        let life = match rng.below(10) {
            0..=3 => GrantLifetime::Session,
            4..=6 => GrantLifetime::Renewed,
            _ => GrantLifetime::Raw,
        };
        let ending = match rng.below(10) {
            0 => Ending::Forget,
            1 => Ending::HandOver,
            2 => Ending::GiveUp,
            _ => Ending::Release,
        };
        let wants = wants(rng, limits.many);
        let converts = match wants.as_slice() {
            [Want { claim: Claim::Shared, .. }] => rng.chance(500),
            [Want { claim: Claim::Exclusive, .. }] => rng.chance(100),
            _ => false,
        };
        let companion = match (life, wants.as_slice()) {
            _ if !limits.has_companions => None,
            (GrantLifetime::Session, _) if rng.chance(150) => Some(Companion::Caller),
            (GrantLifetime::Raw, _) | (_, [Want { claim: Claim::Permits { .. }, .. }]) => None,
            _ => (!converts && rng.chance(200)).then_some(Companion::Script),
        };
        LockTask {
            name,
            wants,
            life,
            ttl: limits.ttl(rng),
            wait: *rng.pick(&[Duration::ZERO, millis(3_000), millis(10_000), millis(30_000)]),
            gives_up_after: rng.chance(200).then(|| {
                // Either the request is still on its way, or it waits.
                let longest = *rng.pick(&[millis(50), millis(5_000)]);
                rng.span(Duration::ZERO, longest)
            }),
            holds_for: rng.span(Duration::ZERO, limits.holds_for),
            converts,
            lock_delay: if rng.chance(100) { millis(1_500) } else { Duration::ZERO },
            ending,
            companion,
        }
    }

    /// Returns a random task of its [`Companion::Caller`].
    pub fn draw_for_caller(&self, rng: &mut Rng, round: u32, limits: &TaskLimits) -> Self {
        let millis = Duration::from_millis;
        LockTask {
            name: format!("{}-{round}", self.name),
            wants: if rng.chance(600) { self.wants.clone() } else { wants(rng, limits.many) },
            wait: if rng.chance(800) { Duration::ZERO } else { millis(500) },
            gives_up_after: None,
            holds_for: rng.span(Duration::ZERO, millis(100)),
            converts: false,
            lock_delay: Duration::ZERO,
            ending: Ending::Release,
            companion: None,
            ..self.clone()
        }
    }
}

fn wants(rng: &mut Rng, many: bool) -> Vec<Want> {
    if rng.chance(250) {
        let permits = Permits::new(POOL.1).expect("a few");
        let weight = u32::try_from(rng.between(1, 3)).expect("a few");
        let weight = Weight::new(weight).expect("at least one");
        return vec![Want { name: lock(POOL.0), claim: Claim::Permits { permits, weight } }];
    }
    let claim = if rng.chance(300) { Claim::Shared } else { Claim::Exclusive };
    // Most clients want the same lock, so that there is a queue.
    let first = if rng.chance(600) { LOCKS[0] } else { *rng.pick(&LOCKS) };
    let mut wants = vec![Want { name: lock(first), claim }];
    if many && rng.chance(100) {
        let more = LOCKS.iter().filter(|name| **name != first);
        wants.extend(more.map(|name| Want { name: lock(name), claim: Claim::Exclusive }));
    }
    wants
}

/// A lock's name.
pub(crate) fn lock(name: &str) -> LockName {
    LockName::new(name).expect("is a lock name")
}
