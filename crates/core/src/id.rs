//! Types for numbers and secrets, so that the compiler notices when two are swapped.

use std::cell::Cell;
use std::fmt;
use std::num::NonZeroU32;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::limits;

const LETTERS: &[u8; 62] = b"0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// A fencing token. Each new grant gets a higher one. A resource that compares tokens can reject a write with
/// a lower token than it has seen (Kleppmann, "How to do distributed locking", 2016).
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Token(u64);

impl Token {
    /// The token with this number.
    pub const fn new(number: u64) -> Self {
        Token(number)
    }

    /// Its number, below 2⁵³.
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl From<Token> for u64 {
    fn from(token: Token) -> Self {
        token.0
    }
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// Numbers the changes of the state, without gaps.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Revision(pub u64);

/// One request in the machine, from its arrival to the end of its grant. Numbers rise in order of arrival.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct TicketId(pub u64);

/// Total permits of a semaphore, 1 to 2³¹.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Permits(NonZeroU32);

impl Permits {
    /// One permit: the same as a plain exclusive lock.
    pub const ONE: Permits = Permits(NonZeroU32::MIN);

    /// `None` outside 1 to 2³¹.
    pub fn new(number: u32) -> Option<Self> {
        NonZeroU32::new(number).filter(|n| n.get() <= limits::PERMITS_MAX).map(Permits)
    }

    /// The number.
    pub const fn get(self) -> u32 {
        self.0.get()
    }
}

/// How many permits one request takes, 1 to the permits it names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Weight(NonZeroU32);

impl Weight {
    /// One permit.
    pub const ONE: Weight = Weight(NonZeroU32::MIN);

    /// `None` outside 1 to 2³¹.
    pub fn new(number: u32) -> Option<Self> {
        Permits::new(number).map(|p| Weight(p.0))
    }

    /// The number.
    pub const fn get(self) -> u32 {
        self.0.get()
    }
}

/// The secret that proves the ownership of a grant: 32 letters and digits.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Lease([u8; 32]);

impl Lease {
    /// Makes a lease from 32 random bytes. Each byte gives one character (modulo 62), about 190 bits in all.
    pub fn from_random(random: [u8; 32]) -> Self {
        Lease(random.map(|b| LETTERS[usize::from(b) % LETTERS.len()]))
    }

    /// Its text.
    pub fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).expect("a lease is ASCII")
    }

    /// SHA-256 of the text.
    pub fn hash(&self) -> [u8; 32] {
        Sha256::digest(self.0).into()
    }
}

impl FromStr for Lease {
    type Err = NotALease;

    fn from_str(text: &str) -> Result<Self, NotALease> {
        let bytes: [u8; 32] = text.as_bytes().try_into().map_err(|_| NotALease)?;
        // Counted, because the processor cannot predict branches on random characters.
        let valid = bytes.iter().filter(|byte| byte.is_ascii_alphanumeric()).count();
        if valid == bytes.len() { Ok(Lease(bytes)) } else { Err(NotALease) }
    }
}

impl fmt::Debug for Lease {
    // Leases must not appear in logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Lease(…)")
    }
}

/// The text is not a lease: 32 letters and digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a lease must have 32 letters and digits")]
pub struct NotALease;

/// What is stored of a lease.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum LeaseRecord {
    /// The lease itself, so that a repeated request gets the same answer.
    Plain(Lease),
    /// SHA-256 of the lease. It is enough to check a release, and useless to a reader of the log.
    Hashed([u8; 32]),
}

impl LeaseRecord {
    /// The hash of the lease, by which leases are compared.
    pub fn hash(&self) -> [u8; 32] {
        match self {
            LeaseRecord::Plain(lease) => hash_once(lease),
            LeaseRecord::Hashed(hash) => *hash,
        }
    }

    /// The lease; `None` if only its hash is stored.
    pub fn plain(&self) -> Option<Lease> {
        match self {
            LeaseRecord::Plain(lease) => Some(*lease),
            LeaseRecord::Hashed(_) => None,
        }
    }
}

/// The hash of a lease. One command needs that of the same lease several times, so each thread keeps the last one.
fn hash_once(lease: &Lease) -> [u8; 32] {
    thread_local! {
        static LAST: Cell<Option<(Lease, [u8; 32])>> = const { Cell::new(None) };
    }
    if let Some((last, hash)) = LAST.get()
        && last == *lease
    {
        return hash;
    }
    let hash = lease.hash();
    LAST.set(Some((*lease, hash)));
    hash
}

impl fmt::Debug for LeaseRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LeaseRecord(…)")
    }
}

/// First half of a lease's hash. 128 bits are enough to find a ticket.
pub type LeaseKey = [u8; 16];

/// The key by which a lease is found.
pub fn lease_key(hash: &[u8; 32]) -> LeaseKey {
    hash[..16].try_into().expect("16 of 32 bytes")
}

/// What the record of a lock keeps of an ended lease: 8 bytes of its key, then zeros. It gives no right, and only selects the
/// explanation for a former holder.
pub fn short_lease_key(key: &LeaseKey) -> LeaseKey {
    (u128::from_le_bytes(*key) & u128::from(u64::MAX)).to_le_bytes()
}

/// The public id of a session, displayed as `s-` and letters. Ids are never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct SessionId(pub u64);

impl fmt::Display for SessionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut letters = Vec::new();
        let mut rest = self.0;
        loop {
            letters.push(LETTERS[usize::try_from(rest % 62).expect("below 62")]);
            rest /= 62;
            if rest == 0 {
                break;
            }
        }
        letters.reverse();
        write!(f, "s-{}", std::str::from_utf8(&letters).expect("letters are ASCII"))
    }
}

/// The text is not a session id or session handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a session ID must look like `s-…`, or with its secret like `s-….secret`")]
pub struct NotASession;

impl FromStr for SessionId {
    type Err = NotASession;

    fn from_str(text: &str) -> Result<Self, NotASession> {
        let letters = text.strip_prefix("s-").filter(|l| !l.is_empty()).ok_or(NotASession)?;
        let mut number = 0u64;
        for byte in letters.bytes() {
            let digit = LETTERS.iter().position(|l| *l == byte).ok_or(NotASession)?;
            number = number
                .checked_mul(62)
                .and_then(|n| n.checked_add(digit as u64))
                .ok_or(NotASession)?;
        }
        // Each session has one spelling: `s-01` is not `s-1`.
        let id = SessionId(number);
        if id.to_string() == text { Ok(id) } else { Err(NotASession) }
    }
}

/// The secret part of a session handle.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct SessionSecret(Lease);

impl SessionSecret {
    /// Makes a secret from 32 random bytes.
    pub fn from_random(random: [u8; 32]) -> Self {
        SessionSecret(Lease::from_random(random))
    }

    /// Its text.
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }
}

impl PartialEq for SessionSecret {
    // Compares in constant time.
    fn eq(&self, other: &Self) -> bool {
        self.0.0.iter().zip(other.0.0).fold(0, |differences, (a, b)| differences | (a ^ b)) == 0
    }
}

impl Eq for SessionSecret {}

impl fmt::Debug for SessionSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SessionSecret(…)")
    }
}

/// `<id>.<secret>`: permits its bearer to act for the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionHandle {
    /// The public part.
    pub id: SessionId,
    /// The secret part.
    pub secret: SessionSecret,
}

impl fmt::Display for SessionHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.id, self.secret.as_str())
    }
}

impl FromStr for SessionHandle {
    type Err = NotASession;

    fn from_str(text: &str) -> Result<Self, NotASession> {
        let (id, secret) = text.split_once('.').ok_or(NotASession)?;
        let secret = SessionSecret(secret.parse().map_err(|_| NotASession)?);
        Ok(SessionHandle { id: id.parse()?, secret })
    }
}

/// Hash of a request id and its scope (16 bytes of SHA-256). It is stored for as long as the id must be
/// recognised.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RequestKey([u8; 16]);

impl RequestKey {
    /// Hashes the parts, each with its length, so that different lists of parts never give the same input.
    pub fn of(parts: &[&[u8]]) -> Self {
        let mut hash = Sha256::new();
        for part in parts {
            hash.update((part.len() as u64).to_le_bytes());
            hash.update(part);
        }
        let digest: [u8; 32] = hash.finalize().into();
        RequestKey(digest[..16].try_into().expect("16 of 32 bytes"))
    }

    /// The first eight bytes as a number.
    pub fn short(&self) -> u64 {
        u64::from_le_bytes(self.0[..8].try_into().expect("8 of 16 bytes"))
    }

    /// The hash as 22 letters and digits.
    pub fn letters(&self) -> String {
        /// Letters whose number fits into 64 bits, which are divided much faster than 128.
        const AT_ONCE: usize = 10;
        let mut rest = u128::from_le_bytes(self.0);
        let mut letters = [b'0'; 22];
        for some in letters.chunks_mut(AT_ONCE) {
            let end = 62_u128.pow(AT_ONCE as u32);
            let mut low = u64::try_from(rest % end).expect("62¹⁰ is below 2⁶⁴");
            rest /= end;
            for letter in some {
                *letter = LETTERS[usize::try_from(low % 62).expect("below 62")];
                low /= 62;
            }
        }
        String::from_utf8(letters.to_vec()).expect("letters are ASCII")
    }
}

impl fmt::Debug for RequestKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RequestKey(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_are_the_digits_of_the_hash_in_base_62() {
        let ascending = std::array::from_fn(|at| at as u8);
        assert_eq!(RequestKey(ascending).letters(), "Q5MTi4Q5belxIfNJ5zIPS0");
        assert_eq!(RequestKey([0xff; 16]).letters(), "7chF7tm8n9klfT5MGD24n7");
    }

    #[test]
    fn a_record_has_the_hash_of_its_own_lease() {
        let leases = [1, 2, 1, 1, 2].map(|byte| Lease::from_random([byte; 32]));
        for lease in leases {
            assert_eq!(LeaseRecord::Plain(lease).hash(), lease.hash());
        }
    }
}
