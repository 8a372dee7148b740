//! The server itself: its key, counts, API keys, cluster and shutdown.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tenure_core::{KeyName, LockName, Prefix, Role};
use typed_builder::TypedBuilder;
use utoipa::ToSchema;

use crate::seconds::Seconds;
use crate::wall::Timestamp;
use crate::wire;

/// `GET /`: what this server is, and where its interface is described.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct Welcome {
    /// The name of the program.
    pub name: String,
    /// Its version.
    pub version: String,
    /// The path of the interface, which needs a key.
    pub api: String,
    /// The path of the OpenAPI document.
    pub openapi: String,
    /// The reference for people, in the project's files.
    pub docs: String,
}

/// `GET /v1`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct Info {
    /// The key of this request.
    pub key: InfoKey,
    /// The server's name.
    pub name: String,
    /// Its version.
    pub version: String,
    /// The node that responds.
    pub node: u64,
    /// The backend: `log` or `database`.
    pub backend: String,
    /// The database, if there is one: the scheme of its URL.
    pub store: Option<String>,
    /// What responses wait for: `disk`, `memory` or `database`.
    pub durability: String,
    /// What this server can do beyond the first version.
    pub features: Vec<String>,
    /// The capabilities of the backend.
    pub capabilities: BTreeMap<String, bool>,
    /// The limits by name, in seconds, bytes or items.
    pub limits: BTreeMap<String, u64>,
    /// One sentence for each guarantee that the database does not keep with its present settings.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The server has all changes from this time on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub changes_since: Option<Timestamp>,
}

/// The API key of a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct InfoKey {
    /// Its name.
    #[schema(value_type = String)]
    pub name: KeyName,
    /// Its roles.
    pub roles: Vec<RoleName>,
    /// The names that it covers begin with one of these; empty: all names.
    #[schema(value_type = Vec<String>)]
    pub prefixes: Vec<Prefix>,
}

/// A role of an API key. Each role includes the ones before it.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum RoleName {
    /// Reading, streams, checks of tokens.
    Read,
    /// Sessions and locks.
    Lock,
    /// Tables, topics, resources.
    Write,
    /// Breaking, resizing and recalling locks, ending sessions, keys, the cluster, shutdown.
    Operator,
}

impl From<Role> for RoleName {
    fn from(role: Role) -> Self {
        match role {
            Role::Read => RoleName::Read,
            Role::Lock => RoleName::Lock,
            Role::Write => RoleName::Write,
            Role::Operator => RoleName::Operator,
        }
    }
}

impl From<RoleName> for Role {
    fn from(role: RoleName) -> Self {
        match role {
            RoleName::Read => Role::Read,
            RoleName::Lock => Role::Lock,
            RoleName::Write => Role::Write,
            RoleName::Operator => Role::Operator,
        }
    }
}

/// `GET /v1/stats`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Stats {
    /// Locks by state.
    pub locks: LockCounts,
    /// Waiting requests.
    pub waiters: usize,
    /// Open sessions.
    pub sessions: usize,
    /// Rows in tables.
    pub rows: usize,
    /// Events per second, over the last seconds.
    pub rates: Rates,
    /// The longest time that a request has waited.
    pub oldest_wait: Seconds,
    /// The locks with the longest queues.
    pub top: Vec<TopLock>,
}

/// Locks by state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct LockCounts {
    /// With a holder.
    pub held: usize,
    /// With a queue.
    pub waited: usize,
    /// Known but not used.
    pub idle: usize,
}

/// Events per second.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct Rates {
    /// Grants.
    pub grants: f64,
    /// Releases.
    pub releases: f64,
    /// Expired grants.
    pub expiries: f64,
}

/// A lock with a queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct TopLock {
    /// Its name.
    #[schema(value_type = String)]
    pub name: LockName,
    /// The length of its queue.
    pub waiters: usize,
}

/// `POST /v1/keys`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct KeyRequest {
    /// Its name, shown in history and logs.
    #[serde(with = "wire::text")]
    #[schema(value_type = String, min_length = 1, max_length = 128)]
    pub name: KeyName,
    /// Its roles.
    pub roles: Vec<RoleName>,
    /// The names that it covers begin with one of these (end them with `/`); empty: all names.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "wire::text_list")]
    #[schema(value_type = Vec<String>)]
    pub prefixes: Vec<Prefix>,
    /// The longest time to live that it may request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_ttl: Option<Seconds>,
    /// The largest number of locks that it may hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<u32>,
    /// The largest number of its waiting requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<u32>,
    /// The largest number of its open sessions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sessions: Option<u32>,
    /// Requests per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests_per_second: Option<u32>,
    /// How long it is valid; absent: until it is removed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<Seconds>,
}

impl KeyRequest {
    /// A key for all names, without limits of its own.
    pub fn new(name: KeyName, roles: Vec<RoleName>) -> Self {
        KeyRequest {
            name,
            roles,
            prefixes: Vec::new(),
            max_ttl: None,
            held: None,
            waiting: None,
            sessions: None,
            requests_per_second: None,
            expires: None,
        }
    }
}

/// A key with its secret, which is shown only once.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct KeySecret {
    /// The key's name.
    #[schema(value_type = String)]
    pub name: KeyName,
    /// The secret, for `Authorization: Bearer`.
    pub key: String,
}

/// A key without its secret, for operators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct KeyView {
    /// Its name.
    #[schema(value_type = String)]
    pub name: KeyName,
    /// Its roles.
    pub roles: Vec<RoleName>,
    /// The names that it covers begin with one of these; empty: all names.
    #[schema(value_type = Vec<String>)]
    pub prefixes: Vec<Prefix>,
    /// The longest time to live that it may request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_ttl: Option<Seconds>,
    /// The largest number of locks that it may hold.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held: Option<u32>,
    /// The largest number of its waiting requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<u32>,
    /// The largest number of its open sessions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sessions: Option<u32>,
    /// Requests per second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub requests_per_second: Option<u32>,
    /// The time until it expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in: Option<Seconds>,
    /// The time until the secret before the rotation expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old_secret_expires_in: Option<Seconds>,
    /// The key that made it.
    #[schema(value_type = String)]
    pub by: KeyName,
}

/// `GET /v1/keys`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct KeyList {
    /// The keys made at run time, by name.
    pub keys: Vec<KeyView>,
}

/// `POST /v1/keys/{name}/rotate`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RotateRequest {
    /// How long the old secret stays valid; not at all if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overlap: Option<Seconds>,
    /// How long the key is valid from now on; absent: it expires when it would have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<Seconds>,
}

/// `POST /v1/drain`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DrainRequest {
    /// How long holders may still renew; the configured time if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub within: Option<Seconds>,
}

/// The result of the beginning shutdown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct DrainAnswer {
    /// The number of waiters that must send their requests again; they keep their places.
    pub waiters_moved: usize,
    /// The number of live grants; null if the server cannot read them, without a majority of the nodes or without its
    /// database.
    pub holders_left: Option<usize>,
}

/// The members and the leader of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct Cluster {
    /// The cluster's id; null for a single node.
    pub cluster: Option<String>,
    /// The leader's id.
    pub leader: Option<u64>,
    /// Its term.
    pub term: u64,
    /// Whether the members are changing now: then majorities of the old and of the new members are needed.
    #[serde(default)]
    pub changing: bool,
    /// The nodes.
    pub members: Vec<Member>,
    /// Only from `GET /v1/cluster`: the format version of the log or database.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub format_version: Option<u64>,
    /// Only from `GET /v1/cluster`: the members that the responding node has reached since it started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub versions: Option<Vec<MemberVersion>>,
}

impl Cluster {
    /// The version of a node, if it is known.
    pub fn version_of(&self, id: u64) -> Option<&MemberVersion> {
        self.versions.iter().flatten().find(|version| version.id == id)
    }

    /// Whether the program of a node does not know the format version of the cluster.
    pub fn is_too_old(&self, id: u64) -> bool {
        self.version_of(id).is_some_and(|node| Some(node.format_version_max) < self.format_version)
    }
}

/// `POST /v1/cluster/members`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AddMemberRequest {
    /// An unused id, or that of a member that has lost its data and runs at the same address with an empty directory.
    pub id: u64,
    /// Its address for the other nodes: `host:port`.
    pub peer: String,
}

impl AddMemberRequest {
    /// A node with its address.
    pub fn new(id: u64, peer: String) -> Self {
        AddMemberRequest { id, peer }
    }
}

/// `POST /v1/cluster/transfer`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TransferRequest {
    /// The new leader; absent: the most up-to-date node that responds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<u64>,
}

/// One node of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct Member {
    /// Its id.
    pub id: u64,
    /// Its address for the other nodes.
    pub peer: Option<String>,
    /// `leader`, `follower` or `learner`.
    pub role: String,
    /// Its last log entry; null if it is not known.
    #[serde(rename = "match")]
    pub matched: Option<u64>,
    /// The number of entries that it lacks; null if it is not known.
    pub lag: Option<u64>,
    /// The time since it last responded; null if it is not known.
    pub last_seen: Option<Seconds>,
}

/// The program of a node, as of the last contact with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema, TypedBuilder)]
#[non_exhaustive]
pub struct MemberVersion {
    /// The node.
    pub id: u64,
    /// Version and commit, such as `0.1.0+72b4a299`; null if the program does not report it.
    pub version: Option<String>,
    /// The highest format version that it knows. If that of the cluster is higher, the node cannot follow.
    pub format_version_max: u64,
    /// The highest format version to which it lets the data rise.
    pub format_version_allowed: u64,
}
