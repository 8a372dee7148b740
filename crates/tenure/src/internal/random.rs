//! Request IDs and owners.

use std::sync::atomic::{AtomicU64, Ordering};

use tenure_core::{Owner, RequestId, RequestKey};
use tenure_runtime::Runtime;

const LETTERS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
/// Bytes of an owner besides the label: a dash, and letters for 64 bits.
pub(crate) const UNIQUE_BYTES: usize = 13;

/// An ID for a request outside any session. It is a secret: a repeated request returns the lease.
pub(crate) fn request_id(runtime: &dyn Runtime) -> RequestId {
    let random = [runtime.random(), runtime.random()].map(u64::to_le_bytes);
    let letters = RequestKey::of(&[random.as_flattened()]).letters();
    RequestId::new(format!("r-{letters}")).expect("24 letters are a request id")
}

/// Makes owners. They are no secrets, so a random start is enough, and no system call is needed for each.
#[derive(Debug)]
pub(crate) struct UniqueNames(AtomicU64);

impl UniqueNames {
    pub(crate) fn new(random: u64) -> Self {
        UniqueNames(AtomicU64::new(random))
    }

    /// A unique owner that begins with a checked label.
    pub(crate) fn owner(&self, label: &str) -> Owner {
        // An odd step visits every number, and this one changes all letters.
        let mut rest = self.0.fetch_add(0x9E37_79B9_7F4A_7C15, Ordering::Relaxed);
        let mut owner = String::with_capacity(label.len() + UNIQUE_BYTES);
        owner.extend([label, "-"]);
        for _ in 1..UNIQUE_BYTES {
            owner.push(char::from(LETTERS[(rest % 62) as usize]));
            rest /= 62;
        }
        Owner::new(owner).expect("a checked label and 12 letters are an owner")
    }
}
