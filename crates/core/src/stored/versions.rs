//! Format versions: what each adds, and what becomes of a command in a version that lacks it.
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
//! | 11 | | the dates of API keys | |

use std::time::Duration;

use super::format::{FormatVersion, Requirement};
use crate::attributes::Attributes;
use crate::caller::Caller;
use crate::command::{Acquire, Command, EndDelay, NameScope, Shorten};
use crate::job::JobAction;
use crate::marks;
use crate::text::{KeyName, LockName, Note, Reason};
use crate::time::Time;

impl Command {
    /// The version without which a client's command cannot be executed; `None` if every version can execute it.
    ///
    /// Below that version, [`Self::for_version`] makes it a [`Command::Tick`]. Only then is its answer
    /// [`Answer::Done`](crate::Answer::Done).
    pub fn requirement(&self) -> Option<Requirement> {
        let needs = |what, version| Some(Requirement { what, version });
        let has_date = self.attributes().is_some_and(|it| it.opens_at.is_some());
        let has_details = self.attributes().is_some_and(|it| it.redis_details.is_some());
        match self {
            _ if has_date => needs("a release with a delay", FormatVersion::DATED_DELAYS),
            Command::Amend(_) => needs("changing a value", FormatVersion::AMEND),
            Command::RenewByToken(_) => needs("extending a lock in this way", FormatVersion::AMEND),
            Command::Transaction(_) => needs("a transaction", FormatVersion::TRANSACTIONS),
            _ if has_details => needs("this kind of Redis key", FormatVersion::AMEND),
            Command::Job(job) => Some(match job.action {
                JobAction::Declare(..) | JobAction::Adopt | JobAction::Forget => {
                    Requirement::SCHEDULERS
                }
                JobAction::Finish(_) | JobAction::Rerun(..) | JobAction::Remove(_) => {
                    Requirement::JOBS
                }
            }),
            Command::Acquire(acquire) => acquire.start.as_ref().map(|_| Requirement::JOBS),
            Command::EndDelay(_) => Some(Requirement::END_DELAY),
            Command::Shorten(_) => needs("shortening a lock", FormatVersion::SHORTEN),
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
            | Command::AnnounceListeners { .. }
            | Command::Absent { .. }
            | Command::RaiseFormat { .. } => None,
        }
    }

    /// The first version that stores all of this command. A machine that executes it has at least that version afterwards.
    pub fn version(&self) -> FormatVersion {
        // No client is refused for these parts: a lower version does without them.
        let optional = match self {
            Command::RaiseFormat { to } => FormatVersion::SECTIONS.max(*to),
            Command::Amend(amend) if amend.can_hand_over => FormatVersion::REDIS_HOLDERS,
            Command::Release(release) if release.receipt.is_some() => FormatVersion::REDIS_HOLDERS,
            Command::Convert(it) if it.if_token.is_some() => FormatVersion::CONDITIONAL_DOWNGRADE,
            _ if self.note_to_copy().is_some() => FormatVersion::REDIS_HOLDERS,
            _ if self.has_terms_of_start() => FormatVersion::SCHEDULERS,
            _ if self.attributes().is_some_and(|it| *it != it.without_sections()) => {
                FormatVersion::SECTIONS
            }
            Command::Acquire(acquire) if acquire.under.is_some() => FormatVersion::NESTING,
            Command::Absent { .. } => FormatVersion::NESTING,
            _ => FormatVersion::FIRST,
        };
        self.requirement().map_or(optional, |required| optional.max(required.version))
    }

    /// This command without the optional parts that a version lacks. If the version cannot store the rest, a
    /// [`Command::Tick`].
    #[must_use]
    pub fn for_version(mut self, version: FormatVersion) -> Self {
        if self.requirement().is_some_and(|required| required.version > version) {
            return Command::Tick;
        }
        if version < FormatVersion::REDIS_HOLDERS {
            self.lower_redis_parts();
        }
        if version < FormatVersion::SCHEDULERS {
            self.drop_terms_of_start();
        }
        if let Command::Convert(convert) = &mut self
            && version < FormatVersion::CONDITIONAL_DOWNGRADE
        {
            convert.if_token = None;
        }
        if let Some(attributes) = self.attributes_mut()
            && version < FormatVersion::SECTIONS
        {
            *attributes = attributes.without_sections();
        }
        if let Command::Acquire(acquire) = &mut self
            && version < FormatVersion::NESTING
        {
            acquire.under = None;
        }
        if self.version() <= version { self } else { Command::Tick }
    }

    /// A command that only raises the format version. Versions without [`Command::RaiseFormat`] get their newest command,
    /// with arguments that match nothing.
    pub fn raise_format(to: FormatVersion) -> Self {
        const WORD: &str = "format";
        let name = LockName::new(WORD).expect("a word is a name");
        match to {
            FormatVersion::FIRST => Command::Tick,
            FormatVersion::NESTING => {
                Command::Absent { tickets: Vec::new(), within: Duration::ZERO, gives_back: false }
            }
            FormatVersion::SHORTEN => Command::Shorten(Box::new(Shorten {
                name,
                lease: [0; 32],
                ttl: Duration::ZERO,
                if_expires_at: Time::ZERO,
                attributes: Attributes::default(),
            })),
            FormatVersion::END_DELAY => Command::EndDelay(Box::new(EndDelay {
                caller: Caller::new(KeyName::new(WORD).expect("a word is a name")),
                scope: NameScope::Under(Vec::new()),
                name,
                reason: Reason::new(WORD).expect("a word is a reason"),
            })),
            to => Command::RaiseFormat { to },
        }
    }

    /// The note with the value of a Redis key whose details an earlier program would ignore.
    fn note_to_copy(&self) -> Option<&Note> {
        self.attributes().filter(|it| it.redis_details.is_some() && it.redis_value.is_none())?;
        let note = match self {
            Command::Acquire(acquire) => acquire.note.as_ref()?,
            Command::Amend(amend) => &amend.note,
            _ => return None,
        };
        marks::is_redis_note(note).then_some(note)
    }

    fn lower_redis_parts(&mut self) {
        if let Some(value) = self.note_to_copy().and_then(marks::redis_value)
            && let Some(attributes) = self.attributes_mut()
        {
            attributes.redis_value = Some(value);
        }
        match self {
            Command::Amend(amend) => amend.can_hand_over = false,
            Command::Release(release) => release.receipt = None,
            _ => {}
        }
    }

    fn has_terms_of_start(&self) -> bool {
        let has_terms = |it: &Acquire| it.start.as_ref().is_some_and(|start| start.terms.is_some());
        matches!(self, Command::Acquire(acquire) if has_terms(acquire))
            || self
                .attributes()
                .is_some_and(|it| it.place.is_some() || it.counts_if_cancelled || it.is_of_once)
    }

    fn drop_terms_of_start(&mut self) {
        if let Some(attributes) = self.attributes_mut() {
            attributes.place = None;
            (attributes.counts_if_cancelled, attributes.is_of_once) = (false, false);
        }
        if let Command::Acquire(acquire) = self
            && let Some(start) = &mut acquire.start
        {
            start.terms = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Batch, Machine};

    #[test]
    fn raising_the_format_changes_nothing_else_and_survives_a_snapshot() {
        let second = Duration::from_secs(1);
        let delayed = Acquire { lock_delay: 9 * second, ..Acquire::exclusive("format", second) };
        let (mut machine, now) = (Machine::new(), Time::ZERO + 2 * second);
        machine.apply(&Batch::at(Time::ZERO, vec![Command::Acquire(Box::new(delayed))]));
        machine.apply(&Batch::at(now, vec![Command::Tick]));
        for version in (1..=FormatVersion::LATEST.get()).map(FormatVersion::new) {
            let mut expected = machine.clone();
            expected.raise_format(version);
            machine.apply(&Batch::at(now, vec![Command::raise_format(version), Command::Tick]));
            assert_eq!(machine.snapshot(), expected.snapshot(), "{version}");
            assert_eq!(Machine::restore(&machine.snapshot()).unwrap().format(), version);
        }
    }
}
