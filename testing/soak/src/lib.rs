//! Lets real servers grow old while several keys share them, and checks that no holder suffers.
//!
//! How to use it and what it checks: `docs/design/testing.md`.
//!
//! The [`scenario`] starts `storage` and `servers`, and goes through its phases. Meanwhile `holders` and other `programs` use
//! the servers, and one `overload` after the other reaches a limit. All of them record [`checks`]. The `sampler` measures
//! [`curves`], which the [`page`] draws. An `upgrade` can take the place of the overloads.

pub mod checks;
mod client;
mod contention;
pub mod curves;
mod holders;
pub mod options;
mod overload;
pub mod page;
mod programs;
mod redis_client;
mod run;
mod sampler;
pub mod scenario;
mod servers;
mod storage;
mod timers;
mod upgrade;

/// A result whose error is only shown to the user.
pub type Outcome<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;
