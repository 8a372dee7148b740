//! Random sequences of commands. The machine, a restarted machine and the naive model give the same answers,
//! and the guarantees hold after every batch.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use proptest::prelude::*;
use proptest::strategy::ValueTree;
use proptest::test_runner::TestRunner;
use tenure_core::*;

use crate::commands::{KEYS, Known, NAMES, Seed, name};
use crate::naive::{Naive, answer_text, outcome_text};

/// The machine, its restarted twin and the model, with what has happened so far.
#[derive(Default)]
struct Run {
    machine: Machine,
    /// A machine that is restored from a snapshot again and again.
    twin: Machine,
    naive: Naive,
    known: Known,
    now: Time,
    /// The executed commands, to be printed if the test fails.
    log: Vec<String>,
    tokens: BTreeMap<LockName, Token>,
    last_token: Token,
    revision: Revision,
    /// Tickets without an outcome yet.
    waiting: Vec<TicketId>,
    answers: BTreeSet<String>,
}

proptest! {
    #![proptest_config(config(400))]

    #[test]
    fn machine_gives_the_answers_of_the_naive_model(steps in steps()) {
        Run::new().run_all(&steps.0)?;
    }
}

proptest! {
    #![proptest_config(config(60))]

    #[test]
    fn no_command_makes_the_machine_panic(steps in steps()) {
        run_extreme_commands(&steps.0)?;
    }
}

/// Checks that the random commands cover every kind of answer. Otherwise the comparison with the model would
/// prove little.
#[test]
fn random_commands_reach_every_answer() {
    let mut runner = TestRunner::deterministic();
    let mut reached = BTreeSet::new();
    for _ in 0..500 {
        let steps = steps().new_tree(&mut runner).expect("numbers can be drawn").current();
        let mut run = Run::new();
        run.run_all(&steps.0).expect("the model agrees");
        reached.extend(run.answers);
    }
    let expected = [
        "granted",
        "queued",
        "renewed",
        "released true",
        "released false",
        "cancelled true",
        "depth 2",
        "opened",
        "kept alive",
        "lost [\"",
        "session ended 1",
        "recalled 1",
        "broken 1",
        "next true",
        "granted 1",
        "refused: held",
        "refused: timed out",
        "refused: deadlock",
        "refused: already held",
        "refused: capacity mismatch",
        "refused: out of reach",
        "request finished TimedOut",
        "request finished Cancelled",
        "request finished Expired",
        "request finished Over",
        "request finished HandedOver",
        "request finished Broken",
        "request id reused",
        "lost Expired",
        "lost HandedOver",
        "lost SessionEnded",
        "lost Broken",
        "session ended Closed",
        "session ended Expired",
        "limit held",
        "limit waiting",
        "not found session",
        "invalid mode",
        "invalid permits",
    ];
    let missing: Vec<_> = expected
        .iter()
        .filter(|part| !reached.iter().any(|answer| answer.contains(**part)))
        .collect();
    assert!(missing.is_empty(), "no answer contains {missing:?}");
}

/// `PROPTEST_CASES` sets a larger number of cases. Turn each failure into a script.
fn config(cases: u32) -> ProptestConfig {
    let requests = std::env::var("PROPTEST_CASES").ok().and_then(|cases| cases.parse().ok());
    let cases = requests.unwrap_or(cases);
    ProptestConfig { cases, failure_persistence: None, ..ProptestConfig::default() }
}

fn steps() -> impl Strategy<Value = Steps> {
    proptest::collection::vec(any::<(u8, Seed)>(), 1..80).prop_map(Steps)
}

/// Times and commands. A failure prints the commands and not the numbers from which they were made.
struct Steps(Vec<(u8, Seed)>);

impl fmt::Debug for Steps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} commands, listed above", self.0.len())
    }
}

impl Run {
    fn new() -> Self {
        Run { known: Known::with_every_version(), ..Run::default() }
    }

    fn run_all(&mut self, steps: &[(u8, Seed)]) -> Result<(), TestCaseError> {
        let mut commands = Vec::new();
        for (when, seed) in steps {
            commands.push(self.known.command(seed));
            // One in four commands is in the same batch as the next one.
            if when % 4 != 0 {
                self.now = self.later(when / 4);
                self.step(Batch::at(self.now, std::mem::take(&mut commands)))?;
            }
        }
        self.step(Batch::at(self.now, commands))
    }

    /// The time of the next batch: in most cases the same, or near the next deadline.
    fn later(&self, choice: u8) -> Time {
        let due = self.machine.next_deadline().unwrap_or(self.now).max(self.now);
        match choice % 16 {
            0..=7 => self.now,
            8 => self.now + Duration::from_millis(500),
            9 => self.now + Duration::from_secs(2),
            10 => Time::from_micros(due.as_micros().saturating_sub(1)).max(self.now),
            11..=13 => due,
            14 => due + Duration::from_secs(7),
            _ => self.now + Duration::from_secs(if choice > 60 { 3_600 } else { 30 }),
        }
    }

    fn step(&mut self, batch: Batch) -> Result<(), TestCaseError> {
        self.log.push(format!("at {} {:?}", batch.now.as_micros(), batch.commands));
        let applied = self.machine.apply(&batch);
        let twin = self.twin.apply(&batch);
        let (answers, settled) = self.naive.apply(&batch);
        for answer in &applied.answers {
            self.known.record(answer);
        }
        let machine_answers: Vec<String> = applied.answers.iter().map(answer_text).collect();
        let machine_outcomes: Vec<(TicketId, String)> =
            applied.settled.iter().map(|(id, settled)| (*id, outcome_text(settled))).collect();
        prop_assert_eq!(&machine_answers, &answers, "machine, model after {}", self.read_log());
        prop_assert_eq!(&machine_outcomes, &settled, "machine, model after {}", self.read_log());
        prop_assert_eq!(&applied.answers, &twin.answers, "restart after {}", self.read_log());
        prop_assert_eq!(&applied.settled, &twin.settled, "restart after {}", self.read_log());
        prop_assert_eq!(&applied.changes, &twin.changes, "restart after {}", self.read_log());
        self.compare_summaries()?;
        self.answers
            .extend(answers.into_iter().chain(settled.into_iter().map(|(_, answer)| answer)));
        self.check_outcomes(&applied)?;
        self.check_feed(&applied)?;
        self.restart_twin()
    }

    fn read_log(&self) -> String {
        self.log.join("\n")
    }

    fn compare_summaries(&self) -> Result<(), TestCaseError> {
        for lock in NAMES.map(|lock| self.machine.lock(&name(lock))) {
            prop_assert_eq!(summary(&lock), self.naive.summary(&lock.name), "{}", self.read_log());
            prop_assert!(fits(&lock), "{:?} after {}", lock, self.read_log());
        }
        prop_assert!(
            self.naive.has_no_grantable_waiter(),
            "a waiter could be granted after {}",
            self.read_log()
        );
        prop_assert_eq!(
            self.machine.next_deadline(),
            self.naive.next_deadline(),
            "{}",
            self.read_log()
        );
        prop_assert_eq!(self.machine.now(), self.now, "the machine has the time of the last batch");
        for key in KEYS.map(|key| KeyName::new(key).expect("valid key name")) {
            prop_assert_eq!(
                self.machine.usage(&key),
                self.naive.usage(&key),
                "{}",
                self.read_log()
            );
        }
        Ok(())
    }

    /// Every queued request gets exactly one outcome.
    fn check_outcomes(&mut self, applied: &Applied) -> Result<(), TestCaseError> {
        for answer in &applied.answers {
            if let Answer::Queued(queued) = answer
                && !self.waiting.contains(&queued.ticket)
            {
                self.waiting.push(queued.ticket);
            }
        }
        for (ticket, _) in &applied.settled {
            let place = self.waiting.iter().position(|waiting| waiting == ticket);
            prop_assert!(
                place.is_some(),
                "{:?} has two outcomes after {}",
                ticket,
                self.read_log()
            );
            self.waiting.remove(place.expect("it was just found"));
        }
        let waiters = self.machine.stats().waiters;
        prop_assert_eq!(
            self.waiting.len(),
            waiters,
            "outcomes are missing after {}",
            self.read_log()
        );
        Ok(())
    }

    /// Revisions have no gaps, and every new token is higher than all before.
    fn check_feed(&mut self, applied: &Applied) -> Result<(), TestCaseError> {
        for change in &applied.changes {
            self.revision.0 += 1;
            prop_assert_eq!(change.revision(), self.revision, "a gap after {}", self.read_log());
            let Change::Lock(change) = change else { continue };
            let Some(token) = change.token else { continue };
            let is_new = self.tokens.get(&change.name).is_none_or(|latest| token > *latest);
            match change.action {
                Action::Granted => {
                    prop_assert!(
                        is_new && token > self.last_token,
                        "{:?} after {}",
                        change,
                        self.read_log()
                    );
                }
                Action::Converted => {
                    let latest = self.tokens.get(&change.name);
                    prop_assert!(latest.is_none_or(|latest| token >= *latest), "{change:?}");
                }
                _ => continue,
            }
            self.last_token = self.last_token.max(token);
            let latest = self.tokens.entry(change.name.clone()).or_default();
            *latest = token.max(*latest);
        }
        Ok(())
    }

    /// A restored machine has the same snapshot, and gives the same answers later.
    fn restart_twin(&mut self) -> Result<(), TestCaseError> {
        let bytes = self.machine.snapshot();
        prop_assert_eq!(&self.twin.snapshot(), &bytes, "after {}", self.read_log());
        if self.log.len().is_multiple_of(3) {
            self.twin = Machine::restore(&bytes).expect("a machine reads its own snapshot");
            prop_assert_eq!(&self.twin.snapshot(), &bytes, "after {}", self.read_log());
        }
        Ok(())
    }
}

fn summary(lock: &LockView) -> String {
    let holders: Vec<String> = lock
        .holders
        .iter()
        .map(|HolderView { holder, .. }| {
            format!("{} {:?} {}", holder.token, holder.claim, holder.expires_in.as_micros())
        })
        .collect();
    let queue: Vec<String> = lock
        .queue
        .iter()
        .map(|waiter| format!("{:?} {}", waiter.claim, waiter.waited.as_micros()))
        .collect();
    format!(
        "{}: holders {holders:?} queue {queue:?} opens {}",
        lock.name,
        lock.opens_in.as_micros()
    )
}

/// R1: there is no other holder beside an exclusive one, and the permits in use never exceed the total.
fn fits(lock: &LockView) -> bool {
    let claims: Vec<Claim> = lock.holders.iter().map(|view| view.holder.claim).collect();
    let exclusive = claims.contains(&Claim::Exclusive);
    let weights = claims.iter().map(|claim| match claim {
        Claim::Permits { weight, .. } => weight.get(),
        Claim::Exclusive | Claim::Shared => 0,
    });
    (!exclusive || claims.len() == 1) && weights.map(u64::from).sum::<u64>() <= 1 << 31
}

/// Commands with extreme values, at times that jump. The machine must not panic, and its snapshot must stay
/// readable.
fn run_extreme_commands(steps: &[(u8, Seed)]) -> Result<(), TestCaseError> {
    let (mut machine, mut known) = (Machine::new(), Known::with_every_version());
    for (when, seed) in steps {
        let commands = vec![known.command(seed), known.extreme_command(seed)];
        let now = match when % 16 {
            0 => Time::MAX,
            1 => Time::ZERO,
            2 => Time::from_micros(u64::MAX - 1),
            _ => machine.next_deadline().unwrap_or(Time::ZERO),
        };
        let applied = machine.apply(&Batch::at(now, commands));
        applied.answers.iter().for_each(|answer| known.record(answer));
        let bytes = machine.snapshot();
        let restored = Machine::restore(&bytes).expect("a machine reads its own snapshot");
        prop_assert_eq!(restored.snapshot(), bytes);
        read_everything(&machine);
        check_indexes(&machine);
        prop_assert_eq!(restored.stats(), machine.stats());
        machine = restored;
    }
    Ok(())
}

/// Compares lists and counts, which come from indexes, with the locks themselves.
fn check_indexes(machine: &Machine) {
    let whole = Page::by_name("", "", usize::MAX);
    let all = machine.locks(&whole);
    let age = |lock: &LockView| lock.holders.first().map(|first| first.holder.held_for);
    let holders = all.iter().flat_map(|lock| &lock.holders);
    let stats = machine.stats();
    assert_eq!(stats.grants, holders.clone().count());
    assert_eq!(stats.oldest_hold, holders.map(|one| one.holder.held_for).max().unwrap_or_default());
    assert_eq!(stats.waited, all.iter().filter(|lock| lock.queue_length > 0).count());
    for session in machine.sessions(None, usize::MAX) {
        assert_eq!(
            (session.grant_count, session.wait_count),
            (session.grants.len(), session.waits.len())
        );
    }
    let prefix = all.last().map_or("", |last| last.name.as_str());
    for sort in [Sort::Name, Sort::Waiters, Sort::HeldFor] {
        for page in [
            Page { sort, ..whole },
            Page { sort, limit: 1, ..whole },
            Page { sort, limit: 2, held: true, ..whole },
            Page { sort, limit: 2, waited: true, ..whole },
            Page { sort, prefix, ..whole },
        ] {
            let mut expected = all.clone();
            expected.retain(|lock| {
                lock.name.as_str().starts_with(page.prefix)
                    && (!page.held || !lock.holders.is_empty())
                    && (!page.waited || lock.queue_length > 0)
            });
            match sort {
                Sort::Name => {}
                Sort::Waiters => expected.sort_by_key(|lock| Reverse(lock.queue_length)),
                Sort::HeldFor => expected.sort_by_key(|lock| Reverse(age(lock))),
            }
            expected.truncate(page.limit);
            assert_eq!(machine.locks(&page), expected, "{page:?}");
        }
    }
}

fn read_everything(machine: &Machine) {
    for sort in [Sort::Name, Sort::Waiters, Sort::HeldFor] {
        let page = Page { sort, ..Page::by_name("", "", usize::MAX) };
        for summary in machine.locks(&page) {
            let lock = machine.lock(&summary.name);
            assert!(fits(&lock), "{lock:?}");
            for HolderView { holder, .. } in &lock.holders {
                assert!(machine.check(&lock.name, holder.token).0, "a holder's token is current");
                machine.waits_of_holder(&lock.name, holder.token);
            }
        }
    }
    machine.sessions(None, usize::MAX);
    machine.stats();
    machine.grants();
    machine.keys();
}
