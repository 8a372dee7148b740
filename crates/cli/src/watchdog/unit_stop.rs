//! Lets the command get one SIGTERM when systemd stops its unit. This module only decides.
//!
//! With `KillMode=mixed` or `process`, only the wrapper gets the signal, and it must be forwarded. By default, systemd
//! signals the wrapper and then all other processes, so it must not be. The watchdog tells the two apart by whether it gets
//! the signal from systemd, too.

use std::time::Duration;

use crate::boottime::Boottime;

/// How long after the wrapper the watchdog may get systemd's signal. It usually takes less than a millisecond.
const MANAGER_DELAY_MAX: Duration = Duration::from_millis(200);

/// The SIGTERMs of the wrapper and of the service manager.
#[derive(Debug)]
pub(super) struct UnitStop {
    /// The process ID of the manager. `None` outside a unit.
    manager: Option<u32>,
    /// When the wrapper's signal is forwarded.
    forward_at: Boottime,
    /// Whether the manager's signal has come before the wrapper's.
    awaits_wrapper: bool,
    has_reached_all: bool,
}

impl UnitStop {
    /// By the variables that systemd sets. Only a user's manager names itself.
    pub(super) fn of_process() -> Self {
        let manager = std::env::var("MANAGERPID").ok().and_then(|id| id.parse().ok());
        Self::new(std::env::var_os("INVOCATION_ID").map(|_| manager.unwrap_or(1)))
    }

    fn new(manager: Option<u32>) -> Self {
        UnitStop {
            manager,
            forward_at: Boottime::NEVER,
            awaits_wrapper: false,
            has_reached_all: false,
        }
    }

    pub(super) fn is_manager(&self, sender: Option<u32>) -> bool {
        sender.is_some() && sender == self.manager
    }

    pub(super) fn note_signal_of_manager(&mut self) {
        self.awaits_wrapper = self.forward_at == Boottime::NEVER;
        (self.forward_at, self.has_reached_all) = (Boottime::NEVER, true);
    }

    pub(super) fn note_signal_of_wrapper(&mut self, now: Boottime) {
        if !std::mem::take(&mut self.awaits_wrapper) {
            let delay = if self.manager.is_some() { MANAGER_DELAY_MAX } else { Duration::ZERO };
            self.forward_at = self.forward_at.min(now.plus(delay));
        }
    }

    /// Whether the wrapper's signal has to be forwarded now. That is returned once.
    pub(super) fn take_due(&mut self, now: Boottime) -> bool {
        let is_due = now >= self.forward_at;
        if is_due {
            self.forward_at = Boottime::NEVER;
        }
        is_due
    }

    pub(super) fn wake_at(&self) -> Boottime {
        self.forward_at
    }

    /// Whether each process of the command has got SIGTERM from the manager.
    pub(super) fn has_reached_all(&self) -> bool {
        self.has_reached_all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signal_of_the_wrapper_is_forwarded_unless_the_manager_sends_one_too() {
        let now = Boottime::now();
        // `w` is a signal of the wrapper, and `m` one of the manager.
        for (signals, is_forwarded) in [("w", true), ("wm", false), ("mw", false), ("wmw", true)] {
            let mut stop = UnitStop::new(Some(1));
            for signal in signals.chars() {
                match signal {
                    'w' => stop.note_signal_of_wrapper(now),
                    _ => stop.note_signal_of_manager(),
                }
                assert!(!stop.take_due(now), "{signals}");
            }
            assert_eq!(stop.take_due(now.plus(MANAGER_DELAY_MAX)), is_forwarded, "{signals}");
        }
    }
}
