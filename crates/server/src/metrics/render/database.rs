//! The metrics of the database backend.

use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tenure_database::{Database, RestoredCounts};

use super::{gauge, registered};

/// Registers the metrics of requests to the database.
pub(super) fn register(r: &mut Registry, database: &Database) {
    let meters = database.metrics();
    let counts = [
        ("read", "ok", meters.reads()),
        ("write", "ok", meters.writes()),
        ("write", "conflict", meters.conflicts()),
        ("write", "unknown", meters.unknown()),
        ("read", "unavailable", meters.reads_failed()),
        ("write", "unavailable", meters.writes_failed()),
    ];
    let requests: Family<[(&str, &str); 2], Counter> = Family::default();
    for (op, outcome, count) in counts {
        requests.get_or_create(&[("op", op), ("outcome", outcome)]).inc_by(count);
    }
    let help = "Requests to the database by outcome";
    registered(r, "store_requests", help, requests);
    let verdicts = ConstCounter::new(meters.verdicts());
    let help = "Sessions and grants that ended without a keep-alive or renewal";
    registered(r, "verdicts", help, verdicts);
    if let Some(margin) = database.keep_alive_margin() {
        let help =
            "Shortest time that a session had left at a keep-alive, in the last one to two minutes";
        gauge(r, "heartbeat_margin_seconds", help, margin.as_secs_f64());
    }
    let help = "1 if etcd is half full, and the server may not compact its history";
    gauge(r, "store_compaction_refused", help, f64::from(meters.is_compaction_refused()));
    let help = "1 while new grants pause, because the database may have lost writes";
    gauge(r, "store_paused", help, f64::from(database.is_paused()));
    let RestoredCounts { locks, sessions, keys } = meters.restored();
    let restored: Family<[(&str, &str); 1], Counter> = Family::default();
    for (kind, count) in [("lock", locks), ("session", sessions), ("key", keys)] {
        restored.get_or_create(&[("kind", kind)]).inc_by(count);
    }
    registered(
        r,
        "store_restored",
        "Records written back after the database had lost writes",
        restored,
    );
    let commands = ConstCounter::new(meters.commands());
    registered(r, "store_commands", "Commands carried out by writes of locks", commands);
}
