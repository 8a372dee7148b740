//! The wait chain: what the holders of a lock wait for, and what the holders of those locks wait for.

use serde::{Deserialize, Serialize};
use tenure_core::{HolderWait, LockName, Note, Owner, SessionId, WaitLink};
use typed_builder::TypedBuilder;
use utoipa::ToSchema;

use crate::code::names;
use crate::lock::LockHolder;
use crate::wire;

/// `GET /v1/wait_chains/{name}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct WaitChain {
    /// A tree: each step is followed by those that it waits for.
    pub steps: Vec<ChainStep>,
}

/// A lock with one of its holders.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct ChainStep {
    /// 0 for the requested lock, 1 for those that its holders wait for, and so on.
    pub depth: usize,
    /// The lock.
    #[schema(value_type = String)]
    pub lock: LockName,
    /// The holder; null if the lock is `free` or `repeated`.
    pub holder: Option<LockHolder>,
    /// The request through which the previous holder waits for this lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiter: Option<ChainWaiter>,
    /// Whether the chain ends here, and why.
    pub state: StepState,
    /// The number of further holders of this lock that are left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub more_holders: Option<usize>,
}

/// A request through which a holder waits.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ChainWaiter {
    /// What it has to do with the holder.
    pub link: LinkName,
    /// Its owner.
    #[schema(value_type = String)]
    pub owner: Owner,
    /// Its session.
    #[serde(default, with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionId>,
    /// Its note.
    #[schema(value_type = Option<String>)]
    pub note: Option<Note>,
}

impl From<HolderWait> for ChainWaiter {
    fn from(wait: HolderWait) -> Self {
        let link = match wait.link {
            WaitLink::Own => LinkName::Own,
            WaitLink::Nested => LinkName::Nested,
            WaitLink::Session => LinkName::Session,
        };
        ChainWaiter { link, owner: wait.owner, session: wait.session, note: wait.note }
    }
}

names! {
    /// What a waiting request has to do with a holder.
    LinkName {
        /// It is the holder's own.
        Own = "own",
        /// It was made under the holder's lock, as by a nested `tenure lock`.
        Nested = "nested",
        /// It is of another task in the holder's session. The holder may or may not depend on it.
        Session = "session",
    }
}

names! {
    /// How a chain continues after a step.
    StepState {
        /// The holder waits for the locks of the next steps.
        Waits = "waits",
        /// The holder waits for no lock.
        Root = "root",
        /// The holders of this lock are in earlier steps.
        Repeated = "repeated",
        /// The lock has no holder.
        Free = "free",
        /// The holder waits for a lock that is not shown: the key does not cover it, or the chain is too long.
        Unknown = "unknown",
    }
}
