//! Options of the watchdog.

use std::ffi::OsString;
use std::time::Duration;

use super::kill_schedule::Deadline;
use crate::boottime::Boottime;

/// The watchdog's arguments, between its name and the command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WatchdogOptions {
    /// Deadline of the command until a message changes it.
    pub(crate) deadline: Deadline,
    /// Time between SIGTERM and SIGKILL if the wrapper is gone.
    pub(crate) grace: Duration,
    /// Whether the command may be killed.
    pub(crate) may_kill: bool,
    /// Whether the command gets the terminal.
    pub(crate) foreground: bool,
    /// The program and its arguments; never empty.
    pub(crate) command: Vec<OsString>,
}

impl WatchdogOptions {
    /// As arguments.
    pub(crate) fn write(&self) -> Vec<OsString> {
        let word = |yes: bool, yes_word: &str, no_word: &str| {
            OsString::from(if yes { yes_word } else { no_word })
        };
        let mut arguments = vec![
            self.deadline.terminate_at.as_nanos().to_string().into(),
            self.deadline.kill_at.as_nanos().to_string().into(),
            self.grace.as_nanos().to_string().into(),
            word(self.may_kill, "kill", "spare"),
            word(self.foreground, "foreground", "background"),
        ];
        arguments.extend_from_slice(&self.command);
        arguments
    }

    /// From arguments; `None` if they are not the wrapper's.
    pub(crate) fn read(mut arguments: impl Iterator<Item = OsString>) -> Option<Self> {
        let mut number = || arguments.next()?.to_str()?.parse::<u64>().ok();
        let terminate_at = Boottime::from_nanos(number()?);
        let kill_at = Boottime::from_nanos(number()?);
        let grace = Duration::from_nanos(number()?);
        let may_kill = arguments.next()? == "kill";
        let foreground = arguments.next()? == "foreground";
        let command: Vec<_> = arguments.collect();
        let deadline = Deadline { terminate_at, kill_at };
        (!command.is_empty()).then_some(WatchdogOptions {
            deadline,
            grace,
            may_kill,
            foreground,
            command,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_round_trip() {
        let options = WatchdogOptions {
            deadline: Deadline { terminate_at: Boottime::from_nanos(5), kill_at: Boottime::NEVER },
            grace: Duration::from_millis(1500),
            may_kill: true,
            foreground: false,
            command: vec!["a b".into(), "--".into(), "-x".into()],
        };
        assert_eq!(WatchdogOptions::read(options.write().into_iter()), Some(options));
    }

    #[test]
    fn missing_command_is_rejected() {
        let words = ["1", "2", "3", "kill", "background"];
        assert_eq!(WatchdogOptions::read(words.iter().map(Into::into)), None);
    }
}
