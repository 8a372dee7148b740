//! Sends the scripts and random commands through both backends, and compares their answers and locks.
//!
//! The built-in storage is a [`Machine`](tenure_core::Machine) with all locks. The other one is a coordinator over a store in memory,
//! on a paused clock. `TENURE_BOTH_SEEDS` sets the number of random runs.

mod differences;
mod ids;
mod mirror;
mod runtime;
mod summary;

use tenure_core::{Applied, Time};

use crate::backend::Storage;
use crate::commands::{Focus, Generator, Plan};
use crate::scripts::{batches_of, scripts};
use mirror::Mirror;

const SEEDS: u64 = 100;
const BATCHES_PER_SEED: u64 = 40;

#[derive(Default)]
struct Report {
    failures: Vec<String>,
    compared: usize,
    skipped: usize,
}

impl Report {
    fn add(&mut self, run: &str, mirror: Mirror) {
        self.compared += mirror.compared;
        self.skipped += mirror.skipped;
        self.failures.extend(mirror.failure.map(|failure| format!("{run}\n{failure}")));
    }

    fn check(self) {
        let Report { failures, compared, skipped } = self;
        println!("{compared} commands compared, {skipped} skipped");
        assert!(failures.is_empty(), "{}\n\n{} runs differ", failures.join("\n\n"), failures.len());
        assert!(compared > 2 * skipped, "too many commands are skipped");
    }
}

#[tokio::test(start_paused = true)]
async fn scripts_have_the_same_results() {
    let mut report = Report::default();
    for path in scripts() {
        let (mut mirror, mut now) = (Mirror::new().await, Time::ZERO);
        for batch in batches_of(&path) {
            mirror.advance(batch.now.since(now)).await;
            now = now.max(batch.now);
            for command in batch.commands {
                mirror.submit(command).await;
            }
        }
        report.add(&path.display().to_string(), mirror);
    }
    report.check();
}

#[tokio::test(start_paused = true)]
async fn random_commands_have_the_same_results() {
    let seeds = std::env::var("TENURE_BOTH_SEEDS").map_or(SEEDS, |it| it.parse().unwrap());
    let mut report = Report::default();
    for (seed, focus) in (0..seeds).zip([Focus::Locks].into_iter().chain(Focus::ALL).cycle()) {
        let mut generator = Generator::new(Plan::new(Storage::Log, focus));
        let mut mirror = Mirror::new().await;
        for number in 0..BATCHES_PER_SEED {
            let (batch, _) = generator.draw(&mirror.machine, seed << 32 | number);
            mirror.advance(batch.now.since(mirror.machine.now())).await;
            let mut applied = Applied::default();
            for command in batch.commands {
                applied.answers.push(mirror.submit(command).await);
            }
            generator.learn(&applied);
        }
        report.add(&format!("seed {seed}"), mirror);
    }
    report.check();
}
