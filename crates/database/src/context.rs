//! What all parts share: the database, the clock, and this coordinator's identity and health.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::{FormatVersion, ReachedLimits, SubmitError, Unready, WallTime, limits};
use tenure_runtime::{Moment, Runtime};
use tenure_store::{CallLimits, Found, Key, Listed, Page, Prefix, Reads, Store, StoreError};

use crate::deleted_tokens::DeletedTokens;
use crate::dispatcher::{DispatcherHandle, Flows};
use crate::error::CallError;
use crate::injected_bug::InjectedBug;
use crate::maintenance_timers::MaintenanceTimers;
use crate::metrics::Metrics;
use crate::options::{Scope, Settings};
use crate::pause::Pause;
use crate::record::{Author, BadRecord};
use crate::status::Health;

/// How long a request is tried before its caller gets an error.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const READ_RETRY_DELAY: Duration = Duration::from_millis(50);
/// How often the queue positions of waiters without a session are extended.
pub(crate) const GRACE_EXTENSION_INTERVAL: Duration = Duration::from_millis(3_300);
/// The first token of a record is at least this many times the revision at which the record was created.
const TOKENS_PER_REVISION: u64 = 16;

/// The database and the runtime, with what is known of both.
pub(crate) struct Context {
    /// Calls other than watches must pass the dispatcher.
    pub(crate) store: Arc<dyn Store>,
    pub(crate) dispatcher: DispatcherHandle,
    pub(crate) call_limits: CallLimits,
    pub(crate) runtime: Arc<dyn Runtime>,
    pub(crate) scope: Scope,
    pub(crate) maintenance: MaintenanceTimers,
    pub(crate) reached: Arc<ReachedLimits>,
    pub(crate) idle_locks_cached: usize,
    pub(crate) inline_tickets_max: usize,
    pub(crate) page_check_interval: Duration,
    pub(crate) checkpoint_interval_min: Duration,
    pub(crate) injected_bug: Option<InjectedBug>,
    /// Largest record that the database accepts.
    pub(crate) value_bytes_max: usize,
    /// Whether a read may return an older state. Then a write has to confirm that something is absent.
    pub(crate) reads_may_be_stale: bool,
    pub(crate) metrics: Metrics,
    pub(crate) health: Health,
    pub(crate) pause: Pause,
    pub(crate) deleted_tokens: Mutex<DeletedTokens>,
    /// Random: with a serial number it identifies a write of this coordinator.
    pub(crate) writer: u64,
    last_serial: AtomicU64,
    /// When the database stopped responding, in microseconds; 0: it answered the last request.
    unreachable_since: AtomicU64,
    /// When the database responded again after an outage; 0: there was none.
    reachable_again_at: AtomicU64,
    /// Tokens and row revisions of this epoch are above this.
    epoch_floor: AtomicU64,
    /// The highest format version that was seen in the database.
    format: AtomicU64,
}

impl Context {
    pub(crate) fn new(
        store: Arc<dyn Store>,
        runtime: Arc<dyn Runtime>,
        scope: Scope,
        settings: Settings,
    ) -> Self {
        let capabilities = store.capabilities();
        let reached = Arc::new(ReachedLimits::default());
        let calls = capabilities.calls;
        Context {
            dispatcher: DispatcherHandle::start(
                store.clone(),
                calls,
                runtime.clone(),
                reached.clone(),
            ),
            call_limits: calls,
            reads_may_be_stale: capabilities.reads == Reads::MayBeStale,
            value_bytes_max: capabilities.value_bytes_max,
            writer: runtime.random(),
            health: Health::new(capabilities),
            store,
            runtime,
            scope,
            maintenance: MaintenanceTimers::default(),
            reached,
            idle_locks_cached: settings.idle_locks_cached,
            inline_tickets_max: settings.inline_tickets_max,
            page_check_interval: settings.page_check_interval,
            checkpoint_interval_min: settings.checkpoint_interval_min,
            injected_bug: settings.injected_bug,
            metrics: Metrics::default(),
            pause: Pause::default(),
            deleted_tokens: Mutex::default(),
            last_serial: AtomicU64::new(0),
            unreachable_since: AtomicU64::new(0),
            reachable_again_at: AtomicU64::new(0),
            epoch_floor: AtomicU64::new(0),
            format: AtomicU64::new(FormatVersion::OLDEST_WRITTEN.get()),
        }
    }

    pub(crate) fn now(&self) -> Moment {
        self.runtime.now()
    }

    /// The current date. No lock depends on it.
    pub(crate) fn wall(&self) -> WallTime {
        WallTime::of(self.runtime.date())
    }

    pub(crate) async fn sleep(&self, span: Duration) {
        self.runtime.sleep(span).await;
    }

    /// Runs a task beside this one.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.runtime.spawn(Box::pin(task));
    }

    /// Runs a task that is dropped when the coordinator stops, whatever it waits for.
    pub(crate) fn spawn_until_stopped(
        self: &Arc<Self>,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        let context = self.clone();
        self.spawn(async move {
            tokio::select! {
                biased;
                () = context.health.stopped() => {}
                () = task => {}
            }
        });
    }

    /// A random duration between `span` and twice that, so that coordinators do not act in step.
    pub(crate) fn jitter(&self, span: Duration) -> Duration {
        let micros = u64::try_from(span.as_micros()).unwrap_or(u64::MAX).max(1);
        span + Duration::from_micros(self.runtime.random() % micros)
    }

    /// Identifies the next write. The writer changes with each loss, so that its later writes do not stand for the lost ones.
    pub(crate) fn author(&self) -> Author {
        let serial = self.last_serial.fetch_add(1, Relaxed) + 1;
        Author { writer: self.writer ^ self.last_loss(), serial }
    }

    pub(crate) async fn get(&self, flows: &Flows, key: &Key) -> Result<Found, CallError> {
        let found = Box::pin(self.dispatcher.get(flows, key.clone())).await;
        if !matches!(found, Err(CallError::Overloaded)) {
            self.metrics.read(found.is_ok());
        }
        self.note_response(&found);
        found
    }

    pub(crate) async fn list(
        &self,
        flows: &Flows,
        prefix: &Prefix,
        page: Page,
    ) -> Result<Listed, CallError> {
        let listed = self.dispatcher.query(
            flows,
            (prefix.clone(), page),
            |store, (prefix, page)| async move { store.list(&prefix, page).await },
        );
        let listed = listed.await;
        self.note_response(&listed);
        listed
    }

    /// Waits before a failed read is repeated, or returns the error for its caller.
    pub(crate) async fn pause_after(
        &self,
        error: CallError,
        began: Moment,
    ) -> Result<(), SubmitError> {
        let is_final =
            matches!(error, CallError::Overloaded | CallError::Store(StoreError::Refused(_)));
        if is_final || self.has_tried_enough(began) || self.health.is_stopping() {
            return Err(read_error(error));
        }
        self.sleep(self.jitter(READ_RETRY_DELAY)).await;
        Ok(())
    }

    /// Whether a request that has failed should not be repeated. At a server, the time counts from the start of an outage, so
    /// that clients learn the reason before they give up. A program without a server does not know whether an outage lasts.
    pub(crate) fn has_tried_enough(&self, began: Moment) -> bool {
        let outage = Some(self.unreachable_since.load(Relaxed)).filter(|since| *since != 0);
        let outage = outage.filter(|_| self.scope == Scope::All).map(Moment::from_micros);
        self.now().since(outage.map_or(began, |since| since.min(began))) >= REQUEST_TIMEOUT
    }

    /// The first ticket of a new record.
    pub(crate) fn first_ticket(&self) -> u32 {
        // Small numbers have a short encoding.
        (self.runtime.random() >> 40) as u32
    }

    /// Records whether the database answered a request.
    pub(crate) fn note_response<T>(&self, result: &Result<T, CallError>) {
        if matches!(result, Err(CallError::Overloaded | CallError::SentTwice)) {
            return;
        }
        self.check_for_loss();
        let answered = matches!(result, Ok(_) | Err(CallError::Store(StoreError::Refused(_))));
        let now = self.now();
        if !answered {
            // The outage began with its first failure, which may be recorded already.
            let _ = self.unreachable_since.compare_exchange(0, now.as_micros(), Relaxed, Relaxed);
        } else if self.unreachable_since.load(Relaxed) != 0 {
            let since = Moment::from_micros(self.unreachable_since.swap(0, Relaxed));
            // During a shorter outage every waiter can still extend its queue position in time.
            if now.since(since) >= GRACE_EXTENSION_INTERVAL {
                self.reachable_again_at.store(now.as_micros(), Relaxed);
            }
        }
        self.health.note_response(result);
    }

    /// Whether an outage of the database ended a moment ago. Other coordinators could not reach it either.
    pub(crate) fn was_unreachable_recently(&self) -> bool {
        let again_at = self.reachable_again_at.load(Relaxed);
        again_at != 0 && self.now().since(Moment::from_micros(again_at)) < limits::WAITER_GRACE
    }

    /// Tokens of a lock are above this if no earlier write of its key had a revision above `revision`. A record with a
    /// higher token needs more for [its deletion](crate::deleted_tokens).
    pub(crate) fn token_floor(&self, revision: u64) -> u64 {
        let of_revision = revision.saturating_mul(TOKENS_PER_REVISION);
        self.epoch_floor.load(Relaxed).saturating_add(of_revision).min(limits::TOKEN_END)
    }

    /// Revisions of a row are above this if its record was written at `order`, or was deleted and not above `order`.
    pub(crate) fn row_revision_floor(&self, order: u64) -> u64 {
        self.epoch_floor.load(Relaxed).saturating_add(order).min(limits::TOKEN_END)
    }

    /// Raises tokens above those of all earlier epochs.
    pub(crate) fn begin_epoch(&self, epoch: u64) {
        self.epoch_floor.fetch_max(epoch << limits::TOKEN_BITS, Relaxed);
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.epoch_floor.load(Relaxed) >> limits::TOKEN_BITS
    }

    pub(crate) fn format(&self) -> FormatVersion {
        FormatVersion::new(self.format.load(Relaxed))
    }

    /// The database has at least this version. Returns whether that is new.
    pub(crate) fn raise_format(&self, to: FormatVersion) -> bool {
        self.format.fetch_max(to.get(), Relaxed) < to.get()
    }

    /// Whether this bug is injected. Without the feature, the compiler removes the code of all bugs.
    pub(crate) fn has(&self, bug: InjectedBug) -> bool {
        cfg!(feature = "injected-bugs") && self.injected_bug == Some(bug)
    }
}

/// The error for the caller of a request whose read failed.
pub(crate) fn read_error(error: CallError) -> SubmitError {
    SubmitError::Unavailable(match error {
        CallError::Overloaded | CallError::SentTwice => Unready::Overloaded,
        CallError::Store(StoreError::Refused(why)) => {
            tracing::warn!(event = "read_refused", why);
            Unready::StoreRefused
        }
        CallError::Store(StoreError::Unavailable(_) | StoreError::Unknown(_)) => Unready::StoreDown,
        CallError::Store(StoreError::Full { .. }) => Unready::StorageFull,
    })
}

/// The error for the caller whose message was not acknowledged.
pub(crate) fn publish_error(error: CallError) -> SubmitError {
    match error {
        _ if error.is_unknown() => SubmitError::Unknown,
        CallError::Store(StoreError::Refused(why)) => {
            tracing::error!(event = "message_refused", why);
            SubmitError::Unavailable(Unready::StoreRefused)
        }
        not_executed => read_error(not_executed),
    }
}

/// Logs that a record cannot be read, and returns the error that stands for it.
pub(crate) fn unreadable_record(error: BadRecord) -> CallError {
    tracing::error!(event = "record_unreadable", %error);
    CallError::Store(StoreError::Refused(error.to_string()))
}
