//! RAMCloud. The conformance suite runs on the cluster of `TENURE_RAMCLOUD_URL` if that is set; everything else runs on
//! the stand-in.

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use tenure_stand_ins::ramcloud::{RamCloud, RequestFault, compare, test_url};
use tenure_store::conformance::Fixture;
use tenure_store::vet::{self, Fault, Options, Proxy, Subject, Verdict};
use tenure_store::{
    Event, Expected, Found, MESSAGE_BYTES_MAX, OpenError, Page, Revision, Store, StoreError, Topic,
    WatchError, Written,
};
use tokio::net::TcpListener;

use crate::operations::{
    all, create, current_cursor, in_time, key, next_change_of, open, open_error, read, revision_of,
    text, value, values_until, watch,
};
use crate::watches::{assert_dropped_watches_end, polls};

const FAULTS: [RequestFault; 3] =
    [RequestFault::LostResponse, RequestFault::Delayed, RequestFault::Busy];
/// The requests of a change; the last one commits it. A creation has one more.
const WRITE_REQUESTS: usize = 5;

pub(crate) async fn fixture() -> Fixture {
    let url = test_url().await.unwrap();
    let (store, other) = tokio::join!(open(&url), open(&url));
    crate::fixture(store, other)
}

async fn start() -> RamCloud {
    RamCloud::start().await.unwrap()
}

/// Writes the key `k` over whatever it has.
async fn overwrite(store: &dyn Store, value: Option<Bytes>) -> Revision {
    let expected = match read(store, "k").await {
        Found::Row(row) => Expected::Revision(row.revision),
        Found::Absent { .. } => Expected::Absent,
    };
    revision_of(store.write_if(&key("k"), value, expected).await)
}

/// Writes other keys in all buckets, so that earlier writes are read from their rows.
async fn replace_heads(store: &dyn Store) {
    for number in 0..64 {
        revision_of(store.write_if(&key(&format!("other/{number}")), None, Expected::Absent).await);
    }
}

#[tokio::test]
async fn every_promise_of_vet_holds() {
    // Several runs at once, because most of their time is waiting.
    let faults = |run| Fault::ALL.into_iter().skip(run).step_by(3).collect();
    futures::future::join_all((0..3).map(|run| assert_vet_holds(faults(run)))).await;
}

async fn assert_vet_holds(faults: Vec<Fault>) {
    let subject = Subject::new(start().await.url().parse().unwrap());
    let faults_max = Duration::from_secs(300);
    let options = Options { faults, faults_max, restart_within: None };
    let report = vet::run(subject, &options, &|_| {}, std::future::pending()).await.unwrap();
    assert!(report.holds(), "{report:#?}");
    assert!(report.faults.iter().all(|finding| finding.verdict == Verdict::Holds), "{report:#?}");
    assert!(report.capabilities.warnings[0].starts_with("efficiency only: "));
}

#[tokio::test]
async fn a_comparison_reports_only_real_differences_and_drops_its_table() {
    let server = start().await;
    server.fail_after(0, RequestFault::Busy);
    let comparison = compare(&server.url().parse().unwrap()).await.unwrap();
    assert_eq!(comparison.differences.len(), 1, "{comparison:?}");
    assert!(comparison.responses > 1_000);
    assert_eq!(server.count_objects(""), 0);
}

#[tokio::test]
async fn a_write_that_fails_at_any_step_reports_its_true_outcome() {
    for (step, fault) in (0..WRITE_REQUESTS).flat_map(|step| FAULTS.map(|fault| (step, fault))) {
        let server = start().await;
        let store = open(&server.url()).await;
        let cursor = current_cursor(&*store).await;
        let first = Expected::Revision(create(&*store, "k").await);
        server.fail_after(step, fault);
        let failed = store.write_if(&key("k"), value("failed"), first).await;
        server.execute_delayed();
        let is_committed = step == WRITE_REQUESTS - 1 && fault != RequestFault::Busy;
        let written: &[&str] = match failed {
            Err(StoreError::Unknown(_)) if is_committed => &["first", "failed", "last"],
            Err(StoreError::Unavailable(_)) if !is_committed => &["first", "last"],
            other => panic!("{fault:?} at step {step}: {other:?}"),
        };
        replace_heads(&*store).await;
        assert_eq!(
            text(&*store, "k").await,
            written[written.len() - 2],
            "{fault:?} at step {step}"
        );
        overwrite(&*store, value("last")).await;
        assert_eq!(
            values_until(&*store, cursor, "last").await,
            written,
            "{fault:?} at step {step}"
        );
    }
}

#[tokio::test]
async fn a_late_step_does_not_restore_a_deleted_key() {
    for step in 0..WRITE_REQUESTS {
        let server = start().await;
        let store = open(&server.url()).await;
        let first = Expected::Revision(create(&*store, "k").await);
        server.fail_after(step, RequestFault::Delayed);
        store.write_if(&key("k"), value("late"), first).await.unwrap_err();
        overwrite(&*store, None).await;
        replace_heads(&*store).await;
        server.execute_delayed();
        assert!(matches!(read(&*store, "k").await, Found::Absent { .. }), "step {step}");
        assert_eq!(server.count_objects("r/k"), 0, "step {step}");
    }
}

#[tokio::test]
async fn a_late_step_does_not_remove_a_new_key() {
    for step in 0..=WRITE_REQUESTS {
        let server = start().await;
        let store = open(&server.url()).await;
        create(&*store, "k").await;
        overwrite(&*store, None).await;
        server.fail_after(step, RequestFault::Delayed);
        store.write_if(&key("k"), value("late"), Expected::Absent).await.unwrap_err();
        let listed = store.list(&all(), Page { after: None, limit: 1 }).await.unwrap();
        assert_eq!(listed.rows, [], "step {step}");
        overwrite(&*store, value("new")).await;
        replace_heads(&*store).await;
        server.execute_delayed();
        assert_eq!(text(&*store, "k").await, "new", "step {step}");
    }
}

#[tokio::test]
async fn a_watch_reads_old_changes_of_all_sizes_in_order() {
    let store = open(&start().await.url()).await;
    let mut watch = watch(&*store).await;
    let mut written = Vec::new();
    for bytes in [vec![1_000_000, 5_000, 100_000, 1, 5_000], vec![1; 300]].concat() {
        written.push((overwrite(&*store, Some(vec![7; bytes].into())).await, bytes));
    }
    for expected in written {
        let change = next_change_of(&mut watch, "k").await.unwrap();
        assert_eq!((change.revision, change.value.unwrap().len()), expected);
    }
}

#[tokio::test]
async fn the_log_is_bounded_and_a_slow_watch_must_resync() {
    for (bytes, kept) in [(1, 1_024), (5_000, 64), (100_000, 4)] {
        let server = start().await;
        let store = open(&server.url()).await;
        let mut watch = watch(&*store).await;
        for _ in 0..kept + 2 {
            overwrite(&*store, Some(vec![7; bytes].into())).await;
        }
        assert_eq!(server.count_objects("l/"), kept);
        assert_eq!(in_time(watch.next()).await, Some(Err(WatchError::Resync)));
    }
}

#[tokio::test]
async fn a_slow_subscriber_is_notified_of_lost_messages() {
    let (store, topic) = (open(&start().await.url()).await, Topic::new("t").unwrap());
    let mut events = store.subscribe(vec![topic.clone()]);
    assert_eq!(in_time(events.next()).await, Some(Event::Listening));
    for _ in 0..66 {
        store.publish(&topic, vec![7; MESSAGE_BYTES_MAX].into()).await.unwrap();
    }
    assert_eq!(in_time(events.next()).await, Some(Event::Listening));
    store.publish(&topic, "next".into()).await.unwrap();
    assert_eq!(
        in_time(events.next()).await,
        Some(Event::Message { topic, message: "next".into() })
    );
}

#[tokio::test]
async fn a_lost_table_is_reported_and_revisions_rise_in_a_new_one() {
    let server = start().await;
    let proxy = Proxy::to(server.port()).await.unwrap();
    let old = open(&format!("ramcloud://127.0.0.1:{}?discover=off", proxy.port())).await;
    let (revision, cursor) = (create(&*old, "k").await, current_cursor(&*old).await);
    proxy.cut();
    server.lose_tables();
    let new = open(&server.url()).await;
    assert!(create(&*new, "k").await > revision);
    for store in [&old, &new] {
        let mut watch = store.watch(all(), cursor.clone());
        assert_eq!(in_time(watch.next()).await, Some(Err(WatchError::Resync)));
    }
    let error = old.write_if(&key("j"), value("old"), Expected::Absent).await.unwrap_err();
    assert!(error.to_string().contains("the table was lost"), "{error}");
    let stale = new.write_if(&key("k"), None, Expected::Revision(revision)).await;
    assert_eq!(stale, Ok(Written::Conflict));
}

#[tokio::test]
async fn a_table_of_another_program_is_refused_and_unchanged() {
    let server = start().await;
    create(&*open(&server.url()).await, "k").await;
    server.remove_object("format");
    let error = open_error(&server.url()).await;
    assert!(matches!(error, OpenError::Unfit { .. }), "{error}");
    assert_eq!(server.count_objects("format"), 0);
}

#[tokio::test]
async fn a_standby_coordinator_is_skipped() {
    let (server, silent) = (start().await, TcpListener::bind("127.0.0.1:0").await.unwrap());
    let standby = format!("ramcloud://{}", silent.local_addr().unwrap());
    create(&*open(&format!("{standby},127.0.0.1:{}", server.port())).await, "k").await;
    let error = open_error(&format!("{standby}?timeout=0.05")).await;
    assert!(matches!(error, OpenError::Unavailable { .. }), "{error}");
}

#[tokio::test]
async fn an_invalid_url_is_rejected_with_its_cause() {
    let url = start().await.url();
    for (url, cause) in [
        ("ramcloud:tenure".into(), "the host"),
        (url.replace("//", "//me:secret@"), "no login"),
        (format!("{url}/a/b"), "the table name"),
        (format!("{url}?discover=no"), "`on` or `off`"),
    ] {
        let error = open_error(&url).await.to_string();
        assert!(error.contains(cause), "{url}: {error}");
    }
}

#[tokio::test]
async fn dropped_watches_end() {
    let server = start().await;
    let store = open(&server.url()).await;
    assert_dropped_watches_end(&*store, async || polls(async || server.requests()).await).await;
}
