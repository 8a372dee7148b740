//! The built program against a real server. Only `lock` is also tested in a program without databases.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]
#![cfg_attr(
    not(feature = "databases"),
    allow(dead_code, reason = "some code is for the other tests")
)]

#[cfg(feature = "databases")]
mod child_server;
#[cfg(feature = "databases")]
mod cluster;
#[cfg(feature = "databases")]
mod container;
#[cfg(feature = "databases")]
mod databases;
#[cfg(feature = "databases")]
mod examples;
#[cfg(feature = "databases")]
mod exits;
#[cfg(feature = "databases")]
mod guard;
#[cfg(feature = "databases")]
mod inspection;
#[cfg(feature = "databases")]
mod job_health;
#[cfg(feature = "databases")]
mod jobs;
mod lock;
#[cfg(feature = "databases")]
mod login;
#[cfg(feature = "databases")]
mod messages;
#[cfg(feature = "databases")]
mod operator;
#[cfg(feature = "databases")]
mod outages;
#[cfg(feature = "databases")]
mod pages;
#[cfg(feature = "databases")]
mod portable;
#[cfg(feature = "databases")]
mod redis_port;
#[cfg(feature = "databases")]
mod resources;
#[cfg(feature = "databases")]
mod rowlock;
mod server;
#[cfg(feature = "databases")]
mod serving;
#[cfg(feature = "databases")]
mod settings;
#[cfg(feature = "databases")]
mod tables;
#[cfg(feature = "databases")]
mod terminal;
#[cfg(feature = "databases")]
mod tls;
#[cfg(feature = "databases")]
mod torture;
#[cfg(feature = "databases")]
mod vet;
