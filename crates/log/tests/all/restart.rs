//! What a log contains after a restart.

use std::os::unix::fs::FileExt;

use tenure_core::{Answer, Command};
use tenure_log::{Log, OpenError, Options, SubmitError, Unready};

use crate::clock::PausedClock;
use crate::commands::{acquire, granted, lease, name, open, release, submit};

#[tokio::test]
async fn acknowledged_commands_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).await;
    for random in 0..50 {
        granted(submit(&log, acquire(&format!("lock-{random}"), random)).await);
    }
    for random in 0..25 {
        let reply = log.submit(release(random)).await.unwrap();
        assert!(matches!(reply.answer, Answer::Released(_)), "{reply:?}");
    }
    log.stop().await;
    drop(log);
    let log = open(dir.path()).await;
    let held = log.read(|machine| machine.grants()).await.unwrap();
    assert_eq!(held.len(), 25);
    assert!(held.iter().all(|grant| grant.lease.is_some()));
    assert!(held.iter().any(|grant| grant.lease == Some(lease(30))));
    let next = granted(submit(&log, acquire("another", 99)).await);
    assert!(next.token().get() > 50, "tokens go on");
}

#[tokio::test]
async fn state_is_the_same_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).await;
    for random in 0..20 {
        granted(submit(&log, acquire(&format!("lock-{random}"), random)).await);
    }
    let before = log.read(describe).await.unwrap();
    log.stop().await;
    drop(log);
    let log = open(dir.path()).await;
    assert_eq!(log.read(describe).await.unwrap(), before);
    // The state that was replayed from the log, and the one that is restored from its snapshot, have the same encoding.
    let bytes = log.read(|machine| machine.snapshot()).await.unwrap();
    let restored = tenure_core::Machine::restore(&bytes).unwrap();
    assert_eq!(restored.snapshot(), bytes);
    assert_eq!(describe(&restored), before);
}

// The part of the state that does not depend on the time.
fn describe(machine: &tenure_core::Machine) -> Vec<String> {
    let grants = machine.grants().into_iter();
    let lines = grants.map(|grant| {
        let lease = grant.lease.map(|lease| lease.as_str().to_owned());
        format!("{} {} {} {lease:?}", grant.name, grant.token, grant.key)
    });
    lines.chain([format!("{:?} {}", machine.revision(), machine.epoch())]).collect()
}

#[tokio::test]
async fn snapshots_bound_the_log_and_a_corrupt_one_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let options = || Options { snapshot_log_bytes: 16 * 1024, ..Options::disk(dir.path()) };
    let log = Log::open(options()).await.unwrap();
    let mut snapshots = Vec::new();
    let mut random = 0;
    // Until there are two snapshots, and then some more entries.
    while snapshots.len() < 2 || random % 100 != 0 {
        granted(submit(&log, acquire(&format!("lock-{random}"), random)).await);
        random += 1;
        snapshots = snapshot_files(dir.path());
    }
    log.stop().await;
    drop(log);
    let newest = snapshot_files(dir.path()).pop().unwrap();
    let mut bytes = std::fs::read(&newest).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&newest, bytes).unwrap();
    let log = Log::open(options()).await.unwrap();
    let held = log.read(|machine| machine.grants().len()).await.unwrap();
    assert_eq!(held, random as usize);
    // The log since the older snapshot is too long, so a new one is taken at once. A stop does not wait for it.
    while log.status().log_bytes >= 16 * 1024 {
        tokio::task::yield_now().await;
    }
    log.stop().await;
    drop(log);
    for file in snapshot_files(dir.path()) {
        std::fs::write(file, b"not a snapshot").unwrap();
    }
    let opened = Log::open(options()).await;
    assert!(matches!(opened, Err(OpenError::Damaged { .. })), "{opened:?}");
}

#[tokio::test]
async fn log_that_ends_before_its_snapshots_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let options = || Options { snapshot_log_bytes: 16 * 1024, ..Options::disk(dir.path()) };
    let log = Log::open(options()).await.unwrap();
    let mut random = 0;
    while snapshot_files(dir.path()).len() < 2 {
        granted(submit(&log, acquire(&format!("lock-{random}"), random)).await);
        random += 1;
    }
    log.stop().await;
    drop(log);
    // The disk has lost all frames: the log looks like a new one.
    let segment = std::fs::OpenOptions::new().write(true).open(first_segment(dir.path())).unwrap();
    segment.write_all_at(&vec![0; 1 << 20], 4096).unwrap();
    drop(segment);
    let snapshots = snapshot_files(dir.path());
    refused_for(dir.path(), &snapshots[1]).await;
    // The start is also refused if the newest snapshot cannot be read.
    std::fs::write(&snapshots[1], b"not a snapshot").unwrap();
    refused_for(dir.path(), &snapshots[1]).await;
}

#[tokio::test]
async fn log_with_a_missing_or_short_only_segment_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).await;
    granted(submit(&log, acquire("a", 1)).await);
    log.stop().await;
    drop(log);
    let segment = first_segment(dir.path());
    let whole = std::fs::read(&segment).unwrap();
    for bytes in [0, 5000, whole.len() - 1] {
        std::fs::write(&segment, &whole[..bytes]).unwrap();
        refused_for(dir.path(), &segment).await;
    }
    std::fs::remove_file(&segment).unwrap();
    refused_for(dir.path(), &segment).await;
    std::fs::write(&segment, &whole).unwrap();
    let log = open(dir.path()).await;
    assert_eq!(log.read(|machine| machine.grants().len()).await.unwrap(), 1);
}

#[tokio::test]
async fn log_without_an_identity_file_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    open(dir.path()).await.stop().await;
    let identity = dir.path().join("log.id");
    std::fs::remove_file(&identity).unwrap();
    refused_for(dir.path(), &identity).await;
    assert!(!identity.exists());
}

async fn refused_for(dir: &std::path::Path, file: &std::path::Path) {
    match Log::open(Options::disk(dir)).await {
        Err(OpenError::Damaged { file: named, .. }) => assert_eq!(named, file),
        other => panic!("{other:?}"),
    }
}

fn first_segment(dir: &std::path::Path) -> std::path::PathBuf {
    dir.join("log-0000000000000001.seg")
}

fn snapshot_files(dir: &std::path::Path) -> Vec<std::path::PathBuf> {
    let files = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut snapshots: Vec<_> =
        files.filter(|path| path.extension().is_some_and(|end| end == "snap")).collect();
    snapshots.sort();
    snapshots
}

#[tokio::test]
async fn second_process_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).await;
    let second = Log::open(Options::disk(dir.path())).await;
    assert!(matches!(second, Err(OpenError::InUse { .. })), "{second:?}");
    log.stop().await;
    drop(log);
    open(dir.path()).await;
}

#[tokio::test]
async fn foreign_identity_file_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("log.id"), b"my notes").unwrap();
    let opened = Log::open(Options::disk(dir.path())).await;
    assert!(matches!(opened, Err(OpenError::Foreign { .. })), "{opened:?}");
}

#[tokio::test]
async fn stopped_log_rejects_commands_as_not_executed() {
    let log = Log::open(Options::memory()).await.unwrap();
    granted(submit(&log, acquire("a", 1)).await);
    log.stop().await;
    let refused = log.submit(Command::Tick).await.unwrap_err();
    assert_eq!(refused, SubmitError::Unavailable(Unready::Stopping));
    let unread = log.read(|machine| machine.stats()).await.unwrap_err();
    assert_eq!(unread, SubmitError::Unavailable(Unready::Stopping));
    log.stop().await;
}

#[tokio::test]
async fn commands_of_one_call_are_executed_together() {
    let log = Log::open(Options::memory()).await.unwrap();
    let both = vec![
        Command::Acquire(Box::new(acquire("a", 1))),
        release(1),
        Command::Acquire(Box::new(acquire("a", 2))),
    ];
    let replies = log.submit_all(both).await.unwrap();
    let answers: Vec<_> = replies.into_iter().map(|reply| reply.answer).collect();
    let [Answer::Granted(_), Answer::Released(_), Answer::Granted(last)] = &answers[..] else {
        panic!("{answers:?}")
    };
    let view = log.read(|machine| machine.lock(&name("a"))).await.unwrap();
    assert_eq!(view.latest_token, Some(last.token()));
}

#[tokio::test]
async fn log_in_memory_reports_its_durability() {
    let log = Log::open(Options::memory()).await.unwrap();
    let status = log.status();
    assert!(status.ready && status.reason.is_none(), "{status:?}");
    assert_eq!((status.durability.as_str(), status.node), ("memory", 1));
    assert!(log.metrics().batch_commands().count == 0);
    granted(submit(&log, acquire("a", 1)).await);
    assert_eq!(log.metrics().batch_commands().count, 1);
}

#[tokio::test]
async fn stopped_log_releases_its_directory_before_it_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).await;
    granted(submit(&log, acquire("a", 1)).await);
    log.stop().await;
    let again = open(dir.path()).await;
    assert_eq!(again.read(|machine| machine.grants().len()).await.unwrap(), 1);
    drop(log);
}

#[tokio::test]
async fn log_dropped_without_a_stop_can_be_opened_again() {
    let dir = tempfile::tempdir().unwrap();
    for random in 0..5 {
        let log = open(dir.path()).await;
        granted(submit(&log, acquire(&format!("lock-{random}"), random)).await);
        drop(log);
    }
    let log = open(dir.path()).await;
    assert_eq!(log.read(|machine| machine.grants().len()).await.unwrap(), 5);
}

#[tokio::test]
async fn clock_continues_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).await;
    granted(submit(&log, acquire("a", 1)).await);
    log.stop().await;
    let stopped_at = open(dir.path()).await.read(|machine| machine.now()).await.unwrap();
    let later = open(dir.path()).await;
    let now = later.read(|machine| machine.now()).await.unwrap();
    assert!(now >= stopped_at, "{now:?} is before {stopped_at:?}");
    let left = later.read(|machine| machine.grants()[0].expires_in).await.unwrap();
    assert!(left <= crate::commands::TTL);
}

#[tokio::test(start_paused = true)]
async fn clean_stop_records_the_time() {
    let _clock = PausedClock::install();
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path()).await;
    granted(submit(&log, acquire("a", 1)).await);
    let before = log.read(|machine| machine.now()).await.unwrap();
    // Shorter than the interval of ticks.
    let lived = std::time::Duration::from_millis(300);
    tokio::time::sleep(lived).await;
    log.stop().await;
    let now = open(dir.path()).await.read(|machine| machine.now()).await.unwrap();
    assert!(now >= before + lived, "{before:?} and {lived:?} make {now:?}");
}

#[tokio::test(start_paused = true)]
async fn idle_log_without_locks_writes_no_ticks() {
    let _clock = PausedClock::install();
    let log = Log::open(Options::memory()).await.unwrap();
    granted(submit(&log, acquire("a", 1)).await);
    log.submit(release(1)).await.unwrap();
    let before = log.metrics().batch_commands().count;
    // Twice the interval of ticks.
    tokio::time::sleep(std::time::Duration::from_millis(2_100)).await;
    assert_eq!(log.metrics().batch_commands().count, before);
    granted(submit(&log, acquire("a", 2)).await);
    tokio::time::sleep(std::time::Duration::from_millis(2_100)).await;
    let ticks = log.metrics().batch_commands().count - before - 1;
    assert_eq!(ticks, 3, "the first tick after the start, then one a second");
}
