//! The messages between wrapper and watchdog: one line each, over a socket of their own.

use std::fmt;
use std::str::{FromStr, SplitAsciiWhitespace};

use super::kill_schedule::Deadline;
use crate::boottime::Boottime;

/// The line is none of ours.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ParseError;

/// A message of the wrapper.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ToWatchdog {
    /// The new deadline of the command.
    Deadline(Deadline),
    /// Pass this signal to the command.
    Signal(i32),
    /// Pass this signal to every process of the command's group.
    GroupSignal(i32),
}

/// A message of the watchdog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FromWatchdog {
    /// The command runs, under this process id, which is also that of its group.
    Started(i32),
    /// The command was stopped by this signal and may go on later.
    Stopped(i32),
    /// The command got SIGTERM at its deadline.
    Terminated,
    /// The command was ended because its time is up.
    Killed,
    /// The command has failed, and its remaining processes get SIGTERM.
    Cleaning,
    /// Something that the command left behind runs on, though it was to be ended.
    Left,
    /// The command has ended: its own status.
    Exited(i32),
    /// The command has ended by this signal.
    Signalled(i32),
}

impl fmt::Display for ToWatchdog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ToWatchdog::Deadline(deadline) => {
                let (terminate, kill) = (deadline.terminate_at, deadline.kill_at);
                write!(f, "deadline {} {}", terminate.as_nanos(), kill.as_nanos())
            }
            ToWatchdog::Signal(number) => write!(f, "signal {number}"),
            ToWatchdog::GroupSignal(number) => write!(f, "group-signal {number}"),
        }
    }
}

impl fmt::Display for FromWatchdog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FromWatchdog::Started(pid) => write!(f, "started {pid}"),
            FromWatchdog::Stopped(signal) => write!(f, "stopped {signal}"),
            FromWatchdog::Terminated => f.write_str("terminated"),
            FromWatchdog::Killed => f.write_str("killed"),
            FromWatchdog::Cleaning => f.write_str("cleaning"),
            FromWatchdog::Left => f.write_str("left"),
            FromWatchdog::Exited(status) => write!(f, "exited {status}"),
            FromWatchdog::Signalled(signal) => write!(f, "signalled {signal}"),
        }
    }
}

impl FromStr for ToWatchdog {
    type Err = ParseError;

    fn from_str(line: &str) -> Result<Self, ParseError> {
        let mut words = line.split_ascii_whitespace();
        let message = match words.next() {
            Some("deadline") => {
                let terminate_at = Boottime::from_nanos(number(&mut words)?);
                let kill_at = Boottime::from_nanos(number(&mut words)?);
                ToWatchdog::Deadline(Deadline { terminate_at, kill_at })
            }
            Some("signal") => ToWatchdog::Signal(number(&mut words)?),
            Some("group-signal") => ToWatchdog::GroupSignal(number(&mut words)?),
            _ => return Err(ParseError),
        };
        words.next().map_or(Ok(message), |_| Err(ParseError))
    }
}

impl FromStr for FromWatchdog {
    type Err = ParseError;

    fn from_str(line: &str) -> Result<Self, ParseError> {
        let mut words = line.split_ascii_whitespace();
        let message = match words.next() {
            Some("started") => FromWatchdog::Started(number(&mut words)?),
            Some("stopped") => FromWatchdog::Stopped(number(&mut words)?),
            Some("terminated") => FromWatchdog::Terminated,
            Some("killed") => FromWatchdog::Killed,
            Some("cleaning") => FromWatchdog::Cleaning,
            Some("left") => FromWatchdog::Left,
            Some("exited") => FromWatchdog::Exited(number(&mut words)?),
            Some("signalled") => FromWatchdog::Signalled(number(&mut words)?),
            _ => return Err(ParseError),
        };
        words.next().map_or(Ok(message), |_| Err(ParseError))
    }
}

fn number<N: FromStr>(words: &mut SplitAsciiWhitespace<'_>) -> Result<N, ParseError> {
    words.next().and_then(|word| word.parse().ok()).ok_or(ParseError)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip() {
        let deadline = Deadline { terminate_at: Boottime::from_nanos(7), kill_at: Boottime::NEVER };
        let options =
            [ToWatchdog::Deadline(deadline), ToWatchdog::Signal(15), ToWatchdog::GroupSignal(2)];
        for message in options {
            assert_eq!(message.to_string().parse(), Ok(message));
        }
        let answers = [
            FromWatchdog::Started(17),
            FromWatchdog::Stopped(20),
            FromWatchdog::Terminated,
            FromWatchdog::Killed,
            FromWatchdog::Cleaning,
            FromWatchdog::Left,
            FromWatchdog::Exited(7),
            FromWatchdog::Signalled(9),
        ];
        for message in answers {
            assert_eq!(message.to_string().parse(), Ok(message));
        }
    }

    #[test]
    fn incomplete_lines_are_rejected() {
        for line in ["", "deadline 5", "signal", "signal x", "deadline 1 2 3", "run"] {
            assert_eq!(line.parse::<ToWatchdog>(), Err(ParseError), "{line}");
        }
        assert_eq!("exited".parse::<FromWatchdog>(), Err(ParseError));
    }
}
