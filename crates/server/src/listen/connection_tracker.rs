//! Tracks all connections, and closes those that exceed a time limit or must make room.

use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Relaxed};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64};
use std::task::Poll;
use std::time::{Duration, Instant};

use futures::task::AtomicWaker;
use parking_lot::Mutex;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tenure_core::{KeyName, ReachedLimit};

use super::admission::{Admission, ConnectionId, Demand, Evicted, ExceededLimit};
use super::limits::{HTTP2_REQUESTS_MAX, WEBSOCKET_REQUESTS_MAX};
use crate::config::ConnectionLimits;
use crate::keys::network;
use crate::metrics::{Connection, Metrics};

/// Descriptors kept for other purposes: the log's files, the listeners, the async runtime.
const DESCRIPTORS_RESERVED: usize = 24;
/// `OPEN_MAX` of macOS, which starts programs with 256 descriptors and may reject the maximum that it reports.
const MACOS_DESCRIPTORS_MAX: u64 = 10_240;
/// Connections allowed in any case, however few descriptors there are.
const CONNECTIONS_MIN: usize = 8;
/// How long a client may leave a response unread.
const STALL_MAX: Duration = Duration::from_secs(30);

/// Time limit for idle connections while the server drains and clients can use other servers.
const DRAIN_IDLE_MAX: Duration = Duration::from_secs(1);

/// All open connections.
pub(crate) struct ConnectionTracker {
    limits: ConnectionLimits,
    began: Instant,
    metrics: Metrics,
    open: Mutex<Admission<Arc<ConnectionState>>>,
}

/// The state of a connection. Times are milliseconds since the start of the tracker, plus one; zero means "not set".
pub(super) struct ConnectionState {
    began: Instant,
    in_progress: AtomicU32,
    active_at: AtomicU64,
    head_since: AtomicU64,
    blocked_since: AtomicU64,
    multiplexed: AtomicBool,
    is_websocket: AtomicBool,
    /// The next bytes are the start of a request's head.
    between_requests: AtomicBool,
    /// The client may still be sending the body of the last request.
    unread_body: AtomicBool,
    /// Only a drain closes it for being idle.
    is_pooled: AtomicBool,
    closing: AtomicU8,
    /// The task that serves the connection.
    server: AtomicWaker,
}

const KEEP_OPEN: u8 = 0;
/// Close after the responses in progress, however long they take.
const RETIRE: u8 = 1;
/// Close after the responses in progress, which have a few seconds.
const CLOSE_GRACEFULLY: u8 = 2;
/// Close without waiting for the responses in progress.
const CLOSE_NOW: u8 = 3;

/// The permission for one connection; released on drop.
pub(super) struct ConnectionPermit {
    tracker: Arc<ConnectionTracker>,
    id: ConnectionId,
    /// Whether another connection was closed for it.
    pub(super) has_evicted: bool,
    state: Arc<ConnectionState>,
    _counted: Connection,
}

impl ConnectionPermit {
    pub(super) fn state(&self) -> &Arc<ConnectionState> {
        &self.state
    }

    /// Admits a request. The caller [reports](Self::report) a refusal, unless it tries again as another kind.
    pub(super) fn admit(&self, demand: Demand) -> Result<RequestPermit, ExceededLimit> {
        self.tracker.open.lock().begin(self.id, &demand)?;
        Ok(RequestPermit { tracker: self.tracker.clone(), connection: self.id, demand })
    }

    /// Counts and logs a refused request.
    pub(super) fn report(&self, limit: ExceededLimit, key: Option<&KeyName>) {
        self.tracker.report(limit, key);
    }

    /// Makes it the last of the idle connections to be closed for a new one.
    #[cfg(feature = "redis-port")]
    pub(super) fn touch(&self) {
        self.tracker.open.lock().touch(self.id);
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.tracker.open.lock().remove(self.id);
    }
}

/// The permission for one request; released on drop. Until then its connection is not closed for a new one.
pub(super) struct RequestPermit {
    tracker: Arc<ConnectionTracker>,
    connection: ConnectionId,
    demand: Demand,
}

impl Drop for RequestPermit {
    fn drop(&mut self) {
        self.tracker.open.lock().end(self.connection, &self.demand);
    }
}

impl ConnectionTracker {
    /// There are never more connections than `descriptors`.
    pub(crate) fn new(limits: ConnectionLimits, descriptors: usize, metrics: Metrics) -> Arc<Self> {
        let open = Mutex::new(Admission::new(limits, descriptors));
        Arc::new(ConnectionTracker { limits, began: Instant::now(), metrics, open })
    }

    /// Admits a connection from `address`, or returns the limit that it exceeds.
    pub(super) fn admit(
        self: &Arc<Self>,
        address: Option<IpAddr>,
    ) -> Result<ConnectionPermit, ExceededLimit> {
        let network =
            address.filter(|at| self.limits.loopback_too || !at.is_loopback()).map(network);
        let state = Arc::new(ConnectionState::new(self.began));
        let (id, evicted) = self.open.lock().connect(network, state.clone())?;
        let has_evicted = evicted.inspect(|evicted| self.evict(evicted)).is_some();
        let counted = self.metrics.connection();
        Ok(ConnectionPermit { tracker: self.clone(), id, has_evicted, state, _counted: counted })
    }

    /// Closes an idle connection; false if all are busy.
    pub(super) fn close_idlest(&self) -> bool {
        let idlest = self.open.lock().remove_idlest();
        idlest.inspect(|idlest| idlest.request_close(CLOSE_NOW)).is_some()
    }

    /// Closes connections that exceed a time limit. Called every [`ConnectionTracker::sweep_interval`].
    pub(crate) fn sweep(&self) {
        let pooled = ConnectionLimits { idle_timeout: Duration::MAX, ..self.limits };
        self.sweep_by(&self.limits, &pooled);
    }

    /// Like [`ConnectionTracker::sweep`], for a draining server whose clients can use others. Clients keep idle
    /// connections for up to a minute; without this the server would wait for clients that have moved long ago.
    pub(crate) fn sweep_while_draining(&self) {
        let limits = limits_while_draining(self.limits);
        self.sweep_by(&limits, &limits);
    }

    fn evict(&self, (state, limit, key): &Evicted<Arc<ConnectionState>>) {
        state.request_close(CLOSE_NOW);
        self.report(*limit, key.as_ref());
    }

    fn report(&self, ExceededLimit { name, max }: ExceededLimit, key: Option<&KeyName>) {
        self.metrics.limit_reached(ReachedLimit { name, max, times: 1 }, key);
    }

    fn sweep_by(&self, usual: &ConnectionLimits, pooled: &ConnectionLimits) {
        let surplus = self.open.lock().sweep();
        surplus.iter().for_each(|evicted| self.evict(evicted));
        let now = millis_since(self.began);
        for state in self.open.lock().values() {
            let limits = if state.is_pooled.load(Relaxed) { pooled } else { usual };
            if let Some(how) = state.overdue(now, limits) {
                state.request_close(how);
            }
        }
    }

    /// The interval of sweeps: short enough to keep a time limit to a quarter.
    pub(crate) fn sweep_interval(&self) -> Duration {
        let shortest = self.limits.header_timeout.min(self.limits.idle_timeout);
        (shortest / 4).clamp(Duration::from_millis(20), Duration::from_secs(1))
    }

    /// Whether a client has yet to read a part of a response.
    pub(crate) fn is_writing(&self) -> bool {
        self.open.lock().values().any(|state| state.blocked_since.load(Relaxed) != 0)
    }

    /// Closes every connection after its responses in progress.
    pub(crate) fn close_all(&self) {
        for state in self.open.lock().values() {
            state.request_close(CLOSE_GRACEFULLY);
        }
    }

    /// [Retires](ConnectionState::retire) all connections but those that wait for the head of a request, as new ones do.
    pub(crate) fn retire_used(&self) {
        let open = self.open.lock();
        let used = open.values().filter(|state| state.head_since.load(Relaxed) == 0);
        used.for_each(|state| state.retire());
    }

    /// Whether all connections are closed.
    pub(crate) fn is_empty(&self) -> bool {
        self.metrics.connections() == 0
    }

    /// How many connections have been admitted since the start.
    pub(crate) fn admitted(&self) -> u64 {
        self.open.lock().admitted()
    }
}

impl ConnectionState {
    fn new(began: Instant) -> Self {
        let now = millis_since(began);
        ConnectionState {
            began,
            in_progress: AtomicU32::new(0),
            active_at: AtomicU64::new(now),
            head_since: AtomicU64::new(now),
            blocked_since: AtomicU64::new(0),
            multiplexed: AtomicBool::new(false),
            is_websocket: AtomicBool::new(false),
            between_requests: AtomicBool::new(true),
            unread_body: AtomicBool::new(false),
            is_pooled: AtomicBool::new(false),
            closing: AtomicU8::new(KEEP_OPEN),
            server: AtomicWaker::new(),
        }
    }

    /// Starts the time limit for the first head, after the TLS handshake.
    pub(super) fn handshake_done(&self) {
        self.head_since.store(millis_since(self.began), Relaxed);
    }

    /// Lets the connection stay idle. Pools of Redis clients do not expect that the server closes theirs.
    #[cfg(feature = "redis-port")]
    pub(super) fn mark_pooled(&self) {
        self.is_pooled.store(true, Relaxed);
    }

    /// Records that it is a WebSocket from now on, whose bytes are no heads of requests.
    pub(super) fn upgraded(&self) {
        self.is_websocket.store(true, Relaxed);
        self.multiplexed.store(true, Relaxed);
        self.head_since.store(0, Relaxed);
    }

    /// Requests that it can have in progress, besides essential ones.
    pub(super) fn requests_max(&self) -> usize {
        if self.is_websocket.load(Relaxed) { WEBSOCKET_REQUESTS_MAX } else { HTTP2_REQUESTS_MAX }
    }

    /// Records that bytes have arrived. If they begin a request's head, its time limit starts.
    pub(super) fn bytes_received(&self) {
        if !self.between_requests.load(Relaxed) || self.in_progress.load(Relaxed) > 0 {
            return;
        }
        self.between_requests.store(false, Relaxed);
        if !self.multiplexed.load(Relaxed) && self.head_since.load(Relaxed) == 0 {
            self.head_since.store(millis_since(self.began), Relaxed);
        }
    }

    /// Records that the connection closes before the end of a request's body.
    pub(super) fn mark_unread_body(&self) {
        self.unread_body.store(true, Relaxed);
    }

    /// Whether the connection closes before the end of a request's body.
    pub(super) fn has_unread_body(&self) -> bool {
        self.unread_body.load(Relaxed)
    }

    /// Records whether the client has stopped reading.
    pub(super) fn set_blocked(&self, is_blocked: bool) {
        let was = self.blocked_since.load(Relaxed);
        if is_blocked && was == 0 {
            self.blocked_since.store(millis_since(self.began), Relaxed);
        } else if !is_blocked && was != 0 {
            self.active_at.store(millis_since(self.began), Relaxed);
            self.blocked_since.store(0, Relaxed);
        }
    }

    /// Records a new request. It is in progress until the guard is dropped.
    pub(super) fn begin_request(self: &Arc<Self>, multiplexed: bool) -> InProgress {
        self.in_progress.fetch_add(1, Relaxed);
        self.head_since.store(0, Relaxed);
        if multiplexed {
            self.multiplexed.store(true, Relaxed);
        }
        InProgress(self.clone())
    }

    /// Lets the connection finish its responses and then close, so that its client connects again, perhaps to another
    /// server. There is no time limit: a client of DoubleDutch's routes would lose its place in the queue.
    pub(super) fn retire(&self) {
        self.request_close(RETIRE);
    }

    /// Whether the connection takes no more requests.
    pub(super) fn is_closing(&self) -> bool {
        self.closing.load(Acquire) != KEEP_OPEN
    }

    /// Resolves when the connection takes no more requests.
    pub(super) async fn closing_begun(&self) {
        self.closing_reached(RETIRE).await;
    }

    /// Resolves when the connection has to close, at once or within a few seconds.
    pub(super) async fn close_requested(&self) {
        self.closing_reached(CLOSE_GRACEFULLY).await;
    }

    /// Only one task can wait here. It is woken at each step of the closing.
    async fn closing_reached(&self, how: u8) {
        poll_fn(|context| {
            self.server.register(context.waker());
            if self.closing.load(Acquire) >= how { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Whether the responses in progress are finished first.
    pub(super) fn may_finish(&self) -> bool {
        self.closing.load(Relaxed) != CLOSE_NOW
    }

    fn request_close(&self, how: u8) {
        self.closing.fetch_max(how, AcqRel);
        self.server.wake();
    }

    /// How to close the connection, if it exceeds a time limit. An idle one is closed gracefully, so that a request
    /// that arrives at this moment still gets its response.
    fn overdue(&self, now: u64, limits: &ConnectionLimits) -> Option<u8> {
        let over = |since: u64, max: Duration| {
            since != 0 && u128::from(now.saturating_sub(since)) > max.as_millis()
        };
        if over(self.blocked_since.load(Relaxed), STALL_MAX) {
            return Some(CLOSE_NOW);
        }
        // A response of known size is not in progress any more while it is written.
        if self.in_progress.load(Relaxed) > 0 || self.blocked_since.load(Relaxed) != 0 {
            return None;
        }
        if over(self.head_since.load(Relaxed), limits.header_timeout) {
            return Some(CLOSE_NOW);
        }
        over(self.active_at.load(Relaxed), limits.idle_timeout).then_some(CLOSE_GRACEFULLY)
    }
}

/// Counts a request as in progress until it is dropped.
pub(super) struct InProgress(Arc<ConnectionState>);

impl Drop for InProgress {
    fn drop(&mut self) {
        self.0.active_at.store(millis_since(self.0.began), Relaxed);
        self.0.between_requests.store(true, Relaxed);
        self.0.in_progress.fetch_sub(1, Relaxed);
    }
}

fn limits_while_draining(limits: ConnectionLimits) -> ConnectionLimits {
    ConnectionLimits { idle_timeout: limits.idle_timeout.min(DRAIN_IDLE_MAX), ..limits }
}

fn millis_since(began: Instant) -> u64 {
    u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX - 1) + 1
}

/// Raises the limit of descriptors to its maximum and returns how many of them connections may use.
pub(crate) fn descriptors_for_connections() -> usize {
    let limit = getrlimit(Resource::Nofile);
    let raise_to = |current| setrlimit(Resource::Nofile, Rlimit { current, ..limit });
    let is_low = limit.current.is_some_and(|current| current < MACOS_DESCRIPTORS_MAX);
    if raise_to(limit.maximum).is_err() && is_low {
        // If this fails, too, the current limit stays.
        let _ = raise_to(Some(MACOS_DESCRIPTORS_MAX));
    }
    let now = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    let descriptors = usize::try_from(now).unwrap_or(usize::MAX);
    descriptors.saturating_sub(DESCRIPTORS_RESERVED).max(CONNECTIONS_MIN)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn tracker(total_max: usize, per_address_max: usize) -> Arc<ConnectionTracker> {
        let limits = ConnectionLimits {
            total_max,
            per_address_max,
            loopback_too: false,
            session_waits_max: 1,
            header_timeout: Duration::from_secs(10),
            idle_timeout: Duration::from_secs(75),
        };
        ConnectionTracker::new(limits, usize::MAX, Metrics::new())
    }

    #[test]
    fn a_connection_is_not_idle_while_its_client_reads_a_response() {
        let limits =
            ConnectionLimits { idle_timeout: Duration::from_secs(2), ..tracker(8, 8).limits };
        let began = Instant::now().checked_sub(Duration::from_secs(10)).unwrap();
        let state = ConnectionState::new(began);
        state.head_since.store(0, Relaxed);
        state.active_at.store(1, Relaxed);
        for is_blocked in [true, false] {
            let now = millis_since(began);
            state.set_blocked(is_blocked);
            assert_eq!(state.overdue(now, &limits), None, "{is_blocked}");
        }
    }

    fn from(last: u8) -> Option<IpAddr> {
        Some(IpAddr::from([192, 0, 2, last]))
    }

    fn is_closing(permit: &ConnectionPermit) -> bool {
        permit.state().closing.load(Relaxed) == CLOSE_NOW
    }

    #[test]
    fn connections_per_address_are_limited_except_for_loopback() {
        let tracker = tracker(100, 2);
        for (address, closed) in [("192.0.2.1", 2), ("127.0.0.1", 0), ("::1", 0)] {
            let permits: Vec<_> =
                (0..5).map(|_| tracker.admit(address.parse().ok()).unwrap()).collect();
            tracker.sweep();
            tracker.sweep();
            assert_eq!(permits.iter().filter(|permit| is_closing(permit)).count(), closed);
        }
    }

    #[test]
    fn an_immediate_close_never_becomes_a_graceful_one() {
        let tracker = tracker(10, 10);
        let permit = tracker.admit(from(1)).unwrap();
        tracker.close_all();
        assert!(permit.state().may_finish());
        permit.state().request_close(CLOSE_NOW);
        tracker.close_all();
        assert!(!permit.state().may_finish());
    }

    #[test]
    fn a_retired_connection_has_no_time_limit_and_a_new_one_is_not_retired() {
        let tracker = tracker(10, 10);
        let (new, used) = (tracker.admit(from(1)).unwrap(), tracker.admit(from(1)).unwrap());
        let _request = used.state().begin_request(false);
        tracker.retire_used();
        assert!(used.state().is_closing() && !new.state().is_closing());
        assert_eq!(used.state().close_requested().now_or_never(), None);
        tracker.close_all();
        assert_eq!(used.state().close_requested().now_or_never(), Some(()));
    }

    #[test]
    fn heads_and_idle_connections_have_separate_limits() {
        let tracker = tracker(10, 10);
        let limits = &tracker.limits;
        let permit = tracker.admit(from(1)).unwrap();
        let state = permit.state();
        assert_eq!(state.overdue(9_000, limits), None);
        assert_eq!(state.overdue(11_000, limits), Some(CLOSE_NOW));
        drop(state.begin_request(false));
        assert_eq!(state.overdue(60_000, limits), None, "between requests the longer time counts");
        assert_eq!(state.overdue(76_000, limits), Some(CLOSE_GRACEFULLY));
        state.bytes_received();
        assert_eq!(
            state.overdue(11_000, limits),
            Some(CLOSE_NOW),
            "a head that has begun must end"
        );
        let _request = state.begin_request(false);
        assert_eq!(state.overdue(500_000, limits), None, "a waiting request has no limit");
        state.set_blocked(true);
        assert_eq!(
            state.overdue(31_000, limits),
            Some(CLOSE_NOW),
            "a client that does not read is disconnected"
        );
        state.set_blocked(false);
        assert_eq!(state.overdue(31_000, limits), None);
    }

    #[test]
    fn a_draining_server_closes_idle_connections_and_no_busy_ones() {
        let tracker = tracker(10, 10);
        let limits = limits_while_draining(tracker.limits);
        let permit = tracker.admit(from(1)).unwrap();
        drop(permit.state().begin_request(false));
        assert_eq!(permit.state().overdue(500, &limits), None);
        assert_eq!(permit.state().overdue(2_500, &limits), Some(CLOSE_GRACEFULLY));
        let _request = permit.state().begin_request(false);
        assert_eq!(permit.state().overdue(2_500, &limits), None);
    }
}
