//! `tenure lock` from end to end. These tests need no database, and only programs that every Linux has.

pub(crate) mod contention;
mod shell;
pub(crate) mod stopping;
