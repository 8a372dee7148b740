//! The feed as its readers see it. Cursors with a dot have two partitions.

use std::pin::pin;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{self, Wake, Waker};

use futures::FutureExt as _;
use tenure_core::{Revision, SessionEnd, SessionId};
use tenure_runtime::TokioRuntime;
use tenure_store::Memory;
use tokio::time::Instant;

use super::*;

/// Its first entry has the number 1.
fn feed(kept_max: usize, start: &str) -> Feed {
    static STORE: LazyLock<Arc<dyn Store>> = LazyLock::new(|| Arc::new(Memory::new()));
    let feed = Feed::new(kept_max, &STORE);
    feed.restart(Cursor::new(start), WallTime(0));
    feed
}

fn change_of(session: u64) -> Change {
    Change::SessionEnded {
        revision: Revision(1),
        id: SessionId(session),
        reason: SessionEnd::Closed,
    }
}

fn push(feed: &Feed, cursor: impl ToString, sessions: &[u64]) {
    let changes = sessions.iter().copied().map(change_of).collect();
    feed.push(Cursor::new(cursor.to_string()), changes, WallTime(0));
}

fn reader_of(feed: &Feed, session: u64, after: &str) -> Subscription {
    feed.subscribe_session(SessionId(session).into(), &Cursor::new(after))
}

fn event_of(session: u64, cursor: &str) -> Option<Event> {
    Some(Event::Changes(vec![(Cursor::new(cursor), change_of(session))]))
}

#[derive(Default)]
struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn is_woken(reader: &mut Subscription, by: impl FnOnce()) -> bool {
    let (flag, mut next) = (Arc::new(WakeFlag::default()), pin!(reader.next()));
    let waker = Waker::from(flag.clone());
    assert!(next.as_mut().poll(&mut task::Context::from_waker(&waker)).is_pending());
    by();
    flag.0.load(Ordering::Relaxed)
}

#[test]
fn session_reader_is_woken_only_by_its_changes_by_a_gap_and_by_the_end() {
    let feed = feed(2, "1");
    let mut reader = reader_of(&feed, 7, "1");
    assert!(!is_woken(&mut reader, || (2..9).for_each(|at| push(&feed, at, &[8]))));
    assert_eq!(reader.resume_cursor(), Some(feed.end()));
    assert!(is_woken(&mut reader, || push(&feed, 9, &[8, 7])));
    assert_eq!(reader.next().now_or_never(), event_of(7, "9"));
    assert!(is_woken(&mut reader, || feed.restart(Cursor::new("20"), WallTime(0))));
    assert_eq!(reader.next().now_or_never(), Some(Event::Resync(feed.end())));
    assert!(is_woken(&mut reader, || feed.close()));
    assert_eq!(reader.next().now_or_never(), Some(Event::Stopping));
}

#[test]
fn session_reader_resumes_after_any_number_of_keep_alives() {
    let feed = feed(2, "1");
    push(&feed, 2, &[7]);
    (3..5_000).for_each(|at| push(&feed, at, &[]));
    push(&feed, 5_000, &[7]);
    assert_eq!(reader_of(&feed, 7, "3").next().now_or_never(), event_of(7, "5000"));
}

#[test]
fn session_reader_that_has_missed_changes_gets_resync_and_then_those_that_are_kept() {
    let feed = feed(1, "1");
    let slow = reader_of(&feed, 7, "1");
    (2..=3).for_each(|at| push(&feed, at, &[7]));
    for mut reader in [slow, reader_of(&feed, 7, "1")] {
        assert_eq!(reader.resume_cursor(), None);
        assert_eq!(reader.next().now_or_never(), Some(Event::Resync(Cursor::new("2"))));
        assert_eq!(reader.next().now_or_never(), event_of(7, "3"));
    }
}

#[test]
fn cursors_of_a_server_that_reads_partitions_in_another_order_are_found() {
    use Location::*;
    let feed = feed(9, "1.1");
    push(&feed, "1.2", &[]);
    ["2.2", "2.3", "3.3"].into_iter().for_each(|at| push(&feed, at, &[7]));
    for (cursor, location) in [
        ("1.1", Before(1)),
        ("1.2", Before(1)),
        ("2.1", Before(2)),
        ("2.3", Before(3)),
        ("3.3", Before(4)),
        ("1.3", Interleaved(1)),
        ("3.1", Interleaved(2)),
        ("0.3", TooOld),
        ("1.4", Ahead),
        ("other:2.2", Foreign),
        ("2", Foreign),
        ("2.x", Foreign),
    ] {
        assert_eq!(feed.buffer.lock().locate(&Cursor::new(cursor)), location, "{cursor}");
    }
}

#[tokio::test(start_paused = true)]
async fn reader_waits_only_for_a_cursor_that_is_ahead_or_foreign() {
    let (feed, runtime) = (feed(9, "5"), TokioRuntime::current());
    let delay_of = async |cursor: &str| {
        let begun = Instant::now();
        feed.catch_up_to(&Cursor::new(cursor), &runtime).await;
        begun.elapsed()
    };
    assert_eq!(delay_of("1").await, Duration::ZERO);
    assert_eq!(delay_of("other:1").await, FOREIGN_CURSOR_DELAY);
    assert_eq!(delay_of("6").await, CATCH_UP_WAIT_MAX);
    assert_eq!(reader_of(&feed, 7, "6").next().await, Event::Resync(feed.end()));
    let (delay, ()) = tokio::join!(biased; delay_of("6"), async { push(&feed, 6, &[]) });
    assert_eq!(delay, Duration::ZERO);
}

#[test]
fn old_changes_are_dropped() {
    let feed = feed(9, "1");
    feed.keep_for(Duration::from_millis(15));
    for at in [10, 20, 30] {
        feed.push(Cursor::new(at.to_string()), vec![change_of(7)], WallTime(at));
    }
    assert_eq!(feed.complete_since(), WallTime(10));
    let cursors = [0, 20, 21, 31].map(|at| feed.cursor_before(WallTime(at)));
    assert_eq!(cursors, ["10", "10", "20", "30"].map(Cursor::new));
}

#[test]
fn gap_is_reported_to_a_reader_that_missed_nothing() {
    let feed = feed(9, "1");
    let mut reader = feed.subscribe(&feed.end()).unwrap();
    assert_eq!(reader.next().now_or_never(), None);
    feed.restart(Cursor::new("7"), WallTime(0));
    assert_eq!(reader.next().now_or_never(), Some(Event::Resync(Cursor::new("7"))));
    assert_eq!(reader.next().now_or_never(), None);
}
