//! The stored form of a lock: its record and its pages.

pub(crate) mod content;
mod end_dates;
mod grant_dates;
pub(crate) mod layout;
pub(crate) mod metadata;
pub(crate) mod page;
mod paging;
pub(crate) mod record;
