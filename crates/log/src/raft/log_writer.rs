//! The log storage as openraft drives it. Entries are synced on a thread of their own, while the log's thread replicates them
//! and applies earlier ones. Votes, truncations and purges are rare, and block the log's thread.

use std::io;

use openraft::EntryPayload;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};

use super::log_store::LogStore;
use super::types::{LogId, RaftEntry, Types, Vote, ballot, entry_id, log_id};
use crate::injected_bug::{InjectedBug, has_bug};
use crate::runtime::Worker;

/// The only writer of a log. Dropping it waits for the current write.
pub(crate) struct LogWriter {
    store: LogStore,
    node: u64,
    has_peers: bool,
    thread: Worker,
}

impl LogWriter {
    /// Starts the thread that writes.
    pub(crate) fn start(store: LogStore, node: u64, has_peers: bool) -> io::Result<Self> {
        let flushed = store.clone();
        let thread = Worker::start("tenure-sync", move || flushed.flush())?;
        Ok(LogWriter { store, node, has_peers, thread })
    }

    fn leads(&self) -> bool {
        self.store.metadata().vote.is_some_and(|vote| vote.node == self.node)
    }

    /// Whether the log's thread can do something else during the next sync. If not, it saves two wake-ups by syncing itself.
    fn has_other_work(&self) -> bool {
        !self.store.is_in_memory() && (self.has_peers || self.store.has_unapplied())
    }
}

impl RaftLogStorage<Types> for LogWriter {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let metadata = self.store.metadata();
        Ok(LogState {
            last_purged_log_id: metadata.purged.map(log_id),
            last_log_id: metadata.last.map(log_id),
        })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.store.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        Ok(self.store.save_vote(ballot(vote))?)
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.store.note_committed(committed.map(entry_id));
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        // Earlier programs also stored the end of a snapshot that a crash kept from being saved.
        let metadata = self.store.metadata();
        Ok(metadata.committed.min(metadata.last).map(log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = RaftEntry> + Send,
        I::IntoIter: Send,
    {
        if has_bug(InjectedBug::CommitsUnwritten) {
            self.store.append(entries, IOFlushed::noop());
            callback.io_completed(Ok(()));
            return Ok(());
        }
        let entries = Vec::from_iter(entries);
        // A list of members is sent after its sync: an only voter that finds a later one at another node takes
        // its own data for an older copy.
        let has_members =
            entries.iter().any(|entry| matches!(entry.payload, EntryPayload::Membership(_)));
        let is_written_later = self.has_other_work() && !(has_members && self.leads());
        self.store.append(entries, callback);
        if is_written_later {
            self.thread.wake();
        } else {
            self.store.flush();
        }
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        Ok(self.store.truncate_after(last.map(entry_id))?)
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        Ok(self.store.purge(entry_id(upto))?)
    }
}
