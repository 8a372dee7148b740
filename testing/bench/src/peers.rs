//! Other lock servers, each used as its own users do.

pub(crate) mod etcd;
pub(crate) mod etcd_key;
mod etcd_messages;
pub(crate) mod etcd_server;
pub(crate) mod launch;
pub(crate) mod redis;
