//! Random batches of all commands. Most commands refer to grants, tickets, sessions and jobs that exist.
//!
//! Each enum is drawn with [`variant!`], so a variant without a generator does not compile.

/// Draws a variant of an enum from lines of the form `pattern, weight => value;`. The patterns must cover the enum.
macro_rules! variant {
    ($draw:ident, $type:ty { $($pattern:pat, $weight:expr => $value:expr;)+ }) => {{
        const _: fn(&$type) = |value| match value {
            $($pattern => {})+
        };
        let lines: &[(&str, u64, &dyn Fn() -> $type)] = &[$((stringify!($pattern), $weight, &|| {
            let value = $value;
            assert!(matches!(value, $pattern), "{value:?} is no {}", stringify!($pattern));
            value
        }),)+];
        $draw.line(lines)
    }};
}

mod clock;
mod grants;
mod jobs;
mod operators;
mod requests;
mod tables;
mod transactions;
mod values;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use tenure_core::*;

use crate::backend::{Operation, Storage};
pub(crate) use clock::FIRST_DATE;
pub(crate) use values::name;

pub(crate) const NAMES: [&str; 3] = ["a", "b", "pool"];
pub(crate) const KEYS: [&str; 2] = ["ci", "local"];
pub(crate) const TABLES: [&str; 2] = ["t", "u"];

pub(crate) fn receipts() -> [Receipt; 4] {
    let key = KeyName::new(KEYS[0]).expect("valid key name");
    [0, 1, 2, 3].map(|request| Receipt::new(&key, &name("a"), &[request]))
}

/// What the commands of a run are like.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    pub(crate) storage: Storage,
    pub(crate) focus: Focus,
    /// Whether some values are such as no client would send.
    pub(crate) is_hostile: bool,
}

/// The subject of most commands of a run. An even mix seldom gets far into any rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Focus {
    Locks,
    Jobs,
    RedisKeys,
    Everything,
}

impl Focus {
    pub(crate) const ALL: [Focus; 4] =
        [Focus::Locks, Focus::Jobs, Focus::RedisKeys, Focus::Everything];
}

impl Plan {
    pub(crate) fn new(storage: Storage, focus: Focus) -> Self {
        Plan { storage, focus, is_hostile: false }
    }
}

pub(crate) struct Generator {
    plan: Plan,
    known: Known,
    now: Time,
    wall: WallTime,
    /// The patterns of all enums that were drawn.
    pub(crate) variants: RefCell<BTreeSet<&'static str>>,
    /// The patterns that each command of the last batch has.
    pub(crate) drawn: Vec<Vec<&'static str>>,
}

/// What later commands can refer to, oldest first. It may have ended.
#[derive(Default)]
struct Known {
    commands: Vec<Command>,
    requests: Vec<Acquire>,

    leases: Vec<[u8; 32]>,
    tickets: Vec<TicketId>,
    sessions: Vec<SessionHandle>,
    /// From answers, so some are generated.
    request_ids: Vec<RequestId>,
    waits_until: Vec<WallTime>,
    /// The starts that were asked to wait in the queue.
    queued_starts: Vec<(Acquire, job::Wait)>,
}

/// The source of one command, or of the rest of a batch.
struct Draw<'a> {
    random: &'a Cell<u64>,
    generator: &'a Generator,
    plan: Plan,
    known: &'a Known,
    machine: &'a Machine,
    drawn: RefCell<Vec<&'static str>>,
}

impl Generator {
    pub(crate) fn new(plan: Plan) -> Self {
        let (known, variants, drawn) = Default::default();
        Generator { plan, known, now: Time::ZERO, wall: clock::FIRST_DATE, variants, drawn }
    }

    /// The next batch for this machine. Its commands may be of any format.
    pub(crate) fn draw(&mut self, machine: &Machine, seed: u64) -> (Batch, Vec<Operation>) {
        let random = Cell::new(seed);
        (self.now, self.wall) = self.source(machine, &random).clocks();
        let source = self.source(machine, &random);
        let (count, operations) = (source.of(&[1, 1, 1, 2, 2, 4]), source.operations());
        let mut commands = Vec::new();
        self.drawn.clear();
        for _ in 0..count {
            let source = self.source(machine, &random);
            let (command, drawn) = (source.command(), source.drawn.take());
            self.drawn.push(drawn);
            self.known.add(&command);
            commands.push(command);
        }
        (Batch { now: self.now, wall: self.wall, commands }, operations)
    }

    /// Remembers the ids in the result of a batch.
    pub(crate) fn learn(&mut self, applied: &Applied) {
        let known = &mut self.known;
        for (command, answer) in known.commands.iter().rev().zip(applied.answers.iter().rev()) {
            if let (Command::Acquire(start), Answer::Start(answer)) = (command, answer)
                && let Err(job::Skipped { wait: Some(wait), .. }) = answer.result
                && wait.place.is_some()
            {
                known.queued_starts.push(((**start).clone(), wait));
            }
        }
        for answer in &applied.answers {
            match answer {
                Answer::Granted(it) => known.add_ticket(it.ticket, &it.request),
                Answer::Queued(it) => known.add_ticket(it.ticket, &it.request),
                Answer::Opened(it) => known.sessions.push(it.session),
                Answer::Start(it) => match &it.result {
                    Ok((it, _)) => known.add_ticket(it.ticket, &it.request),
                    Err(it) => known.waits_until.extend(it.wait.map(|wait| wait.until)),
                },
                _ => {}
            }
        }
    }

    fn source<'a>(&'a self, machine: &'a Machine, random: &'a Cell<u64>) -> Draw<'a> {
        let (plan, known, drawn) = (self.plan, &self.known, RefCell::default());
        Draw { random, generator: self, plan, known, machine, drawn }
    }
}

impl Known {
    fn add(&mut self, command: &Command) {
        match command {
            Command::Acquire(acquire) => {
                self.leases.push(acquire.lease.hash());
                self.requests.push((**acquire).clone());
            }
            Command::HandOver(hand_over) => self.leases.push(hand_over.new_lease.hash()),
            Command::Amend(amend) => self.leases.push(amend.new_lease),
            Command::Transaction(it) => {
                let values = it.steps.iter().filter_map(|step| step.write.as_ref()?.value());
                self.leases.extend(values.map(|value| value.lease));
            }
            _ => {}
        }
        self.commands.push(command.clone());
    }

    fn add_ticket(&mut self, ticket: TicketId, request: &RequestId) {
        self.tickets.push(ticket);
        self.request_ids.push(request.clone());
    }
}

impl Draw<'_> {
    fn command(&self) -> Command {
        if let Some(acquire) = self.continue_wait() {
            return Command::Acquire(acquire.into());
        }
        self.one_in(8).then(|| self.repetition()).flatten().unwrap_or_else(|| self.new_command())
    }

    fn new_command(&self) -> Command {
        let (locks, jobs) = (self.weight(Focus::Locks), self.weight(Focus::Jobs));
        let jobs = if self.machine.format() >= FormatVersion::JOBS { jobs } else { 1 };
        let (redis, rest) = (self.weight(Focus::RedisKeys), self.weight(Focus::Everything));
        // A database has records of their own for these.
        let is_log = self.plan.storage == Storage::Log;
        let (log, whole) = (u64::from(is_log), u64::from(is_log || self.plan.is_hostile));
        let lacks_session = u64::from(self.machine.session_count() < 2);
        let held = if self.machine.stats().held > 0 { 3 } else { 1 };
        variant!(self, Command {
            Command::Tick, 3 => Command::Tick;
            Command::NewTerm, 4 * whole => Command::NewTerm;
            Command::RaiseEpoch { .. }, 2 * whole => self.raise_epoch();
            Command::RaiseFormat { .. }, 2 * whole => self.raise_format();
            Command::Acquire(_), 200 + 10 * jobs => Command::Acquire(self.acquire().into());
            Command::Renew(_), 10 * held => Command::Renew(self.renew().into());
            Command::Shorten(_), redis * held => Command::Shorten(self.shorten().into());
            Command::Amend(_), 2 * redis * held => Command::Amend(self.amend().into());
            Command::RenewByToken(_), redis * held => Command::RenewByToken(self.renew_by_token().into());
            Command::Transaction(_), 8 * redis * log => Command::Transaction(self.transaction().into());
            Command::Release(_), 20 * held => Command::Release(self.release().into());
            Command::Cancel(_), 20 => Command::Cancel(self.cancel().into());
            Command::Convert(_), locks * held => Command::Convert(self.convert().into());
            Command::HandOver(_), 5 * held => Command::HandOver(self.hand_over().into());
            Command::Detach(_), 2 * locks => Command::Detach(self.detach());
            Command::AnnounceListeners { .. }, locks => self.announce_listeners();
            Command::Absent { .. }, 3 * locks => self.absent();
            Command::Recall(_), 3 * held => Command::Recall(self.recall().into());
            Command::Break(_), 12 => Command::Break(self.break_grants().into());
            Command::EndDelay(_), 4 + jobs => Command::EndDelay(self.end_delay().into());
            Command::Resize(_), 2 * locks => Command::Resize(self.resize().into());
            Command::OpenSession(_), (8 + 80 * lacks_session) * log => self.open_session();
            Command::KeepAlive { .. }, 12 * whole => Command::KeepAlive { session: self.session() };
            Command::EndSession(_), 8 * whole => Command::EndSession(self.end_session().into());
            Command::Job(_), 5 * jobs * (held + 1) => Command::Job(self.job_command().into());
            Command::PutKey(_), 2 * rest * whole => Command::PutKey(self.key_record().into());
            Command::RemoveKey { .. }, rest * whole => self.remove_key();
            Command::WriteRow(_), 10 * rest * whole => Command::WriteRow(self.write_row().into());
            Command::MakeTable { .. }, rest * whole => Command::MakeTable { table: self.table() };
            Command::DropTable { .. }, rest * whole => Command::DropTable { table: self.table() };
            Command::TakeIds(_), 2 * rest * whole => Command::TakeIds(self.take_ids().into());
        })
    }

    /// An earlier command again. An acquire has a new lease, as real retries do, and sometimes the id of an answer.
    fn repetition(&self) -> Option<Command> {
        let mut command = self.recent(&self.known.commands)?;
        match &mut command {
            Command::Acquire(acquire) if !self.one_in(8) => {
                acquire.lease = self.new_lease();
                if let Some(id) = self.recent(&self.known.request_ids).filter(|_| self.one_in(6)) {
                    acquire.request = RequestName::Client(id);
                }
            }
            Command::TakeIds(take) if self.one_in(2) => take.count = 2,
            _ => {}
        }
        Some(command)
    }

    fn operations(&self) -> Vec<Operation> {
        if self.plan.storage == Storage::Log || !self.one_in(3) {
            return vec![];
        }
        let operator = SessionEnd::Broken(self.operator());
        let end = self.of(&[SessionEnd::Expired, SessionEnd::Closed, operator]);
        vec![self.of(&[
            Operation::ReplaceSession(end),
            Operation::ForceDeadline(self.of(&[0, 0, 1, 2])),
            Operation::ExtendGrace(self.ticket()),
            Operation::MarkPresent(self.ticket()),
            Operation::Undo(self.ticket()),
            Operation::Collect(self.ticket()),
        ])]
    }

    /// The factor for the commands of a subject.
    fn weight(&self, subject: Focus) -> u64 {
        match self.plan.focus {
            focus if focus == subject => 10,
            Focus::Everything => 4,
            _ => u64::from(subject != Focus::Everything),
        }
    }

    fn line<T>(&self, lines: &[(&'static str, u64, &dyn Fn() -> T)]) -> T {
        self.generator.variants.borrow_mut().extend(lines.iter().map(|(pattern, ..)| pattern));
        let mut left = self.below(lines.iter().map(|(_, weight, _)| weight).sum());
        for (pattern, weight, make) in lines {
            if left < *weight {
                self.drawn.borrow_mut().push(pattern);
                return make();
            }
            left -= weight;
        }
        unreachable!("the number is below the sum of the weights")
    }
}
