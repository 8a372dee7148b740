//! The interface between Tenure and the database that stores its locks, tables and changes.
//!
//! A driver implements [`Store`], seven methods without any lock logic: read, conditional write, list, watch, publish and
//! subscribe. Each guarantee of the trait is a test in [`conformance`](mod@conformance). A new driver is complete when it
//! passes them on a real server.

mod capabilities;
pub mod conformance;
mod cursor;
mod driver_info;
mod drivers;
mod error;
mod key;
mod limits;
mod paths;
mod revision;
mod store;
mod url;
mod url_parser;
pub mod vet;

pub use capabilities::{Capabilities, Reads, Survives};
pub use cursor::Cursor;
pub use driver_info::DriverInfo;
pub use drivers::{DATABASE_DRIVERS, DRIVERS, Memory, find_driver, open};
#[cfg(all(feature = "mysql", feature = "postgres", feature = "sqlite"))]
pub use drivers::{Dialect, SqlDatabase, SqlRow, SqlStatement, SqlValue};
pub use error::{OpenError, StoreError, WatchError};
pub use key::{BadKey, Key, Prefix, Topic};
pub use limits::{KEY_BYTES_MAX, MESSAGE_BYTES_MAX, PAGE_ROWS_MAX, VALUE_BYTES_MAX};
pub use paths::{PathResolver, UnclearPath};
pub use revision::{Expected, Revision};
pub use store::{Change, Event, Found, Listed, Page, Store, Versioned, Written};
pub use url::{BadUrl, StoreUrl};

/// Former names of [`DriverInfo`], [`DRIVERS`] and [`find_driver`].
#[doc(hidden)]
#[deprecated(note = "use `DriverInfo`, `DRIVERS` and `find_driver`")]
pub mod sheet {
    pub use crate::{DRIVERS as SHEETS, DriverInfo as Sheet, find_driver as of};
}
