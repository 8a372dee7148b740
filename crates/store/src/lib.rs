//! The interface between Tenure and the database that stores its locks, tables and changes.
//!
//! A driver implements [`Store`], which has no lock logic: capabilities, read, conditional write, list, watch,
//! publish and subscribe. Keys are strings and values are bytes; their meaning is the business of `tenure-database`.
//!
//! # Using a store
//!
//! [`open`] takes a [`StoreUrl`], selects the driver by its scheme, connects, and checks the settings of the database. It
//! rejects unsafe settings, and reports weak ones in the [`Capabilities`]. Callers then follow two patterns:
//!
//! - **To change a key**, read it with its [`Revision`], and write it on the condition that the revision is unchanged. After
//!   a conflict, read again. After [`StoreError::Unavailable`] nothing was written. After [`StoreError::Unknown`] the write
//!   may have been executed, or may still be: repeat it with the same condition until the database responds.
//! - **To follow keys**, list them, and watch from the [`Cursor`] of the list. After [`WatchError::Resync`] the database
//!   no longer has all changes: list again.
//!
//! To log, measure or restrict the requests of a store, wrap it with [`intercept()`].
//!
//! # Writing a driver
//!
//! Each driver is a module of `drivers` and a cargo feature. Its [`DriverInfo`] has the facts from which
//! `docs/reference/databases.md` is generated. The three SQL drivers share `drivers/sql`, and supply only their statements and
//! connections. [`Memory`] is the shortest example.
//!
//! Each guarantee of the trait is a test in [`conformance`](mod@conformance). A new driver is complete when it passes them on
//! a real server. [`vet`] runs the same tests on a user's database, and adds faults of the connection.

mod capabilities;
pub mod conformance;
mod cursor;
mod driver_info;
mod drivers;
mod encryption;
mod error;
mod intercept;
mod key;
mod limits;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite", feature = "short-timers"))]
mod long_timer;
mod paths;
mod position;
#[doc(hidden)]
pub mod redaction;
mod revision;
mod store;
mod tls_demands;
mod url;
mod url_aliases;
mod url_parser;
pub mod vet;

pub use capabilities::{CallLimits, Capabilities, Reads, Survives};
pub use cursor::Cursor;
pub use driver_info::DriverInfo;
#[cfg(feature = "mysql")]
pub use drivers::connect_to_mysql;
#[cfg(feature = "postgres")]
pub use drivers::connect_to_postgres;
#[cfg(feature = "redis")]
pub use drivers::redis_clients;
pub use drivers::{DATABASE_DRIVERS, DRIVERS, Memory, find_driver, open};
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
pub use drivers::{
    Dialect, PgCatalogue, SchemaChange, SqlDatabase, SqlRow, SqlStatement, SqlValue,
};
pub use error::{OpenError, StoreError, WatchError};
pub use intercept::{Interceptor, Request, intercept};
pub use key::{BadKey, Key, Prefix, Topic};
pub use limits::{
    BATCH_BYTES_MAX, KEY_BYTES_MAX, LIBRARY_SILENCE_MAX, MESSAGE_BYTES_MAX, PAGE_ROWS_MAX,
    PING_WAIT, VALUE_BYTES_MAX,
};
#[cfg(feature = "short-timers")]
pub use long_timer::shorten_long_timers;
pub use paths::{PathResolver, UnclearPath, state_directory};
pub use position::{PartitionOffset, Position};
pub use revision::{Expected, Revision};
pub use store::{
    Change, Event, Found, KeyFilter, KeyWrite, Listed, Page, Store, Versioned, WatchDelay, Written,
};
pub use url::{BadUrl, StoreUrl};
pub use url_aliases::driver_of_scheme;
