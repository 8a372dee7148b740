//! The stored form of a command, and its translation from and to a [`Command`].

use std::borrow::Cow;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de, ser};

use super::format::FormatVersion;
use super::layout::Fields;
use crate::amend::{Amend, RenewByToken};
use crate::command::{
    Acquire, Break, Cancel, Command, Convert, Detach, EndDelay, EndSession, HandOver, KeyRecord,
    OpenSession, RecallHolders, Release, Renew, Resize, Shorten,
};
use crate::id::{SessionHandle, TicketId, Token};
use crate::job::JobCommand;
use crate::receipt::Receipt;
use crate::row::{TakeIds, WriteRow};
use crate::sections::Sections;
use crate::text::{KeyName, TableName};
use crate::transaction::Transaction;

/// The tag of [`Acquire::start`] among the attributes.
const START: u32 = 6;
/// The tag of its terms.
const START_TERMS: u32 = 9;

/// Encoded by position: a released variant never changes, and a new one goes to the end.
#[derive(Serialize, Deserialize)]
pub(super) enum StoredCommand<'a> {
    Tick,
    NewTerm,
    RaiseEpoch(u64),
    Acquire(Fields<'a, Acquire>),
    Renew(Fields<'a, Renew>),
    Release(Fields<'a, Release>),
    Cancel(Fields<'a, Cancel>),
    Detach { ticket: TicketId, returning: bool },
    Convert(Fields<'a, Convert>),
    HandOver(Fields<'a, HandOver>),
    Recall(Fields<'a, RecallHolders>),
    Break(Fields<'a, Break>),
    Resize(Fields<'a, Resize>),
    OpenSession(Fields<'a, OpenSession>),
    KeepAlive(SessionHandle),
    EndSession(Fields<'a, EndSession>),
    PutKey(Box<KeyRecord>),
    RemoveKey { name: KeyName, by: KeyName },
    WriteRow(Fields<'a, WriteRow>),
    MakeTable(TableName),
    DropTable(TableName),
    TakeIds(Fields<'a, TakeIds>),
    AnnounceListeners { tickets: Cow<'a, [TicketId]>, open: bool },
    Absent { tickets: Cow<'a, [TicketId]>, within: Duration, gives_back: bool },
    AcquireUnder { acquire: Fields<'a, Acquire>, under: [u8; 32] },
    Shorten(Fields<'a, Shorten>),
    EndDelay(Fields<'a, EndDelay>),
    RaiseFormat(FormatVersion),
    // The bytes of another variant, and the attributes of that command.
    With { command: Cow<'a, [u8]>, attributes: Sections },
    Job(Fields<'a, JobCommand>),
    Amend(Fields<'a, Amend>),
    RenewByToken(Fields<'a, RenewByToken>),
    AmendOrHandOver(Fields<'a, Amend>),
    ReleaseWithReceipt { release: Fields<'a, Release>, receipt: Receipt },
    ConvertIf { convert: Fields<'a, Convert>, token: Token },
    Transaction(Fields<'a, Transaction>),
}

/// Encodes a command.
pub(super) struct Encoded<'a>(pub(super) &'a Command);

/// Decodes a command.
pub(super) struct Decoded(pub(super) Command);

impl Serialize for Encoded<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let stored = StoredCommand::without_attributes(self.0);
        let Some(attributes) = sections_of(self.0) else { return stored.serialize(to) };
        let command = postcard::to_stdvec(&stored).map_err(ser::Error::custom)?.into();
        StoredCommand::With { command, attributes }.serialize(to)
    }
}

impl<'de> Deserialize<'de> for Decoded {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        StoredCommand::deserialize(from)?.into_command().map(Decoded).map_err(de::Error::custom)
    }
}

impl<'a> StoredCommand<'a> {
    fn without_attributes(command: &'a Command) -> Self {
        match command {
            Command::Tick => Self::Tick,
            Command::NewTerm => Self::NewTerm,
            Command::RaiseEpoch { epoch } => Self::RaiseEpoch(*epoch),
            Command::Acquire(acquire) => match acquire.under {
                Some(under) => Self::AcquireUnder { acquire: acquire.into(), under },
                None => Self::Acquire(acquire.into()),
            },
            Command::Renew(it) => Self::Renew(it.into()),
            Command::Release(it) => match it.receipt {
                Some(receipt) => Self::ReleaseWithReceipt { release: it.into(), receipt },
                None => Self::Release(it.into()),
            },
            Command::Cancel(it) => Self::Cancel(it.into()),
            &Command::Detach(Detach { ticket, returning }) => Self::Detach { ticket, returning },
            Command::Convert(it) => match it.if_token {
                Some(token) => Self::ConvertIf { convert: it.into(), token },
                None => Self::Convert(it.into()),
            },
            Command::HandOver(it) => Self::HandOver(it.into()),
            Command::Recall(it) => Self::Recall(it.into()),
            Command::Break(it) => Self::Break(it.into()),
            Command::Resize(it) => Self::Resize(it.into()),
            Command::OpenSession(it) => Self::OpenSession(it.into()),
            Command::KeepAlive { session } => Self::KeepAlive(*session),
            Command::EndSession(it) => Self::EndSession(it.into()),
            Command::PutKey(record) => Self::PutKey(record.clone()),
            Command::RemoveKey { name, by } => {
                Self::RemoveKey { name: name.clone(), by: by.clone() }
            }
            Command::WriteRow(it) => Self::WriteRow(it.into()),
            Command::MakeTable { table } => Self::MakeTable(table.clone()),
            Command::DropTable { table } => Self::DropTable(table.clone()),
            Command::TakeIds(it) => Self::TakeIds(it.into()),
            Command::AnnounceListeners { tickets, open } => {
                Self::AnnounceListeners { tickets: tickets.into(), open: *open }
            }
            Command::Absent { tickets, within, gives_back } => {
                Self::Absent { tickets: tickets.into(), within: *within, gives_back: *gives_back }
            }
            Command::Shorten(it) => Self::Shorten(it.into()),
            Command::EndDelay(it) => Self::EndDelay(it.into()),
            Command::RaiseFormat { to } => Self::RaiseFormat(*to),
            Command::Job(it) => Self::Job(it.into()),
            Command::Amend(it) if it.can_hand_over => Self::AmendOrHandOver(it.into()),
            Command::Amend(it) => Self::Amend(it.into()),
            Command::RenewByToken(it) => Self::RenewByToken(it.into()),
            Command::Transaction(it) => Self::Transaction(it.into()),
        }
    }

    fn into_command(self) -> postcard::Result<Command> {
        Ok(match self {
            Self::Tick => Command::Tick,
            Self::NewTerm => Command::NewTerm,
            Self::RaiseEpoch(epoch) => Command::RaiseEpoch { epoch },
            Self::Acquire(it) => Command::Acquire(it.into_box()),
            Self::Renew(it) => Command::Renew(it.into_box()),
            Self::Release(it) => Command::Release(it.into_box()),
            Self::Cancel(it) => Command::Cancel(it.into_box()),
            Self::Detach { ticket, returning } => Command::Detach(Detach { ticket, returning }),
            Self::Convert(it) => Command::Convert(it.into_box()),
            Self::HandOver(it) => Command::HandOver(it.into_box()),
            Self::Recall(it) => Command::Recall(it.into_box()),
            Self::Break(it) => Command::Break(it.into_box()),
            Self::Resize(it) => Command::Resize(it.into_box()),
            Self::OpenSession(it) => Command::OpenSession(it.into_box()),
            Self::KeepAlive(session) => Command::KeepAlive { session },
            Self::EndSession(it) => Command::EndSession(it.into_box()),
            Self::PutKey(record) => Command::PutKey(record),
            Self::RemoveKey { name, by } => Command::RemoveKey { name, by },
            Self::WriteRow(it) => Command::WriteRow(it.into_box()),
            Self::MakeTable(table) => Command::MakeTable { table },
            Self::DropTable(table) => Command::DropTable { table },
            Self::TakeIds(it) => Command::TakeIds(it.into_box()),
            Self::AnnounceListeners { tickets, open } => {
                Command::AnnounceListeners { tickets: tickets.into_owned(), open }
            }
            Self::Absent { tickets, within, gives_back } => {
                Command::Absent { tickets: tickets.into_owned(), within, gives_back }
            }
            Self::AcquireUnder { acquire, under } => {
                Command::Acquire(acquire.with(|it| it.under = Some(under)))
            }
            Self::Shorten(it) => Command::Shorten(it.into_box()),
            Self::EndDelay(it) => Command::EndDelay(it.into_box()),
            Self::RaiseFormat(to) => Command::RaiseFormat { to },
            Self::With { command, attributes } => match postcard::from_bytes(&command)? {
                // No program writes that, and deep nesting would overflow the stack.
                Self::With { .. } => return Err(postcard::Error::DeserializeBadEnum),
                inner => with_sections(inner.into_command()?, attributes)?,
            },
            Self::Job(it) => Command::Job(it.into_box()),
            Self::Amend(it) => Command::Amend(it.into_box()),
            Self::RenewByToken(it) => Command::RenewByToken(it.into_box()),
            Self::Transaction(it) => Command::Transaction(it.into_box()),
            Self::AmendOrHandOver(it) => Command::Amend(it.with(|it| it.can_hand_over = true)),
            Self::ConvertIf { convert, token } => {
                Command::Convert(convert.with(|it| it.if_token = Some(token)))
            }
            Self::ReleaseWithReceipt { release, receipt } => {
                Command::Release(release.with(|it| it.receipt = Some(receipt)))
            }
        })
    }
}

/// The attributes of a command, with its start. `None` if it has neither.
fn sections_of(command: &Command) -> Option<Sections> {
    let attributes = command.attributes()?;
    let start = match command {
        Command::Acquire(acquire) => acquire.start.as_deref(),
        _ => None,
    };
    if attributes.is_empty() && start.is_none() {
        return None;
    }
    let mut sections = Sections::from(attributes);
    if start.is_some() {
        sections.put(START, &start);
        sections.put(START_TERMS, &start.and_then(|start| start.terms));
    }
    Some(sections)
}

/// The reverse of [`sections_of`]. Earlier programs also gave attributes to the `Tick` that replaced a command.
fn with_sections(mut command: Command, mut sections: Sections) -> postcard::Result<Command> {
    if let Command::Acquire(acquire) = &mut command {
        acquire.start = sections.take(START)?;
        if let Some(start) = &mut acquire.start {
            start.terms = sections.take(START_TERMS)?;
        }
    }
    if let Some(attributes) = command.attributes_mut() {
        *attributes = sections.try_into()?;
    }
    Ok(command)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(command: &StoredCommand<'_>) -> StoredCommand<'static> {
        let mut attributes = Sections::default();
        attributes.put(5, &true);
        StoredCommand::With { command: postcard::to_stdvec(command).unwrap().into(), attributes }
    }

    #[test]
    fn attributes_of_a_replaced_command_are_dropped() {
        assert_eq!(with(&StoredCommand::Tick).into_command(), Ok(Command::Tick));
    }

    #[test]
    fn attributes_are_not_nested() {
        assert!(with(&with(&StoredCommand::Tick)).into_command().is_err());
    }
}
