//! Each guard against the real resource: a late write of a paused holder is refused, and no other write gets
//! between comparison and write.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod errors;
mod file;
mod http;
mod paused;
mod redis;
mod sql;
