//! What the SQL drivers share: a store made of tables.
//!
//! A revision is a counter of its key's partition. A write increments it under the counter's row lock, in the transaction
//! that also writes the row and its change. The lock is held until commit, so the counters have the order of the commits,
//! and a reader after `n` misses nothing. A sequence has no such lock: its numbers can be committed in any order.

mod change_poller;
mod error_text;
pub(super) mod executor;
#[cfg(any(feature = "mysql", feature = "postgres"))]
mod hosts;
#[cfg(any(feature = "mysql", feature = "postgres"))]
mod low_marks;
#[cfg(any(feature = "mysql", feature = "sqlite"))]
mod messages;
mod options;
#[cfg(any(feature = "mysql", feature = "postgres"))]
mod parameters;
mod partitions;
mod pool;
pub(super) mod publications;
mod schema;
pub(super) mod statement;
mod store;
mod tables;
mod trimmer;
mod watch;
mod watch_timeout;

pub(super) use change_poller::poll;
pub(super) use error_text::{database_message, error_message};
#[cfg(any(feature = "mysql", feature = "postgres"))]
pub(super) use hosts::{Host, HostSettings, Hosts, apply_settings, connect_for_guard};
#[cfg(any(feature = "mysql", feature = "postgres"))]
pub(super) use low_marks::LowMarks;
#[cfg(any(feature = "mysql", feature = "sqlite"))]
pub(super) use messages::{MessageRows, Messages, subscribe_to_rows};
pub(super) use options::SqlOptions;
#[cfg(any(feature = "mysql", feature = "postgres"))]
pub(super) use parameters::int;
#[cfg(feature = "mysql")]
pub(super) use partitions::key_of;
pub(super) use partitions::prefix_end;
pub(super) use pool::{Connect, ConnectError, Pool, QueryError};
pub(super) use schema::{VERSION, check_version, new_id, unfit, warn_beside_row_locks};
pub(super) use store::SqlStore;
#[cfg(any(feature = "mysql", feature = "sqlite"))]
pub(super) use tables::CHANGES_READ_MAX;
pub(super) use tables::{
    CHANGES_AGE_MAX, ChangeRange, Changes, KeyRead, Range, Row, Shared, Tables, Write, number,
};
