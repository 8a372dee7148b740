//! Optional data of a request, which stays with its grant, its changes and its history entry.

use std::sync::Arc;
use std::time::Duration;

use crate::command::Command;
use crate::job::Start;
use crate::purpose::{Purpose, RunEnd};
use crate::sections::{Sections, sections};
use crate::text::{Note, Owner};

sections! {
    /// Optional data of a request and its grant. A plain lock has none.
    pub struct Attributes {
        /// What the lock is used for.
        1 => purpose: Option<Purpose>,
        /// Whether a candidate held another lock when it sent the request, as a leader does.
        2 => has_other_lock: bool,
        /// The end of the run as its holder has reported it. A new note withdraws the report.
        3 => outcome: Option<RunEnd>,
        /// The value of the key, if the Redis port has made the grant.
        4 => redis_value: Option<Arc<[u8]>>,
        /// Whether Redis clients see no TTL. A new TTL ends that.
        5 => has_no_ttl: bool,
        /// Makes an acquire of one exclusive lock the start of a job. It is not stored.
        6 => start: Option<Box<Start>>,
        /// Whether the grant was for a run that its client never began.
        7 => has_not_begun: bool,
        /// What the Redis port stores beside the value, in its own encoding. A plain string has none.
        8 => redis_details: Option<Arc<[u8]>>,
    }
}

impl Attributes {
    /// Whether the request waits, or has waited, to become the leader. That lasts for as long as the leader is healthy,
    /// and is no sign of a problem.
    pub fn is_standby(&self) -> bool {
        self.purpose == Some(Purpose::Election) && !self.has_other_lock
    }

    /// How an ended grant ended, if it was a run of a scheduled job.
    pub fn run(&self, is_released: bool) -> Option<RunEnd> {
        let unreported = if is_released { RunEnd::Finished } else { RunEnd::Stopped };
        (self.purpose == Some(Purpose::Job) && !self.has_not_begun)
            .then(|| self.outcome.unwrap_or(unreported))
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == Attributes::default()
    }

    /// What changes and history entries keep.
    pub(crate) fn for_history(&self) -> Option<Self> {
        Some(Attributes {
            redis_value: None,
            redis_details: None,
            has_no_ttl: false,
            ..self.clone()
        })
        .filter(|kept| !kept.is_empty())
    }

    /// Takes over each field of `newer` that has not its default value.
    pub(crate) fn merge(&mut self, newer: &Attributes) {
        let mut sections = Sections::from(&*self);
        sections.merge(newer.into());
        *self = sections.try_into().expect("the sections were just encoded");
    }
}

/// A grant as the Redis port sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedisKey {
    /// Its value.
    pub value: Arc<[u8]>,
    /// See [`Attributes::has_no_ttl`].
    pub has_no_ttl: bool,
    /// See [`Attributes::redis_details`].
    pub details: Option<Arc<[u8]>>,
}

/// Finds the attributes of grants that were stored before [`SECTIONS`](crate::FormatVersion::SECTIONS). The default finds
/// none. No rule depends on the results, and they never enter the state of a machine.
#[derive(Clone, Copy, Debug)]
pub struct MarkReader {
    /// The purpose, by the owner.
    pub purpose: fn(&Owner) -> Option<Purpose>,
    /// The reported end of a run, by the last note.
    pub outcome: fn(&Note) -> Option<RunEnd>,
    /// The Redis key, by the hash of the lease, the note and the TTL.
    pub redis_key: fn(&[u8; 32], &Note, Duration) -> Option<RedisKey>,
    /// Whether the Redis port has made the lease with this hash, in any format version.
    pub is_redis_lease: fn(&[u8; 32]) -> bool,
}

impl Default for MarkReader {
    fn default() -> Self {
        MarkReader {
            purpose: |_| None,
            outcome: |_| None,
            redis_key: |_, _, _| None,
            is_redis_lease: |_| false,
        }
    }
}

impl MarkReader {
    /// The attributes of an election or a job; `None` for any other owner.
    pub fn attributes(&self, owner: &Owner, note: Option<&Note>) -> Option<Attributes> {
        let purpose = Some((self.purpose)(owner)?);
        Some(Attributes { purpose, outcome: note.and_then(self.outcome), ..Attributes::default() })
    }
}

impl Command {
    /// This command with these attributes in place of its own. Without any, it is a plain command.
    #[must_use]
    pub fn with(self, attributes: Attributes) -> Self {
        let (command, _) = self.into_parts();
        if attributes.is_empty() {
            return command;
        }
        Command::With { command: Box::new(command), attributes: Box::new(attributes) }
    }

    /// The command without its attributes. Match on this to find the kind of a command.
    pub fn plain(&self) -> &Command {
        match self {
            Command::With { command, .. } => command,
            plain => plain,
        }
    }

    /// Like [`Self::plain`], to change the command and keep its attributes.
    pub fn plain_mut(&mut self) -> &mut Command {
        match self {
            Command::With { command, .. } => command,
            plain => plain,
        }
    }

    /// The reverse of [`Self::with`].
    pub fn into_parts(self) -> (Command, Attributes) {
        match self {
            Command::With { command, attributes } => (*command, *attributes),
            plain => (plain, Attributes::default()),
        }
    }
}

/// Encodes the command in a [`Command::With`]. Another `With` is rejected, because deep nesting would overflow the stack.
pub(crate) mod inner_command {
    use serde::{Deserialize, Deserializer, Serializer, de, ser};

    use crate::command::Command;

    /// The position of `With` in `Command`.
    const WITH: u32 = 28;

    pub(crate) fn serialize<S: Serializer>(inner: &Command, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(&postcard::to_stdvec(inner).map_err(ser::Error::custom)?)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Box<Command>, D::Error> {
        let bytes = <&[u8]>::deserialize(from)?;
        if postcard::from_bytes(bytes) == Ok(WITH) {
            return Err(de::Error::custom("a command has attributes twice"));
        }
        postcard::from_bytes(bytes).map_err(de::Error::custom)
    }
}
