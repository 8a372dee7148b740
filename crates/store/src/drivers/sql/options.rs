//! URL options of all SQL databases.

use std::time::Duration;

use crate::capabilities::CallLimits;
use crate::drivers::options::timeout;
use crate::url::{BadUrl, StoreUrl};

/// Default number of changes to keep.
const CHANGES_MAX: u64 = 1_000_000;

/// Default number of connections.
const CONNECTIONS_MAX: u64 = 10;
/// Connections of the pool that are left to watches and trimming.
const OWN_CONNECTIONS: usize = 2;

/// Most keys of a batch.
const BATCH_KEYS_MAX: usize = 128;

/// URL options of all SQL databases.
pub(crate) struct SqlOptions {
    pub(crate) timeout: Duration,
    /// For each partition.
    pub(crate) changes_max: i64,
    pub(crate) connections_max: usize,
}

impl SqlOptions {
    pub(crate) fn of(url: &StoreUrl, partitions: usize) -> Result<Self, BadUrl> {
        let changes = positive_number(url, "changes", "the option `changes`", CHANGES_MAX)?;
        let connections =
            positive_number(url, "connections", "the option `connections`", CONNECTIONS_MAX)?;
        let partitions = u64::try_from(partitions).unwrap_or(1);
        Ok(SqlOptions {
            timeout: timeout(url)?,
            changes_max: i64::try_from(changes.div_ceil(partitions)).unwrap_or(i64::MAX),
            connections_max: usize::try_from(connections.min(1_000)).unwrap_or(1),
        })
    }

    pub(crate) fn call_limits(&self) -> CallLimits {
        let calls_max = self.connections_max.saturating_sub(OWN_CONNECTIONS).max(1);
        CallLimits { calls_max, batch_keys_max: BATCH_KEYS_MAX, ..CallLimits::default() }
    }
}

fn positive_number(
    url: &StoreUrl,
    name: &str,
    part: &'static str,
    usual: u64,
) -> Result<u64, BadUrl> {
    let Some(text) = url.option(name) else { return Ok(usual) };
    let number = text.parse::<u64>().ok().filter(|number| *number > 0);
    number.ok_or_else(|| BadUrl::Part {
        part,
        why: format!("must be a number above 0, not `{text}`"),
    })
}
