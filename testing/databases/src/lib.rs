//! What tests and benchmarks start: servers and clusters of [`tenure`], a [`proxy`], and real databases. Servers listen at
//! a [`free_port`], and end with the process that started them, even if it is killed.
//!
//! Each database has one file, which names the packages it needs and how it is started. A test that needs special
//! settings uses that file's type, such as [`postgres::Postgres`]. Tools that treat all databases alike use [`DATABASES`] and
//! [`CLUSTERS`], which return only a URL. Both start a [`Server`]: a process with its directory, and a supervisor that removes
//! them when this process ends.

pub mod cassandra;
mod catalogue;
mod clusters;
mod database;
#[cfg(feature = "syscalls")]
pub mod disk;
pub mod etcd;
mod install;
pub mod mariadb;
pub mod mysql;
pub mod nats;
mod owner;
mod ports;
pub mod postgres;
mod process;
pub mod proxy;
pub mod redis;
pub mod relay;
mod scratch;
#[cfg(feature = "syscalls")]
pub mod syscalls;
pub mod tenure;
pub mod zookeeper;

pub use catalogue::{DATABASES, install_missing};
pub use clusters::{CLUSTERS, ClusterKind, RunningCluster};
pub use database::{Database, Running, accepting_lost_writes};
pub use install::{install, is_root, missing, needed};
pub use ports::{free_address, free_port, listens, loopback};
pub use process::{NO_DATABASES, Server, ServerError, wait_until};
pub use scratch::scratch;
