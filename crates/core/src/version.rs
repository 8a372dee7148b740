//! Format versions: which commands and stored data a program must know.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::command::{Caller, Command, EndDelay, NameScope, Shorten};
use crate::text::{KeyName, LockName, Reason};
use crate::time::Time;

/// The version of commands and stored data. A program reads all versions up to its [`LATEST`](Self::LATEST). The version
/// of a log or a database only rises, and nothing of a later version is written to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FormatVersion(u64);

impl FormatVersion {
    /// What every program knows.
    pub const FIRST: Self = FormatVersion(1);
    /// Adds nested requests and absent waiters.
    pub const NESTING: Self = FormatVersion(2);
    /// Adds [`Command::Shorten`].
    pub const SHORTEN: Self = FormatVersion(3);
    /// Adds [`Command::EndDelay`].
    pub const END_DELAY: Self = FormatVersion(4);
    /// Adds [`Command::RaiseFormat`], [`Command::With`] and tagged sections.
    pub const SECTIONS: Self = FormatVersion(5);
    /// Adds jobs: [`Command::Job`] and [`Attributes::start`](crate::Attributes::start).
    pub const JOBS: Self = FormatVersion(6);
    /// Adds [`Command::Amend`], [`Command::RenewByToken`] and
    /// [`Attributes::redis_details`](crate::Attributes::redis_details).
    pub const AMEND: Self = FormatVersion(7);
    /// Adds [`HistoryEntry::key`](crate::HistoryEntry::key).
    pub const HISTORY_KEYS: Self = FormatVersion(8);
    /// The highest version that this program knows.
    pub const LATEST: Self = Self::HISTORY_KEYS;

    /// The version with this number, which may be that of a later program.
    pub const fn new(number: u64) -> Self {
        FormatVersion(number)
    }

    /// Its number.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl Default for FormatVersion {
    fn default() -> Self {
        Self::FIRST
    }
}

impl fmt::Display for FormatVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Command {
    /// The first version that has this command. A machine that executes it has at least that version afterwards.
    pub fn version(&self) -> FormatVersion {
        match self {
            Command::Tick
            | Command::NewTerm
            | Command::RaiseEpoch { .. }
            | Command::Acquire(_)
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
            Command::Absent { .. } | Command::AcquireUnder { .. } => FormatVersion::NESTING,
            Command::Shorten(_) => FormatVersion::SHORTEN,
            Command::EndDelay(_) => FormatVersion::END_DELAY,
            Command::RaiseFormat { to } => FormatVersion::SECTIONS.max(*to),
            Command::Job(_) => FormatVersion::JOBS,
            Command::Amend(_) | Command::RenewByToken(_) => FormatVersion::AMEND,
            Command::With { attributes, .. } if attributes.redis_details.is_some() => {
                FormatVersion::AMEND
            }
            Command::With { attributes, .. } if attributes.start.is_some() => FormatVersion::JOBS,
            Command::With { command, .. } => FormatVersion::SECTIONS.max(command.version()),
        }
    }

    /// The nearest command of this version. If there is none, a [`Command::Tick`].
    pub fn for_version(self, version: FormatVersion) -> Self {
        match self {
            known if known.version() <= version => known,
            Command::AcquireUnder { acquire, .. } => Command::Acquire(acquire),
            Command::With { attributes, .. } if attributes.start.is_some() => Command::Tick,
            Command::With { attributes, .. } if attributes.redis_details.is_some() => Command::Tick,
            Command::With { command, attributes } if version >= FormatVersion::SECTIONS => {
                command.for_version(version).with(*attributes)
            }
            Command::With { command, .. } => command.for_version(version),
            _ => Command::Tick,
        }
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
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Acquire, Batch, Machine};

    #[test]
    fn raising_the_format_changes_nothing_else_and_survives_a_snapshot() {
        let second = Duration::from_secs(1);
        let delayed = Acquire { lock_delay: 9 * second, ..Acquire::exclusive("format", second) };
        let (mut machine, now) = (Machine::new(), Time::ZERO + 2 * second);
        machine.apply(&Batch::at(Time::ZERO, vec![Command::Acquire(Box::new(delayed))]));
        machine.apply(&Batch::at(now, vec![Command::Tick]));
        for version in (1..=FormatVersion::LATEST.0).map(FormatVersion) {
            let mut expected = machine.clone();
            expected.raise_format(version);
            machine.apply(&Batch::at(now, vec![Command::raise_format(version), Command::Tick]));
            assert_eq!(machine.snapshot(), expected.snapshot(), "{version}");
            assert_eq!(Machine::restore(&machine.snapshot()).unwrap().format(), version);
        }
    }
}
