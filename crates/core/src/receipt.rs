//! The proof of a release, for a client that has no lease with which to repeat it.

use serde::{Deserialize, Serialize};

use crate::id::RequestKey;
use crate::text::{KeyName, LockName};

/// Identifies one release. It gives no right, so a short hash is enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt([u8; 6]);

impl Receipt {
    /// The receipt for a request of this API key at this lock.
    pub fn new(key: &KeyName, name: &LockName, request: &[u8]) -> Self {
        let hash = RequestKey::of(&[key.as_str().as_bytes(), name.as_str().as_bytes(), request]);
        let [bytes @ .., _, _] = hash.short().to_le_bytes();
        Receipt(bytes)
    }
}
