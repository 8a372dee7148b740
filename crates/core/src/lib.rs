//! The rules of Tenure as a deterministic state machine: what requests, sessions and operators may do to locks,
//! tables and resources. The crate reads no clock, draws no random numbers and does no I/O; time, random bits and
//! stored data are arguments.
//!
//! [`Machine::apply`] executes a [`Batch`] of [`Command`]s and returns an answer to each. The same batches give the
//! same answers and the same state on every node and after every restart.
//!
//! ```
//! use tenure_core::*;
//! use std::time::Duration;
//!
//! let mut machine = Machine::new();
//! let deploy = Acquire::exclusive("deploy", Duration::from_secs(30));
//! let batch = Batch::at(Time::ZERO, vec![Command::Acquire(Box::new(deploy))]);
//! let Answer::Granted(grant) = &machine.apply(&batch).answers[0] else { panic!("a free lock is granted") };
//! assert_eq!(grant.token(), Token::new(1));
//! ```
//!
//! # How a batch is applied
//!
//! A batch carries the [`Time`]. The machine first ends whatever is due by then: grants, sessions, waits and delays. Then it
//! executes the commands in order. No timer runs in between, so a backend that wants a grant to expire applies a batch, if
//! need be with only [`Command::Tick`].
//!
//! The result, [`Applied`], has three parts:
//!
//! - One [`Answer`] for each command. A [`Refusal`] is an answer, not an error.
//! - A [`Settled`] for each earlier request whose wait has ended.
//! - The [`Change`]s, for the feed.
//!
//! Each request that holds or waits has a *ticket* ([`TicketId`]). If its locks are not free, the answer is [`Queued`] and the
//! ticket stands in the queue of each of them. Whatever frees a lock grants the next waiters in the same step, each with a higher
//! [`Token`]. The backend keeps the connection of a waiter, and delivers the `Settled` of its ticket there. Such a connection is a
//! *listener*. The backend reports the loss of a listener with a command, because the machine cannot see it.
//!
//! # The two backends
//!
//! - `tenure-log` has one machine for everything. It applies the batches of its log, and stores snapshots of the machine.
//! - `tenure-database` stores each lock as a record. For each write it loads the record into a machine
//!   ([`Machine::load`]), applies a batch, and writes the result of [`Machine::save`].
//!
//! The rules of rows and of [`resource`]s are pure functions of one stored row, and need no machine.
//!
//! # Stored data
//!
//! The rules know only today's commands and state. [`stored`] translates them from and to the bytes of each format version.
//! New data goes into [`Sections`], such as the [`Attributes`] of a grant.

pub mod budget;
pub mod job;
pub mod limits;
pub mod marks;
pub mod resource;
pub mod stored;

mod amend;
mod answer;
mod attributes;
mod backend;
mod caller;
mod change;
mod claim;
mod command;
mod confusable;
mod id;
mod long_timer;
mod machine;
mod message;
mod overload;
mod pool;
mod prefixes;
mod purpose;
mod receipt;
mod row;
mod search;
mod sections;
mod session_index;
mod session_signals;
mod text;
mod time;
mod transaction;
mod unanswered;
mod view;

/// Version of the rules. All nodes must compute the same state from one log, so nodes with different versions
/// refuse to connect to each other. Raise it when a released command changes its effect.
pub const RULES: u64 = 1;

pub use amend::{Amend, NewTtl, RenewByToken};
pub use answer::{
    Answer, Cycle, CycleMember, DeniedBy, Ended, Granted, GrantedLock, HeldBy, Holder, KeptAlive,
    Lost, LostGrant, LostReason, OperatorAction, Queued, Recall, RecalledGrant, Refusal, Released,
    Renewed, SessionEnd, SessionEnded, SessionOpened,
};
pub use attributes::{Attributes, RedisKey};
pub use backend::{Event, Reply};
pub use caller::{Caller, Quota};
pub use change::{
    Action, Applied, Change, LockChange, PreviousRow, RowAction, RowChange, SessionFilter, Settled,
};
pub use claim::Claim;
pub use command::{
    Acquire, Batch, Break, Cancel, Command, Convert, Detach, EndDelay, EndSession, EndedBy,
    HandOver, KeyRecord, Life, NameScope, OldSecret, OpenSession, RecallHolders, Release, Renew,
    RequestName, Resize, Role, Shorten, Target, Want,
};
pub use confusable::confusable_hint;
pub use id::{
    Lease, LeaseKey, LeaseRecord, Permits, RequestKey, Revision, SessionHandle, SessionId,
    SessionSecret, TicketId, Token, Weight, lease_key, short_lease_key,
};
pub use long_timer::long_timer;
#[cfg(feature = "short-timers")]
pub use long_timer::shorten_long_timers;
pub use machine::Machine;
pub use machine::capacity::TableUsage;
pub use machine::comparison::{Agreement, StatedState, Statement};
pub use machine::record::{
    Deadline, KnownRecords, MergeTimes, Participant, RecordCycle, RecordHead, RecordProgress,
    RecordState, RecordTicket, TicketGroup, cycle_in_records,
};
pub use machine::single_record::AttachedSession;
pub use machine::state::sequences::Sequences;
pub use message::{Backlog, ListenerEvent, Message, MessageData};
pub use overload::{ReachedLimit, ReachedLimits, Share, Tally, WorkClass};
pub use pool::PoolRequest;
pub use prefixes::{Prefixes, has_prefix_in};
pub use purpose::{Purpose, RunEnd};
pub use receipt::Receipt;
pub use row::{
    Condition, IdCounter, Ids, Put, Row, RowDecision, RowName, RowValue, RowWritten, TakeIds,
    WriteRow,
};
pub use search::Search;
pub use sections::Sections;
pub use session_index::{SessionIndex, SessionReader, Unread};
pub use session_signals::{SessionReceiver, SessionSignals};
pub use stored::format::FormatVersion;
pub use stored::state::BadSnapshot;
pub use text::{
    BadText, KeyName, LockName, Note, Owner, Prefix, Reason, RequestId, RowKey, TableName, Topic,
};
pub use time::{Time, WallTime};
pub use transaction::{Expected, KeyWrite, NewValue, Step, Transaction};
pub use unanswered::{SubmitError, Superseded, Unready};
pub use view::{
    FirstHolder, FoundLock, GrantView, HistoryEntry, HolderView, HolderWait, LockKind, LockState,
    LockView, Occupancy, Page, RowView, RowsPage, RowsView, ScanPart, SessionView, Sort, Stats,
    TableView, TablesView, Usage, WaitLink, WaiterView,
};
