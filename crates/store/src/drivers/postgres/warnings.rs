//! Detects that the server sent a `WARNING`. sqlx reports one only as an event of `tracing`, so the statement runs with a
//! subscriber of its own.

use std::cell::Cell;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use tracing::instrument::WithSubscriber;
use tracing::level_filters::{LevelFilter, STATIC_MAX_LEVEL};
use tracing::span::{Attributes, Id, Record};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber, dispatcher};

/// Two, because with only one in the process, `tracing` disables an event for ever if it first occurs outside of that one.
static SUBSCRIBERS: LazyLock<[Dispatch; 2]> =
    LazyLock::new(|| [Dispatch::new(WarningSubscriber), Dispatch::new(WarningSubscriber)]);
static IS_REQUIRED: AtomicBool = AtomicBool::new(false);

tokio::task_local! {
    static HAS_WARNED: Cell<bool>;
}

/// Turns the detection on in a process without a subscriber. It is off there until it is needed, because `tracing` stops
/// passing events to the crate `log` once any subscriber was used.
pub(super) fn require() {
    IS_REQUIRED.store(true, Ordering::Relaxed);
}

/// False if a feature of `tracing` has removed warnings from the program.
pub(super) fn is_detectable() -> bool {
    STATIC_MAX_LEVEL >= LevelFilter::WARN
}

/// Runs a statement. Also returns whether the server sent a warning.
pub(super) async fn detect<T>(statement: impl Future<Output = T>) -> (T, bool) {
    if !IS_REQUIRED.load(Ordering::Relaxed) && !dispatcher::has_been_set() {
        return (statement.await, false);
    }
    let statement = statement.with_subscriber(SUBSCRIBERS[0].clone());
    let detection = async { (statement.await, HAS_WARNED.with(Cell::get)) };
    HAS_WARNED.scope(Cell::new(false), detection).await
}

struct WarningSubscriber;

impl Subscriber for WarningSubscriber {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target() == "sqlx::postgres::notice" && *metadata.level() <= Level::WARN
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::WARN)
    }

    fn event(&self, _: &Event<'_>) {
        HAS_WARNED.with(|has_warned| has_warned.set(true));
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}
