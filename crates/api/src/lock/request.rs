//! Requests about locks. Unknown fields are errors.

use super::*;

/// `POST /v1/locks/{name}/acquire` (the name is in the path) and `POST /v1/acquire` (`name` or `locks`).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct AcquireRequest {
    /// The lock, unless it is in the path or there are `locks`.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>, min_length = 1, max_length = 512)]
    pub name: Option<LockName>,
    /// Several locks, all or nothing: 1 to 256.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "wire::objects::deserialize"
    )]
    #[schema(max_items = 256)]
    pub locks: Option<Vec<Wanted>>,
    /// The session's handle, if the grant depends on a session. Excludes `ttl`.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionHandle>,
    /// The time to live after the grant or its last renewal, 100 ms to 366 days; 30 s if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Seconds>,
    /// The longest time to wait in the queue, up to 24 hours; 0 or absent: not at all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait: Option<Seconds>,
    /// The longest time until the response, up to 10 minutes; the server's setting (25 s) if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Seconds>,
    /// How to hold a plain lock; exclusive if absent. Excludes `permits` and `weight`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    /// The size of a semaphore, 1 to 2³¹.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permits: Option<u32>,
    /// The permits to take; 1 if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weight: Option<u32>,
    /// The owner, such as a thread or task. Absent: the session itself, or a new owner without a session.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>, min_length = 1, max_length = 128)]
    pub owner: Option<Owner>,
    /// The lease of locks that stay held while this request waits, such as those of an outer `tenure lock`. A request
    /// that would wait for those locks is a deadlock.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub under: Option<Lease>,
    /// Whether an owner that already holds the lock gets the same grant once more.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reentrant: Option<bool>,
    /// How long the lock cannot be acquired after this grant expired or its session ended, up to 60 s.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lock_delay: Option<Seconds>,
    /// How long after the grant the lock cannot be acquired again, however the grant ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at_least: Option<Seconds>,
    /// A note for others: who, why, where.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>, max_length = 1024)]
    pub note: Option<Note>,
    /// The request's id, by which a retry is the same request. The header `Idempotency-Key` has the same effect.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>, min_length = 8, max_length = 128)]
    pub request_id: Option<RequestId>,
}

/// One lock of a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Wanted {
    /// Its name.
    #[serde(with = "wire::text")]
    #[schema(value_type = String, min_length = 1, max_length = 512)]
    pub name: LockName,
    /// How to hold a plain lock; exclusive if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    /// The size of a semaphore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permits: Option<u32>,
    /// The permits to take; 1 if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub weight: Option<u32>,
}

impl Wanted {
    /// An exclusive lock.
    pub fn new(name: LockName) -> Self {
        Wanted { name, mode: None, permits: None, weight: None }
    }
}

/// `POST …/renew`: `lease`; without a lock in the path also `leases` or `session`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RenewRequest {
    /// If given, the lease must belong to this lock.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub name: Option<LockName>,
    /// The grant's lease.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub lease: Option<Lease>,
    /// Many leases, at most 256.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "wire::text_list")]
    #[schema(value_type = Vec<String>)]
    pub leases: Vec<Lease>,
    /// A session: all its grants.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionHandle>,
    /// A new time to live. It never shortens the grant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Seconds>,
    /// A new note.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>, max_length = 1024)]
    pub note: Option<Note>,
}

/// `POST …/release`: `lease`, or `request_id` to cancel a request in whatever state it is; without a lock in the path also
/// `leases` or `session`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ReleaseRequest {
    /// With a lease: the lock to which it must belong. With a request id: the lock that the request was for.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub name: Option<LockName>,
    /// With a lease: only these locks of the grant. With a request id: the locks that the request was for.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "wire::text_list")]
    #[schema(value_type = Vec<String>)]
    pub names: Vec<LockName>,
    /// The grant's lease.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub lease: Option<Lease>,
    /// Many leases, at most 256.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "wire::text_list")]
    #[schema(value_type = Vec<String>)]
    pub leases: Vec<Lease>,
    /// A session: all its grants. With a request id: the session of that request.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionHandle>,
    /// Without a lease: the request to cancel. With a lease: the id of this release, for its retry.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>, min_length = 8, max_length = 128)]
    pub request_id: Option<RequestId>,
}

/// `POST …/convert`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ConvertRequest {
    /// The grant's lease.
    #[serde(with = "wire::text")]
    #[schema(value_type = String)]
    pub lease: Lease,
    /// The new mode.
    pub mode: Mode,
    /// The longest time that an upgrade may wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait: Option<Seconds>,
    /// The longest time until the response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<Seconds>,
}

impl ConvertRequest {
    /// A conversion that does not wait.
    pub fn new(lease: Lease, mode: Mode) -> Self {
        ConvertRequest { lease, mode, wait: None, hold: None }
    }
}

/// `POST …/check`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct CheckRequest {
    /// The token to check.
    #[schema(value_type = u64)]
    pub token: Token,
}

impl CheckRequest {
    /// The check of a token.
    pub fn new(token: Token) -> Self {
        CheckRequest { token }
    }
}

/// `POST …/find`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct FindRequest {
    /// The ID of an acquire or hand-over that this API key has sent for this one lock, without a session.
    #[serde(with = "wire::text")]
    #[schema(value_type = String, min_length = 8, max_length = 128)]
    pub request_id: RequestId,
}

impl FindRequest {
    /// The search for the grant of a request.
    pub fn new(request_id: RequestId) -> Self {
        FindRequest { request_id }
    }
}

/// `POST …/hand_over`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct HandOverRequest {
    /// The old lease.
    #[serde(with = "wire::text")]
    #[schema(value_type = String)]
    pub lease: Lease,
    /// The session that the grant depends on from now on. Excludes `ttl`. Without either, the grant keeps its session
    /// or TTL.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>)]
    pub session: Option<SessionHandle>,
    /// The time to live from now on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Seconds>,
    /// The request's id, for its retry.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[schema(value_type = Option<String>, min_length = 8, max_length = 128)]
    pub request_id: Option<RequestId>,
}

impl HandOverRequest {
    /// A hand-over that keeps the session or TTL.
    pub fn new(lease: Lease) -> Self {
        HandOverRequest { lease, session: None, ttl: None, request_id: None }
    }
}

/// `POST …/release_with_delay`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ReleaseWithDelayRequest {
    /// The lease.
    #[serde(with = "wire::text")]
    #[schema(value_type = String)]
    pub lease: Lease,
    /// For how long the lock stays unavailable. The delay also passes while no server runs.
    pub delay: Seconds,
}

impl ReleaseWithDelayRequest {
    /// A release after which the lock stays unavailable.
    pub fn new(lease: Lease, delay: Seconds) -> Self {
        ReleaseWithDelayRequest { lease, delay }
    }
}

/// `POST …/recall`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RecallRequest {
    /// The time within which the holder should release the lock.
    pub within: Seconds,
    /// The reason.
    #[serde(with = "wire::text")]
    #[schema(value_type = String, max_length = 1024)]
    pub reason: Reason,
    /// Only the holder with this token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub token: Option<Token>,
}

impl RecallRequest {
    /// A recall of all holders.
    pub fn new(within: Seconds, reason: Reason) -> Self {
        RecallRequest { within, reason, token: None }
    }
}

/// `POST …/break`: `token`, `any` for any holder, or `delay`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct BreakRequest {
    /// The reason.
    #[serde(with = "wire::text")]
    #[schema(value_type = String, max_length = 1024)]
    pub reason: Reason,
    /// The holder's token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<u64>)]
    pub token: Option<Token>,
    /// Ends the grants of all holders, and any delay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub any: Option<bool>,
    /// Ends only the delay, such as the interval of a scheduled job. Refused if the lock is held.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay: Option<bool>,
}

impl BreakRequest {
    /// A break that still needs `token`, `any` or `delay`.
    pub fn new(reason: Reason) -> Self {
        BreakRequest { reason, token: None, any: None, delay: None }
    }
}

/// `POST …/resize`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ResizeRequest {
    /// The new size, 1 to 2³¹.
    pub permits: u32,
}

impl ResizeRequest {
    /// A change to this size.
    pub fn new(permits: u32) -> Self {
        ResizeRequest { permits }
    }
}

/// `GET /v1/locks`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
#[non_exhaustive]
pub struct LocksQuery {
    /// Only names that begin with this.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub prefix: Option<Prefix>,
    /// Only names after this one.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "wire::text_option")]
    #[param(value_type = Option<String>)]
    pub after: Option<LockName>,
    /// The largest number of entries, 1 to 1,000; 100 if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
    /// Only locks in this state; all known locks if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<StateFilter>,
    /// The order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sort: Option<SortName>,
}
