//! Checks that acknowledged writes survive a restart of the database, which the operator performs.

use std::time::Duration;

use futures::StreamExt;
use tokio::time::{Instant, sleep, timeout};

use super::faults::contention::{CounterLog, read_counter};
use super::report::Verdict;
use crate::conformance::{Fixture, Violation, WAIT_MAX, bytes, ensure, revision_of};
use crate::{Expected, Key, Page, StoreError, WatchError, Written};

/// The name of the promise.
pub(super) const NAME: &str = "acknowledged_writes_survive_a_restart";
/// The database is available again when it has responded for this long.
const STABLE_FOR: Duration = Duration::from_secs(3);
/// Time between two writes.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

/// Writes and watches until the database has restarted and is available again, or until the time for a restart is
/// over. `on_ready` is called when the restart may begin.
pub(super) async fn check(
    fixture: &Fixture,
    within: Duration,
    on_ready: impl FnOnce() + Send,
) -> Result<Verdict, Violation> {
    let key = fixture.key("counter");
    revision_of(fixture.store.write_if(&key, Some(bytes("0")), Expected::Absent).await?)?;
    let prefix = fixture.prefix("counter");
    let listed = fixture.other.list(&prefix, Page { after: None, limit: 1 }).await?;
    let mut watch = fixture.other.watch(prefix, listed.cursor);
    on_ready();
    let (log, was_away) = write_until_restarted(fixture, &key, Instant::now() + within).await?;
    if !was_away {
        let seconds = within.as_secs();
        return Ok(Verdict::NotTried(format!("no restart was noticed within {seconds} s")));
    }
    let (counted, _) = read_counter(&fixture.store.get(&key).await?)?;
    log.check_total(counted)?;
    let mut last = 0;
    while last < counted {
        let change = timeout(WAIT_MAX, watch.next()).await;
        last = match change {
            Ok(Some(Ok(change))) => expect_next(&change.value.unwrap_or_default(), last)?,
            Ok(Some(Err(WatchError::Resync))) => return Ok(Verdict::Holds),
            Ok(None) => return Err(Violation("the watch ended without an error".into())),
            Err(_) => {
                return Err(Violation(format!(
                    "the watch has reported nothing since number {last}"
                )));
            }
        };
    }
    Ok(Verdict::Holds)
}

/// Checks the next number that a watch reports.
fn expect_next(value: &[u8], last: u64) -> Result<u64, Violation> {
    let log: Option<u64> = std::str::from_utf8(value).ok().and_then(|text| text.parse().ok());
    // A watch may repeat what the list contained.
    if (log, last) == (Some(0), 0) {
        return Ok(0);
    }
    ensure!(log == Some(last + 1), "after {last}, the watch reports {log:?}");
    Ok(last + 1)
}

/// Increments the counter. Returns the outcomes, and whether the database was unavailable meanwhile.
async fn write_until_restarted(
    fixture: &Fixture,
    key: &Key,
    end: Instant,
) -> Result<(CounterLog, bool), Violation> {
    let (mut log, mut away_at) = (CounterLog::default(), None);
    loop {
        let is_back = away_at.is_some_and(|at: Instant| at.elapsed() > STABLE_FOR);
        if is_back || (away_at.is_none() && Instant::now() > end) {
            return Ok((log, away_at.is_some()));
        }
        ensure!(Instant::now() < end + WAIT_MAX, "the database did not recover in time");
        if increment(fixture, key, &mut log).await? == Availability::No {
            away_at = Some(Instant::now());
        }
        sleep(WRITE_INTERVAL).await;
    }
}

/// Whether the database responds.
#[derive(PartialEq, Eq)]
enum Availability {
    Yes,
    No,
}

/// Increments the counter once.
async fn increment(
    fixture: &Fixture,
    key: &Key,
    log: &mut CounterLog,
) -> Result<Availability, Violation> {
    let Ok(found) = fixture.store.get(key).await else { return Ok(Availability::No) };
    let (number, over) = read_counter(&found)?;
    let next = number + 1;
    match fixture.store.write_if(key, Some(bytes(&next.to_string())), over).await {
        Ok(Written::At(_)) => log.acknowledged.push(next),
        // The previous write succeeded, but its response was lost.
        Ok(Written::Conflict) => {}
        Err(StoreError::Unavailable(_) | StoreError::Full { is_unknown: false, .. }) => {
            return Ok(Availability::No);
        }
        Err(StoreError::Unknown(_) | StoreError::Full { is_unknown: true, .. }) => {
            log.unknown += 1;
            return Ok(Availability::No);
        }
        Err(StoreError::Refused(why)) => return Err(Violation(format!("refused: {why}"))),
    }
    Ok(Availability::Yes)
}

#[cfg(test)]
mod tests {
    use super::expect_next;

    #[test]
    fn a_watch_may_repeat_only_the_listed_value() {
        assert_eq!(expect_next(b"0", 0).ok(), Some(0));
        assert_eq!(expect_next(b"1", 0).ok(), Some(1));
        for (value, last) in [(b"2", 0), (b"1", 1), (b"0", 1)] {
            assert!(expect_next(value, last).is_err(), "{value:?} after {last}");
        }
    }
}
