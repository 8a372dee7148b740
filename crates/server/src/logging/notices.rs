//! Warnings for the user of a command that has no log: events with a field `notice`.

use std::collections::HashSet;
use std::fmt;

use parking_lot::Mutex;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::{Event, Metadata, Subscriber};

const FIELD: &str = "notice";

/// Prints each notice of this process once, and ignores all other events. Does nothing if there is a log already.
pub fn print_notices(print: fn(&str)) {
    let _ = tracing::subscriber::set_global_default(Notices { print, seen: Mutex::default() });
}

struct Notices {
    print: fn(&str),
    /// Settings are read more than once.
    seen: Mutex<HashSet<String>>,
}

impl Subscriber for Notices {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && metadata.fields().field(FIELD).is_some()
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::WARN)
    }

    fn event(&self, event: &Event<'_>) {
        event.record(&mut &*self);
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn enter(&self, _: &Id) {}

    fn exit(&self, _: &Id) {}
}

impl Visit for &Notices {
    fn record_str(&mut self, field: &Field, text: &str) {
        if field.name() == FIELD && self.seen.lock().insert(text.to_owned()) {
            (self.print)(text);
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn fmt::Debug) {}
}
