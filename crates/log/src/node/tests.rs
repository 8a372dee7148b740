//! A whole node on a failing disk.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::{
    Acquire, Answer, Command, Lease, LeaseRecord, LockName, Release, RequestId, RequestName, Target,
};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::Node;
use crate::disk::fault::FaultDisk;
use crate::options::Options;
use crate::outcome::Reply;
use crate::runtime::Instant;
use crate::wal::segment::segment_number;
use tenure_core::{SubmitError, Unready};

const SEGMENT: u64 = 64 * 1024;
const TTL: Duration = Duration::from_secs(3_600);
/// Longer than any node may take to answer or to recover.
pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

async fn start(disk: &FaultDisk) -> Node {
    start_with(disk, Options::memory()).await
}

pub(super) async fn start_with(disk: &FaultDisk, options: Options) -> Node {
    Node::start_on(Arc::new(disk.clone()), SEGMENT, options).await.unwrap()
}

fn lease(name: &str) -> Lease {
    let mut random = [0; 32];
    random[..name.len()].copy_from_slice(name.as_bytes());
    Lease::from_random(random)
}

pub(super) fn acquire(name: &str) -> Command {
    let lease = LeaseRecord::Plain(lease(name));
    Command::Acquire(Box::new(Acquire { lease, ..Acquire::exclusive(name, TTL) }))
}

pub(super) fn release(name: &str) -> Command {
    let Command::Acquire(acquired) = acquire(name) else { unreachable!() };
    Command::Release(Box::new(Release {
        caller: acquired.caller,
        name: None,
        target: Target::Lease(lease(name).hash()),
        names: Vec::new(),
        request: None,
        receipt: None,
    }))
}

// Does what `Log::submit` does, for a node on another disk.
pub(super) async fn submit(node: &Node, command: Command) -> Result<Reply, SubmitError> {
    if let Some(reason) = node.monitor.health.flags().write_error(&command) {
        return Err(SubmitError::Unavailable(reason));
    }
    let answer = node.monitor.queue.enqueue(command)?;
    timeout(TIMEOUT, answer).await.expect("an answer in bounded time").unwrap()
}

fn waiting(name: &str, lease_of: &str) -> Command {
    let Command::Acquire(other) = acquire(name) else { unreachable!() };
    let request = RequestName::Client(RequestId::new(format!("request-{lease_of}")).unwrap());
    let lease = LeaseRecord::Plain(lease(lease_of));
    Command::Acquire(Box::new(Acquire { wait: TTL, request, lease, ..*other }))
}

type PendingReply = oneshot::Receiver<Result<Reply, SubmitError>>;

fn enqueue(node: &Node, command: Command) -> PendingReply {
    node.monitor.queue.enqueue(command).unwrap()
}

// Enqueues a command, and returns once it is being written.
async fn in_flight(node: &Node, command: Command) -> PendingReply {
    let reply = enqueue(node, command);
    let departs = async {
        while node.monitor.queue.in_flight_for(Instant::now()).is_none() {
            tokio::task::yield_now().await;
        }
    };
    timeout(TIMEOUT, departs).await.expect("in bounded time");
    reply
}

async fn wait_until(condition: impl Fn() -> bool) {
    let holds = async {
        while !condition() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(TIMEOUT, holds).await.expect("in bounded time");
}

pub(super) async fn granted(node: &Node, name: &str) {
    let reply = submit(node, acquire(name)).await.unwrap();
    assert!(matches!(reply.answer, Answer::Granted(_)), "{reply:?}");
}

async fn until_ready(node: &Node, ready: bool) {
    let mut watch = node.monitor.health.watch();
    let becomes = watch.wait_for(|status| status.ready == ready);
    timeout(TIMEOUT, becomes).await.expect("in bounded time").unwrap();
}

// Writes until the prepared segment is used and the node has noticed that no other can be created.
async fn fill_disk(node: &Node, disk: &FaultDisk) {
    disk.set(|faults| faults.full = true);
    let mut names = (0..).map(|number| format!("lock-{number}"));
    while node.monitor.health.status().ready {
        let answer = submit(node, acquire(&names.next().unwrap())).await;
        assert!(
            matches!(answer, Ok(_) | Err(SubmitError::Unavailable(Unready::StorageFull))),
            "{answer:?}"
        );
    }
    assert_eq!(node.monitor.health.status().reason, Some(Unready::StorageFull));
}

pub(super) fn is_held(node: &Node, name: &str) -> bool {
    let name = LockName::new(name).unwrap();
    !node.state_machine.state.read().machine.lock(&name).holders.is_empty()
}

#[tokio::test]
async fn failed_sync_gives_an_unknown_outcome_and_the_node_recovers() {
    let disk = FaultDisk::default();
    let node = start(&disk).await;
    granted(&node, "before").await;
    disk.set(|faults| faults.sync_failures = 1);
    assert_eq!(submit(&node, acquire("during")).await.unwrap_err(), SubmitError::Unknown);
    until_ready(&node, true).await;
    granted(&node, "after").await;
    assert!(node.monitor.metrics.errors().contains(&("sync", 1)));
    // After a crash only synced data is left.
    let after_crash = disk.after_crash(|| false);
    drop(node);
    let node = start(&after_crash).await;
    assert!(is_held(&node, "before") && is_held(&node, "after"));
    assert!(is_held(&node, "during"), "the command was executed: its frame was written again");
    node.stop().await;
}

#[tokio::test]
async fn commands_are_rejected_at_once_while_the_disk_keeps_failing() {
    let disk = FaultDisk::default();
    let node = start(&disk).await;
    disk.set(|faults| faults.sync_failures = u32::MAX);
    assert_eq!(submit(&node, acquire("a")).await.unwrap_err(), SubmitError::Unknown);
    until_ready(&node, false).await;
    let refused = submit(&node, acquire("b")).await.unwrap_err();
    assert_eq!(refused, SubmitError::Unavailable(Unready::NoQuorum));
    disk.set(|faults| faults.sync_failures = 0);
    until_ready(&node, true).await;
    granted(&node, "b").await;
    node.stop().await;
}

#[tokio::test]
async fn full_disk_is_noticed_early_and_leaves_space_for_releases() {
    let disk = FaultDisk::default();
    let node = start(&disk).await;
    granted(&node, "held").await;
    fill_disk(&node, &disk).await;
    let refused = submit(&node, acquire("new")).await.unwrap_err();
    assert_eq!(refused, SubmitError::Unavailable(Unready::StorageFull));
    let released = submit(&node, release("held")).await.unwrap();
    assert!(matches!(released.answer, Answer::Released(_)), "{released:?}");
    disk.set(|faults| faults.full = false);
    until_ready(&node, true).await;
    granted(&node, "new").await;
    node.stop().await;
}

#[tokio::test]
async fn node_recovers_from_a_completely_full_disk() {
    let disk = FaultDisk::default();
    let node = start(&disk).await;
    granted(&node, "held").await;
    // The log fills all its segments, whether or not one was prepared by now.
    disk.set(|faults| faults.full = true);
    // Releases that change nothing take space in the log, too.
    while submit(&node, release("nothing")).await.is_ok() {}
    let refused = submit(&node, release("held")).await.unwrap_err();
    assert_eq!(refused, SubmitError::Unavailable(Unready::StorageFull));
    disk.set(|faults| faults.full = false);
    until_ready(&node, true).await;
    submit(&node, release("held")).await.unwrap();
    node.stop().await;
}

#[tokio::test]
async fn hanging_disk_gives_an_unknown_outcome_and_does_not_block_a_stop() {
    let disk = FaultDisk::default();
    let node = start(&disk).await;
    disk.set(|faults| faults.stuck = true);
    assert_eq!(submit(&node, acquire("a")).await.unwrap_err(), SubmitError::Unknown);
    let refused = submit(&node, acquire("b")).await.unwrap_err();
    assert_eq!(refused, SubmitError::Unavailable(Unready::NoQuorum));
    disk.set(|faults| faults.stuck = false);
    until_ready(&node, true).await;
    granted(&node, "b").await;
    disk.set(|faults| faults.stuck = true);
    let (mut written, mut queued) =
        (in_flight(&node, acquire("c")).await, enqueue(&node, acquire("d")));
    timeout(TIMEOUT, node.stop()).await.expect("a stop in bounded time");
    assert_eq!(written.try_recv().unwrap().unwrap_err(), SubmitError::Unknown);
    let refused = queued.try_recv().unwrap().unwrap_err();
    assert_eq!(refused, SubmitError::Unavailable(Unready::Stopping));
    disk.set(|faults| faults.stuck = false);
}

#[tokio::test]
async fn queued_commands_are_rejected_on_a_full_disk_unless_they_free_space() {
    let disk = FaultDisk::default();
    let node = start(&disk).await;
    granted(&node, "held").await;
    fill_disk(&node, &disk).await;
    // Without the check of `submit`, like commands that were queued before the disk was full.
    let (grows, shrinks) = (enqueue(&node, acquire("b")), enqueue(&node, release("held")));
    let refused = grows.await.unwrap().unwrap_err();
    assert_eq!(refused, SubmitError::Unavailable(Unready::StorageFull));
    assert!(matches!(shrinks.await.unwrap().unwrap().answer, Answer::Released(_)));
    node.stop().await;
}

#[tokio::test]
async fn disconnect_does_not_cancel_a_repeated_request_that_is_being_written() {
    let disk = FaultDisk::default();
    let node = start(&disk).await;
    granted(&node, "a").await;
    let older = submit(&node, waiting("a", "b")).await.unwrap();
    disk.set(|faults| faults.stuck = true);
    let newer = in_flight(&node, waiting("a", "b")).await;
    drop(older);
    disk.set(|faults| faults.stuck = false);
    let newer = newer.await.unwrap().unwrap();
    submit(&node, Command::Tick).await.unwrap();
    let name = LockName::new("a").unwrap();
    assert_eq!(node.state_machine.state.read().machine.lock(&name).queue_length, 1);
    drop(newer);
    node.stop().await;
}

#[tokio::test]
async fn waiter_with_an_unknown_reply_leaves_the_queue() {
    let disk = FaultDisk::default();
    let node = start(&disk).await;
    granted(&node, "a").await;
    let Command::Acquire(other) = acquire("a") else { unreachable!() };
    let waiting = Acquire { wait: TTL, lease: LeaseRecord::Plain(lease("b")), ..*other };
    disk.set(|faults| faults.sync_failures = 1);
    let unknown = submit(&node, Command::Acquire(Box::new(waiting))).await.unwrap_err();
    assert_eq!(unknown, SubmitError::Unknown);
    until_ready(&node, true).await;
    // The replies come after the command that the dropped outcome enqueued.
    submit(&node, Command::Tick).await.unwrap();
    submit(&node, Command::Tick).await.unwrap();
    let name = LockName::new("a").unwrap();
    assert_eq!(node.state_machine.state.read().machine.lock(&name).queue_length, 0);
    node.stop().await;
}

#[tokio::test]
async fn node_recovers_after_a_long_read() {
    let node = Node::start(Options::memory()).await.unwrap();
    let (locked, is_locked) = std::sync::mpsc::channel();
    let (enough, until) = std::sync::mpsc::channel::<()>();
    let state_machine = node.state_machine.clone();
    let reader = std::thread::spawn(move || {
        let _reading = state_machine.state.read();
        locked.send(()).unwrap();
        // Ends when the sender is dropped.
        until.recv().unwrap_err();
    });
    is_locked.recv().unwrap();
    assert_eq!(submit(&node, acquire("a")).await.unwrap_err(), SubmitError::Unknown);
    assert!(!node.monitor.health.status().ready);
    assert_eq!(node.monitor.metrics.commit_lag(), 1, "it is written and not applied");
    drop(enough);
    reader.join().unwrap();
    until_ready(&node, true).await;
    granted(&node, "b").await;
    assert_eq!((node.monitor.metrics.commit_lag(), node.monitor.metrics.elections()), (0, 1));
    let stall = node.monitor.metrics.clock_stall();
    assert!(stall >= Duration::from_secs(3), "only one second counts: {stall:?}");
    node.stop().await;
}

// From now on there is no space for a third segment. With two, the older one can be freed; a single one is always in
// use.
async fn fill_up(disk: &FaultDisk) {
    let segments = || disk.names().iter().filter(|name| segment_number(name).is_some()).count();
    wait_until(|| segments() >= 2).await;
    disk.set(|faults| faults.nearly_full = true);
}

#[tokio::test]
async fn node_recovers_after_releases_have_filled_the_last_segment() {
    let disk = FaultDisk::default();
    let node = start(&disk).await;
    granted(&node, "held").await;
    fill_up(&disk).await;
    // Releases are accepted on a full disk, and take space in the log, too.
    while submit(&node, release("nothing")).await.is_ok() {}
    until_ready(&node, true).await;
    granted(&node, "new").await;
    assert!(is_held(&node, "held"));
    node.stop().await;
}

#[tokio::test]
async fn snapshots_free_space_on_a_full_disk() {
    let disk = FaultDisk::default();
    let node = start(&disk).await;
    granted(&node, "held").await;
    fill_up(&disk).await;
    let mut number = 0;
    while node.monitor.health.status().ready {
        number += 1;
        let name = format!("lock-{number}");
        if submit(&node, acquire(&name)).await.is_ok() {
            // The acquire may be rejected at the last moment: the release shows it.
            drop(submit(&node, release(&name)).await);
        }
    }
    // No client releases anything, but the log of earlier releases can be purged.
    until_ready(&node, true).await;
    granted(&node, "new").await;
    assert!(is_held(&node, "held"));
    node.stop().await;
    drop(node);
    disk.set(|faults| faults.nearly_full = false);
    let node = start(&disk).await;
    assert!(is_held(&node, "held") && is_held(&node, "new"));
    node.stop().await;
}
