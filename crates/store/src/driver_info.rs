//! Facts about a driver that are known before it connects. Parts of `docs/reference/databases.md` are generated from them,
//! and tests compare them with real servers.

use crate::capabilities::{Reads, Survives};
use crate::limits::VALUE_BYTES_MAX;

/// Facts about a driver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DriverInfo {
    /// Its name, as in a URL.
    pub driver: &'static str,
    /// The database, by its usual name.
    pub database: &'static str,
    /// An example for each form of its URL.
    pub examples: &'static [&'static str],
    /// The default port; `None` if there is no connection.
    pub port: Option<u16>,
    /// The options of its URL.
    pub options: &'static [&'static str],
    /// The oldest supported version.
    pub oldest: &'static str,
    /// The versions that CI tests.
    pub tested: &'static str,
    /// The database notifies clients of changes, as in [`Capabilities`](crate::Capabilities).
    pub native_watch: bool,
    /// The database delivers messages.
    pub native_publish: bool,
    /// A watch reports the changes of all keys in one order.
    pub total_order: bool,
    /// Whether reads are current.
    pub reads: Reads,
    /// What an acknowledged write survives with the best settings and enough nodes.
    pub survives: Survives,
    /// Largest value in bytes.
    pub value_bytes_max: usize,
    /// Settings that the driver rejects, separated by semicolons.
    pub refused: &'static str,
    /// Settings with which locks save duplicate work, but protect nothing, separated by semicolons.
    pub efficiency_only: &'static str,
}

impl DriverInfo {
    /// The values that most drivers have.
    pub(crate) const DEFAULTS: DriverInfo = DriverInfo {
        driver: "",
        database: "",
        examples: &[],
        port: None,
        options: &[],
        oldest: "",
        tested: "",
        native_watch: true,
        native_publish: true,
        total_order: true,
        reads: Reads::Fresh,
        survives: Survives::Failover,
        value_bytes_max: VALUE_BYTES_MAX,
        refused: "",
        efficiency_only: "",
    };
}

// The page has all drivers.
#[cfg(all(test, feature = "default"))]
mod tests;
