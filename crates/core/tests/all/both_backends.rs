//! Sends the scripts and random commands through both backends, and compares their answers and locks.
//!
//! The built-in storage is a [`Machine`](tenure_core::Machine) with all locks. The other one is two coordinators over a store in
//! memory, on a paused clock. Each command goes to one of them, and both must show the same.

mod differences;
mod ids;
mod lifetimes;
mod mirror;
mod runtime;
mod several_locks;
mod summary;

use std::collections::BTreeMap;

use tenure_core::{Applied, Time};

use crate::backend::Storage;
use crate::commands::{Focus, Generator, Plan};
use crate::scripts::{batches_of, scripts};
use crate::search::{advice, cases};
use mirror::{Event, Mirror};

const CASES: u64 = 100;
const FAILED_BEFORE: &[u64] = &[
    70, 94, 103, 104, 105, 106, 109, 110, 117, 118, 121, 125, 133, 135, 142, 144, 145, 148, 156,
    160, 171, 172, 173, 176, 178, 180, 186, 188, 189, 191, 193, 196, 200, 220, 224, 266, 275, 295,
    319, 326, 350, 369, 371, 376, 415, 436, 449, 450, 478, 483, 506, 511, 552, 554, 564, 565, 566,
    574, 578, 586, 854, 1106, 1544, 1615, 1946, 2929, 4822, 6710, 7060, 9153, 9477, 10356, 10470,
    12165, 12821, 14090, 14901, 16604, 16631,
];
const BATCHES_PER_CASE: u64 = 40;

#[derive(Default)]
struct Report {
    failures: Vec<String>,
    events: BTreeMap<Event, usize>,
}

impl Report {
    fn add(&mut self, run: &str, mirror: Mirror) {
        mirror.events.into_iter().for_each(|event| *self.events.entry(event).or_default() += 1);
        self.failures.extend(mirror.failure.map(|failure| format!("{run}\n{failure}")));
    }

    /// Without these events, the comparison would prove little.
    fn check_events(&self) {
        println!("{:?}", self.events);
        let count = |event| self.events.get(&event).copied().unwrap_or(0);
        assert!(
            count(Event::Compared) > 2 * count(Event::Skipped),
            "too many commands are skipped"
        );
        for event in [Event::SessionExpired, Event::SeveralLocksAfterWait, Event::NestedWait] {
            assert!(count(event) > 0, "no run has {event:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn scripts_have_the_same_results() {
    let mut report = Report::default();
    for path in scripts() {
        let (mut mirror, mut now) = (Mirror::new(0).await, Time::ZERO);
        for batch in batches_of(&path) {
            mirror.advance(batch.now.since(now)).await;
            now = now.max(batch.now);
            for command in batch.commands {
                mirror.submit(command).await;
            }
        }
        report.add(&path.display().to_string(), mirror);
    }
    assert!(report.failures.is_empty(), "{}", report.failures.join("\n\n"));
    report.check_events();
}

#[tokio::test(start_paused = true)]
async fn random_commands_have_the_same_results() {
    let (mut report, cases, mut failed) = (Report::default(), cases(CASES, FAILED_BEFORE), vec![]);
    for case in &cases {
        // `Focus::Locks` gets two turns.
        let focus = Focus::ALL[(*case as usize % (Focus::ALL.len() + 1)).saturating_sub(1)];
        let mut generator = Generator::new(Plan::new(Storage::Log, focus));
        let mut mirror = Mirror::new(*case).await;
        for number in 0..BATCHES_PER_CASE {
            let (batch, _) = generator.draw(&mirror.machine, case.rotate_left(32) ^ number);
            if batch.now > mirror.machine.now() {
                mirror.advance(batch.now.since(mirror.machine.now())).await;
            }
            let mut applied = Applied::default();
            for command in batch.commands {
                applied.answers.push(mirror.submit(command).await);
            }
            generator.learn(&applied);
        }
        failed.extend(mirror.failure.is_some().then_some(case));
        report.add(&format!("case {case}"), mirror);
    }
    assert!(failed.is_empty(), "{}\n\n{}", report.failures.join("\n\n"), advice(&failed));
    if cases.len() as u64 >= CASES {
        report.check_events();
    }
}
