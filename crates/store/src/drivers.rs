//! The drivers, one file or folder for each database.
//!
//! A new driver needs its module here and a line in the table below.

#[cfg(feature = "cassandra")]
mod cassandra;
#[cfg(any(feature = "nats", feature = "redis", feature = "zookeeper"))]
mod crypto_provider;
mod error_logger;
#[cfg(feature = "etcd")]
mod etcd;
mod memory;
#[cfg(feature = "mysql")]
mod mysql;
#[cfg(feature = "nats")]
mod nats;
#[cfg_attr(
    not(all(feature = "etcd", feature = "mysql", feature = "redis")),
    allow(dead_code, reason = "not every driver uses all of it")
)]
mod options;
#[cfg(feature = "postgres")]
mod postgres;
#[cfg(feature = "ramcloud")]
mod ramcloud;
#[cfg(feature = "redis")]
mod redis;
#[cfg(feature = "rethinkdb")]
mod rethinkdb;
#[cfg_attr(not(feature = "etcd"), allow(dead_code, reason = "not every driver uses all of it"))]
mod silence;
#[cfg(any(feature = "etcd", feature = "rethinkdb", feature = "zookeeper"))]
mod single_flight;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
mod sql;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
mod sql_database;
#[cfg(feature = "sqlite")]
mod sqlite;
#[cfg(any(feature = "cassandra", feature = "etcd", feature = "rethinkdb"))]
mod tls_config;
#[cfg(any(feature = "etcd", feature = "nats", feature = "zookeeper"))]
#[cfg_attr(
    not(all(feature = "etcd", feature = "nats")),
    allow(dead_code, reason = "not every driver uses all of it")
)]
mod version;
#[cfg(feature = "zookeeper")]
mod zookeeper;

use std::sync::Arc;

use futures::future::BoxFuture;

#[cfg(feature = "redis")]
pub use self::redis::redis_clients;
pub use memory::Memory;
#[cfg(feature = "mysql")]
pub use mysql::connect_to_mysql;
#[cfg(feature = "postgres")]
pub use postgres::connect_to_postgres;
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
pub use sql::publications::{PgCatalogue, SchemaChange};
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
pub use sql::statement::{Dialect, SqlRow, SqlStatement, SqlValue};
#[cfg(any(feature = "mysql", feature = "postgres", feature = "sqlite"))]
pub use sql_database::SqlDatabase;

use self::error_logger::ErrorLogger;
use crate::driver_info::DriverInfo;
use crate::error::OpenError;
use crate::intercept::intercept;
use crate::paths::with_full_paths;
use crate::store::Store;
use crate::tls_demands;
use crate::url::{BadUrl, StoreUrl};

/// Makes the lists of drivers and the function that opens a store from one table.
///
/// The name of a driver is the scheme of its URLs, and the cargo feature that builds it. Its module has a constant `INFO`
/// and a function `open`.
macro_rules! drivers {
    ($($name:literal => $module:ident,)*) => {
        /// The drivers of this build.
        pub const DRIVERS: &[DriverInfo] =
            &[memory::INFO, $(#[cfg(feature = $name)] $module::INFO,)*];

        /// The names of all drivers of databases, built in or not.
        pub const DATABASE_DRIVERS: &[&str] = &[$($name,)*];

        async fn open_with_driver(url: &StoreUrl) -> Result<Arc<dyn Store>, OpenError> {
            match url.driver.as_str() {
                "memory" => Ok(Arc::new(Memory::of(url)?)),
                $(#[cfg(feature = $name)] $name => Ok(Arc::new($module::open(url).await?)),)*
                other => Err(BadUrl::Driver { driver: other.into() }.into()),
            }
        }
    };
}
drivers! {
    "cassandra" => cassandra,
    "etcd" => etcd,
    "mysql" => mysql,
    "nats" => nats,
    "postgres" => postgres,
    "ramcloud" => ramcloud,
    "redis" => redis,
    "rethinkdb" => rethinkdb,
    "sqlite" => sqlite,
    "zookeeper" => zookeeper,
}

/// The driver of this name, if this build has it.
pub fn find_driver(name: &str) -> Option<&'static DriverInfo> {
    DRIVERS.iter().find(|info| info.driver == name)
}

/// Opens the store of a URL: connects, checks that the database is suitable, and creates what the driver needs there.
///
/// The store logs why its requests fail (`store_failing`).
pub fn open(url: &StoreUrl) -> BoxFuture<'_, Result<Arc<dyn Store>, OpenError>> {
    Box::pin(async move {
        if let Some(info) = find_driver(&url.driver) {
            url.allow_options(info.options)?;
        }
        tls_demands::log_unused_authority(url);
        let store = open_with_driver(&with_full_paths(url)?).await;
        let store = store.map_err(|error| error.with_advice(url))?;
        Ok(intercept(store, Arc::new(ErrorLogger::new(url))))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_unknown_option_is_rejected_before_connecting() {
        for info in DRIVERS {
            let url = format!("{}?clusters=1", info.examples[0]);
            let refused = open(&url.parse().unwrap()).await.err();
            let Some(OpenError::Url(BadUrl::Option { option, known, .. })) = refused else {
                panic!("{url}: {refused:?}")
            };
            assert_eq!((option.as_str(), known), ("clusters", info.options));
        }
    }
}
