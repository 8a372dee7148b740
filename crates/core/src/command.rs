//! The commands that the machine executes. Each holds all data that its execution needs: the caller, and random bits
//! for new secrets. The time is given once for each batch.
//!
//! [`stored`](crate::stored) decides how a command is encoded. The values in its fields are encoded by position, so a type
//! with `Serialize` cannot change.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::amend::{Amend, RenewByToken};
use crate::attributes::Attributes;
use crate::caller::{Caller, Quota};
use crate::claim::Claim;
use crate::id::{LeaseRecord, Permits, SessionHandle, SessionId, SessionSecret, TicketId, Token};
use crate::job::{JobCommand, Start};
use crate::prefixes::Prefixes;
use crate::purpose::Purpose;
use crate::receipt::Receipt;
use crate::row::{TakeIds, WriteRow};
use crate::stored::format::FormatVersion;
use crate::text::{KeyName, LockName, Note, Owner, Prefix, Reason, RequestId, TableName};
use crate::time::{Time, WallTime};
use crate::transaction::Transaction;

/// Commands that are stored and applied together, with the time at which the batch was closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// Machine time of all commands in the batch. If the machine's time is later already, that counts.
    pub now: Time,
    /// Wall-clock time, for history and jobs.
    pub wall: WallTime,
    /// Executed in order, after everything that is due at `now` has ended.
    pub commands: Vec<Command>,
}

impl Batch {
    /// A batch without wall-clock time.
    pub fn at(now: Time, commands: Vec<Command>) -> Self {
        Batch { now, wall: WallTime::default(), commands }
    }
}

/// One command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// Does nothing except advance the time, which ends what is due.
    Tick,
    /// A new term has begun: a leader's first entry, or the start of a node. No connection of the previous
    /// term still waits for a result, so every waiter without a session must send its request again within
    /// [`WAITER_GRACE`](crate::limits::WAITER_GRACE).
    NewTerm,
    /// A backup was restored. New tokens are higher than any token that was issued after the backup, and the
    /// TTL of every grant and session starts again, because it may have been renewed after the backup.
    RaiseEpoch {
        /// The new epoch; must be higher than the current one.
        epoch: u64,
    },
    /// Acquires one or several locks.
    Acquire(Box<Acquire>),
    /// Extends a grant or a session.
    Renew(Box<Renew>),
    /// Releases a grant.
    Release(Box<Release>),
    /// Cancels a request by its id, whether it waits, was granted, or has not arrived yet.
    Cancel(Box<Cancel>),
    /// The response to a waiting request ended without the grant.
    Detach(Detach),
    /// Changes the mode of a held lock.
    Convert(Box<Convert>),
    /// Moves a grant to another process, with a new lease and higher tokens.
    HandOver(Box<HandOver>),
    /// Asks holders to release soon.
    Recall(Box<RecallHolders>),
    /// Ends a grant by order of an operator.
    Break(Box<Break>),
    /// Changes the number of permits of a busy semaphore.
    Resize(Box<Resize>),
    /// Opens a session.
    OpenSession(Box<OpenSession>),
    /// Extends a session.
    KeepAlive {
        /// The session.
        session: SessionHandle,
    },
    /// Ends a session and releases everything that it holds.
    EndSession(Box<EndSession>),
    /// Adds or replaces an API key created at run time.
    PutKey(Box<KeyRecord>),
    /// Removes an API key created at run time.
    RemoveKey {
        /// Its name.
        name: KeyName,
        /// The API key that removes it.
        by: KeyName,
    },
    /// Writes or deletes a row if its condition is met.
    WriteRow(Box<WriteRow>),
    /// Creates a table.
    MakeTable {
        /// Its name.
        table: TableName,
    },
    /// Delete a table and its rows.
    DropTable {
        /// Its name.
        table: TableName,
    },
    /// Takes ids from the counter of a table.
    TakeIds(Box<TakeIds>),
    /// A node announces which waiting clients are connected to it. A waiter without a session and without a
    /// listener must send its request again within [`WAITER_GRACE`](crate::limits::WAITER_GRACE). Grants stay:
    /// another node may have delivered them already.
    AnnounceListeners {
        /// The tickets.
        tickets: Vec<TicketId>,
        /// Whether their clients are connected; `false`: they have disconnected.
        open: bool,
    },
    /// The clients of these waiters are disconnected. A waiter in a session keeps its position in the queue.
    /// If its client has not sent the request again after `within`, the lock goes to the next waiter whose
    /// client is connected, until this client returns.
    Absent {
        /// The tickets. Those without a session are ignored.
        tickets: Vec<TicketId>,
        /// How long the lock waits for these clients.
        within: Duration,
        /// Whether a grant that one of them got meanwhile is released if the client does not collect it. In a
        /// cluster another node may have delivered the grant.
        gives_back: bool,
    },
    /// Sets the TTL of a grant, also if the grant then ends earlier.
    Shorten(Box<Shorten>),
    /// Ends the delay of a lock that is not held.
    EndDelay(Box<EndDelay>),
    /// Raises the format version.
    RaiseFormat {
        /// The new version. A lower one than the current is ignored.
        to: FormatVersion,
    },
    /// Finishes a run, or changes a job. A start is an acquire with [`Acquire::start`].
    Job(Box<JobCommand>),
    /// Changes the note, the lease and the TTL of a grant.
    Amend(Box<Amend>),
    /// Extends a grant that may have been amended.
    RenewByToken(Box<RenewByToken>),
    /// Changes several Redis keys, all or none.
    Transaction(Box<Transaction>),
}

impl Command {
    /// The attributes, if this kind of command has any.
    pub fn attributes(&self) -> Option<&Attributes> {
        match self {
            Command::Acquire(acquire) => Some(&acquire.attributes),
            Command::Renew(renew) => Some(&renew.attributes),
            Command::Shorten(shorten) => Some(&shorten.attributes),
            Command::Amend(amend) => Some(&amend.attributes),
            Command::RenewByToken(renew) => Some(&renew.attributes),
            Command::Cancel(cancel) => Some(&cancel.attributes),
            Command::Convert(convert) => Some(&convert.attributes),
            _ => None,
        }
    }

    /// Like [`Self::attributes`], to change them.
    pub fn attributes_mut(&mut self) -> Option<&mut Attributes> {
        match self {
            Command::Acquire(acquire) => Some(&mut acquire.attributes),
            Command::Renew(renew) => Some(&mut renew.attributes),
            Command::Shorten(shorten) => Some(&mut shorten.attributes),
            Command::Amend(amend) => Some(&mut amend.attributes),
            Command::RenewByToken(renew) => Some(&mut renew.attributes),
            Command::Cancel(cancel) => Some(&mut cancel.attributes),
            Command::Convert(convert) => Some(&mut convert.attributes),
            _ => None,
        }
    }
}

/// One lock of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Want {
    /// The name of the lock.
    pub name: LockName,
    /// How the request wants to hold it.
    pub claim: Claim,
}

/// What determines how long a grant lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Life {
    /// The grant lives as long as this session.
    Session(SessionHandle),
    /// The grant has a TTL of its own, which starts at the grant and with each renewal.
    Own(Duration),
}

impl Life {
    /// The session, if the grant belongs to one.
    pub(crate) fn session(&self) -> Option<SessionId> {
        match self {
            Life::Session(handle) => Some(handle.id),
            Life::Own(_) => None,
        }
    }
}

/// Whether the client chose a request id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RequestName {
    /// The client chose this id. It may retry, so the id is remembered after the request has ended.
    Client(RequestId),
    /// The machine generates an id. It is known only while the grant or the waiting request exists.
    Unnamed,
}

/// Acquires one or several locks, all or none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquire {
    /// The client that sends the request.
    pub caller: Caller,
    /// The locks: 1 to 256, no name twice ([`Refusal::DuplicateName`](crate::Refusal)).
    pub wants: Vec<Want>,
    /// What the grant's lifetime depends on.
    pub life: Life,
    /// How long to wait in the queue at most; zero: do not wait.
    pub wait: Duration,
    /// The owner of the grant, within the session or API key. Default: the session itself; without a session,
    /// a new owner for each request.
    pub owner: Option<Owner>,
    /// Whether an owner that already holds the lock gets the same grant again.
    pub reentrant: bool,
    /// How long the lock stays unavailable after the grant expired or its session ended.
    pub lock_delay: Duration,
    /// How long after the grant no other owner gets the lock, however the grant ends.
    pub at_least: Duration,
    /// Free text, shown to operators and to clients that do not get the lock.
    pub note: Option<Note>,
    /// The request id.
    pub request: RequestName,
    /// The lease that the grant will have. The caller generates it from random bits.
    pub lease: LeaseRecord,
    /// Hash of the lease with which another session holds locks while it waits for this request, as `tenure lock` does
    /// for its command. Deadlock detection includes that session. An ended lease is ignored.
    pub under: Option<[u8; 32]>,
    /// The attributes of a new ticket.
    pub attributes: Attributes,
    /// Makes an acquire of one exclusive lock the start of a job.
    pub start: Option<Box<Start>>,
}

/// What is renewed or released.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// One grant, by the hash of its lease ([`LeaseRecord::hash`]).
    Lease([u8; 32]),
    /// Everything that a session holds.
    Session(SessionHandle),
}

/// Extends a grant, or a session with all its grants. Never shortens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Renew {
    /// The client that sends the request.
    pub caller: Caller,
    /// The lock that the client named, if any. A lease of another lock is refused as lost.
    pub name: Option<LockName>,
    /// The grant or session.
    pub target: Target,
    /// A new TTL; `None`: keep the current one.
    pub ttl: Option<Duration>,
    /// A new note; `None`: keep the current one.
    pub note: Option<Note>,
    /// Added to the attributes of the grant.
    pub attributes: Attributes,
}

/// Lets a grant with a TTL of its own end `ttl` from now, earlier or later than before. Its token stays.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shorten {
    /// A lock of the grant.
    pub name: LockName,
    /// Hash of the grant's lease.
    pub lease: [u8; 32],
    /// The new TTL.
    pub ttl: Duration,
    /// The deadline that the client has read. With another one the command is refused, so that a late copy cannot
    /// undo a renewal.
    pub if_expires_at: Time,
    /// Added to the attributes of the grant.
    pub attributes: Attributes,
}

/// Releases a grant, some of its locks, or everything that a session holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Release {
    /// The client that sends the request.
    pub caller: Caller,
    /// The lock that the client named, if any. A lease of another lock is refused as lost.
    pub name: Option<LockName>,
    /// The grant or session.
    pub target: Target,
    /// Releases only these locks of a grant of several; empty: all.
    pub names: Vec<LockName>,
    /// Request id, so that a retry does not release a second level of a re-entrant grant.
    pub request: Option<RequestId>,
    /// Kept for a short time if the lease is held: see [`Machine::has_receipt`](crate::Machine::has_receipt).
    pub receipt: Option<Receipt>,
}

/// Cancels a request. The effect does not depend on the order of arrival: a waiting request leaves the queue,
/// a grant is released, and a request that has not arrived yet is refused when it does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cancel {
    /// The client that sends the request. Request ids are looked up in the scope of its API key.
    pub caller: Caller,
    /// The names of the locks in the request, in any order.
    pub names: Vec<LockName>,
    /// The session of the request, if it had one.
    pub session: Option<SessionHandle>,
    /// The id of the request to cancel.
    pub request: RequestId,
    /// They are added to the change of a request that leaves its queue, and are not stored.
    pub attributes: Attributes,
}

/// The connection of a waiting request broke, or its response was sent without the grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Detach {
    /// The ticket of the request.
    pub ticket: TicketId,
    /// Whether the client can return: it chose the request id, or received it in a `waiting` response.
    /// Otherwise the request is cancelled at once, and a grant that it got meanwhile is released.
    pub returning: bool,
}

/// Changes the mode of a held plain lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Convert {
    /// The client that sends the request.
    pub caller: Caller,
    /// The lock.
    pub name: LockName,
    /// Hash of the grant's lease.
    pub lease: [u8; 32],
    /// [`Claim::Shared`] or [`Claim::Exclusive`].
    pub to: Claim,
    /// A downgrade changes only a grant with this token, so that a late copy does not undo a later upgrade.
    pub if_token: Option<Token>,
    /// How long an upgrade to exclusive may wait.
    pub wait: Duration,
    /// See [`Attributes::keeps_first_token`].
    pub attributes: Attributes,
}

/// Moves a grant to another process, with a new lease and higher tokens. The lock is never free in between.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandOver {
    /// The client that sends the request: the process that takes the grant over.
    pub caller: Caller,
    /// The lock that the client named, if any. Only a hand-over with a name can be cancelled by its request
    /// id.
    pub name: Option<LockName>,
    /// Hash of the old lease.
    pub lease: [u8; 32],
    /// What the new grant's lifetime depends on; `None`: as before.
    pub life: Option<Life>,
    /// The new lease.
    pub new_lease: LeaseRecord,
    /// The request id.
    pub request: RequestName,
}

/// Asks holders to release soon. Their grants stay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecallHolders {
    /// The operator.
    pub caller: Caller,
    /// The lock.
    pub name: LockName,
    /// When the holders should have released.
    pub within: Duration,
    /// The reason, shown to the holders.
    pub reason: Reason,
    /// Asks only the holder with this token; `None`: all holders.
    pub token: Option<Token>,
}

/// The lock names that an operator may act on. Everything that one command ends, such as all locks of a grant
/// or a session, must be in scope. This is checked when the command is applied, because a session can acquire
/// another lock until then.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NameScope {
    /// All names.
    All,
    /// Names with one of these prefixes.
    Under(Vec<Prefix>),
}

impl NameScope {
    /// The scope of an API key with these prefixes. A key without prefixes covers all names.
    pub fn of(prefixes: &[Prefix]) -> Self {
        if prefixes.is_empty() { NameScope::All } else { NameScope::Under(prefixes.to_vec()) }
    }

    /// Whether `name` is in scope.
    pub fn covers(&self, name: &LockName) -> bool {
        match self {
            NameScope::All => true,
            NameScope::Under(prefixes) => {
                prefixes.iter().any(|prefix| prefix.covers(name.as_str()))
            }
        }
    }

    /// Whether all `names` are in scope. It does not compare each name with each prefix.
    pub fn covers_all<'a>(&self, names: impl IntoIterator<Item = &'a LockName>) -> bool {
        let NameScope::Under(given) = self else { return true };
        let prefixes = Prefixes::from_iter(given.iter().cloned());
        names.into_iter().all(|name| !given.is_empty() && prefixes.covers(name.as_str()))
    }
}

/// Ends a grant by order of an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Break {
    /// The operator.
    pub caller: Caller,
    /// The names that the operator may act on.
    pub scope: NameScope,
    /// The lock.
    pub name: LockName,
    /// The reason, shown to the former holder.
    pub reason: Reason,
    /// The holder's token; `None`: every holder, and also any delay that keeps the lock unavailable.
    pub token: Option<Token>,
}

/// Like a [`Break`] without a token, but refused if the lock is held.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndDelay {
    /// The operator.
    pub caller: Caller,
    /// The names that the operator may act on.
    pub scope: NameScope,
    /// The lock.
    pub name: LockName,
    /// The reason, shown in the changes.
    pub reason: Reason,
}

/// Changes the number of permits of a busy semaphore, until it is idle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resize {
    /// The operator.
    pub caller: Caller,
    /// The lock.
    pub name: LockName,
    /// The new number of permits.
    pub permits: Permits,
}

/// Opens a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenSession {
    /// The client that sends the request.
    pub caller: Caller,
    /// How long the session lives without a keep-alive.
    pub ttl: Duration,
    /// Free text, shown to operators.
    pub note: Option<Note>,
    /// The request id.
    pub request: RequestName,
    /// The secret part of the session handle. The caller generates it from random bits.
    pub secret: SessionSecret,
}

/// Ends a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndSession {
    /// The client that sends the request.
    pub caller: Caller,
    /// The session.
    pub id: SessionId,
    /// The proof that the caller may end the session.
    pub by: EndedBy,
}

/// What permits a caller to end a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndedBy {
    /// The secret of the session.
    Itself(SessionSecret),
    /// The role of an operator.
    Operator {
        /// The reason, shown to the session's client.
        reason: Reason,
        /// The names that the operator may act on.
        scope: NameScope,
    },
}

/// What an API key may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Role {
    /// Read locks, sessions and tables, and receive changes.
    Read,
    /// Open sessions and acquire locks.
    Lock,
    /// Write tables, messages and resources.
    Write,
    /// Break, resize and recall locks, end sessions, manage keys and the cluster.
    Operator,
}

/// An API key created at run time. Only the hash of its secret is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRecord {
    /// Its name.
    pub name: KeyName,
    /// SHA-256 of the secret.
    pub sha256: [u8; 32],
    /// The previous secret, which stays valid for a while after a rotation.
    pub old: Option<OldSecret>,
    /// What it may do.
    pub roles: Vec<Role>,
    /// Prefixes of the names that the key may see and use; empty: all names.
    pub prefixes: Vec<Prefix>,
    /// Longest TTL that the key may request.
    pub ttl_max: Option<Duration>,
    /// Most locks, waiting requests and sessions that the key may have.
    pub quota: Quota,
    /// Most requests per second.
    pub requests_per_second: Option<u32>,
    /// How long the key is valid from the time at which it is stored.
    pub expires_in: Option<Duration>,
    /// The API key that created it.
    pub by: KeyName,
}

/// The secret before a rotation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldSecret {
    /// SHA-256 of it.
    pub sha256: [u8; 32],
    /// How long it stays valid from the time at which the key is stored.
    pub good_for: Duration,
}

impl Acquire {
    /// Whether the client chose the request id, so that it can retry the request.
    pub fn is_named(&self) -> bool {
        matches!(self.request, RequestName::Client(_))
    }

    /// Whether it is the start of a job, or may stand for one.
    pub fn is_of_job(&self) -> bool {
        self.start.is_some() || self.attributes.purpose == Some(Purpose::Job)
    }

    /// An exclusive request for one plain lock that does not wait, with the API key `local` and a constant
    /// lease. For tests and examples: real callers generate a random lease.
    pub fn exclusive(name: &str, ttl: Duration) -> Self {
        let name = LockName::new(name).expect("valid lock name");
        Acquire {
            caller: Caller::new(KeyName::new("local").expect("valid key name")),
            wants: vec![Want { name, claim: Claim::Exclusive }],
            life: Life::Own(ttl),
            wait: Duration::ZERO,
            owner: None,
            reentrant: false,
            lock_delay: Duration::ZERO,
            at_least: Duration::ZERO,
            note: None,
            request: RequestName::Unnamed,
            lease: LeaseRecord::Plain(crate::Lease::from_random([0; 32])),
            under: None,
            attributes: Attributes::default(),
            start: None,
        }
    }
}
