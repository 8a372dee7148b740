//! Logging: one line per event, as text or JSON, and never with a lease, session handle, API key or request id.

mod line;
mod notices;
mod writer;

use std::io::{IsTerminal, stderr};
use std::sync::OnceLock;

use tenure_store::redaction::shown_value;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::{SubscriberInitExt, TryInitError};
use tracing_subscriber::{Registry, reload};

use crate::config::{LogConfig, LogFormat};
use writer::LogWriter;

pub use notices::print_notices;
pub(crate) use writer::ACTION_BACKLOG_MAX;

/// Empty if the embedding program has a log of its own.
static WRITER: OnceLock<LogWriter> = OnceLock::new();

/// A handle on the log of the process.
#[derive(Clone)]
pub struct LogHandle {
    level: reload::Handle<Targets, Registry>,
    writer: LogWriter,
}

impl LogHandle {
    /// Changes the level or filter. The error is a message for people.
    pub fn set_level(&self, level: &str) -> Result<(), String> {
        let filter = filter(level)?;
        self.level.reload(filter).map_err(|error| error.to_string())
    }

    /// Waits a moment until the last lines are written.
    pub(crate) fn flush(&self) {
        self.writer.flush();
    }
}

/// Whether the log can keep the lines of another action of an operator.
pub(crate) fn has_room_for_action() -> bool {
    WRITER.get().is_none_or(LogWriter::has_room_for_action)
}

/// Counts an event that was dropped on its way to the log.
pub(crate) fn count_lost_line() {
    if let Some(writer) = WRITER.get() {
        writer.count_lost_line();
    }
}

/// Lines that were dropped or could not be written since the start.
pub(crate) fn lost_lines() -> u64 {
    WRITER.get().map_or(0, LogWriter::lost_lines)
}

/// Checks a level or filter. The error is a message for people.
pub(crate) fn check(level: &str) -> Result<(), String> {
    filter(level).map(drop)
}

/// Sends the log of the process to standard error. Fails if the embedding program has set up a log already.
pub(crate) fn start(config: &LogConfig) -> Result<LogHandle, String> {
    let (filter, level) = reload::Layer::new(filter(&config.level)?);
    let json = match config.format {
        LogFormat::Json => true,
        LogFormat::Text => false,
        LogFormat::Auto => !stderr().is_terminal(),
    };
    let writer = LogWriter::to(stderr()).map_err(|error| error.to_string())?;
    let lines = fmt::layer().with_writer(writer.clone()).event_format(line::Line { json });
    let started: Result<(), TryInitError> =
        tracing_subscriber::registry().with(filter).with(lines).try_init();
    started.map_err(|error| error.to_string())?;
    Ok(LogHandle { level, writer: WRITER.get_or_init(|| writer).clone() })
}

const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// Whether this is a level, or `TARGET=LEVEL`.
fn is_directive(text: &str) -> bool {
    let (target, level) = text.trim().rsplit_once('=').unwrap_or(("tenure", text.trim()));
    !target.is_empty() && LEVELS.contains(&level)
}

/// A plain level applies to Tenure's own crates; libraries only log warnings.
fn filter(level: &str) -> Result<Targets, String> {
    let shown = shown_value(level);
    let directives = if LEVELS.contains(&level) {
        // openraft logs at each heartbeat that a node does not respond. What matters of it is logged by `tenure_log`.
        // sqlx logs a malformed line of the password file.
        format!(
            "warn,openraft=off,sqlx_postgres::options::pgpass=off,\
             tenure={level},tenure_core={level},tenure_log={level},tenure_server={level}"
        )
    } else {
        // `Targets` accepts any word as a target, and then nothing would be logged.
        if !level.split(',').all(is_directive) {
            return Err(format!(
                "`{shown}` is neither a level (error, warn, info, debug, trace, off) nor a list such as \
                 `info,tenure_log=debug`"
            ));
        }
        level.split(',').map(str::trim).collect::<Vec<_>>().join(",")
    };
    directives.parse().map_err(|error| {
        format!("`{shown}` is neither a level (info, debug …) nor a filter: {error}")
    })
}

#[cfg(test)]
mod tests {
    use super::check;

    #[test]
    fn an_invalid_level_is_rejected() {
        for good in ["info", "off", "info,tenure_log=debug", "tenure_server::keys=trace, warn"] {
            assert!(check(good).is_ok(), "{good}");
        }
        for bad in ["bogus", "", "inof,tenure_log=debug", "tenure_log=loud", "=info", "info,"] {
            assert!(check(bad).is_err(), "{bad}");
        }
    }
}
