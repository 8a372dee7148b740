//! The built program against a real server.

#![allow(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod child_server;
mod cluster;
mod contention;
mod databases;
mod examples;
mod exits;
mod guard;
mod inspection;
mod jobs;
mod messages;
mod operator;
mod outages;
mod pages;
mod portable;
mod redis_port;
mod resources;
mod rowlock;
mod server;
mod serving;
mod settings;
mod shell;
mod stopping;
mod tables;
mod terminal;
mod tls;
mod torture;
mod vet;
