//! Batches that were forwarded to the leader, until this node's own state machine shows their result.

use std::collections::VecDeque;
use std::time::Duration;

use tenure_core::Command;

use crate::queue::{DrainedBatch, Responder, approximate_bytes};
use crate::runtime::Instant;
use crate::wal::record::BatchId;

/// The batches of this start of a cluster node that have no result yet, ordered by number.
#[derive(Default)]
pub(crate) struct ForwardedBatches {
    node: u64,
    incarnation: u64,
    latest: u64,
    sent: VecDeque<SentBatch>,
}

struct SentBatch {
    number: u64,
    term: u64,
    since: Instant,
    bytes: usize,
    responders: Vec<Responder>,
    detached_releases: Vec<Command>,
}

/// What is left of batches whose result will not be known.
#[derive(Default)]
pub(crate) struct Unsettled {
    /// The callers that wait for replies.
    pub(crate) responders: Vec<Responder>,
    /// Detached commands that must be executed in any case. They may have been executed already.
    pub(crate) detached_releases: Vec<Command>,
}

impl ForwardedBatches {
    /// No batches yet. `incarnation` identifies this start of the node.
    pub(crate) fn new(node: u64, incarnation: u64) -> Self {
        ForwardedBatches { node, incarnation, ..ForwardedBatches::default() }
    }

    /// Adds a batch for the leader of a term. Returns its id and commands.
    pub(crate) fn add(&mut self, term: u64, batch: DrainedBatch) -> (BatchId, Vec<Command>) {
        self.latest += 1;
        let number = self.latest;
        let detached_releases = detached_releases(&batch);
        let DrainedBatch { commands: sent, responders } = batch;
        self.sent.push_back(SentBatch {
            number,
            term,
            since: Instant::now(),
            bytes: sent.iter().map(approximate_bytes).sum(),
            responders,
            detached_releases,
        });
        let commands = u32::try_from(sent.len()).expect("a batch is bounded");
        (BatchId { node: self.node, incarnation: self.incarnation, number, commands }, sent)
    }

    /// Removes a batch that was applied, and returns its callers. None are left if it was failed before. `None` if
    /// another node sent it.
    pub(crate) fn take(&mut self, id: &BatchId) -> Option<Vec<Responder>> {
        if (id.node, id.incarnation) != (self.node, self.incarnation) {
            return None;
        }
        let index = self.sent.binary_search_by_key(&id.number, |sent| sent.number).ok();
        let sent = index.and_then(|index| self.sent.remove(index));
        Some(sent.map(|sent| sent.responders).unwrap_or_default())
    }

    /// Removes the batches for leaders of earlier terms, which will never be applied.
    pub(crate) fn take_terms_before(&mut self, term: u64) -> Unsettled {
        let (settled, sent) =
            std::mem::take(&mut self.sent).into_iter().partition(|sent| sent.term < term);
        self.sent = sent;
        unsettled(settled)
    }

    /// Takes the callers of all batches. The batches stay: they may still be applied.
    pub(crate) fn take_responders(&mut self) -> Vec<Responder> {
        self.sent.iter_mut().flat_map(|sent| std::mem::take(&mut sent.responders)).collect()
    }

    /// Removes all batches, because their results are unknown.
    pub(crate) fn take_all(&mut self) -> Unsettled {
        unsettled(std::mem::take(&mut self.sent))
    }

    /// The approximate size of all batches.
    pub(crate) fn bytes(&self) -> usize {
        self.sent.iter().map(|sent| sent.bytes).sum()
    }

    /// How long the oldest batch has been in flight.
    pub(crate) fn in_flight_for(&self, now: Instant) -> Option<Duration> {
        self.sent.front().map(|sent| now.since(sent.since))
    }
}

fn unsettled(sent: VecDeque<SentBatch>) -> Unsettled {
    let mut unsettled = Unsettled::default();
    for sent in sent {
        unsettled.responders.extend(sent.responders);
        unsettled.detached_releases.extend(sent.detached_releases);
    }
    unsettled
}

/// Releases without a caller. They are kept and sent again after a leader change, or the lock would stay held: no
/// client knows that it has it. They are idempotent. Announcements of listeners are made anew in each term.
fn detached_releases(batch: &DrainedBatch) -> Vec<Command> {
    let mut commands = batch.commands.iter();
    let mut detached_releases = Vec::new();
    for responder in &batch.responders {
        let of_caller = commands.by_ref().take(responder.reply_count());
        if matches!(responder, Responder::Detached) {
            let releases = |c: &&Command| matches!(c, Command::Release(_) | Command::Detach(_));
            detached_releases.extend(of_caller.filter(releases).cloned());
        } else {
            of_caller.for_each(drop);
        }
    }
    detached_releases
}

#[cfg(test)]
mod tests {
    use tenure_core::{Detach, TicketId};

    use super::*;

    fn one() -> DrainedBatch {
        DrainedBatch { commands: vec![Command::Tick], responders: vec![Responder::Detached] }
    }

    #[test]
    fn callers_are_found_only_by_the_id_of_their_batch() {
        let mut forwarded = ForwardedBatches::new(2, 77);
        let (first, second) = (forwarded.add(5, one()).0, forwarded.add(5, one()).0);
        assert!(forwarded.take(&BatchId { node: 1, ..second }).is_none());
        assert!(
            forwarded.take(&BatchId { incarnation: 78, ..second }).is_none(),
            "from an earlier process"
        );
        assert_eq!(forwarded.take(&second).map(|responders| responders.len()), Some(1));
        assert_eq!(forwarded.take(&second).map(|responders| responders.len()), Some(0));
        assert_eq!(forwarded.take(&first).map(|responders| responders.len()), Some(1));
    }

    #[test]
    fn new_term_settles_only_batches_of_older_terms() {
        let mut forwarded = ForwardedBatches::new(2, 77);
        forwarded.add(5, one());
        let newer = forwarded.add(6, one()).0;
        assert_eq!(forwarded.take_terms_before(6).responders.len(), 1);
        assert_eq!(forwarded.take(&newer).map(|responders| responders.len()), Some(1));
    }

    #[test]
    fn detached_releases_are_kept_when_their_batch_is_lost() {
        let detach = Command::Detach(Detach { ticket: TicketId(7), returning: false });
        let (sender, _waits) = tokio::sync::oneshot::channel();
        let mut forwarded = ForwardedBatches::new(2, 77);
        let commands = vec![detach.clone(), detach.clone(), Command::Tick, detach.clone()];
        let responders = vec![Responder::Many(2, sender), Responder::Detached, Responder::Detached];
        forwarded.add(5, DrainedBatch { commands, responders });
        assert_eq!(forwarded.take_terms_before(6).detached_releases, std::slice::from_ref(&detach));
        let arrived = forwarded
            .add(6, DrainedBatch { commands: vec![detach], responders: vec![Responder::Detached] });
        forwarded.take(&arrived.0);
        assert_eq!(forwarded.take_all().detached_releases, []);
    }

    #[test]
    fn failed_batch_still_counts_as_in_flight() {
        let mut forwarded = ForwardedBatches::new(2, 77);
        forwarded.add(5, one());
        assert_eq!((forwarded.take_responders().len(), forwarded.take_responders().len()), (1, 0));
        assert!(forwarded.in_flight_for(Instant::now()).is_some());
        forwarded.take_terms_before(6);
        assert!(forwarded.in_flight_for(Instant::now()).is_none());
    }
}
