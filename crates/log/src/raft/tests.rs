//! The storage for openraft: its test suite, and what is on disk when.

use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use openraft::storage::{IOFlushed, RaftLogStorage, RaftLogStorageExt, RaftStateMachine};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;
use openraft::{Entry, EntryPayload, RaftLogReader, StorageError};
use tenure_core::{Batch, Command, Time};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::applier::Applier;
use super::log_store::LogStore;
use super::log_writer::{BUSY_COMMANDS_MIN, LogWriter};
use super::state::AppliedState;
use super::state_files::StateFiles;
use super::state_machine::StateMachine;
use super::types::{LogId, RaftEntry, Types, Vote, log_id};
use crate::disk::fault::FaultDisk;
use crate::feed::Feed;
use crate::metrics::Metrics;
use crate::monitor::Monitor;
use crate::proposal::Proposal;
use crate::queue::CommandQueue;
use crate::snapshot::Snapshots;
use crate::status::{Durability, Health};
use crate::wal::Wal;
use crate::wal::identity::IdentityFile;
use crate::wal::record::EntryId;
use crate::wal::segment::Identity;

struct Builder {
    durability: Durability,
}

fn monitor(durability: Durability) -> Arc<Monitor> {
    let metrics = Arc::new(Metrics::new());
    let health = Arc::new(Health::new(durability, 1, metrics.clone()));
    Arc::new(Monitor::new(health, Arc::new(CommandQueue::default()), metrics))
}

fn new_disk() -> FaultDisk {
    let disk = FaultDisk::default();
    IdentityFile::create(&disk, Identity { log: 5, node: 1 }).unwrap();
    disk
}

fn open_with(disk: &FaultDisk, monitor: &Arc<Monitor>) -> LogStore {
    let dir = Path::new("log");
    let file = IdentityFile::open(disk, dir).unwrap();
    let opened = Wal::open(Arc::new(disk.clone()), dir, file, 64 << 10, monitor.clone());
    LogStore::on_disk(opened.unwrap().0, monitor.metrics.clone())
}

fn open(disk: &FaultDisk) -> LogStore {
    open_with(disk, &monitor(Durability::Disk))
}

fn writer(store: &LogStore) -> LogWriter {
    LogWriter::start(store.clone(), 1, true).unwrap()
}

fn id(index: u64) -> LogId {
    log_id(EntryId { term: 3, node: 0, index })
}

fn blank(index: u64) -> RaftEntry {
    Entry { log_id: id(index), payload: EntryPayload::Blank }
}

fn last_after_crash(disk: &FaultDisk) -> Option<u64> {
    open(&disk.after_crash(|| false)).metadata().last.map(|last| last.index)
}

impl Builder {
    fn parts(&self) -> (LogStore, Applier) {
        let monitor = monitor(self.durability);
        let (store, snapshots) = match self.durability {
            Durability::Memory => (
                LogStore::in_memory(monitor.metrics.clone()),
                Snapshots::Memory(Default::default()),
            ),
            Durability::Disk => {
                let disk = new_disk();
                (open_with(&disk, &monitor), Snapshots::on_disk(Arc::new(disk), 5, None))
            }
        };
        let feed = Feed::new(Duration::from_secs(60), 1_000, 0);
        let files = StateFiles { snapshots, log: store.clone(), in_place_records_max: usize::MAX };
        let state_machine = StateMachine::new(AppliedState::default(), feed, monitor, None, files);
        (store, Applier(Arc::new(state_machine)))
    }
}

impl StoreBuilder<Types, LogWriter, Applier, ()> for Builder {
    async fn build(&self) -> Result<((), LogWriter, Applier), StorageError<Types>> {
        let (store, machine) = self.parts();
        // The suite reads applied entries again.
        store.cache_for_peers();
        Ok(((), writer(&store), machine))
    }
}

#[tokio::test]
async fn storage_on_disk_passes_the_openraft_suite() {
    Suite::test_all(Builder { durability: Durability::Disk }).await.unwrap();
}

#[tokio::test]
async fn storage_in_memory_passes_the_openraft_suite() {
    Suite::test_all(Builder { durability: Durability::Memory }).await.unwrap();
}

#[tokio::test]
async fn vote_survives_a_restart_and_a_failing_disk_acknowledges_nothing() {
    let (disk, vote) = (new_disk(), Vote::new_committed(3, 1));
    writer(&open(&disk)).save_vote(&vote).await.unwrap();
    let monitor = monitor(Durability::Disk);
    let mut store = open_with(&disk, &monitor);
    assert_eq!(store.read_vote().await.unwrap(), Some(vote));
    // All of them: the thread that prepares segments syncs, too.
    disk.set(|faults| faults.sync_failures = u32::MAX);
    monitor.stop();
    assert!(writer(&store).blocking_append([blank(0)]).await.is_err());
    assert!(store.written(0).await.is_err());
}

#[tokio::test]
async fn entries_can_be_sent_at_once_and_are_reported_after_their_sync() {
    let disk = new_disk();
    let mut store = open(&disk);
    let mut reports = [0, 1].map(|index| {
        let (callback, report) = Types::oneshot();
        store.append([blank(index)], IOFlushed::signal(callback));
        report
    });
    assert_eq!(store.try_get_log_entries(0..2).await.unwrap().len(), 2);
    assert!(reports.iter().all(|report| report.is_empty()) && store.position().end == 0);
    store.flush();
    assert!(reports.iter_mut().all(|report| report.try_recv().unwrap().is_ok()));
    assert_eq!(last_after_crash(&disk), Some(1));
}

#[tokio::test]
async fn single_node_goes_on_during_the_sync_of_many_commands() {
    let disk = new_disk();
    let store = open(&disk);
    let mut writer = LogWriter::start(store.clone(), 1, false).unwrap();
    let batch = Batch::at(Time::ZERO, vec![Command::Tick; BUSY_COMMANDS_MIN]);
    let entry = Entry { payload: EntryPayload::Normal(Arc::new(Proposal::new(batch))), ..blank(0) };
    disk.set(|faults| faults.stuck = true);
    let appending = spawn_blocking(move || {
        writer.append([entry], IOFlushed::noop()).now_or_never().unwrap().unwrap();
        writer
    });
    let appended = timeout(Duration::from_secs(60), appending).await;
    disk.set(|faults| faults.stuck = false);
    let _writer = appended.expect("it does not wait for the disk").unwrap();
    store.written(0).await.unwrap();
    assert_eq!(last_after_crash(&disk), Some(0));
}

#[tokio::test]
async fn vote_is_written_after_the_entries_before_it() {
    let disk = new_disk();
    let store = open(&disk);
    store.append([blank(0)], IOFlushed::noop());
    writer(&store).save_vote(&Vote::new(4, 2)).await.unwrap();
    assert_eq!(last_after_crash(&disk), Some(0));
}

#[tokio::test]
async fn entry_that_other_nodes_have_committed_is_applied_after_its_sync() {
    let (store, mut applier) = Builder { durability: Durability::Disk }.parts();
    store.append([blank(0)], IOFlushed::noop());
    let mut applying = pin!(applier.apply(futures::stream::iter([Ok((blank(0), None))])));
    assert!((&mut applying).now_or_never().is_none());
    store.flush();
    applying.await.unwrap();
}

#[tokio::test]
async fn only_a_cluster_node_keeps_applied_entries_in_memory() {
    for is_in_cluster in [false, true] {
        let mut store = open(&new_disk());
        if is_in_cluster {
            store.cache_for_peers();
        }
        let proposals = [0; 3].map(|_| Arc::new(Proposal::new(Batch::at(Time::ZERO, Vec::new()))));
        for (index, proposal) in (0..).zip(&proposals) {
            let payload = EntryPayload::Normal(proposal.clone());
            writer(&store).blocking_append([Entry { log_id: id(index), payload }]).await.unwrap();
        }
        store.note_applied(id(0));
        let is_kept = proposals.each_ref().map(|proposal| Arc::strong_count(proposal) > 1);
        assert_eq!(is_kept, [is_in_cluster, true, true]);
        assert_eq!(store.try_get_log_entries(0..3).await.unwrap().len(), 3);
    }
}

#[tokio::test]
async fn last_timestamp_is_read_from_the_log_after_restart_and_truncation() {
    let disk = new_disk();
    let stamped = |seconds: u64| {
        let batch = Batch::at(Time::from_micros(seconds * 1_000_000), Vec::new());
        EntryPayload::Normal(Arc::new(Proposal::new(batch)))
    };
    let payloads = [stamped(1), stamped(2), stamped(9), EntryPayload::Blank];
    let entries = (0..).zip(payloads).map(|(index, payload)| Entry { log_id: id(index), payload });
    writer(&open(&disk)).blocking_append(entries).await.unwrap();
    let store = open(&disk);
    assert_eq!(store.last_stamp(), Time::from_micros(9_000_000));
    writer(&store).truncate_after(Some(id(1))).await.unwrap();
    assert_eq!(store.last_stamp(), Time::from_micros(2_000_000));
}
