//! The log storage as openraft drives it. Entries are synced on a thread of their own, while the log's thread replicates them
//! and applies earlier ones. Votes, truncations and purges are rare, and block the log's thread.

use std::io;

use openraft::EntryPayload;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};

use super::log_store::LogStore;
use super::types::{LogId, RaftEntry, Types, Vote, entry_id, log_id, stored_vote};
use crate::injected_bug::{InjectedBug, has_bug};
use crate::runtime::Worker;

/// Commands in an entry from which further clients are likely to send the next ones during its sync.
pub(super) const BUSY_COMMANDS_MIN: usize = 16;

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

    /// Whether the log's thread syncs this entry itself. That saves two wake-ups if it has nothing else to do.
    fn syncs_in_place(&self, entry: &RaftEntry) -> bool {
        match &entry.payload {
            _ if self.store.is_in_memory() => true,
            // A list of members is sent after its sync: an only voter that finds a later one at another node takes
            // its own data for an older copy.
            EntryPayload::Membership(_) if self.leads() => true,
            EntryPayload::Normal(it) if it.batch.commands.len() >= BUSY_COMMANDS_MIN => false,
            _ => !self.has_peers && !self.store.has_unapplied(),
        }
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
        Ok(self.store.save_vote(stored_vote(vote))?)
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
        let syncs_in_place = entries.iter().any(|entry| self.syncs_in_place(entry));
        self.store.append(entries, callback);
        if syncs_in_place {
            self.store.flush();
        } else {
            self.thread.wake();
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
