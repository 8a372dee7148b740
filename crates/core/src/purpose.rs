//! Elections and scheduled jobs. The rules treat them as any other lock: their clients mark them in owners and notes, so
//! that views can show them as what they are.

use crate::text::{Note, Owner};

/// The first word of the owner of a candidate in an election, as in `candidate-7f3a`. A candidate waits for as long as
/// the leader is healthy, so its wait is no sign of a problem.
pub const CANDIDATE: &str = "candidate";
/// The first word of the owner of a run of a scheduled job, as in `once-7f3a`.
pub const JOB: &str = "once";

const FAILED: &str = "failed";
const EXIT_STATUS: &str = "failed, exit status ";
const STOPPED: &str = "stopped, ";

/// What a lock is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// Its holder is the leader.
    Election,
    /// Its holder runs a scheduled job.
    Job,
}

impl Purpose {
    /// What the name of an owner says; `None` for an ordinary owner.
    pub fn of(owner: &Owner) -> Option<Self> {
        let begins_with = |word| {
            let rest = owner.as_str().strip_prefix(word);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
        };
        if begins_with(CANDIDATE) {
            return Some(Purpose::Election);
        }
        begins_with(JOB).then_some(Purpose::Job)
    }
}

/// How a run of a scheduled job ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunEnd {
    /// The task ended without an error.
    Finished,
    /// The task reported an error, with this exit status if it is a command.
    Failed(Option<u8>),
    /// The task did not reach its end.
    Stopped,
}

impl RunEnd {
    /// The end of a grant with this owner and last note; `None`: it was no run of a job.
    pub fn of(owner: &Owner, note: Option<&Note>, is_released: bool) -> Option<Self> {
        Purpose::of(owner).filter(|purpose| *purpose == Purpose::Job)?;
        let mark = note.and_then(|note| note.as_str().split(':').next()).unwrap_or_default();
        Some(match mark.strip_prefix(EXIT_STATUS) {
            Some(status) => RunEnd::Failed(status.parse().ok()),
            None if mark == FAILED => RunEnd::Failed(None),
            None if mark.starts_with(STOPPED) || !is_released => RunEnd::Stopped,
            None => RunEnd::Finished,
        })
    }
}

impl Note {
    /// This note, marked for the history: the task has failed.
    #[must_use]
    pub fn failed(&self, exit_status: Option<u8>) -> Self {
        match exit_status {
            Some(status) => Note::cleaned(&format!("{EXIT_STATUS}{status}: {self}")),
            None => Note::cleaned(&format!("{FAILED}: {self}")),
        }
    }

    /// This note, marked for the history: the task was stopped.
    #[must_use]
    pub fn stopped(&self, why: &str) -> Self {
        Note::cleaned(&format!("{STOPPED}{why}: {self}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_ends_as_its_note_and_its_grant_say() {
        let owner = Owner::new("once-1").unwrap();
        let note = Note::new("failed-logins@host:7 report").unwrap();
        let end = |note: &Note, is_released| RunEnd::of(&owner, Some(note), is_released).unwrap();
        assert_eq!(end(&note, true), RunEnd::Finished);
        assert_eq!(end(&note, false), RunEnd::Stopped);
        assert_eq!(end(&note.failed(Some(3)), true), RunEnd::Failed(Some(3)));
        assert_eq!(end(&note.failed(None), false), RunEnd::Failed(None));
        assert_eq!(end(&note.stopped("signal 15"), true), RunEnd::Stopped);
        assert_eq!(RunEnd::of(&Owner::new("oncer-1").unwrap(), Some(&note), true), None);
    }
}
