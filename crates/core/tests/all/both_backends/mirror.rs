//! Both backends side by side.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tenure_core::*;
use tenure_database::{Database, Options, Outcome, Scope};
use tenure_runtime::Runtime;
use tenure_store::Memory;

use super::differences::{
    Differences, as_from_database, has_other_reason, has_tie, is_incomplete, session_of,
};
use super::ids::Ids;
use super::lifetimes::{Extended, extended_by, renewal};
use super::runtime::{RepeatableRuntime, STEP, date_at};
use super::{several_locks, summary};

/// A coordinator has periodic work, so a day on the paused clock would take long.
const ADVANCE_MAX: Duration = Duration::from_secs(200);

/// A coordinator ends a session up to this long after its TTL.
const SESSION_JITTER_MAX: Duration = Duration::from_millis(40);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Event {
    Compared,
    Skipped,
    SessionExpired,
    SeveralLocksAfterWait,
    NestedWait,
}

pub(super) struct Mirror {
    pub(super) machine: Machine,
    servers: [Database; 2],
    runtime: Arc<RepeatableRuntime>,
    ids: Ids,
    differences: Differences,
    names: BTreeSet<LockName>,
    /// The database's waiting requests, by the machine's tickets.
    waiters: BTreeMap<TicketId, Outcome>,
    /// The machine's outcomes since the last comparison.
    settled: BTreeMap<TicketId, Settled>,
    extended: BTreeSet<Extended>,
    trace: Vec<String>,
    /// Whether the backends have parted, by a failure or in an allowed way. The rest of the run is skipped.
    is_over: bool,
    /// The first difference, with the commands before it.
    pub(super) failure: Option<String>,
    pub(super) events: Vec<Event>,
}

impl Mirror {
    pub(super) async fn new(case: u64) -> Self {
        let (runtime, store) = (Arc::new(RepeatableRuntime::new(case)), Arc::new(Memory::new()));
        let open = async || {
            let (store, runtime) = (store.clone(), runtime.clone());
            let options =
                Options { store, scope: Scope::All, runtime, observer: None, format_version: None };
            Database::open(options).await.expect("the store answers")
        };
        let mut machine = Machine::new();
        machine.raise_format(FormatVersion::LATEST);
        Mirror {
            machine,
            servers: [open().await, open().await],
            runtime,
            ids: Ids::default(),
            differences: Differences::default(),
            names: BTreeSet::new(),
            waiters: BTreeMap::new(),
            settled: BTreeMap::new(),
            extended: BTreeSet::new(),
            trace: Vec::new(),
            is_over: false,
            failure: None,
            events: Vec::new(),
        }
    }

    /// Returns the machine's answer, or `Done` if the command is skipped.
    pub(super) async fn submit(&mut self, command: Command) -> Answer {
        let command = self.differences.adapt(&self.machine, command);
        let Some(command) = command.filter(|_| !self.is_over) else {
            self.events.push(Event::Skipped);
            return Answer::Done;
        };
        self.events.push(Event::Compared);
        let answer = self.execute(command.clone()).await;
        if let (Command::Acquire(acquire), Answer::Queued(queued)) = (&command, &answer)
            && acquire.wants.len() > 1
        {
            self.unblock(acquire, queued.ticket).await;
        }
        self.advance(Duration::ZERO).await;
        answer
    }

    /// Lets time pass, and compares the outcomes and locks.
    pub(super) async fn advance(&mut self, span: Duration) {
        if self.is_over {
            return;
        }
        self.pass_time(span).await;
        for name in self.names.clone() {
            self.compare_lock(&name).await;
        }
        for (ticket, built_in) in std::mem::take(&mut self.settled) {
            let Some(waiter) = self.waiters.remove(&ticket) else { continue };
            let database = waiter.now_or_never().and_then(Result::ok);
            if !database.as_ref().is_some_and(|it| has_other_reason(&built_in, it)) {
                let database = database.map_or("no outcome".into(), summary::of_outcome);
                self.compare(summary::of_outcome(built_in), database);
            }
        }
    }

    async fn pass_time(&mut self, span: Duration) {
        let until = self.now() + span.clamp(STEP, ADVANCE_MAX);
        self.align_lifetimes().await;
        while self.now() < until {
            let next = self.machine.next_deadline().map_or(until, |due| due.min(until));
            self.runtime.advance_to(next.max(self.now() + STEP)).await;
            self.apply_at(self.now(), Command::Tick);
            self.align_lifetimes().await;
        }
    }

    async fn align_lifetimes(&mut self) {
        while let Some(extended) = self.extended.pop_first() {
            let command = match extended {
                Extended::Lease(lease) => Some(renewal(lease)),
                Extended::Session(id) => {
                    self.ids.handle(id).map(|session| Command::KeepAlive { session })
                }
            };
            let Some(command) = command else { continue };
            self.send(&command).await;
            self.apply_at(self.now(), command);
        }
    }

    async fn compare_lock(&mut self, name: &LockName) {
        let server = self.servers[self.draw_server()].clone();
        let built_in = self.machine.lock(name);
        let database = server.lock(name).await.expect("the store answers");
        self.ids.learn_lock(&built_in, &database);
        self.compare(summary::of_lock(&built_in), summary::of_lock(&database));
        // Only the database lists an upgrade as a wait of its session, and of its outer locks.
        let state = RecordState::of(&self.machine);
        if state.ids().count() > state.tickets().len() {
            return;
        }
        for (one, other) in built_in.holders.iter().zip(&database.holders) {
            let built_in = self.machine.waits_of_holder(name, one.holder.token);
            let database =
                server.waits_of_holder(name, other.holder.token).await.expect("the store answers");
            self.compare(summary::of_waits(&built_in), summary::of_waits(&database));
            if built_in.iter().any(|wait| wait.link == WaitLink::Nested) {
                self.events.push(Event::NestedWait);
            }
        }
    }

    async fn execute(&mut self, command: Command) -> Answer {
        if let Command::Detach(detach) = command {
            return self.disconnect(detach);
        }
        let one_by_one = several_locks::first_obstacle(&self.machine, &command);
        let Reply { answer, outcome } = self.send(&command).await;
        let built_in = self.apply_at(self.now(), command.clone());
        let describe =
            |it: &Answer| summary::of_answer(&as_from_database(&command, it.clone(), &answer));
        let (expected, actual) = (describe(&built_in), summary::of_answer(&answer));
        self.trace.push(format!("  => {expected}"));
        self.ids.learn_answer(&built_in, &answer);
        self.differences.learn(&command, &built_in);
        self.extended.extend(extended_by(&self.machine, &command, &built_in));
        if !is_incomplete(&command, &built_in)
            || one_by_one.is_none_or(|it| describe(&it) != actual)
        {
            self.compare(expected, actual);
        }
        if let Command::Acquire(acquire) = &command {
            self.names.extend(acquire.wants.iter().map(|want| want.name.clone()));
        }
        match (&built_in, &answer, &command) {
            (Answer::Queued(queued), Answer::Queued(_), _) => {
                if let Some(earlier) = outcome.and_then(|it| self.waiters.insert(queued.ticket, it))
                {
                    earlier.leave(true);
                }
            }
            // The database has not reached the lock that refuses the request. It must leave nothing behind.
            (_, Answer::Queued(queued), Command::Acquire(acquire)) => {
                self.send(&several_locks::cancel(acquire, queued)).await;
            }
            _ => {}
        }
        built_in
    }

    /// Sends a command to one of the servers.
    async fn send(&mut self, command: &Command) -> tenure_database::Reply {
        let (server, mut translated) = (self.draw_server(), command.clone());
        self.trace.push(format!("{:?} at server {server}: {command:?}", self.runtime.elapsed()));
        self.ids.translate(&mut translated);
        self.translate_deadline(&mut translated);
        let reply = self.servers[server].submit(translated).await.expect("the store answers");
        self.runtime.settle().await;
        reply
    }

    /// Ends the grants that a request for several locks waits for. The locks differ until it has an outcome.
    async fn unblock(&mut self, acquire: &Acquire, ticket: TicketId) {
        while !self.is_over {
            self.extended
                .extend(session_of(acquire.life).map(|session| Extended::Session(session.id)));
            self.pass_time(Duration::ZERO).await;
            if self.machine.is_granted(ticket) != Some(false) {
                break;
            }
            for Want { name, .. } in &acquire.wants {
                // The database has taken this lock before another holder has left a delay on it.
                let (built_in, database) =
                    (self.machine.lock(name), self.servers[0].lock(name).await);
                self.is_over |= !built_in.opens_in.is_zero()
                    && database.is_ok_and(|it| it.holders.len() > built_in.holders.len());
            }
            match several_locks::release_of_blocker(&self.machine, acquire, self.runtime.random()) {
                Some(release) => drop(self.execute(release).await),
                // Only a delay or an absent waiter is left.
                None => self.pass_time(Duration::from_secs(1)).await,
            }
        }
        if self.machine.is_granted(ticket) == Some(true) {
            self.events.push(Event::SeveralLocksAfterWait);
        }
    }

    fn draw_server(&self) -> usize {
        self.runtime.random() as usize % self.servers.len()
    }

    /// A client of a database disconnects by dropping its outcome.
    fn disconnect(&mut self, detach: Detach) -> Answer {
        let Some(mut waiter) = self.waiters.remove(&detach.ticket) else { return Answer::Done };
        waiter.returning(detach.returning);
        self.trace.push(format!("{:?} {detach:?}", self.runtime.elapsed()));
        self.apply_at(self.now(), Command::Detach(detach))
    }

    /// Each record has its own time.
    fn translate_deadline(&self, command: &mut Command) {
        let (name, deadline) = match command {
            // With its jitter, the timer of a session then ends in the same step as in the machine.
            Command::OpenSession(it) if it.ttl > limits::TTL_MIN => {
                return it.ttl -= SESSION_JITTER_MAX;
            }
            Command::Shorten(it) => (&it.name, &mut it.if_expires_at),
            Command::Amend(it) => match &mut it.ttl {
                NewTtl::Exactly { if_expires_at, .. } => (&it.name, if_expires_at),
                _ => return,
            },
            _ => return,
        };
        if let Occupancy::Held(built_in) = self.machine.occupancy(name)
            && let Occupancy::Held(database) = self.servers[0].observed_occupancy(name)
            && *deadline == built_in.expires_at
        {
            *deadline = database.expires_at;
        }
    }

    fn apply_at(&mut self, now: Time, command: Command) -> Answer {
        let before = RecordState::of(&self.machine);
        let mut applied =
            self.machine.apply(&Batch { now, wall: date_at(now), commands: vec![command] });
        self.is_over |= has_tie(&before, now, &applied);
        for change in applied.changes {
            match change {
                Change::Lock(LockChange {
                    action: Action::Granted | Action::Converted,
                    session,
                    ..
                }) => {
                    self.extended.extend(session.map(Extended::Session));
                }
                Change::SessionEnded { reason: SessionEnd::Expired, .. } => {
                    self.events.push(Event::SessionExpired);
                }
                _ => {}
            }
        }
        for (ticket, settled) in &applied.settled {
            if let Settled::Granted(granted) = settled
                && self.waiters.contains_key(ticket)
            {
                self.extended.extend(granted.lease.map(|lease| Extended::Lease(lease.hash())));
            }
        }
        self.settled.extend(applied.settled);
        applied.answers.remove(0)
    }

    fn compare(&mut self, built_in: String, database: String) {
        if built_in != database && !self.is_over {
            self.is_over = true;
            let (trace, at) = (self.trace.join("\n"), self.runtime.elapsed());
            self.failure =
                Some(format!("{trace}\nat {at:?}\nbuilt-in: {built_in}\ndatabase: {database}"));
        }
    }

    fn now(&self) -> Time {
        Time::ZERO + self.runtime.elapsed()
    }
}
