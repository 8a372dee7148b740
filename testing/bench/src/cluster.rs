//! Clusters of Tenure and of etcd: how clients use their members, and how long a failover takes.

pub(crate) mod fail_over;
pub(crate) mod members;

/// Nodes of ours, and members of etcd.
pub(crate) const MEMBERS: usize = 3;
