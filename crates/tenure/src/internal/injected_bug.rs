//! Bugs that a test can switch on.

use tenure_api::{AcquireRequest, FinishJobRequest, JobOutcome};

/// Bugs that the simulation has to find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// The client never makes a second connection to one address.
    KeepsItsConnection,
    /// A renewal goes to the next server only when its call to the one before has timed out.
    WaitsForEachServer,
    /// An upgraded grant with its own TTL is reported lost when its validity from before the upgrade ends.
    KeepsOldValidityAfterUpgrade,
    /// A request does not name the lease of its outer lock.
    OmitsOuterLease,
    /// A run whose work was dropped is reported as not begun.
    ForgetsStoppedRuns,
    /// A run whose work has failed is reported as finished.
    HidesFailedRuns,
    /// The client ignores that a keep-alive asks for a comparison.
    NeverCompares,
}

pub(crate) fn change_acquire(bug: Option<InjectedBug>, request: &mut AcquireRequest) {
    if bug == Some(InjectedBug::OmitsOuterLease) {
        request.under = None;
    }
}

pub(crate) fn change_report(bug: Option<InjectedBug>, report: &mut FinishJobRequest) {
    report.outcome = match (bug, report.outcome) {
        (Some(InjectedBug::ForgetsStoppedRuns), Some(JobOutcome::Stopped)) => {
            Some(JobOutcome::NotBegun)
        }
        (Some(InjectedBug::HidesFailedRuns), Some(JobOutcome::Failed)) => {
            Some(JobOutcome::Finished)
        }
        (_, outcome) => outcome,
    };
}
