//! The faults of a database, and the outcome of each operation, which is decided when it begins.

use std::time::Duration;

use super::DriverBug;
use crate::rng::Rng;

/// How often a database fails, and how.
#[derive(Clone, Debug)]
pub struct Faults {
    /// The longest normal time until an operation takes effect, and again until its response.
    pub slow: Duration,
    /// Of a thousand operations, how many take up to a hundred times as long.
    pub crawl: u64,
    /// Of a thousand operations, how many fail without an effect, and say so.
    pub unavailable: u64,
    /// Of a thousand writes, how many lose their response.
    pub lost: u64,
    /// The longest time between the beginning of such a write and its effect.
    pub late: Duration,
    /// How old the result of a read may be; zero: reads are fresh.
    pub stale_by: Duration,
    /// Of a thousand changes, how many end a watch.
    pub cut: u64,
    /// Of a thousand changes, how many a watch never shows.
    pub swallowed: u64,
    /// Most calls of one coordinator at once.
    pub calls_max: usize,
    /// Most keys of a batch; 1: there are no batches.
    pub batch_keys_max: usize,
    /// Of a thousand keys in batches, how many are skipped.
    pub skipped: u64,
    /// Whether each key has its own revisions; otherwise all share one counter.
    pub counts_per_key: bool,
    /// The database is unreachable until this true time.
    pub out_until: u64,
    /// The longest normal time for which a commit is visible before it is durable.
    pub sync: Duration,
    /// The bug that is injected into the driver.
    pub driver_bug: Option<DriverBug>,
    /// Whether the driver reports a failover as a loss of writes, so that the servers restore them.
    pub reports_losses: bool,
}

impl Faults {
    /// No faults: every operation takes some milliseconds.
    pub fn none() -> Self {
        Faults {
            slow: Duration::from_millis(3),
            crawl: 0,
            unavailable: 0,
            lost: 0,
            late: Duration::ZERO,
            stale_by: Duration::ZERO,
            cut: 0,
            swallowed: 0,
            calls_max: 128,
            batch_keys_max: 128,
            skipped: 0,
            counts_per_key: false,
            out_until: 0,
            sync: Duration::ZERO,
            driver_bug: None,
            reports_losses: false,
        }
    }

    /// Random faults.
    pub fn draw(rng: &mut Rng) -> Self {
        let millis = Duration::from_millis;
        // A stream of their own, so that the other choices of a seed do not depend on them.
        let mut batches = Rng::new(rng.clone().next_u64());
        Faults {
            slow: millis(rng.between(1, 30)),
            crawl: *rng.pick(&[0, 10, 50]),
            unavailable: *rng.pick(&[0, 10, 60]),
            lost: *rng.pick(&[0, 20, 80]),
            late: *rng.pick(&[millis(100), millis(5_000), millis(180_000)]),
            stale_by: Duration::ZERO,
            cut: *rng.pick(&[0, 5, 30]),
            swallowed: *rng.pick(&[0, 0, 50]),
            counts_per_key: rng.chance(500),
            calls_max: 128,
            batch_keys_max: *batches.pick(&[1, 2, 128, 128]),
            skipped: *batches.pick(&[0, 200]),
            out_until: 0,
            sync: Duration::ZERO,
            driver_bug: None,
            reports_losses: false,
        }
    }

    /// The same database without faults. Its properties do not change.
    pub fn ended(&self) -> Self {
        let Faults {
            stale_by,
            counts_per_key,
            calls_max,
            batch_keys_max,
            sync,
            reports_losses,
            ..
        } = *self;
        Faults {
            stale_by,
            counts_per_key,
            calls_max,
            batch_keys_max,
            sync,
            reports_losses,
            ..Faults::none()
        }
    }

    fn delay(&self, rng: &mut Rng) -> Duration {
        let delay = rng.span(Duration::from_micros(100), self.slow);
        if rng.chance(self.crawl) {
            delay * u32::try_from(rng.between(2, 100)).expect("small")
        } else {
            delay
        }
    }
}

/// How long a client of the database waits before it considers a response lost.
const PATIENCE: Duration = Duration::from_secs(5);

/// The outcome of a write.
pub(super) enum WriteOutcome {
    /// It gets a response.
    Done { before: Duration, after: Duration },
    /// It is not executed.
    Unavailable { after: Duration },
    /// Unknown to the caller: it may take effect, before or long after the caller gets that error.
    Lost { effect: Option<Duration>, after: Duration },
}

impl WriteOutcome {
    pub(super) fn draw(rng: &mut Rng, faults: &Faults, now: u64) -> Self {
        let after = faults.delay(rng);
        if now < faults.out_until {
            return match rng.chance(200) {
                true => WriteOutcome::Lost { effect: lost_effect(rng, faults), after: PATIENCE },
                false => WriteOutcome::Unavailable { after },
            };
        }
        if rng.chance(faults.unavailable) {
            return WriteOutcome::Unavailable { after };
        }
        if rng.chance(faults.lost) {
            let after = if rng.chance(300) { PATIENCE } else { after };
            return WriteOutcome::Lost { effect: lost_effect(rng, faults), after };
        }
        WriteOutcome::Done { before: faults.delay(rng), after }
    }
}

fn lost_effect(rng: &mut Rng, faults: &Faults) -> Option<Duration> {
    match rng.below(3) {
        0 => None,
        1 => Some(faults.delay(rng)),
        _ => Some(rng.span(Duration::ZERO, faults.late)),
    }
}

/// The outcome of a read.
pub(super) struct ReadOutcome {
    pub(super) before: Duration,
    pub(super) after: Duration,
    /// How old the result is, in microseconds.
    pub(super) behind: u64,
    pub(super) fails: bool,
}

impl ReadOutcome {
    pub(super) fn draw(rng: &mut Rng, faults: &Faults, now: u64) -> Self {
        let stale = !faults.stale_by.is_zero() && rng.chance(300);
        let behind = if stale { rng.span(Duration::ZERO, faults.stale_by) } else { Duration::ZERO };
        ReadOutcome {
            before: faults.delay(rng),
            after: faults.delay(rng),
            behind: u64::try_from(behind.as_micros()).expect("a span of a run"),
            fails: now < faults.out_until || rng.chance(faults.unavailable),
        }
    }
}

/// Whether a message is lost, and how long it takes.
pub(super) fn message(rng: &mut Rng, faults: &Faults) -> (bool, Duration) {
    (rng.chance(faults.lost + faults.swallowed), faults.delay(rng))
}

/// When a watch shows a change, after its commit.
pub(super) fn shown_after(rng: &mut Rng, faults: &Faults) -> Duration {
    faults.delay(rng)
}
