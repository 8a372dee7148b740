//! Fencing guards reject the late writes of a program that has lost its lock.
//!
//! A program that was paused does not know that its lease has expired, and no lock service can call back a write that is
//! already on its way, so the resource must reject it. Every grant has a token, higher than all before. A guard
//! remembers the highest token that it accepted for a lock, the *mark*:
//!
//! | token of a write | |
//! | --- | --- |
//! | lower than the mark | rejected as stale: the lock has had another holder since |
//! | equal | accepted: the same holder continues |
//! | higher, or no mark yet | accepted, and the mark is raised |
//!
//! Give a guard the *full* name of the lock, `Grant::full_name`, which is the same for all its holders, whatever prefix
//! their URLs have. `docs/learn/fencing.md` shows which guard to choose, with examples.
//!
//! # How they work
//!
//! From the comparison until the write is done, no write with another token may come in between:
//!
//! | guard | how it prevents that | mark and write become durable |
//! | --- | --- | --- |
//! | [`sql`] | the mark's row is locked until the transaction ends | together, by one commit |
//! | [`redis`] | Redis runs the script atomically | together, as `appendfsync` says |
//! | [`file`](mod@file) | the marks file is locked | the mark first, then the write |
//! | [`http`] | requests with lower tokens must have finished | the mark first, then the request is forwarded |
//!
//! A write without its mark would let a stale write follow, so the mark never comes later. A mark without its write does
//! no harm: it shuts out only earlier holders, and the current one can retry with the same token.
//!
//! # Limits
//!
//! - Guards are for exclusive locks. All holders of a shared lock or a semaphore are current, and a guard would reject all
//!   but the newest.
//! - Guards detect late writes, not malicious ones: a client that may write can also send a high token.
//! - Marks never expire, because a forgotten mark would admit every earlier holder. Each lock name takes about 50 bytes.

#[cfg(all(feature = "file", not(unix)))]
compile_error!(
    "the guard `file` needs Unix: use tenure-guard with `default-features = false` and the features of other guards"
);

#[cfg(all(feature = "file", unix))]
pub mod file;
#[cfg(feature = "http")]
pub mod http;
#[cfg(feature = "redis")]
pub mod redis;
#[cfg(feature = "sql")]
pub mod sql;

use std::error::Error;
use std::{fmt, iter};

use async_trait::async_trait;
pub use tenure_core::{LockName, Token};

/// A resource that remembers the highest token that it accepted of each lock.
///
/// A write that follows this call may still come too late, if the program is paused in between. If the
/// resource can compare and write in one step, as all guards of this crate can, use that instead.
#[async_trait]
pub trait Fenced: Send + Sync {
    /// Rejects a token lower than the highest accepted one, and remembers any other.
    async fn accept(&self, lock: &LockName, token: Token) -> Result<(), NotAccepted>;
}

/// Why a token, or the write that came with it, was not accepted.
#[derive(Debug)]
pub enum NotAccepted {
    /// A higher token was accepted, so the lock has had another holder: stop. Nothing was written.
    Stale {
        /// The lock.
        lock: LockName,
        /// The token that was refused.
        token: Token,
    },
    /// Nothing was written. Try again with the same token.
    Unavailable(Cause),
    /// It may have been written. Read the resource, or repeat the write with the same token.
    Unknown(Cause),
}

/// Why a guard could not be installed. Installing it again is always safe.
#[cfg(any(feature = "redis", feature = "sql"))]
#[derive(Debug)]
pub enum NotInstalled {
    /// The URL is invalid.
    Url(Cause),
    /// The database rejected the user or the statement.
    Refused(Cause),
    /// The database cannot be reached.
    Unavailable(Cause),
}

#[cfg(any(feature = "mysql", feature = "postgres", feature = "redis"))]
impl NotInstalled {
    fn with_tls_advice(self, url: &tenure_store::StoreUrl) -> Self {
        let NotInstalled::Unavailable(cause) = self else { return self };
        let explained = url.explain_tls_error(&cause.to_string());
        NotInstalled::Unavailable(explained.map_or(cause, Into::into))
    }
}

/// The error of the resource, its client library or the operating system.
pub type Cause = Box<dyn Error + Send + Sync>;

impl NotAccepted {
    fn stale(lock: &LockName, token: Token) -> Self {
        NotAccepted::Stale { lock: lock.clone(), token }
    }
}

impl fmt::Display for NotAccepted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NotAccepted::Stale { lock, token } => write!(
                f,
                "token {token} of lock `{lock}` is stale: a higher one was accepted, so stop the \
                 work under this lock"
            ),
            NotAccepted::Unavailable(cause) => write!(f, "not written: {cause}"),
            NotAccepted::Unknown(cause) => write!(
                f,
                "outcome unknown, it may have been written (read it, or repeat the write with the \
                 same token): {cause}"
            ),
        }
    }
}

impl Error for NotAccepted {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            NotAccepted::Stale { .. } => None,
            NotAccepted::Unavailable(cause) | NotAccepted::Unknown(cause) => unshown_source(cause),
        }
    }
}

#[cfg(any(feature = "redis", feature = "sql"))]
impl fmt::Display for NotInstalled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NotInstalled::Url(cause) => write!(f, "invalid connection settings: {cause}"),
            NotInstalled::Refused(cause) => write!(f, "rejected by the database: {cause}"),
            NotInstalled::Unavailable(cause) => write!(f, "cannot reach the database: {cause}"),
        }
    }
}

#[cfg(any(feature = "redis", feature = "sql"))]
impl Error for NotInstalled {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        let (Self::Url(cause) | Self::Refused(cause) | Self::Unavailable(cause)) = self;
        unshown_source(cause)
    }
}

/// The first source that the message of `cause` does not include. Reporters such as anyhow print all sources after the
/// message, which already has the cause.
fn unshown_source(cause: &Cause) -> Option<&(dyn Error + 'static)> {
    let shown = cause.to_string();
    let mut sources = iter::successors(cause.source(), |source| (*source).source());
    sources.find(|source| !shown.contains(&source.to_string()))
}

/// Runs the examples of the Rust library's page. They are here because one of them needs a SQL database.
#[cfg(all(doctest, feature = "sqlite"))]
#[doc = include_str!("../../../docs/program/library.md")]
struct Guide;
