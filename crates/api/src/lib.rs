//! The types of the HTTP interface: every JSON field is defined here, for servers and clients.
//!
//! Requests are strict: an unknown or repeated field is an error. Responses are tolerant: clients ignore unknown
//! fields, so that additions do not break them.
//!
//! ```
//! use tenure_api::{AcquireRequest, Seconds};
//!
//! let request: AcquireRequest = serde_json::from_str(r#"{"ttl":"30s","wait":5}"#)?;
//! assert_eq!(request.wait, Some(Seconds::from_secs(5)));
//! assert!(serde_json::from_str::<AcquireRequest>(r#"{"tll":"30s"}"#).is_err());
//! # Ok::<(), serde_json::Error>(())
//! ```
//!
//! # Making a value
//!
//! Each struct can gain fields, so other crates cannot write its literal. Make a request with `default()`, or with `new` if it
//! has required fields, and then set the others:
//!
//! ```
//! let mut request = tenure_api::AcquireRequest::default();
//! request.ttl = Some(tenure_api::Seconds::from_secs(30));
//! ```
//!
//! A response is converted from an answer of the rules, or has a `builder()`. That requires every field, so that the server
//! cannot forget a new one. A builder therefore changes with its struct: in a test, read the response from JSON.
//!
//! # How the parts work together
//!
//! These types are the wire format, and `tenure-core` has the rules and the stored format. They are separate so that either
//! can change without the other. A request passes through them in this order:
//!
//! 1. The server reads it into a type that ends in `Request` or `Query`. There is one module for each subject: `lock`,
//!    `session`, `row` and so on. Names, notes and leases are checked while they are read (`wire`), and durations are
//!    [`Seconds`].
//! 2. `tenure-service` makes a command of it, and the rules return an answer.
//! 3. `answer` and `view` convert that answer to the type of the response. A rejection becomes a [`Problem`], whose
//!    [`Code`] tells the client what to do next.
//!
//! Streams carry a [`ChangeEvent`] for each change that their [`ChangeFilter`] lets through.

mod answer;
mod change;
mod change_filter;
mod code;
mod comparison;
mod consumer;
mod folder;
mod incident;
mod job;
mod json;
mod lock;
mod message;
mod problem;
mod purpose;
mod resource;
mod row;
mod seconds;
mod service;
mod session;
mod session_release;
mod session_wait;
mod timeline;
mod view;
mod wait_chain;
mod wall;
mod wire;

pub use change::{
    ActionName, ChangeEvent, Changes, ChangesQuery, ChangesSeen, EndEvent, EndReason, EndedEvent,
    LostEvent, RecalledEvent, ResyncEvent, SessionEventsQuery,
};
pub use change_filter::{ChangeFilter, ResourceFilter, RowFilter};
pub use code::{BadReason, Code};
pub use comparison::{CompareRequest, Comparison, Difference, OpenRequest};
pub use consumer::{
    ConsumerLag, ConsumerRequest, ConsumerSeen, ConsumerState, Consumers, ConsumersQuery,
};
pub use folder::{Folder, FolderEntry, Folders, FoldersQuery};
pub use incident::{Incident, IncidentKind, IncidentRoot, IncidentRun, Incidents, IncidentsQuery};
pub use job::{
    FinishJobRequest, JobConflict, JobDue, JobFinish, JobOutcome, JobPlan, JobRemoval, JobRerun,
    JobRun, JobSkip, JobStart, JobStateName, JobView, Jobs, JobsQuery, PlanJobRequest,
    RerunJobRequest, RunKindName, SkipName, StartJobRequest, WaitForJobRequest,
};
pub use json::Json;
pub use lock::{
    AcquireRequest, BreakAnswer, BreakRequest, CheckAnswer, CheckRequest, ConvertRequest,
    EndedName, FindRequest, Grant, GrantedName, HandOverRequest, HistoryView, Holder, KindName,
    LockHolder, LockState, LockView, Locks, LocksQuery, LostName, Many, ManyResult, Mode,
    RecallAnswer, RecallRequest, RecallView, ReleaseRequest, ReleaseWithDelayRequest, Released,
    RenewRequest, Renewed, ResizeAnswer, ResizeRequest, SortName, StateFilter, Waiter, Wanted,
};
pub use message::{MessageEvent, MessageKind, MessagesQuery, Published, RecoveredEvent};
pub use problem::{CycleMember, Problem};
pub use purpose::{PurposeName, Run, RunOutcome};
pub use resource::{
    BeginRequest, ClaimRequest, Claimed, CommitRequest, FailRequest, OperationName,
    RenewWorkRequest, ResourceKind, ResourceKinds, ResourceView, Resources, ResourcesQuery,
    StatusName, WorkRenewed, WorkSettled, since,
};
pub use row::{
    IdsRequest, IdsTaken, PutRowQuery, RowActionName, RowKeys, RowSeen, RowWritten, Rows,
    RowsQuery, TableDropped, TableMade, TableSeen, Tables, TablesQuery,
};
pub use seconds::{NotSeconds, Seconds, brief};
pub use service::{
    AddMemberRequest, Cluster, DrainAnswer, DrainRequest, Info, InfoKey, KeyList, KeyRequest,
    KeySecret, KeyView, LockCounts, Member, MemberVersion, Rates, RoleName, RotateRequest, Stats,
    TopLock, TransferRequest, Welcome,
};
pub use session::{
    EndSessionRequest, HeldGrant, KeepAliveRequest, KeptAlive, OpenSessionRequest, SessionEndName,
    SessionEnded, SessionOpened, SessionView, Sessions, SessionsQuery,
};
pub use session_release::{ReleaseResult, ReleaseResults, SessionReleaseRequest};
pub use session_wait::{
    AcquireResult, AcquireResults, ChangedWait, RawSessionAcquireRequest, SessionAcquireRequest,
    SessionUpdates, SessionWaitRequest,
};
pub use timeline::{Activity, Lane, LaneAction, Span, SpanKind, Timeline, TimelineQuery};
pub use wait_chain::{ChainStep, ChainWaiter, LinkName, StepState, WaitChain};
pub use wall::{NotTimestamp, Timestamp, today};
