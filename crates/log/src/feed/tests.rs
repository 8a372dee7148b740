//! The feed as its readers see it.

use futures::FutureExt;
use tenure_core::{
    Action, LockChange, LockName, RowAction, RowChange, RowKey, RowName, RowValue, SessionEnd,
    SessionId, TableName, limits,
};

use super::ring::{BLOCK_BYTES, KEPT_BYTES_MAX};
use super::*;

const HOUR: Duration = Duration::from_secs(3600);

fn change(revision: u64) -> Change {
    change_of(revision, revision)
}

fn change_of(revision: u64, session: u64) -> Change {
    let (id, reason) = (SessionId(session), SessionEnd::Closed);
    Change::SessionEnded { revision: Revision(revision), id, reason }
}

fn push(feed: &Feed, revisions: std::ops::RangeInclusive<u64>) {
    let now = Instant::now();
    for revision in revisions {
        feed.push(0, Revision(revision), &[change(revision)], now);
    }
    feed.notify();
}

fn feed(changes_max: usize) -> Feed {
    let feed = Feed::new(HOUR, changes_max, 0);
    feed.restart(0, Revision(0));
    feed
}

fn received(subscription: &mut Subscription) -> Vec<u64> {
    match subscription.next().now_or_never() {
        Some(Event::Changes(changes)) => {
            changes.iter().map(|(_, change)| change.revision().0).collect()
        }
        None => Vec::new(),
        Some(other) => panic!("{other:?}"),
    }
}

#[test]
fn valid_cursors_are_parsed_and_others_rejected() {
    for text in ["0", "1-0", "3-77"] {
        assert_eq!(text.parse::<Cursor>().unwrap().to_string(), text);
    }
    for text in ["", "-", "1", "1-", "1-x", "01-2", "0-0", "1-+2", "-1-2"] {
        assert_eq!(text.parse::<Cursor>(), Err(InvalidCursor), "{text}");
    }
}

#[test]
fn reader_resumes_after_its_cursor_without_a_gap() {
    let feed = feed(1_000);
    push(&feed, 1..=5);
    let mut subscription = feed.subscribe(Some("1-2".parse().unwrap()));
    assert_eq!(received(&mut subscription), [3, 4, 5]);
    assert!(received(&mut subscription).is_empty());
    push(&feed, 6..=6);
    assert_eq!(received(&mut subscription), [6]);
    assert_eq!(received(&mut feed.subscribe(Some(Cursor::OLDEST))), [1, 2, 3, 4, 5, 6]);
    assert!(received(&mut feed.subscribe(None)).is_empty());
}

#[test]
fn large_rows_come_in_several_events() {
    let feed = feed(1_000);
    let value = RowValue::new("x".repeat(limits::VALUE_BYTES_MAX)).unwrap();
    for revision in 1..=4 {
        let (table, key) = (TableName::new("t").unwrap(), RowKey::new("k").unwrap());
        let row = Change::Row(RowChange {
            at: None,
            revision: Revision(revision),
            name: RowName::new(table, key).unwrap(),
            action: RowAction::Set,
            value: Some(value.clone()),
            topic: None,
            session: None,
            previous: None,
        });
        feed.push(0, Revision(revision), &[row], Instant::now());
    }
    let mut subscription = feed.subscribe(Some(Cursor::OLDEST));
    assert_eq!(received(&mut subscription), [1, 2], "not all of them in one event");
    assert_eq!(received(&mut subscription), [3, 4]);
}

#[test]
fn long_history_comes_in_several_events() {
    let feed = feed(100_000);
    push(&feed, 1..=10_000);
    let mut subscription = feed.subscribe(Some(Cursor::OLDEST));
    let mut all = Vec::new();
    while all.len() < 10_000 {
        all.extend(received(&mut subscription));
    }
    assert!(all.iter().copied().eq(1..=10_000));
}

#[test]
fn reader_with_an_expired_cursor_gets_resync() {
    let feed = feed(1_000);
    push(&feed, 1..=20_000);
    for text in ["1-1", "2-5", "1-20001", "7-0"] {
        let mut subscription = feed.subscribe(Some(text.parse().unwrap()));
        let event = subscription.next().now_or_never();
        assert_eq!(event, Some(Event::Resync(feed.end())), "{text}");
        assert!(received(&mut subscription).is_empty());
    }
}

#[test]
fn late_reader_gets_resync_and_slow_reader_is_disconnected() {
    let feed = feed(1_000);
    let mut late = feed.subscribe(Some(Cursor::OLDEST));
    let mut current = feed.subscribe(Some(Cursor::OLDEST));
    assert!(received(&mut current).is_empty());
    push(&feed, 1..=50_000);
    assert_eq!(late.next().now_or_never(), Some(Event::Resync(feed.end())));
    assert_eq!(current.next().now_or_never(), Some(Event::Slow));
}

#[test]
fn each_change_has_its_own_cursor() {
    let feed = feed(1_000);
    push(&feed, 1..=3);
    assert_eq!(feed.cursor_at(Revision(2)).to_string(), "1-2");
}

#[test]
fn block_is_kept_until_its_newest_change_is_too_old() {
    let feed = feed(100_000);
    let start = Instant::now();
    feed.push(0, Revision(1), &[change(1)], start);
    let minutes = |minutes: u64| start + Duration::from_secs(60 * minutes);
    let many: Vec<Change> = (2..=10_000).map(change).collect();
    feed.push(0, Revision(10_000), &many, minutes(50));
    feed.push(0, Revision(10_001), &[change(10_001)], minutes(70));
    assert_eq!(
        received(&mut feed.subscribe(Some(Cursor::OLDEST)))[0],
        1,
        "its block has changes of 20 minutes ago"
    );
    feed.push(0, Revision(10_002), &[change(10_002)], minutes(111));
    let oldest = received(&mut feed.subscribe(Some(Cursor::OLDEST)))[0];
    assert!(oldest > 1, "{oldest} is the oldest change after an hour");
}

#[test]
fn size_of_kept_changes_is_bounded() {
    let feed = feed(1_000_000);
    let note = tenure_core::Note::new("x".repeat(1024)).unwrap();
    let large = |revision| match broken(revision, 7) {
        Change::Lock(change) => Change::Lock(LockChange { note: Some(note.clone()), ..change }),
        other => other,
    };
    let count = (KEPT_BYTES_MAX / 1024) as u64 + 1_000;
    for revision in 1..=count {
        feed.push(0, Revision(revision), &[large(revision)], Instant::now());
    }
    assert!(feed.ring.lock().bytes <= KEPT_BYTES_MAX);
    assert!(received(&mut feed.subscribe(Some(Cursor::OLDEST)))[0] > 1);
}

#[test]
fn number_and_age_of_kept_changes_are_bounded() {
    let feed = feed(1_000);
    push(&feed, 1..=50_000);
    assert!(feed.ring.lock().changes <= 1_000 + BLOCK_BYTES);
    let later = Instant::now() + HOUR * 2;
    feed.push(0, Revision(50_001), &[change(50_001)], later);
    feed.push(0, Revision(50_002), &[change(50_002)], later + HOUR * 2);
    assert!(feed.ring.lock().blocks.len() <= 2);
}

#[test]
fn slow_subscriber_is_disconnected() {
    let feed = feed(200_000);
    let mut subscription = feed.subscribe(None);
    assert!(received(&mut subscription).is_empty());
    push(&feed, 1..=LAG_CHANGES_MAX + 1);
    assert_eq!(subscription.next().now_or_never(), Some(Event::Slow));
    assert_eq!(subscription.next().now_or_never(), Some(Event::Slow), "and stays so");
}

fn broken(revision: u64, session: u64) -> Change {
    lock_change(Action::Broken, revision, session)
}

fn lock_change(action: Action, revision: u64, session: u64) -> Change {
    let name = LockName::new("deploy").unwrap();
    let session = Some(SessionId(session));
    Change::Lock(LockChange { session, ..LockChange::new(Revision(revision), name, action) })
}

#[test]
fn session_reader_is_woken_only_by_changes_to_its_session() {
    let feed = feed(1_000);
    let now = Instant::now();
    feed.push(0, Revision(2), &[broken(1, 7), broken(2, 8)], now);
    let mut subscription = feed.subscribe_session(SessionId(7), "1-0".parse().unwrap());
    assert_eq!(received(&mut subscription), [1], "earlier changes come from the ring");
    let mut next = tokio_test::task::spawn(subscription.next());
    assert!(next.poll().is_pending());
    feed.push(0, Revision(3), &[broken(3, 8)], now);
    feed.notify();
    assert!(!next.is_woken(), "changes to other sessions do not wake it");
    feed.push(0, Revision(4), &[broken(4, 7)], now);
    assert!(next.is_woken());
    drop(next);
    assert_eq!(received(&mut subscription), [4]);
    feed.push(0, Revision(5), &[change_of(5, 7)], now);
    assert_eq!(received(&mut subscription), [5]);
}

#[test]
fn session_reader_gets_no_changes_that_the_session_made_itself() {
    use Action::*;
    let feed = feed(1_000);
    let mut subscription = feed.subscribe_session(SessionId(7), feed.end());
    assert!(received(&mut subscription).is_empty());
    let own = [Granted, Queued, Left, Released, Converted, Resized, Opened];
    let others = [Expired, SessionEnded, Broken, Recalled, HandedOver];
    for (revision, action) in (1..).zip(own.into_iter().chain(others)) {
        let is_delivered = others.contains(&action);
        feed.push(0, Revision(revision), &[lock_change(action, revision, 7)], Instant::now());
        match subscription.next().now_or_never() {
            Some(Event::Changes(changes)) => {
                assert!(is_delivered, "{action:?} was made by the session itself");
                assert_eq!(changes[0].0, feed.end(), "it comes with the cursor after it");
            }
            other => assert!(!is_delivered && other.is_none(), "{action:?}: {other:?}"),
        }
    }
}

#[test]
fn waiting_session_reader_is_notified_of_the_end_and_of_a_restart() {
    for restarts in [false, true] {
        let feed = feed(1_000);
        let mut subscription = feed.subscribe_session(SessionId(7), feed.end());
        let mut next = tokio_test::task::spawn(subscription.next());
        assert!(next.poll().is_pending());
        let expected = if restarts {
            feed.restart(1, Revision(5));
            Event::Resync(feed.end())
        } else {
            feed.close();
            Event::Stopping
        };
        assert!(next.is_woken());
        assert_eq!(next.poll(), std::task::Poll::Ready(expected));
    }
}

#[test]
fn waiting_reader_is_woken_by_a_restart_and_by_the_end() {
    let feed = feed(1_000);
    let mut subscription = feed.subscribe(None);
    let mut next = tokio_test::task::spawn(subscription.next());
    assert!(next.poll().is_pending());
    feed.restart(1, Revision(5));
    assert!(next.is_woken());
    assert_eq!(next.poll(), std::task::Poll::Ready(Event::Resync(feed.end())));
    drop(next);
    let mut next = tokio_test::task::spawn(subscription.next());
    assert!(next.poll().is_pending(), "after the notification it continues");
    feed.close();
    assert!(next.is_woken());
    assert_eq!(next.poll(), std::task::Poll::Ready(Event::Stopping));
}

#[test]
fn session_reader_resumes_after_each_page_without_pages_of_others() {
    let feed = feed(100_000);
    let (mut at, own) = (feed.end(), Vec::from_iter(20_001..=23_000));
    push(&feed, 1..=20_000);
    for &revision in &own {
        feed.push(0, Revision(revision), &[broken(revision, 0)], Instant::now());
    }
    push(&feed, 23_001..=24_000);
    for page in own.chunks(EVENT_CHANGES_MAX) {
        let mut subscription = feed.subscribe_session(SessionId(0), at);
        assert_eq!(received(&mut subscription), page);
        at = subscription.resume_cursor();
    }
    assert_eq!(at, feed.end());
}

#[test]
fn session_reader_gets_resync_only_if_its_own_changes_may_be_missing() {
    let feed = feed(1_000);
    let old = feed.end();
    let [mut idle, slow] = [0, 7].map(|id| feed.subscribe_session(SessionId(id), old));
    push(&feed, 1..=20_000);
    feed.push(0, Revision(20_002), &[broken(20_001, 0), broken(20_002, 7)], Instant::now());
    assert_eq!(received(&mut idle), [20_001]);
    for mut reader in [slow, feed.subscribe_session(SessionId(7), old)] {
        assert!(matches!(reader.next().now_or_never(), Some(Event::Resync(_))));
        assert_eq!(received(&mut reader), [20_002], "the kept changes follow");
    }
}

#[test]
fn raised_epoch_causes_a_resync() {
    let feed = feed(1_000);
    push(&feed, 1..=3);
    let mut subscription = feed.subscribe(Some(Cursor::OLDEST));
    assert_eq!(received(&mut subscription), [1, 2, 3]);
    feed.push(1, Revision(4), &[], Instant::now());
    feed.notify();
    assert_eq!(subscription.next().now_or_never(), Some(Event::Resync(feed.end())));
}

#[test]
fn closed_feed_delivers_its_changes_before_it_ends() {
    let feed = feed(1_000);
    let mut subscription = feed.subscribe(None);
    push(&feed, 1..=1);
    feed.close();
    assert_eq!(received(&mut subscription), [1]);
    assert_eq!(subscription.next().now_or_never(), Some(Event::Stopping));
}
