//! When the command gets SIGTERM and SIGKILL. This module only decides.

use std::time::Duration;

use crate::boottime::Boottime;

/// Longest time that a command runs after its lock was taken away, as by a break: the next holder has started.
const LOSS_GRACE_MAX: Duration = Duration::from_secs(1);

/// Until when the command may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Deadline {
    /// When SIGTERM is due.
    pub(crate) terminate_at: Boottime,
    /// When SIGKILL is due. From then on the server may grant the lock to another client.
    pub(crate) kill_at: Boottime,
}

impl Deadline {
    /// No deadline.
    pub(crate) const NEVER: Deadline =
        Deadline { terminate_at: Boottime::NEVER, kill_at: Boottime::NEVER };

    /// For a grant that is valid until `promised_until`.
    pub(crate) fn before(promised_until: Boottime, grace: Duration) -> Self {
        Deadline { terminate_at: promised_until.minus(grace), kill_at: promised_until }
    }

    /// The lock is lost, and the next holder may have started: SIGTERM is due now, SIGKILL soon.
    pub(crate) fn after_loss(&self, now: Boottime, grace: Duration) -> Self {
        let soon = now.plus(grace.min(LOSS_GRACE_MAX));
        Deadline { terminate_at: now, kill_at: self.kill_at.min(soon) }
    }

    /// How far apart two deadlines are.
    pub(crate) fn distance(&self, other: &Deadline) -> Duration {
        let apart = |a: Boottime, b: Boottime| a.as_nanos().abs_diff(b.as_nanos());
        let terminate = apart(self.terminate_at, other.terminate_at);
        Duration::from_nanos(terminate.max(apart(self.kill_at, other.kill_at)))
    }
}

/// A step towards the end of the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KillStep {
    /// Send SIGTERM.
    Terminate,
    /// Send SIGKILL.
    Kill,
}

/// Which steps were taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Running,
    Terminated,
    Killed,
}

/// How long killed processes may take to disappear. Those that are left then cannot be ended from here.
const EXIT_DELAY_MAX: Duration = Duration::from_millis(500);

/// The deadlines of a command and the steps taken.
#[derive(Debug)]
pub(crate) struct KillSchedule {
    /// How long the lock is valid, as sent by the wrapper.
    promised: Deadline,
    /// Set when the watchdog decides to end the command; no renewal moves it.
    decided: Deadline,
    phase: Phase,
}

impl KillSchedule {
    /// For a running command.
    pub(crate) fn new(deadline: Deadline) -> Self {
        KillSchedule { promised: deadline, decided: Deadline::NEVER, phase: Phase::Running }
    }

    /// Sets another deadline: later after a renewal, earlier after a loss.
    pub(crate) fn set(&mut self, deadline: Deadline) {
        self.promised = deadline;
    }

    /// Ends the command whatever is renewed from now on: SIGTERM now and SIGKILL after `grace`, but never later than
    /// the lock is valid. Only the first call counts.
    pub(crate) fn end(&mut self, now: Boottime, grace: Duration) {
        if self.decided == Deadline::NEVER {
            self.decided = Deadline { terminate_at: now, kill_at: now.plus(grace) };
        }
    }

    fn deadline(&self) -> Deadline {
        Deadline {
            terminate_at: self.promised.terminate_at.min(self.decided.terminate_at),
            kill_at: self.promised.kill_at.min(self.decided.kill_at),
        }
    }

    /// The step that is due at `now`. Each step is returned once.
    pub(crate) fn due(&mut self, now: Boottime) -> Option<KillStep> {
        if self.phase != Phase::Killed && now >= self.deadline().kill_at {
            self.phase = Phase::Killed;
            return Some(KillStep::Kill);
        }
        if self.phase == Phase::Running && now >= self.deadline().terminate_at {
            self.phase = Phase::Terminated;
            return Some(KillStep::Terminate);
        }
        None
    }

    /// When the next step is due.
    pub(crate) fn wake_at(&self) -> Boottime {
        let deadline = self.deadline();
        match self.phase {
            Phase::Running => deadline.terminate_at.min(deadline.kill_at),
            Phase::Terminated => deadline.kill_at,
            Phase::Killed => Boottime::NEVER,
        }
    }

    /// Whether SIGKILL was sent.
    pub(crate) fn is_killed(&self) -> bool {
        self.phase == Phase::Killed
    }

    /// Whether the end has begun, so that the rest of the process group must end as well.
    pub(crate) fn is_ending(&self) -> bool {
        self.phase != Phase::Running || self.decided != Deadline::NEVER
    }

    /// Whether killed processes should have disappeared by now.
    pub(crate) fn has_given_up(&self, now: Boottime) -> bool {
        self.is_killed() && now > self.deadline().kill_at.plus(EXIT_DELAY_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(nanos: u64) -> Boottime {
        Boottime::from_nanos(nanos)
    }

    fn schedule(terminate_at: u64, kill_at: u64) -> KillSchedule {
        KillSchedule::new(Deadline { terminate_at: at(terminate_at), kill_at: at(kill_at) })
    }

    #[test]
    fn sigterm_comes_before_sigkill() {
        let mut schedule = schedule(10, 20);
        assert_eq!(schedule.due(at(9)), None);
        assert_eq!(schedule.due(at(10)), Some(KillStep::Terminate));
        assert_eq!(schedule.due(at(19)), None);
        assert_eq!(schedule.due(at(20)), Some(KillStep::Kill));
        assert_eq!(schedule.due(at(21)), None);
    }

    #[test]
    fn missed_deadline_kills_at_once() {
        let mut schedule = schedule(10, 20);
        assert_eq!(schedule.due(at(500)), Some(KillStep::Kill));
    }

    #[test]
    fn renewal_moves_both_deadlines() {
        let mut schedule = schedule(10, 20);
        schedule.set(Deadline { terminate_at: at(110), kill_at: at(120) });
        assert_eq!(schedule.due(at(50)), None);
        assert_eq!(schedule.wake_at(), at(110));
    }

    #[test]
    fn loss_leaves_one_second_at_most() {
        let second = LOSS_GRACE_MAX.as_secs() * 1_000_000_000;
        let after = |kill_at: u64, grace: Duration| {
            let before = Deadline { terminate_at: at(7), kill_at: at(kill_at) };
            let Deadline { terminate_at, kill_at } = before.after_loss(at(10), grace);
            assert_eq!(terminate_at, at(10));
            kill_at
        };
        let minute = Duration::from_secs(60);
        assert_eq!(after(u64::MAX, minute), at(10 + second));
        assert_eq!(after(u64::MAX, Duration::from_nanos(5)), at(15));
        assert_eq!(after(12, minute), at(12));
    }

    #[test]
    fn ending_terminates_now_and_kills_by_the_deadline() {
        let mut short = schedule(10, 20);
        short.end(at(5), Duration::from_nanos(100));
        assert_eq!(short.due(at(5)), Some(KillStep::Terminate));
        assert_eq!(short.wake_at(), at(20));

        let mut long = schedule(1_000, 2_000);
        long.end(at(5), Duration::from_nanos(100));
        assert_eq!(long.due(at(5)), Some(KillStep::Terminate));
        assert_eq!(long.wake_at(), at(105));
    }

    #[test]
    fn renewal_does_not_cancel_an_ending() {
        let mut schedule = schedule(1_000, 2_000);
        schedule.end(at(5), Duration::from_nanos(100));
        assert!(schedule.is_ending());
        schedule.set(Deadline { terminate_at: at(5_000), kill_at: at(6_000) });
        schedule.end(at(50), Duration::from_nanos(100));
        assert_eq!(schedule.due(at(5)), Some(KillStep::Terminate));
        schedule.set(Deadline { terminate_at: at(50), kill_at: at(60) });
        assert_eq!(schedule.wake_at(), at(60), "but the promise may end before it");
        schedule.set(Deadline::NEVER);
        assert_eq!(schedule.due(at(104)), None);
        assert_eq!(schedule.due(at(105)), Some(KillStep::Kill));
    }

    #[test]
    fn survivors_are_waited_for_with_a_bound() {
        let mut schedule = schedule(10, 20);
        let late = at(20).plus(EXIT_DELAY_MAX);
        assert!(!schedule.has_given_up(at(u64::MAX)), "nothing was killed yet");
        assert_eq!(schedule.due(at(20)), Some(KillStep::Kill));
        assert!(!schedule.has_given_up(late));
        assert!(schedule.has_given_up(late.plus(Duration::from_nanos(1))));
    }
}
