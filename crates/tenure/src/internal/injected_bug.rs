//! Bugs that a test can switch on.

/// Bugs that the simulation has to find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// The client never makes a second connection to one address.
    KeepsItsConnection,
    /// A renewal goes to the next server only when its call to the one before has timed out.
    WaitsForEachServer,
    /// An upgraded grant with its own TTL is reported lost when its validity from before the upgrade ends.
    KeepsOldValidityAfterUpgrade,
}
