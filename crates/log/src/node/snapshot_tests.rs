//! Snapshots of a running node.

use std::time::Duration;

use openraft::storage::RaftStateMachine;
use tokio::time::timeout;

use super::Node;
use super::tests::{TIMEOUT, granted, is_held, release, start_with, submit};
use crate::disk::fault::FaultDisk;
use crate::options::Options;
use crate::raft::applier::Applier;

/// More than enough for several snapshots.
const LOCKS_MAX: usize = 10_000;
/// How long twenty snapshots may take on a busy machine.
const SNAPSHOTS_MAX: Duration = Duration::from_secs(60);

fn short_log() -> Options {
    Options { snapshot_log_bytes: 4096, ..Options::memory() }
}

/// Acquires one lock after the other until this many snapshots were taken. Returns the number of the last lock.
async fn take_until(node: &Node, snapshots: u64, taken: usize) -> usize {
    let taking = async {
        let mut number = taken;
        while node.monitor.metrics.snapshots() < snapshots {
            number += 1;
            granted(node, &format!("lock-{number}")).await;
        }
        number
    };
    timeout(SNAPSHOTS_MAX, taking).await.expect("snapshots are taken")
}

#[tokio::test]
async fn snapshot_from_a_copy_equals_the_state_in_memory() {
    let disk = FaultDisk::default();
    let node = start_with(&disk, short_log()).await;
    let mut number = 0;
    while node.monitor.metrics.snapshots() < 3 {
        number += 1;
        assert!(number < LOCKS_MAX, "snapshots are taken");
        granted(&node, &format!("lock-{number}")).await;
        if number % 3 == 0 {
            submit(&node, release(&format!("lock-{number}"))).await.unwrap();
        }
    }
    let files = node.state_machine.files().unwrap();
    // A tick may come between the two, but not every time.
    let (copied, still) = loop {
        let copied = node.state_machine.snapshot_from_copy(&files).unwrap();
        let still = node.state_machine.snapshot_in_place(&files);
        if copied.meta == still.meta {
            break (copied, still);
        }
    };
    assert_eq!(copied, still);
    assert!(node.monitor.metrics.errors().contains(&("read", 0)), "every copy succeeded");
    node.stop().await;
    drop(node);
    let node = start_with(&disk, Options::memory()).await;
    assert!(is_held(&node, "lock-1") && !is_held(&node, "lock-3"));
    node.stop().await;
}

#[tokio::test]
async fn snapshot_is_taken_from_memory_if_a_copy_cannot_be_made() {
    let disk = FaultDisk::default();
    let node = start_with(&disk, short_log()).await;
    let taken = take_until(&node, 2, 0).await;
    let newest = disk.names().into_iter().filter(|name| name.ends_with(".snap")).max().unwrap();
    disk.edit(&newest, |bytes| bytes[100] ^= 1);
    let number = take_until(&node, 4, taken).await;
    assert!(
        node.monitor.metrics.errors().iter().any(|(what, times)| *what == "read" && *times > 0)
    );
    node.stop().await;
    drop(node);
    let node = start_with(&disk, Options::memory()).await;
    assert!(is_held(&node, "lock-1") && is_held(&node, &format!("lock-{number}")));
    node.stop().await;
}

#[tokio::test]
async fn corrupt_snapshot_is_replaced_when_another_node_needs_it() {
    let disk = FaultDisk::default();
    let node = start_with(&disk, short_log()).await;
    take_until(&node, 2, 0).await;
    let newest = disk.names().into_iter().filter(|name| name.ends_with(".snap")).max().unwrap();
    disk.edit(&newest, |bytes| bytes[100] ^= 1);
    let mut applier = Applier(node.state_machine.clone());
    let sent = applier.get_current_snapshot().await.unwrap().unwrap();
    sent.snapshot.fetch().await.expect_err("it is corrupt, and a new one is made");
    let sent = applier.get_current_snapshot().await.unwrap().unwrap();
    tenure_core::Machine::restore(&sent.snapshot.fetch().await.unwrap()).unwrap();
    node.stop().await;
}

#[tokio::test]
async fn received_snapshot_is_saved_after_failed_syncs() {
    let disk = FaultDisk::default();
    let node = start_with(&disk, short_log()).await;
    take_until(&node, 1, 0).await;
    let mut applier = Applier(node.state_machine.clone());
    let sent = applier.get_current_snapshot().await.unwrap().unwrap();
    disk.set(|faults| faults.sync_failures = 2);
    applier.install_snapshot(&sent.meta, sent.snapshot).await.unwrap();
    node.stop().await;
}

#[tokio::test]
async fn long_log_is_compacted_from_memory_at_the_start() {
    let disk = FaultDisk::default();
    let node = start_with(&disk, short_log()).await;
    take_until(&node, 1, 0).await;
    node.stop().await;
    drop(node);
    let node = start_with(&disk, Options::memory()).await;
    for number in 0..50 {
        granted(&node, &format!("more-{number}")).await;
    }
    node.stop().await;
    drop(node);
    let node = start_with(&disk, short_log()).await;
    // A copy would be made from this file.
    let newest = disk.names().into_iter().filter(|name| name.ends_with(".snap")).max().unwrap();
    disk.edit(&newest, |bytes| bytes[100] ^= 1);
    let saved = async {
        while node.monitor.metrics.snapshots() < 1 {
            tokio::task::yield_now().await;
        }
    };
    timeout(TIMEOUT, saved).await.expect("a snapshot is taken");
    assert!(node.monitor.metrics.errors().contains(&("read", 0)), "nothing was copied");
    node.stop().await;
}

#[tokio::test]
async fn snapshots_continue_under_constant_load() {
    let disk = FaultDisk::default();
    let node = start_with(&disk, Options { snapshot_log_bytes: 1, ..Options::memory() }).await;
    take_until(&node, 10, 0).await;
    node.stop().await;
}

#[tokio::test]
async fn snapshots_continue_after_one_that_covers_no_new_entry() {
    let disk = FaultDisk::default();
    let node = start_with(&disk, Options { snapshot_log_bytes: 1, ..Options::memory() }).await;
    let taking = async {
        while node.monitor.metrics.snapshots() < 20 {
            // Like an entry that is written, and not yet applied.
            node.monitor.metrics.logged(1);
            node.monitor.queue.wake();
            tokio::task::yield_now().await;
        }
    };
    timeout(SNAPSHOTS_MAX, taking).await.expect("snapshots are taken");
    node.stop().await;
}

#[tokio::test]
async fn backup_can_be_made_while_snapshots_are_replaced() {
    let disk = FaultDisk::default();
    let node = start_with(&disk, Options { snapshot_log_bytes: 1, ..Options::memory() }).await;
    let (state_machine, metrics) = (node.state_machine.clone(), node.monitor.metrics.clone());
    let backing = tokio::task::spawn_blocking(move || {
        let mut backups = 0;
        while metrics.snapshots() < 20 {
            let backup = state_machine.snapshot_now(&state_machine.files().unwrap()).unwrap();
            tenure_core::Machine::restore(&backup.state).unwrap();
            backups += 1;
        }
        backups
    });
    take_until(&node, 20, 0).await;
    assert!(timeout(TIMEOUT, backing).await.unwrap().unwrap() > 0);
    assert!(node.monitor.metrics.errors().contains(&("read", 0)), "every copy succeeded");
    node.stop().await;
}
