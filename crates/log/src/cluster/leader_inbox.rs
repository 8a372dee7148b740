//! The leader's queue of batches, forwarded by other nodes and by itself.

use std::collections::{HashMap, VecDeque};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::message::ForwardedBatch;
use crate::injected_bug::{InjectedBug, has_bug};
use crate::queue::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, QUEUED_BYTES_MAX, approximate_bytes};
use crate::wal::record::BatchId;

/// Commands that wait in the inbox. Their bytes are bounded, too. A node whose batch is rejected keeps it and tries
/// again.
const INBOX_COMMANDS_MAX: usize = 100_000;

/// Accepts batches only while this node leads.
#[derive(Default)]
pub(crate) struct LeaderInbox {
    inner: Mutex<InboxState>,
    notify: Notify,
}

#[derive(Default)]
struct InboxState {
    is_open: bool,
    term: u64,
    /// Each batch with its approximate size in bytes.
    queue: VecDeque<(ForwardedBatch, usize)>,
    commands: usize,
    bytes: usize,
    // The number of the last batch, by node and incarnation. A process sends them in order, and repeats those without a
    // reply. A batch of an ended process can arrive after those of its successor.
    latest: HashMap<(u64, u64), u64>,
}

impl LeaderInbox {
    /// Opens the inbox for a term that this node leads. Batches of an earlier term are dropped: their senders learn
    /// that from the log.
    pub(crate) fn open(&self, term: u64) {
        let mut inner = self.inner.lock();
        if inner.term != term {
            *inner = InboxState { term, ..InboxState::default() };
        }
        inner.is_open = true;
    }

    /// Whether batches are accepted.
    pub(crate) fn is_open(&self) -> bool {
        self.inner.lock().is_open
    }

    /// Accepts no more batches. Those in the inbox can still be proposed.
    pub(crate) fn close(&self) {
        self.inner.lock().is_open = false;
    }

    /// Accepts a batch, or returns it if it is for another term or there is no room.
    pub(crate) fn receive(&self, batch: ForwardedBatch) -> Result<(), ForwardedBatch> {
        let mut inner = self.inner.lock();
        if !inner.is_open || inner.term != batch.term {
            return Err(batch);
        }
        let BatchId { node, incarnation, number, .. } = batch.id;
        let is_known =
            inner.latest.get(&(node, incarnation)).is_some_and(|latest| *latest >= number);
        if is_known && !has_bug(InjectedBug::AcceptsBatchesTwice) {
            return Ok(());
        }
        if inner.commands >= INBOX_COMMANDS_MAX || inner.bytes >= QUEUED_BYTES_MAX {
            return Err(batch);
        }
        let bytes = batch.commands.iter().map(approximate_bytes).sum();
        inner.latest.insert((node, incarnation), number);
        inner.commands += batch.commands.len();
        inner.bytes += bytes;
        inner.queue.push_back((batch, bytes));
        drop(inner);
        self.notify.notify_one();
        Ok(())
    }

    /// Accepts a batch only after the one before it. That one may have been rejected, and its repetition would count as known.
    pub(crate) fn receive_next(&self, batch: ForwardedBatch) -> Result<(), ForwardedBatch> {
        let BatchId { node, incarnation, number, .. } = batch.id;
        let latest = self.inner.lock().latest.get(&(node, incarnation)).copied();
        let follows = latest.is_some_and(|latest| number <= latest + 1);
        if follows { self.receive(batch) } else { Err(batch) }
    }

    /// Resolves once a batch was received, also if that was before the call.
    pub(crate) async fn woken(&self) {
        self.notify.notified().await;
    }

    /// Whether the inbox is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.inner.lock().queue.is_empty()
    }

    /// Takes the batches that fit into one log entry, at least one if there is any.
    pub(crate) fn take(&self) -> Vec<ForwardedBatch> {
        let mut inner = self.inner.lock();
        let (mut taken, mut commands, mut bytes) = (Vec::new(), 0, 0);
        while let Some((batch, more_bytes)) = inner.queue.front() {
            commands += batch.commands.len();
            bytes += more_bytes;
            if !taken.is_empty() && (commands > BATCH_COMMANDS_MAX || bytes > BATCH_BYTES_MAX) {
                break;
            }
            let (batch, its_bytes) = inner.queue.pop_front().expect("it was just checked");
            inner.commands -= batch.commands.len();
            inner.bytes -= its_bytes;
            taken.push(batch);
        }
        taken
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tenure_core::{Acquire, Command, Note, limits};

    use super::*;

    fn batch(term: u64, incarnation: u64, number: u64) -> ForwardedBatch {
        let id = BatchId { node: 2, incarnation, number, commands: 1 };
        ForwardedBatch { term, id, commands: vec![Command::Tick] }
    }

    #[test]
    fn repeated_batch_is_accepted_once() {
        let inbox = LeaderInbox::default();
        inbox.open(5);
        assert!(inbox.receive(batch(5, 7, 1)).is_ok() && inbox.receive(batch(5, 7, 1)).is_ok());
        assert!(inbox.receive(batch(5, 8, 1)).is_ok(), "from a node that has restarted");
        assert_eq!(inbox.take().len(), 2);
        assert!(inbox.receive(batch(5, 8, 1)).is_ok() && inbox.is_empty());
    }

    #[test]
    fn late_batch_of_an_ended_process_does_not_hide_a_repetition() {
        let inbox = LeaderInbox::default();
        inbox.open(5);
        for incarnation in [8, 7, 8, 7] {
            assert!(inbox.receive(batch(5, incarnation, 1)).is_ok());
        }
        assert_eq!(inbox.take().len(), 2);
    }

    #[test]
    fn batch_does_not_overtake_one_that_was_rejected() {
        let inbox = LeaderInbox::default();
        for (rejected, next) in [(1, 2), (3, 4)] {
            inbox.close();
            assert!(inbox.receive(batch(5, 7, rejected)).is_err());
            inbox.open(5);
            assert!(inbox.receive_next(batch(5, 7, next)).is_err());
            assert!(inbox.receive(batch(5, 7, rejected)).is_ok());
            assert!(inbox.receive_next(batch(5, 7, next)).is_ok());
        }
        let numbers: Vec<_> = inbox.take().iter().map(|batch| batch.id.number).collect();
        assert_eq!(numbers, [1, 2, 3, 4]);
    }

    #[test]
    fn batch_for_another_term_is_rejected() {
        let inbox = LeaderInbox::default();
        assert!(inbox.receive(batch(5, 7, 1)).is_err(), "this node does not lead");
        inbox.open(6);
        assert!(inbox.receive(batch(5, 7, 1)).is_err());
        assert!(inbox.receive(batch(6, 7, 1)).is_ok());
        inbox.close();
        assert!(inbox.receive(batch(6, 7, 2)).is_err() && !inbox.is_empty());
    }

    #[test]
    fn reopened_inbox_remembers_the_batches_of_its_term() {
        let inbox = LeaderInbox::default();
        inbox.open(5);
        assert!(inbox.receive(batch(5, 7, 1)).is_ok() && inbox.take().len() == 1);
        inbox.close();
        inbox.open(5);
        assert!(inbox.receive(batch(5, 7, 1)).is_ok() && inbox.is_empty());
        inbox.open(6);
        assert!(inbox.receive(batch(6, 7, 2)).is_ok() && !inbox.is_empty());
    }

    #[test]
    fn size_of_the_inbox_is_bounded() {
        let inbox = LeaderInbox::default();
        inbox.open(5);
        let large = |number| {
            let note = Some(Note::new("x".repeat(limits::NOTE_BYTES_MAX)).unwrap());
            let acquire = Acquire { note, ..Acquire::exclusive("a", Duration::from_secs(1)) };
            let commands = vec![Command::Acquire(Box::new(acquire)); BATCH_COMMANDS_MAX];
            ForwardedBatch { commands, ..batch(5, 7, number) }
        };
        let mut number = 0;
        while inbox.receive(large(number + 1)).is_ok() {
            number += 1;
            assert!(number < 20, "the inbox is not bounded");
        }
        assert_eq!(inbox.take().len(), 1);
        assert!(inbox.receive(large(number + 1)).is_ok(), "there is space again");
    }

    #[test]
    fn at_least_one_batch_is_taken_for_each_entry() {
        let inbox = LeaderInbox::default();
        inbox.open(5);
        for number in 1..=3 {
            let mut batch = batch(5, 7, number);
            batch.commands = vec![Command::Tick; BATCH_COMMANDS_MAX - 1];
            assert!(inbox.receive(batch).is_ok());
        }
        assert_eq!((inbox.take().len(), inbox.take().len(), inbox.take().len()), (1, 1, 1));
    }
}
