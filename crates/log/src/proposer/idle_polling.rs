//! Decides whether the proposer of a single node polls for the next command before it sleeps.
//!
//! A nearby client that sends one request after the other pays for waking the log's thread each time. Polling saves that,
//! and costs processor time until the request arrives.

use std::time::Duration;

/// The longest time of polling. Clients that take longer between two requests cause none.
pub(super) const POLL_MAX: Duration = Duration::from_micros(200);
/// Commands in the batch before: a hand-over has a release and an acquire. More clients need the processors themselves.
const BATCH_COMMANDS_MAX: usize = 2;

/// The last batch, and the wait before it.
#[derive(Debug, Default)]
pub(super) struct IdlePolling {
    waited: Duration,
    commands: usize,
}

impl IdlePolling {
    pub(super) fn record_wait(&mut self, waited: Duration) {
        self.waited = waited;
    }

    pub(super) fn record_batch(&mut self, commands: usize) {
        self.commands = commands;
    }

    /// Whether the next command is expected within [`POLL_MAX`], from one of few clients.
    pub(super) fn is_worthwhile(&self) -> bool {
        self.waited <= POLL_MAX && (1..=BATCH_COMMANDS_MAX).contains(&self.commands)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_few_clients_with_short_pauses_cause_polling() {
        let is_worthwhile = |micros, commands| {
            IdlePolling { waited: Duration::from_micros(micros), commands }.is_worthwhile()
        };
        assert!(is_worthwhile(100, 1) && is_worthwhile(200, 2));
        assert!(!is_worthwhile(201, 1), "a distant or occasional client");
        assert!(!is_worthwhile(0, 3), "many clients");
        assert!(!is_worthwhile(0, 0), "a wake-up without a command");
    }
}
