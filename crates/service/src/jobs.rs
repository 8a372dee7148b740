//! The parts of jobs that need a calendar or words. The rules are in `tenure_core::job`, the requests in `requests/jobs.rs`.

pub(crate) mod calendar;
pub(crate) mod continuation;
pub(crate) mod detail;
mod dialect;
mod messages;

pub(crate) mod scheduler;
pub(crate) mod signals;
pub(crate) mod start;
#[cfg(test)]
mod tests;
pub(crate) mod view;

pub use calendar::Calendar;
pub use view::JobStatus;
