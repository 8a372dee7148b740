//! Random commands. Each is made from a few small numbers, so that failing examples can be shrunk. They refer
//! to existing leases, tickets and sessions.

use std::time::Duration;

use tenure_core::*;

/// The random numbers from which one command is made.
pub(crate) type Seed = [u8; 12];

/// What later commands can refer to.
#[derive(Default)]
pub(crate) struct Known {
    leases: Vec<Lease>,
    tickets: Vec<TicketId>,
    sessions: Vec<SessionHandle>,
    requests: Vec<Acquire>,
    /// The first lock, the lease and the first deadline of each grant.
    grants: Vec<(LockName, Lease, Time)>,
    leases_made: u64,
    /// Whether to include commands that version 1 of the command set did not have.
    every_version: bool,
}

/// Uses one number after the other.
struct Picker<'a> {
    seed: &'a Seed,
    at: usize,
}

impl Picker<'_> {
    fn below(&mut self, sides: usize) -> usize {
        let byte = self.seed[self.at % self.seed.len()];
        // Numbers are used again with rotated bits, so twelve are enough.
        let turned =
            byte.rotate_left(u32::try_from(self.at / self.seed.len()).expect("few throws"));
        self.at += 1;
        usize::from(turned) % sides
    }

    fn of<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    /// An element, more often one of the latest. `None` if there is none.
    fn one<T: Copy>(&mut self, choices: &[T]) -> Option<T> {
        let place = self.below(256);
        // The latest ones are most likely to exist still.
        choices.len().checked_sub(1).map(|last| choices[last - place.min(255) % choices.len()])
    }
}

pub(crate) const NAMES: [&str; 3] = ["a", "b", "pool"];
pub(crate) const KEYS: [&str; 2] = ["ci", "local"];

impl Known {
    /// Includes commands of every version.
    pub(crate) fn with_every_version() -> Self {
        Known { every_version: true, ..Known::default() }
    }

    /// Remembers the ids in an answer.
    pub(crate) fn record(&mut self, answer: &Answer) {
        match answer {
            Answer::Granted(granted) => {
                self.tickets.push(granted.ticket);
                let first = granted.locks[0].name.clone();
                self.grants.extend(granted.lease.map(|lease| (first, lease, granted.expires_at)));
            }
            Answer::Queued(queued) => self.tickets.push(queued.ticket),
            Answer::Opened(opened) => self.sessions.push(opened.session),
            _ => {}
        }
    }

    pub(crate) fn command(&mut self, seed: &Seed) -> Command {
        let mut pick = Picker { seed, at: 0 };
        match pick.below(32) {
            0..=10 => {
                let acquire = self.acquire(&mut pick);
                self.requests.push(acquire.clone());
                Command::Acquire(Box::new(acquire))
            }
            11 | 12 => self.retry(&mut pick),
            14 if self.every_version => Command::Shorten(Box::new(self.shorten(&mut pick))),
            13 | 14 => Command::Renew(Box::new(self.renew(&mut pick))),
            15..=18 => Command::Release(Box::new(self.release(&mut pick))),
            19 => Command::Cancel(Box::new(self.cancel(&mut pick))),
            20 | 21 => self.detach(&mut pick),
            22 | 23 => Command::Convert(Box::new(self.convert(&mut pick))),
            24 => Command::HandOver(Box::new(self.hand_over(&mut pick))),
            25 => operate(&mut pick),
            26 => Command::Resize(Box::new(Resize {
                caller: caller(&mut pick),
                name: name("pool"),
                permits: pick.of(&[1, 2, 3, 5].map(|n| Permits::new(n).expect("small enough"))),
            })),
            27 | 28 => Command::OpenSession(Box::new(self.open(&mut pick))),
            29 => Command::KeepAlive { session: self.session(&mut pick) },
            30 => Command::EndSession(Box::new(self.end(&mut pick))),
            _ => pick.of(&[Command::NewTerm, Command::Tick]),
        }
    }

    fn table_command(&mut self, pick: &mut Picker<'_>) -> Command {
        let table = TableName::new(pick.of(&["t", "u"])).expect("valid table name");
        let request = RequestId::new(pick.of(&["request-1", "request-2", "short"])).ok();
        let caller = caller(pick);
        match pick.below(8) {
            0 => Command::MakeTable { table },
            1 => Command::DropTable { table },
            2 => {
                let count = pick.of(&[0, 1, limits::IDS_MAX, u64::MAX]);
                Command::TakeIds(Box::new(TakeIds { caller, table, count, request }))
            }
            _ => {
                let key = RowKey::new(pick.of(&["a", "b"])).expect("valid row key");
                let revision = Revision(pick.of(&[0, 1, 2, 5, u64::MAX]));
                let conditions = [Condition::Absent, Condition::Present, Condition::At(revision)];
                let session = (pick.below(2) == 0).then(|| self.session(pick));
                let value = RowValue::new(pick.of(&["1", "2"])).expect("short enough");
                let value = Put::Value { value, topic: None, session };
                Command::WriteRow(Box::new(WriteRow {
                    caller,
                    name: RowName::new(table, key).expect("short enough"),
                    condition: pick.of(&conditions),
                    put: pick.of(&[value, Put::Nothing]),
                    request,
                }))
            }
        }
    }

    /// A command with values that no client would send.
    pub(crate) fn extreme_command(&mut self, seed: &Seed) -> Command {
        let mut pick = Picker { seed, at: 3 };
        let extremes = [Duration::ZERO, Duration::from_micros(1), Duration::MAX, limits::TTL_MAX];
        match pick.below(12) {
            8..=11 => self.table_command(&mut pick),
            0 => Command::RaiseEpoch { epoch: pick.of(&[0, 1, 127, 128, u64::MAX]) },
            1 => Command::PutKey(Box::new(key_record(&mut pick, &extremes))),
            2 => {
                let key = KeyName::new(pick.of(&KEYS)).expect("valid key name");
                Command::RemoveKey { name: key.clone(), by: key }
            }
            3 => Command::Detach(Detach {
                ticket: TicketId(pick.of(&[0, 1, 2, u64::MAX])),
                returning: pick.below(2) == 0,
            }),
            4 => {
                let mut renew = self.renew(&mut pick);
                renew.ttl = Some(pick.of(&extremes));
                Command::Renew(Box::new(renew))
            }
            _ => Command::Acquire(Box::new(self.extreme_acquire(&mut pick, &extremes))),
        }
    }

    fn extreme_acquire(&mut self, pick: &mut Picker<'_>, extremes: &[Duration]) -> Acquire {
        let mut acquire = self.acquire(pick);
        match pick.below(6) {
            0 => acquire.life = Life::Own(pick.of(extremes)),
            1 => acquire.wait = pick.of(extremes),
            2 => acquire.lock_delay = pick.of(extremes),
            3 => acquire.at_least = pick.of(extremes),
            4 => {
                let numbers = 0..pick.of(&[0, 1, 256, 257]);
                let want = |n: u32| Want { name: name(&format!("{n}")), claim: Claim::Shared };
                acquire.wants = numbers.map(want).collect();
            }
            _ => {
                let most = (Permits::new(limits::PERMITS_MAX), Weight::new(limits::PERMITS_MAX));
                let (Some(permits), Some(weight)) = most else {
                    unreachable!("the most are allowed")
                };
                let permits = pick.of(&[permits, Permits::ONE]);
                acquire.wants =
                    vec![Want { name: name("pool"), claim: Claim::Permits { permits, weight } }];
            }
        }
        acquire
    }

    fn new_lease(&mut self) -> Lease {
        self.leases_made += 1;
        let mut seed = [0; 32];
        seed[..8].copy_from_slice(&self.leases_made.to_le_bytes());
        let lease = Lease::from_random(seed);
        self.leases.push(lease);
        lease
    }

    fn lease(&self, pick: &mut Picker<'_>) -> [u8; 32] {
        pick.one(&self.leases).map_or([7; 32], |lease| lease.hash())
    }

    fn session(&self, pick: &mut Picker<'_>) -> SessionHandle {
        let unknown =
            SessionHandle { id: SessionId(999), secret: SessionSecret::from_random([9; 32]) };
        pick.one(&self.sessions).unwrap_or(unknown)
    }

    fn life(&self, pick: &mut Picker<'_>) -> Life {
        match self.sessions.is_empty() || pick.below(2) == 0 {
            true => Life::Own(span(pick, &[2, 5, 10, 100])),
            false => Life::Session(self.session(pick)),
        }
    }

    fn acquire(&mut self, pick: &mut Picker<'_>) -> Acquire {
        let mut acquire = Acquire::exclusive("unused", Duration::from_secs(1));
        acquire.wants = wants(pick);
        acquire.caller = caller(pick);
        acquire.life = self.life(pick);
        acquire.wait = span(pick, &[0, 1, 3, 10, 50]);
        acquire.owner = pick.of(&[None, None, Some("x"), Some("y")]).map(owner);
        acquire.reentrant = pick.below(3) == 0;
        acquire.lock_delay = span(pick, &[0, 0, 0, 2]);
        acquire.at_least = span(pick, &[0, 0, 0, 4]);
        acquire.request = request(pick);
        acquire.lease = LeaseRecord::Plain(self.new_lease());
        if pick.below(8) == 0 {
            let quota = Quota { held_max: Some(2), waiting_max: Some(1), sessions_max: Some(1) };
            acquire.caller.quota = Some(Box::new(quota));
        }
        acquire
    }

    /// A retry of an earlier request. It has a new lease, as real retries do.
    fn retry(&mut self, pick: &mut Picker<'_>) -> Command {
        let places: Vec<usize> = (0..self.requests.len()).collect();
        let Some(place) = pick.one(&places) else { return Command::Tick };
        let mut retry = self.requests[place].clone();
        retry.lease = LeaseRecord::Plain(self.new_lease());
        Command::Acquire(Box::new(retry))
    }

    fn renew(&mut self, pick: &mut Picker<'_>) -> Renew {
        Renew {
            caller: caller(pick),
            name: pick.of(&[None, None, None, Some("a")]).map(name),
            target: self.target(pick),
            ttl: pick.of(&[None, Some(1), Some(20)]).map(Duration::from_secs),
            note: None,
            attributes: Attributes::default(),
        }
    }

    fn shorten(&self, pick: &mut Picker<'_>) -> Shorten {
        let latest = self.grants.iter().rev().nth(pick.of(&[0, 0, 1, 2]));
        let (name, lease, if_expires_at) = match latest {
            Some((name, lease, deadline)) => (name.clone(), lease.hash(), *deadline),
            None => (name("a"), self.lease(pick), Time::ZERO),
        };
        Shorten {
            name,
            lease,
            ttl: span(pick, &[0, 1, 1, 3, 20]),
            if_expires_at,
            attributes: Attributes::default(),
        }
    }

    fn target(&self, pick: &mut Picker<'_>) -> Target {
        match pick.below(6) {
            0 => Target::Session(self.session(pick)),
            _ => Target::Lease(self.lease(pick)),
        }
    }

    fn release(&mut self, pick: &mut Picker<'_>) -> Release {
        Release {
            caller: caller(pick),
            target: self.target(pick),
            name: pick.of(&[None, None, None, Some("a")]).map(name),
            names: pick
                .of(&[vec![], vec![], vec!["a"], vec!["b", "a"]])
                .into_iter()
                .map(name)
                .collect(),
            request: pick.of(&[None, Some("release-1"), Some("release-2")]).map(id),
        }
    }

    fn cancel(&mut self, pick: &mut Picker<'_>) -> Cancel {
        let RequestName::Client(request) = request(pick) else {
            return Cancel { request: id("request-0"), ..self.cancel_of(pick) };
        };
        Cancel { request, ..self.cancel_of(pick) }
    }

    fn cancel_of(&self, pick: &mut Picker<'_>) -> Cancel {
        Cancel {
            caller: caller(pick),
            names: pick
                .of(&[vec!["a"], vec!["b"], vec!["pool"], vec!["b", "a"], vec![]])
                .into_iter()
                .map(name)
                .collect(),
            session: pick.of(&[true, false]).then(|| self.session(pick)),
            request: id("request-0"),
        }
    }

    fn detach(&mut self, pick: &mut Picker<'_>) -> Command {
        let ticket = pick.one(&self.tickets).unwrap_or(TicketId(77));
        if self.every_version && pick.below(3) > 0 {
            let (tickets, within) = (vec![ticket], span(pick, &[0, 2, 2, 10]));
            return Command::Absent { tickets, within, gives_back: pick.below(2) == 0 };
        }
        if pick.below(2) == 0 {
            return Command::AnnounceListeners { tickets: vec![ticket], open: pick.below(2) == 0 };
        }
        Command::Detach(Detach { ticket, returning: pick.below(2) == 0 })
    }

    fn convert(&mut self, pick: &mut Picker<'_>) -> Convert {
        Convert {
            caller: caller(pick),
            name: pick.of(&["a", "b", "a", "pool"].map(name)),
            lease: self.lease(pick),
            to: pick.of(&[Claim::Exclusive, Claim::Exclusive, Claim::Shared]),
            wait: span(pick, &[10, 2, 0]),
        }
    }

    fn hand_over(&mut self, pick: &mut Picker<'_>) -> HandOver {
        HandOver {
            caller: caller(pick),
            name: pick.of(&[None, None, Some("a"), Some("a")]).map(name),
            lease: self.lease(pick),
            life: match pick.below(2) {
                0 => None,
                _ => Some(self.life(pick)),
            },
            request: request(pick),
            new_lease: LeaseRecord::Plain(self.new_lease()),
        }
    }

    fn open(&mut self, pick: &mut Picker<'_>) -> OpenSession {
        self.leases_made += 1;
        let mut seed = [1; 32];
        seed[..8].copy_from_slice(&self.leases_made.to_le_bytes());
        OpenSession {
            caller: caller(pick),
            ttl: span(pick, &[3, 10, 100]),
            note: None,
            request: request(pick),
            secret: SessionSecret::from_random(seed),
        }
    }

    fn end(&mut self, pick: &mut Picker<'_>) -> EndSession {
        let handle = self.session(pick);
        let by = match pick.below(3) {
            0 => EndedBy::Operator {
                reason: Reason::new("gone").expect("valid reason"),
                scope: scope(pick),
            },
            1 => EndedBy::Itself(SessionSecret::from_random([3; 32])),
            _ => EndedBy::Itself(handle.secret),
        };
        EndSession { caller: caller(pick), id: handle.id, by }
    }
}

fn key_record(pick: &mut Picker<'_>, extremes: &[Duration]) -> KeyRecord {
    let name = KeyName::new(pick.of(&KEYS)).expect("valid key name");
    KeyRecord {
        by: name.clone(),
        name,
        sha256: [0; 32],
        old: pick
            .of(&[true, false])
            .then(|| OldSecret { sha256: [1; 32], good_for: pick.of(extremes) }),
        roles: vec![Role::Lock],
        prefixes: vec![],
        ttl_max: None,
        quota: Quota::default(),
        requests_per_second: None,
        expires_in: pick.of(&[true, false]).then(|| pick.of(extremes)),
    }
}

fn operate(pick: &mut Picker<'_>) -> Command {
    let (caller, name) = (caller(pick), pick.of(&NAMES.map(name)));
    let reason = Reason::new("why not").expect("valid reason");
    let token = pick.of(&[None, None, Some(1), Some(2)]).map(Token::new);
    match pick.below(3) {
        0 => {
            let within = Duration::from_secs(5);
            Command::Recall(Box::new(RecallHolders { caller, name, within, reason, token }))
        }
        _ => {
            let scope = scope(pick);
            Command::Break(Box::new(Break { caller, scope, name, reason, token }))
        }
    }
}

/// All names in most cases.
fn scope(pick: &mut Picker<'_>) -> NameScope {
    let prefixes = pick.of(&[vec![], vec![], vec!["a"], vec!["b", "po"]]);
    NameScope::of(
        &prefixes.into_iter().map(|p| Prefix::new(p).expect("is one")).collect::<Vec<_>>(),
    )
}

/// The kinds match in most cases: `a` and `b` are plain locks, `pool` is a semaphore with three permits.
fn wants(pick: &mut Picker<'_>) -> Vec<Want> {
    let names = pick.of(&[
        vec![0],
        vec![0],
        vec![1],
        vec![2],
        vec![2],
        vec![0, 1],
        vec![1, 2],
        vec![1, 0, 2],
    ]);
    let odd = pick.below(24) == 0;
    let mut want = |place: &usize| {
        let is_pool = (*place == 2) != odd;
        let size = pick.of(&[3, 3, 3, 2, 1]);
        let claim = match is_pool {
            true => permits(size, pick.of(&[1, 1, 2])),
            false => pick.of(&[Claim::Exclusive, Claim::Shared]),
        };
        Want { name: name(NAMES[*place]), claim }
    };
    names.iter().map(&mut want).collect()
}

fn permits(size: u32, weight: u32) -> Claim {
    let (Some(permits), Some(weight)) = (Permits::new(size), Weight::new(weight)) else {
        unreachable!("both are small")
    };
    Claim::permits(permits, weight).unwrap_or(Claim::Exclusive)
}

fn request(pick: &mut Picker<'_>) -> RequestName {
    let text = pick.of(&[
        "",
        "seq-0001",
        "request-9",
        "request-0",
        "request-1",
        "seq-0001",
        "seq-0002",
        "seq-0004",
    ]);
    if text.is_empty() { RequestName::Unnamed } else { RequestName::Client(id(text)) }
}

fn span(pick: &mut Picker<'_>, seconds: &[u64]) -> Duration {
    Duration::from_secs(pick.of(seconds))
}

fn caller(pick: &mut Picker<'_>) -> Caller {
    let key = pick.of(&["local", "local", "local", "ci"]);
    Caller::new(KeyName::new(key).expect("valid key name"))
}

pub(crate) fn name(text: &str) -> LockName {
    LockName::new(text).expect("valid name")
}

fn owner(text: &str) -> Owner {
    Owner::new(text).expect("valid owner")
}

fn id(text: &str) -> RequestId {
    RequestId::new(text).expect("valid request id")
}
