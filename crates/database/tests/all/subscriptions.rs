//! Readers of changes, and the watches of the database that a coordinator opens.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt;
use tenure_core::SessionId;
use tenure_database::{Database, Event, Scope, Subscription};
use tenure_store::{Cursor, Interceptor, Request, intercept};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use crate::fixture::*;

/// Acquires a lock, which is one change.
async fn change(coordinator: &Database, lock: &str) {
    take(coordinator, lasting(lock, Duration::ZERO)).await;
}

/// The cursors of all changes that arrive until none has come for a second.
async fn cursors(changes: &mut Subscription) -> Vec<Cursor> {
    let mut cursors = Vec::new();
    while let Ok(event) = tokio::time::timeout(Duration::from_secs(1), changes.next()).await {
        let Event::Changes(more) = event else { panic!("{event:?}") };
        cursors.extend(more.into_iter().map(|(cursor, _)| cursor));
    }
    cursors
}

#[tokio::test(start_paused = true)]
async fn subscription_ends_when_its_coordinator_stops() {
    for scope in [Scope::All, Scope::Own] {
        let store = store();
        let earlier = coordinator(&store, Scope::All).await;
        let old = earlier.cursor();
        change(&earlier, "a").await;
        let one = coordinator(&store, scope).await;
        let session = one.session_changes(SessionId(7).into(), None);
        let mut readers = [one.changes(None), one.changes(Some(old)), session];
        for reader in &mut readers {
            cursors(reader).await;
        }
        let begun = Instant::now();
        let waiting = futures::future::join_all(readers.iter_mut().map(Subscription::next));
        let (events, ()) = tokio::join!(biased; expect_soon(waiting), one.stop());
        assert_eq!(events, [Event::Stopping, Event::Stopping, Event::Stopping], "{scope:?}");
        let checkpoint = if scope == Scope::All { LATENCY } else { Duration::ZERO };
        assert_eq!(begun.elapsed(), checkpoint);
        for reader in &mut readers {
            assert_eq!(reader.next().now_or_never(), Some(Event::Stopping));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn stopped_coordinator_leaves_no_task_and_releases_its_store() {
    for scope in [Scope::All, Scope::Own] {
        let store = store();
        let one = coordinator(&store, scope).await;
        change(&one, "a").await;
        // A program without a server watches the locks that it waits for.
        let waiting = queue(&one, lasting("a", LONG)).await;
        sleep(10 * LATENCY).await;
        one.stop().await;
        drop((one, waiting));
        sleep(LATENCY).await;
        assert_eq!(Handle::current().metrics().num_alive_tasks(), 0, "{scope:?}");
        assert_eq!(Arc::strong_count(&store), 1, "{scope:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn reader_with_an_old_cursor_returns_to_the_buffer_without_a_gap_or_a_repetition() {
    let store = store();
    let earlier = coordinator(&store, Scope::All).await;
    let mut reference = earlier.changes(None);
    let old = earlier.cursor();
    change(&earlier, "a").await;
    change(&earlier, "b").await;
    let one = coordinator(&store, Scope::All).await;
    change(&one, "c").await;
    let mut reader = one.changes(Some(old));
    assert!(reader.is_reading(), "the buffer lacks the first changes");
    let mut received = cursors(&mut reader).await;
    assert!(!reader.is_reading(), "it has caught up");
    change(&one, "d").await;
    received.extend(cursors(&mut reader).await);
    assert_eq!(received.len(), 4);
    assert_eq!(received, cursors(&mut reference).await);
}

#[derive(Default)]
struct OpenedWatches(AtomicUsize);

impl Interceptor for OpenedWatches {
    fn inspect(&self, request: Request<'_>) {
        self.0.fetch_add(matches!(request, Request::Watch(_)).into(), Ordering::Relaxed);
    }
}

/// A server that has started 20 changes after the cursor, and the watches that it opens from now on.
async fn restarted_server() -> (Database, Cursor, Arc<OpenedWatches>) {
    let watches = Arc::new(OpenedWatches::default());
    let store = intercept(store(), watches.clone());
    let earlier = coordinator(&store, Scope::All).await;
    let old = earlier.cursor();
    for number in 0..20 {
        change(&earlier, &number.to_string()).await;
    }
    let server = coordinator(&store, Scope::All).await;
    wait_until(async || watches.0.load(Ordering::Relaxed) == 2).await;
    watches.0.store(0, Ordering::Relaxed);
    (server, old, watches)
}

#[tokio::test(start_paused = true)]
async fn long_poll_with_an_old_cursor_gets_several_writes_at_once() {
    let (one, mut cursor, _) = restarted_server().await;
    let mut received = 0;
    for _ in 0..2 {
        let mut poll = one.changes(Some(cursor));
        let Event::Changes(changes) = poll.next().await else { panic!("changes are missing") };
        received += changes.len();
        cursor = poll.resume_cursor().unwrap();
    }
    assert_eq!(received, 20);
}

#[tokio::test(start_paused = true)]
async fn session_with_an_old_cursor_opens_no_watch() {
    let (server, old, watches) = restarted_server().await;
    let mut reader = server.session_changes(SessionId(7).into(), Some(old));
    assert_eq!(reader.next().now_or_never(), Some(Event::Resync(server.cursor())));
    assert!(cursors(&mut reader).await.is_empty());
    assert_eq!(watches.0.load(Ordering::Relaxed), 0);
}

#[tokio::test(start_paused = true)]
async fn readers_with_old_cursors_take_turns_and_a_stalled_one_loses_nothing() {
    let (server, old, watches) = restarted_server().await;
    let expected = cursors(&mut server.changes(Some(old.clone()))).await;
    assert_eq!((expected.len(), watches.0.swap(0, Ordering::Relaxed)), (20, 1));
    let mut readers = [(); 9].map(|()| server.changes(Some(old.clone())));
    readers.iter_mut().for_each(|reader| assert_eq!(reader.next().now_or_never(), None));
    sleep(LATENCY).await;
    assert_eq!(watches.0.load(Ordering::Relaxed), 2);
    sleep(WAIT_MAX).await;
    assert_eq!(watches.0.load(Ordering::Relaxed), 9, "each has had one turn");
    for mut reader in readers {
        assert_eq!(cursors(&mut reader).await, expected);
    }
}
