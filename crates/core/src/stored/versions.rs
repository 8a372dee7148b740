//! Format versions: what each adds, and which of them a command needs.
//!
//! | version | commands | state | rules |
//! | ---: | --- | --- | --- |
//! | 2 | [`under`](crate::Acquire::under), [`Command::Absent`] | nested requests | |
//! | 3 | [`Command::Shorten`] | | |
//! | 4 | [`Command::EndDelay`] | | |
//! | 5 | [`Attributes`], [`Command::RaiseFormat`] | sections | |
//! | 6 | [`start`](crate::Acquire::start), [`Command::Job`] | jobs | an acquire with a delay can be a start |
//! | 7 | [`Command::Amend`], [`Command::RenewByToken`], [`Attributes::redis_details`] | | |
//! | 8 | | the API keys of history entries | an ended grant keeps its API key |
//! | 9 | [`StartTerms`](crate::job::StartTerms), [`Attributes::place`], [`Attributes::counts_if_cancelled`], [`JobAction::Declare`], [`JobAction::Adopt`] | compact records and their pages, in a database | |
//! | 9 | [`can_hand_over`](crate::Amend::can_hand_over), [`receipt`](crate::Release::receipt), details without [`Attributes::redis_value`] | receipts | no limit applies to the Redis port's own row and sessions |
//! | 9 | [`Attributes::is_of_once`], [`JobAction::Forget`], [`if_token`](crate::Convert::if_token) | | |
//! | 10 | [`Command::Transaction`], [`Attributes::opens_at`] | | |
//! | 11 | | the dates of API keys | tokens follow the date; a job's new interval counts from its last run |

use super::format::FormatVersion;
use crate::attributes::Attributes;
use crate::command::{Acquire, Command};
use crate::job::JobAction;
use crate::marks;

impl Command {
    /// The first version that stores all of this command. A machine that executes it has at least that version afterwards.
    pub fn version(&self) -> FormatVersion {
        self.version_without_attributes().max(self.version_of_attributes())
    }

    fn version_without_attributes(&self) -> FormatVersion {
        match self {
            Command::RaiseFormat { to } => FormatVersion::SECTIONS.max(*to),
            Command::Transaction(_) => FormatVersion::TRANSACTIONS,
            Command::Amend(amend) if amend.can_hand_over => FormatVersion::REDIS_HOLDERS,
            Command::Release(release) if release.receipt.is_some() => FormatVersion::REDIS_HOLDERS,
            Command::Convert(it) if it.if_token.is_some() => FormatVersion::CONDITIONAL_DOWNGRADE,
            Command::Amend(_) | Command::RenewByToken(_) => FormatVersion::AMEND,
            Command::Job(job) => match job.action {
                JobAction::Declare(..) | JobAction::Adopt | JobAction::Forget => {
                    FormatVersion::SCHEDULERS
                }
                JobAction::Finish(_) | JobAction::Rerun(..) | JobAction::Remove(_) => {
                    FormatVersion::JOBS
                }
            },
            Command::Acquire(acquire) => version_of_acquire(acquire),
            Command::EndDelay(_) => FormatVersion::END_DELAY,
            Command::Shorten(_) => FormatVersion::SHORTEN,
            Command::Absent { .. } => FormatVersion::NESTING,
            Command::Tick
            | Command::NewTerm
            | Command::RaiseEpoch { .. }
            | Command::Renew(_)
            | Command::Release(_)
            | Command::Cancel(_)
            | Command::Detach(_)
            | Command::Convert(_)
            | Command::HandOver(_)
            | Command::Recall(_)
            | Command::Break(_)
            | Command::Resize(_)
            | Command::OpenSession(_)
            | Command::KeepAlive { .. }
            | Command::EndSession(_)
            | Command::PutKey(_)
            | Command::RemoveKey { .. }
            | Command::WriteRow(_)
            | Command::MakeTable { .. }
            | Command::DropTable { .. }
            | Command::TakeIds(_)
            | Command::AnnounceListeners { .. } => FormatVersion::FIRST,
        }
    }

    fn version_of_attributes(&self) -> FormatVersion {
        match self.attributes() {
            Some(it) if it.opens_at.is_some() => FormatVersion::DATED_DELAYS,
            Some(it) if it.place.is_some() || it.counts_if_cancelled || it.is_of_once => {
                FormatVersion::SCHEDULERS
            }
            Some(it) if self.has_details_without_value(it) => FormatVersion::REDIS_HOLDERS,
            Some(it) if it.redis_details.is_some() => FormatVersion::AMEND,
            Some(it) if *it != it.without_sections() => FormatVersion::SECTIONS,
            _ => FormatVersion::FIRST,
        }
    }

    /// Whether a Redis key has details, and its value only in the note.
    fn has_details_without_value(&self, attributes: &Attributes) -> bool {
        let note = match self {
            Command::Acquire(acquire) => acquire.note.as_ref(),
            Command::Amend(amend) => Some(&amend.note),
            _ => None,
        };
        attributes.redis_details.is_some()
            && attributes.redis_value.is_none()
            && note.is_some_and(marks::is_redis_note)
    }
}

fn version_of_acquire(acquire: &Acquire) -> FormatVersion {
    match &acquire.start {
        Some(start) if start.terms.is_some() => FormatVersion::SCHEDULERS,
        Some(_) => FormatVersion::JOBS,
        None if acquire.under.is_some() => FormatVersion::NESTING,
        None => FormatVersion::FIRST,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Batch, Machine, Time};

    #[test]
    fn raising_the_format_changes_nothing_else_and_survives_a_snapshot() {
        let second = Duration::from_secs(1);
        let delayed = Acquire { lock_delay: 9 * second, ..Acquire::exclusive("format", second) };
        let (mut machine, now) = (Machine::new(), Time::ZERO + 2 * second);
        machine.apply(&Batch::at(Time::ZERO, vec![Command::Acquire(Box::new(delayed))]));
        machine.apply(&Batch::at(now, vec![Command::Tick]));
        for version in [FormatVersion::OLDEST_WRITTEN, FormatVersion::LATEST] {
            let mut expected = machine.clone();
            expected.raise_format(version);
            machine.apply(&Batch::at(now, vec![Command::RaiseFormat { to: version }]));
            assert_eq!(machine.snapshot(), expected.snapshot(), "{version}");
            assert_eq!(Machine::restore(&machine.snapshot()).unwrap().format(), version);
        }
    }
}
