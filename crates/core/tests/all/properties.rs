//! Random sequences of commands. The machine, a restarted machine and the naive model give the same answers, changes and
//! views, and the guarantees hold after every batch.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use tenure_core::*;

use crate::backend::{Storage, within};
use crate::commands::{Focus, Generator, NAMES, Plan, name};
use crate::hostile::fits;
use crate::naive::{Naive, Views, answer_text, outcome_text};
use crate::search::{Failure, cases, search};

const CASES: u64 = 400;
const FAILED_BEFORE: &[u64] = &[125, 141, 456];

/// The machine, its restarted twin and the model, with what has happened so far.
struct Run {
    machine: Machine,
    /// A machine that is restored from a snapshot again and again.
    twin: Machine,
    naive: Naive,
    generator: Generator,
    /// The highest format of the commands.
    format: FormatVersion,
    rises: bool,
    batches: Vec<Batch>,
    tokens: BTreeMap<LockName, Token>,
    last_token: Token,
    /// Tickets without an outcome yet.
    waiting: Vec<TicketId>,
}

/// What the random commands have reached. Without all of it, the comparison with the model would prove little.
struct Reach {
    /// Parts of answers that no answer had so far.
    missing_answers: Vec<&'static str>,
    variants: BTreeSet<&'static str>,
    /// The variants in commands that were not refused.
    accepted: BTreeSet<&'static str>,
}

#[test]
fn machine_gives_the_answers_of_the_naive_model_to_every_command() {
    let missing_answers = include_str!("properties/answers.txt").lines().collect();
    let (variants, accepted) = Default::default();
    let reach = RefCell::new(Reach { missing_answers, variants, accepted });
    let cases = cases(CASES, FAILED_BEFORE);
    search(&cases, |case, seeds| {
        let (mut run, reach) = (Run::new(case), &mut *reach.borrow_mut());
        let result = seeds.iter().try_for_each(|seed| run.step(*seed, reach));
        reach.variants.extend(run.generator.variants.take());
        let log = run.batches.iter().map(|batch| format!("{batch:?}"));
        result.map_err(|finding| Failure { log: log.collect(), finding })
    });
    // Other cases can miss a rare answer by chance.
    if !(0..CASES).all(|case| cases.contains(&case)) {
        return;
    }
    let Reach { missing_answers, variants, accepted } = reach.into_inner();
    assert_eq!(missing_answers, [""; 0], "no answer contains these");
    let unreached = Vec::from_iter(variants.difference(&accepted));
    assert!(
        unreached.is_empty(),
        "never drawn, refused, or above the latest format: {unreached:?}"
    );
}

impl Run {
    /// Half of the cases have the latest format. In the others it stays lower, or rises with the commands.
    fn new(case: u64) -> Self {
        let (formats, round) = (Storage::Log.formats(), case as usize / Focus::ALL.len());
        let lower = formats[round / 4 % formats.len()];
        let first = if round % 4 < 2 { FormatVersion::LATEST } else { lower };
        let mut machine = Machine::new();
        machine.raise_format(first);
        let focus = Focus::ALL[case as usize % Focus::ALL.len()];
        Run {
            twin: machine.clone(),
            machine,
            naive: Naive::new(first),
            generator: Generator::new(Plan::new(Storage::Log, focus)),
            format: first,
            rises: round % 4 == 3,
            batches: vec![],
            tokens: BTreeMap::new(),
            last_token: Token::default(),
            waiting: vec![],
        }
    }

    fn step(&mut self, seed: u64, reach: &mut Reach) -> Result<(), String> {
        if self.rises && seed.is_multiple_of(20) {
            self.format = FormatVersion::new(self.format.get() + 1).min(FormatVersion::LATEST);
        }
        let (drawn, _) = self.generator.draw(&self.machine, seed);
        let commands = drawn.commands.iter().map(|it| within(self.format, it));
        let batch = Batch { commands: commands.collect(), ..drawn };
        self.batches.push(batch.clone());
        let applied = self.machine.apply(&batch);
        self.generator.learn(&applied);
        for (place, answer) in applied.answers.iter().enumerate() {
            let is_refused =
                matches!(answer, Answer::Refused(_) | Answer::JobChanged { is_accepted: false });
            if !is_refused && batch.commands[place] == drawn.commands[place] {
                reach.accepted.extend(&self.generator.drawn[place]);
            }
        }
        let mut texts = self.compare_with_model(&batch, &applied)?;
        texts.extend(applied.changes.iter().filter_map(end_of_place).map(String::from));
        reach.missing_answers.retain(|part| !texts.iter().any(|text| text.contains(part)));
        self.compare_with_twin(&batch, &applied)?;
        self.check_outcomes(&applied)?;
        self.check_tokens(&applied)
    }

    /// Returns the answers and outcomes.
    fn compare_with_model(
        &mut self,
        batch: &Batch,
        applied: &Applied,
    ) -> Result<Vec<String>, String> {
        let (answers, settled, changes) = self.naive.apply(batch);
        let outcomes = applied.settled.iter().map(|(id, settled)| (*id, outcome_text(settled)));
        same("answers", &applied.answers.iter().map(answer_text).collect(), &answers)?;
        same("outcomes", &outcomes.collect(), &settled)?;
        same("changes", &applied.changes, &changes)?;
        same("views", &Views::of(&self.machine, batch.wall), &self.naive.views())?;
        same("next deadline", &self.machine.next_deadline(), &self.naive.next_deadline())?;
        same("time", &self.machine.now(), &batch.now)?;
        ensure(self.naive.has_no_grantable_waiter(), "a waiter could be granted")?;
        let is_within_size = |lock: &&str| fits(&self.machine.lock(&name(lock)));
        ensure(NAMES.iter().all(is_within_size), "a lock has too many holders")?;
        Ok(answers.into_iter().chain(settled.into_iter().map(|(_, text)| text)).collect())
    }

    /// A machine that gets the stored batches and is restored from snapshots has the same results and state.
    fn compare_with_twin(&mut self, batch: &Batch, applied: &Applied) -> Result<(), String> {
        let stored = postcard::to_stdvec(batch).expect("it is plain data");
        let decoded: Batch = postcard::from_bytes(&stored).expect("it was just encoded");
        same("commands after a restart", &batch.commands, &decoded.commands)?;
        let twin = self.twin.apply(&decoded);
        same("answers after a restart", &applied.answers, &twin.answers)?;
        same("outcomes after a restart", &applied.settled, &twin.settled)?;
        same("changes after a restart", &applied.changes, &twin.changes)?;
        if self.batches.len().is_multiple_of(3) {
            let bytes = self.machine.snapshot();
            ensure(self.twin.snapshot() == bytes, "the restarted machine has another state")?;
            self.twin = Machine::restore(&bytes).expect("a machine reads its own snapshot");
            ensure(self.twin.snapshot() == bytes, "a restart changes the state")?;
        }
        Ok(())
    }

    /// Every queued request gets exactly one outcome.
    fn check_outcomes(&mut self, applied: &Applied) -> Result<(), String> {
        for answer in &applied.answers {
            if let Answer::Queued(queued) = answer
                && !self.waiting.contains(&queued.ticket)
            {
                self.waiting.push(queued.ticket);
            }
        }
        for (ticket, _) in &applied.settled {
            let place = self.waiting.iter().position(|waiting| waiting == ticket);
            self.waiting.remove(place.ok_or_else(|| format!("{ticket:?} has two outcomes"))?);
        }
        ensure(self.waiting.len() == self.machine.stats().waiters, "outcomes are missing")
    }

    /// Every new token is higher than all before.
    fn check_tokens(&mut self, applied: &Applied) -> Result<(), String> {
        for change in &applied.changes {
            let Change::Lock(LockChange { name, action, token: Some(token), .. }) = change else {
                continue;
            };
            let latest = self.tokens.entry(name.clone()).or_default();
            match action {
                Action::Granted => ensure(*token > self.last_token, "a grant has an old token")?,
                Action::Converted => ensure(token >= latest, "a conversion has an old token")?,
                _ => continue,
            }
            (self.last_token, *latest) = (self.last_token.max(*token), *token);
        }
        Ok(())
    }
}

/// What has become of a granted place, which no answer shows.
fn end_of_place(change: &Change) -> Option<&'static str> {
    let Change::Lock(LockChange { action: Action::Released, attributes: Some(it), .. }) = change
    else {
        return None;
    };
    it.place.map(|_| if it.has_not_begun { "place without a run" } else { "run in a place" })
}

fn ensure(is_true: bool, finding: &str) -> Result<(), String> {
    if is_true { Ok(()) } else { Err(finding.into()) }
}

/// The error has the lines around the first difference.
fn same<T: Debug + PartialEq>(what: &str, machine: &T, expected: &T) -> Result<(), String> {
    if machine == expected {
        return Ok(());
    }
    let texts = [machine, expected].map(|value| format!("{value:#?}"));
    let equal = texts[0].lines().zip(texts[1].lines()).take_while(|(a, b)| a == b).count();
    let [machine, expected] = texts
        .map(|text| Vec::from_iter(text.lines().skip(equal.saturating_sub(8)).take(16)).join("\n"));
    Err(format!("other {what}\nmachine:\n{machine}\nexpected:\n{expected}"))
}
