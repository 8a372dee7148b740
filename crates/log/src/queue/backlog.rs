//! The commands that wait for a log entry: their limits, and their order.
//!
//! They keep the order of their arrival while all fit into one entry. Beyond that, essential ones go first.

use std::collections::VecDeque;

use tenure_core::{Command, KeyName, Share, SubmitError, Tally, Unready, WorkClass};

use super::{
    BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, DETACHED_COMMANDS_MAX, DrainedBatch, QUEUED_BYTES_MAX,
    QUEUED_COMMANDS_MAX, SUBMISSION_BYTES_MAX, Submission, approximate_bytes,
};

/// The part of an entry for commands that go first. The rest is for the others, which would otherwise never be executed
/// while one client repeats releases.
const FIRST_BYTES_MAX: usize = BATCH_BYTES_MAX / 4 * 3;

/// The name of a limit, and its setting.
type Exceeded = (&'static str, usize);

#[derive(Default)]
pub(super) struct Backlog {
    first: VecDeque<Submission>,
    in_order: VecDeque<Submission>,
    essential: Load,
    new: Load,
    detached: Load,
}

#[derive(Default)]
struct Load {
    commands: Tally,
    bytes: Tally,
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.first.is_empty() && self.in_order.is_empty()
    }

    /// Whether there are keep-alives, not enough to fill an entry, and nothing else.
    pub(super) fn has_only_keep_alives(&self) -> bool {
        (1..BATCH_BYTES_MAX).contains(&self.bytes())
            && self.first.iter().chain(&self.in_order).all(Submission::is_keep_alive)
    }

    pub(super) fn push(&mut self, submission: Submission) -> Result<(), Exceeded> {
        let (key, count) = (submission.key(), submission.commands().len());
        let bytes = submission.approximate_bytes();
        let is_behind = self.bytes() >= BATCH_BYTES_MAX || !self.first.is_empty();
        let load = self.load_of(&submission);
        if !submission.is_detached() {
            load.check_room(key, count, bytes)?;
        } else if load.commands.total() >= DETACHED_COMMANDS_MAX {
            return Err(("detached_commands", DETACHED_COMMANDS_MAX));
        }
        load.commands.add(key, count);
        load.bytes.add(key, bytes);
        match is_behind && submission.can_go_first() {
            true => self.first.push_back(submission),
            false => self.in_order.push_back(submission),
        }
        Ok(())
    }

    /// Adds the commands that fit into one entry. A command for which `refuse` returns a reason is rejected instead.
    pub(super) fn take(
        &mut self,
        batch: &mut DrainedBatch,
        refuse: impl Fn(&Command) -> Option<Unready>,
    ) {
        let mut bytes = batch.commands.iter().map(approximate_bytes).sum::<usize>();
        let mut take_from = |queue: fn(&mut Self) -> &mut VecDeque<Submission>, bytes_max| {
            // Each queue gives at least one submission, because a large one fits beside nothing else.
            let before = batch.commands.len();
            while let Some(next) = queue(self).front() {
                let more_bytes = next.approximate_bytes();
                let is_full = batch.commands.len() + next.commands().len() > BATCH_COMMANDS_MAX
                    || bytes + more_bytes > bytes_max;
                if is_full && batch.commands.len() > before {
                    break;
                }
                let next = queue(self).pop_front().expect("it was just checked");
                let load = self.load_of(&next);
                load.commands.subtract(next.key(), next.commands().len());
                load.bytes.subtract(next.key(), more_bytes);
                match next.commands().iter().find_map(&refuse) {
                    Some(reason) => next.into_responder().fail(SubmitError::Unavailable(reason)),
                    None => {
                        bytes += more_bytes;
                        next.add_to(batch);
                    }
                }
            }
        };
        take_from(|backlog| &mut backlog.first, FIRST_BYTES_MAX);
        take_from(|backlog| &mut backlog.in_order, BATCH_BYTES_MAX);
    }

    /// Removes all submissions for which a caller waits.
    pub(super) fn take_awaited(&mut self) -> VecDeque<Submission> {
        let all = self.first.drain(..).chain(self.in_order.drain(..));
        let (detached, awaited) = all.partition(Submission::is_detached);
        self.in_order = detached;
        (self.essential, self.new) = Default::default();
        awaited
    }

    fn bytes(&self) -> usize {
        self.essential.bytes.total() + self.new.bytes.total() + self.detached.bytes.total()
    }

    fn load_of(&mut self, submission: &Submission) -> &mut Load {
        if submission.is_detached() {
            &mut self.detached
        } else if submission.is_essential() {
            &mut self.essential
        } else {
            &mut self.new
        }
    }
}

impl Load {
    fn check_room(
        &self,
        key: Option<&KeyName>,
        count: usize,
        bytes: usize,
    ) -> Result<(), Exceeded> {
        let fits = |tally: &Tally, more: usize, own_max| {
            let before_last = more.saturating_sub(1);
            let (total, own) = (tally.total() + before_last, tally.of(key) + before_last);
            Share { max: Share::max_for(own_max), total, own }.has_room()
        };
        if bytes > SUBMISSION_BYTES_MAX {
            Err(("command_bytes", SUBMISSION_BYTES_MAX))
        } else if !fits(&self.commands, count, QUEUED_COMMANDS_MAX) {
            Err(("queued_commands", QUEUED_COMMANDS_MAX))
        } else if !fits(&self.bytes, bytes, QUEUED_BYTES_MAX) {
            Err(("queued_bytes", QUEUED_BYTES_MAX))
        } else {
            Ok(())
        }
    }
}

impl Submission {
    fn key(&self) -> Option<&KeyName> {
        self.commands().first()?.key()
    }

    fn is_detached(&self) -> bool {
        matches!(self, Submission::One(_, None))
    }

    fn is_essential(&self) -> bool {
        self.commands().iter().all(|command| command.class() == WorkClass::Essential)
    }

    /// A detached release undoes an acquire that may still be queued. An announcement must follow the absence that it ends.
    fn can_go_first(&self) -> bool {
        let is_announcement = |command| matches!(command, &Command::AnnounceListeners { .. });
        self.is_essential() && !self.is_detached() && !self.commands().iter().any(is_announcement)
    }
}
