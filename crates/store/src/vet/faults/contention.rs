//! Many clients write one key: one wins at a time, and acknowledged writes are stored.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use futures::{FutureExt, pin_mut};
use tokio::time::{Instant, sleep};

use super::{Proxied, within_limit};
use crate::conformance::{Fixture, Violation, bytes, ensure, revision_of};
use crate::{Expected, Found, Key, Store, StoreError, Written};

/// Concurrent clients.
const RACERS: usize = 24;
/// Concurrent clients whose connections break.
const WRITERS: usize = 8;
/// Most rounds of a race.
const ROUNDS_MAX: u64 = 500;
/// Time limit of a race.
const RACE_MAX: Duration = Duration::from_secs(8);
/// Time between two disconnects.
const CUT_EVERY: Duration = Duration::from_millis(250);
/// Writes in which a client is paused.
const PAUSES: usize = 3;
/// Duration of each pause.
const PAUSE: Duration = Duration::from_millis(700);

pub(super) async fn exactly_one_racer_wins_each_round(
    fixture: &Fixture,
    span: Duration,
) -> Result<(), Violation> {
    let key = fixture.key("k");
    let mut expected = Expected::Absent;
    let begun = Instant::now();
    for round in 0..ROUNDS_MAX {
        if begun.elapsed() > span.min(RACE_MAX) {
            break;
        }
        let racers = (0..RACERS).map(|racer| {
            let store = if racer % 2 == 0 { &fixture.store } else { &fixture.other };
            store.write_if(&key, Some(bytes(&format!("{round} of {racer}"))), expected)
        });
        let mut winners = Vec::new();
        for written in join_all(racers).await {
            if let Written::At(revision) = written? {
                winners.push(revision);
            }
        }
        ensure!(winners.len() == 1, "{} of {RACERS} won round {round}", winners.len());
        expected = Expected::Revision(winners[0]);
    }
    Ok(())
}

pub(super) async fn a_paused_write_reports_its_true_outcome(
    fixture: &Fixture,
    _: Duration,
) -> Result<(), Violation> {
    let key = fixture.key("k");
    let mut last = fixture.create(&key, "first").await?;
    for round in 0..PAUSES {
        let over = Expected::Revision(last);
        let paused = fixture.store.write_if(&key, Some(bytes(&format!("paused {round}"))), over);
        pin_mut!(paused);
        // The write has begun. It is not polled for a while.
        let early = paused.as_mut().now_or_never();
        let going_on = async {
            sleep(PAUSE).await;
            match early {
                Some(log) => Ok(log),
                None => within_limit(paused).await,
            }
        };
        let other = fixture.other.write_if(&key, Some(bytes(&format!("other {round}"))), over);
        let (log, other) = futures::future::join(going_on, within_limit(other)).await;
        let (log, other) = (log?, other?);
        check_single_winner(&log, &other)?;
        let Some(row) = fixture.read(&key).await? else {
            return Err(Violation("the row is missing".into()));
        };
        last = row.revision;
    }
    Ok(())
}

/// Checks whether these can be the outcomes of two writes on one revision without other writers.
fn check_single_winner(
    one: &Result<Written, StoreError>,
    other: &Result<Written, StoreError>,
) -> Result<(), Violation> {
    let won = |log: &Result<Written, StoreError>| matches!(log, Ok(Written::At(_)));
    let lost = |log: &Result<Written, StoreError>| {
        matches!(
            log,
            Ok(Written::Conflict) | Err(StoreError::Unavailable(_) | StoreError::Refused(_))
        )
    };
    ensure!(!(won(one) && won(other)), "both writes succeeded: {one:?}, {other:?}");
    let conflicted = |log: &Result<Written, StoreError>| matches!(log, Ok(Written::Conflict));
    let nobody = lost(one) && lost(other) && (conflicted(one) || conflicted(other));
    ensure!(!nobody, "one write conflicted, but none succeeded: {one:?}, {other:?}");
    Ok(())
}

/// The outcomes of writes that increment a counter.
#[derive(Default)]
pub(in crate::vet) struct CounterLog {
    /// The numbers whose write was acknowledged.
    pub(in crate::vet) acknowledged: Vec<u64>,
    /// How many writes have an unknown outcome.
    pub(in crate::vet) unknown: u64,
}

pub(super) async fn a_counter_stays_correct_while_connections_break(
    proxied: &Proxied,
    span: Duration,
) -> Result<(), Violation> {
    proxied.restore_connection().await?;
    let fixture = &proxied.fixture;
    let key = fixture.key("counter");
    revision_of(fixture.other.write_if(&key, Some(bytes("0")), Expected::Absent).await?)?;
    let end = Instant::now() + span.min(RACE_MAX);
    let writers =
        join_all((0..WRITERS).map(|_| increment_until(fixture.store.clone(), key.clone(), end)));
    let (log, ()) = futures::future::join(writers, break_connections(proxied, end)).await;
    proxied.restore_connection().await?;
    let mut all = CounterLog::default();
    for one in log {
        let one = one?;
        all.acknowledged.extend(one.acknowledged);
        all.unknown += one.unknown;
    }
    let (counted, _) = read_counter(&fixture.other.get(&key).await?)?;
    all.check_total(counted)
}

impl CounterLog {
    /// Checks whether the counter can have this value in the end.
    pub(in crate::vet) fn check_total(&self, counted: u64) -> Result<(), Violation> {
        let acknowledged = self.acknowledged.len() as u64;
        let distinct: BTreeSet<u64> = self.acknowledged.iter().copied().collect();
        let twice = acknowledged - distinct.len() as u64;
        ensure!(
            twice == 0,
            "{twice} numbers were acknowledged twice: two writes succeeded, or the first was lost"
        );
        let highest = distinct.last().copied().unwrap_or_default();
        ensure!(counted >= highest, "{highest} was acknowledged, but only {counted} is stored");
        let most = acknowledged + self.unknown;
        let is_explained = (acknowledged..=most).contains(&counted);
        ensure!(is_explained, "{counted} is stored, but {acknowledged} to {most} were written");
        Ok(())
    }
}

/// Increments the counter until `end`.
async fn increment_until(
    store: Arc<dyn Store>,
    key: Key,
    end: Instant,
) -> Result<CounterLog, Violation> {
    let mut log = CounterLog::default();
    while Instant::now() < end {
        let Ok(found) = within_limit(store.get(&key)).await? else {
            sleep(Duration::from_millis(5)).await;
            continue;
        };
        let (number, over) = read_counter(&found)?;
        let next = number + 1;
        let write = store.write_if(&key, Some(bytes(&next.to_string())), over);
        match within_limit(write).await? {
            Ok(Written::At(_)) => log.acknowledged.push(next),
            Ok(Written::Conflict)
            | Err(StoreError::Unavailable(_) | StoreError::Full { is_unknown: false, .. }) => {}
            Err(StoreError::Unknown(_) | StoreError::Full { is_unknown: true, .. }) => {
                log.unknown += 1
            }
            Err(StoreError::Refused(why)) => return Err(Violation(format!("refused: {why}"))),
        }
    }
    Ok(log)
}

/// The counter, and the condition of the next write.
pub(in crate::vet) fn read_counter(found: &Found) -> Result<(u64, Expected), Violation> {
    let Found::Row(row) = found else { return Err(Violation("the counter is missing".into())) };
    let number = std::str::from_utf8(&row.value).ok().and_then(|text| text.parse().ok());
    let number = number.ok_or_else(|| Violation(format!("not a number: {:?}", row.value)))?;
    Ok((number, Expected::Revision(row.revision)))
}

/// Closes the connections. Every other time, recent responses are lost.
async fn break_connections(proxied: &Proxied, end: Instant) {
    let mut is_odd = false;
    while Instant::now() + CUT_EVERY < end {
        sleep(CUT_EVERY / 2).await;
        if is_odd {
            proxied.proxy.hold_answers();
        }
        is_odd = !is_odd;
        sleep(CUT_EVERY / 2).await;
        proxied.proxy.cut();
        proxied.proxy.let_go();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exactly_one_of_two_writes_on_a_revision_wins() {
        let won = || Ok(Written::At(crate::Revision::new(1)));
        let lost = || Ok(Written::Conflict);
        let denied = || Err(StoreError::Unavailable(String::new()));
        let unknown = || Err(StoreError::Unknown(String::new()));
        assert!(check_single_winner(&won(), &won()).is_err());
        assert!(check_single_winner(&lost(), &lost()).is_err());
        assert!(
            check_single_winner(&denied(), &lost()).is_err(),
            "a write happened that was reported as not executed"
        );
        assert!(check_single_winner(&unknown(), &lost()).is_ok());
        assert!(check_single_winner(&denied(), &denied()).is_ok());
        assert!(check_single_winner(&won(), &lost()).is_ok());
    }

    #[test]
    fn acknowledged_writes_are_compared_with_the_counter() {
        let log = |acknowledged: &[u64], unknown| CounterLog {
            acknowledged: acknowledged.into(),
            unknown,
        };
        assert!(log(&[1, 2, 4], 1).check_total(4).is_ok());
        assert!(log(&[1, 2, 4], 1).check_total(3).is_err(), "an acknowledged write is lost");
        assert!(log(&[1, 2, 2], 0).check_total(2).is_err(), "two won");
        assert!(
            log(&[1, 2], 0).check_total(3).is_err(),
            "a write happened that was reported as not executed"
        );
    }
}
