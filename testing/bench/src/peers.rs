//! Other lock servers, each used as its own users do.

pub(crate) mod etcd;
mod etcd_messages;
pub(crate) mod redis;
