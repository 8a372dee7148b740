//! The versions of a cluster and of its nodes.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Cluster;

/// `GET /v1/cluster`: the nodes and their versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct ClusterStatus {
    /// The members and the leader.
    #[serde(flatten)]
    pub cluster: Cluster,
    /// The format version of the log or database. Older servers do not report it.
    pub format_version: Option<u64>,
    /// The members that the responding node has reached since it started.
    #[serde(default)]
    pub versions: Vec<MemberVersion>,
}

/// The program of a node, as of the last contact with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct MemberVersion {
    /// The node.
    pub id: u64,
    /// Version and commit, such as `0.1.0+72b4a299`; null for a program before format version 5.
    pub version: Option<String>,
    /// The highest format version that it knows. If that of the cluster is higher, the node cannot follow.
    pub format_version_max: u64,
    /// The highest format version to which it lets the data rise.
    pub format_version_allowed: u64,
}

impl ClusterStatus {
    /// The status of a cluster with this format version.
    pub fn new(cluster: Cluster, format_version: u64, versions: Vec<MemberVersion>) -> Self {
        ClusterStatus { cluster, format_version: Some(format_version), versions }
    }

    /// The version of a node, if it is known.
    pub fn version_of(&self, id: u64) -> Option<&MemberVersion> {
        self.versions.iter().find(|version| version.id == id)
    }

    /// Whether the program of a node does not know the format version of the cluster.
    pub fn is_too_old(&self, id: u64) -> bool {
        self.version_of(id).is_some_and(|node| Some(node.format_version_max) < self.format_version)
    }
}

impl MemberVersion {
    /// The version of a node.
    pub fn new(
        id: u64,
        version: Option<String>,
        format_version_max: u64,
        format_version_allowed: u64,
    ) -> Self {
        MemberVersion { id, version, format_version_max, format_version_allowed }
    }
}
