//! Both backends side by side.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tenure_core::*;
use tenure_database::{Database, Options, Outcome, Scope};
use tenure_runtime::Runtime;
use tenure_store::Memory;

use super::differences::{Differences, as_from_database, is_incomplete, renewal_after};
use super::ids::Ids;
use super::runtime::RepeatableRuntime;
use super::summary;

/// Timers have whole milliseconds. So commands and comparisons keep this distance from deadlines, and from each other.
const MARGIN: Duration = Duration::from_millis(7);
/// A coordinator has periodic work, so a day on the paused clock would take long.
const ADVANCE_MAX: Duration = Duration::from_secs(200);

pub(super) struct Mirror {
    pub(super) machine: Machine,
    database: Database,
    runtime: Arc<RepeatableRuntime>,
    ids: Ids,
    differences: Differences,
    names: BTreeSet<LockName>,
    /// The database's waiting requests, by the machine's tickets.
    waiters: BTreeMap<TicketId, Outcome>,
    /// The machine's outcomes since the last comparison.
    settled: BTreeMap<TicketId, Settled>,
    trace: Vec<String>,
    /// The first difference, with the commands before it.
    pub(super) failure: Option<String>,
    pub(super) compared: usize,
    pub(super) skipped: usize,
}

impl Mirror {
    pub(super) async fn new() -> Self {
        let runtime = Arc::new(RepeatableRuntime::new());
        let database = Database::open(Options {
            store: Arc::new(Memory::new()),
            scope: Scope::All,
            runtime: runtime.clone(),
            observer: None,
            format_version: None,
        });
        let mut machine = Machine::new();
        machine.raise_format(FormatVersion::LATEST);
        Mirror {
            machine,
            database: database.await.expect("the store is empty"),
            runtime,
            ids: Ids::default(),
            differences: Differences::default(),
            names: BTreeSet::new(),
            waiters: BTreeMap::new(),
            settled: BTreeMap::new(),
            trace: Vec::new(),
            failure: None,
            compared: 0,
            skipped: 0,
        }
    }

    /// Returns the machine's answer, or `Done` if the command is skipped.
    pub(super) async fn submit(&mut self, command: Command) -> Answer {
        let command = self.differences.adapt(&self.machine, command);
        let Some(command) = command.filter(|_| self.failure.is_none()) else {
            self.skipped += 1;
            return Answer::Done;
        };
        self.compared += 1;
        let answer = match command {
            Command::Detach(detach) => self.disconnect(detach),
            command => self.execute(command).await,
        };
        if let Some(renewal) = renewal_after(&answer) {
            self.execute(renewal).await;
        }
        self.advance(Duration::ZERO).await;
        answer
    }

    /// Lets time pass, and compares the outcomes and locks.
    pub(super) async fn advance(&mut self, span: Duration) {
        if self.failure.is_some() {
            return;
        }
        let mut until = self.now() + span.min(ADVANCE_MAX) + MARGIN;
        while let Some(due) = self.machine.next_deadline().filter(|due| *due < until + MARGIN) {
            self.apply_at(due, Command::Tick);
            until = until.max(due + MARGIN);
        }
        self.runtime.sleep(until.since(self.now())).await;
        self.apply_at(self.now(), Command::Tick);
        for name in self.names.clone() {
            let built_in = self.machine.lock(&name);
            let database = self.database.lock(&name).await.expect("the store answers");
            self.ids.learn_lock(&built_in, &database);
            self.compare(summary::of_lock(&built_in), summary::of_lock(&database));
        }
        for (ticket, built_in) in std::mem::take(&mut self.settled) {
            let Some(waiter) = self.waiters.remove(&ticket) else { continue };
            let database = waiter.now_or_never().and_then(Result::ok).map(summary::of_outcome);
            self.compare(summary::of_outcome(built_in), database.unwrap_or("no outcome".into()));
        }
    }

    async fn execute(&mut self, command: Command) -> Answer {
        let mut translated = command.clone();
        self.ids.translate(&mut translated);
        self.translate_deadline(&mut translated);
        let Reply { answer, outcome } =
            self.database.submit(translated.clone()).await.expect("the store answers");
        let built_in = self.apply_at(self.now(), command.clone());
        let expected = summary::of_answer(&as_from_database(&command, built_in.clone(), &answer));
        self.trace.push(format!("{:?} {command:?} => {expected}", self.runtime.elapsed()));
        self.ids.learn_answer(&built_in, &answer);
        self.differences.learn(&command, &built_in);
        if let Command::Acquire(acquire) = translated {
            self.names.extend(acquire.wants.iter().map(|want| want.name.clone()));
            if is_incomplete(&command, &built_in) && is_incomplete(&command, &answer) {
                self.give_up(*acquire, built_in, answer).await;
                return Answer::Done;
            }
        }
        self.compare(expected, summary::of_answer(&answer));
        if let (Answer::Queued(queued), Some(outcome)) = (&built_in, outcome) {
            self.waiters.insert(queued.ticket, outcome);
        }
        built_in
    }

    async fn give_up(&mut self, translated: Acquire, built_in: Answer, database: Answer) {
        if let Answer::Queued(Queued { ticket, .. }) = built_in {
            self.apply_at(self.now(), Command::Detach(Detach { ticket, returning: false }));
        }
        if let Answer::Queued(Queued { request, .. }) = database {
            let Acquire { caller, wants, life, .. } = translated;
            let session = if let Life::Session(handle) = life { Some(handle) } else { None };
            let names = wants.into_iter().map(|want| want.name).collect();
            let cancel = Command::Cancel(Cancel { caller, names, session, request }.into());
            self.database.submit(cancel).await.expect("the store answers");
        }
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
            Command::Shorten(it) => (&it.name, &mut it.if_expires_at),
            Command::Amend(it) => match &mut it.ttl {
                NewTtl::Exactly { if_expires_at, .. } => (&it.name, if_expires_at),
                _ => return,
            },
            _ => return,
        };
        if let Occupancy::Held(built_in) = self.machine.occupancy(name)
            && let Occupancy::Held(database) = self.database.observed_occupancy(name)
            && *deadline == built_in.expires_at
        {
            *deadline = database.expires_at;
        }
    }

    fn apply_at(&mut self, now: Time, command: Command) -> Answer {
        let wall = crate::commands::FIRST_DATE.after(now.since(Time::ZERO));
        let mut applied = self.machine.apply(&Batch { now, wall, commands: vec![command] });
        self.settled.extend(applied.settled);
        applied.answers.remove(0)
    }

    fn compare(&mut self, built_in: String, database: String) {
        if built_in != database && self.failure.is_none() {
            let (trace, at) = (self.trace.join("\n"), self.runtime.elapsed());
            self.failure =
                Some(format!("{trace}\nat {at:?}\nbuilt-in: {built_in}\ndatabase: {database}"));
        }
    }

    fn now(&self) -> Time {
        Time::ZERO + self.runtime.elapsed()
    }
}
