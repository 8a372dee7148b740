//! The client of a command, and its quota.

use serde::{Deserialize, Serialize};

use crate::text::KeyName;

/// The client on whose behalf a command is executed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// The API key's name.
    pub key: KeyName,
    /// The key's quota, if it has one.
    pub quota: Option<Box<Quota>>,
}

impl Caller {
    /// A caller without a quota.
    pub fn new(key: KeyName) -> Self {
        Caller { key, quota: None }
    }
}

/// Most locks, waiting requests and sessions that one API key may have at once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// Most locks held.
    pub held_max: Option<u32>,
    /// Most requests waiting.
    pub waiting_max: Option<u32>,
    /// Most sessions open.
    pub sessions_max: Option<u32>,
}
