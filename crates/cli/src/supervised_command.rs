//! Runs a command while it holds a grant, and stops it before the grant can end.
//!
//! The command knows nothing of the lock, and this process, the *wrapper*, may be frozen or killed at any time. Yet the
//! command must have ended before the lock expires. So the wrapper does not start it itself. A second process, the
//! [`Watchdog`], does, and works as a *dead man's switch*: it stops the command at a [`Deadline`] unless the wrapper
//! sends a later one. Except with `--no-kill`, no deadline lies after the end of the grant's validity.
//!
//! For example, the grant is valid for 20 more seconds, and the grace is 5 s. The watchdog is told to send SIGTERM in
//! 15 s and SIGKILL in 20 s. Each renewal moves both times. If the server or the wrapper falls silent, they stay, and
//! the command ends in time. If an operator breaks the lock, the wrapper moves SIGTERM to now.
//!
//! The wrapper in turn kills the command if the watchdog dies or misses the deadline. It also forwards signals, hands
//! over the terminal, and releases the grant after the command has ended.

mod foreground;
mod signals;

pub(crate) use signals::{Signals, reap_adopted};

use std::ffi::OsString;
use std::pin::Pin;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal};
use tenure::{
    Grant, GrantError, Loss, LossReason, Recall, ReleaseError, RunOutcome, State, Tenure,
};
use tenure_api::brief;
use tenure_core::Note;
use tokio::time::{MissedTickBehavior, timeout};

use crate::boottime::Boottime;
use crate::failure::{Exit, Failure};
use crate::grant_variables;
use crate::lease::raw_calls;
use crate::output::{self, Output, messages};
use crate::watchdog::{
    Deadline, FromWatchdog, Launch, ToWatchdog, Watchdog, WatchdogOptions, end_group,
    explain_spawn_error, platform,
};
use foreground::Foreground;

/// The exit status of `timeout` for a command that it has stopped.
const TIME_LIMIT_STATUS: u8 = 124;
/// How often the validity of the grant is checked.
const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(20);
const CHECK_INTERVAL_MAX: Duration = Duration::from_millis(250);
/// A smaller change of the deadline is not sent.
const DEADLINE_CHANGE_MIN: Duration = Duration::from_millis(2);
/// How late the watchdog may report the end of the command. Then the wrapper ends the process group itself.
const WATCHDOG_DELAY_MAX: Duration = Duration::from_millis(100);
/// How many times to check whether a killed process group is gone.
const EXIT_CHECKS_MAX: u32 = 25;
/// Consecutive checks that must find the watchdog late: a wrapper that was frozen has unread messages first.
const WATCHDOG_DELAYS_MAX: u32 = 2;
/// How long after the validity of a grant the wrapper tries to give it up.
const GIVE_UP_TIMEOUT: Duration = Duration::from_secs(2);
/// Signals that interrupt the run of a job. Many programs take SIGHUP as the order to reload, and continue.
const INTERRUPTING_SIGNALS: [Signal; 3] = [Signal::INT, Signal::TERM, Signal::QUIT];

/// A command and how it is supervised.
#[derive(Clone, Debug)]
pub(crate) struct SupervisedCommand {
    /// The program and its arguments; not empty.
    pub(crate) command: Vec<OsString>,
    /// The note of the grant, to which "stopped" is added for the history if the lock is lost. `None`: it must not
    /// change.
    pub(crate) note: Option<Note>,
    /// Present if the grant is that of a scheduled job, which records the outcome.
    pub(crate) job: Option<SupervisedJob>,
    /// Session TTL of the grant.
    pub(crate) ttl: Duration,
    /// Time between SIGTERM and SIGKILL.
    pub(crate) grace: Duration,
    /// Whether the command is stopped when the lock is lost.
    pub(crate) kill: bool,
    /// Signal for the command when an operator recalls the lock, that is, asks for its release.
    pub(crate) on_recall: Option<Signal>,
    /// The longest the command may run.
    pub(crate) at_most: Option<Duration>,
}

/// What only the command of a scheduled job has.
#[derive(Clone, Debug)]
pub(crate) struct SupervisedJob {
    /// The value of `TENURE_SCHEDULED_AT`.
    pub(crate) scheduled_at: Option<String>,
    /// Whether further runs follow in this process, so that Ctrl-C has to reach it, too.
    pub(crate) repeats: bool,
}

/// The result of [`run_with_outcome`].
pub(crate) struct RunEnd {
    /// How the command ended. If the grant was lost, the caller reports that instead.
    pub(crate) outcome: RunOutcome,
    /// How long the command ran.
    pub(crate) took: Duration,
    /// The result of [`run`].
    pub(crate) status: Result<u8, Failure>,
}

impl SupervisedCommand {
    fn may_kill(&self) -> bool {
        self.kill || self.at_most.is_some()
    }

    /// Printed even with `--quiet`, because a run that has succeeded may be repeated.
    fn warn_of_unconfirmed_outcome(&self, name: &str) {
        if self.job.is_some() {
            output::print_message(&format!(
                "{name}: the command has ended, but the server did not confirm its outcome; the run may count as lost"
            ));
        }
    }

    /// Releases a grant that could not be renewed in time, and that the server may still have. The history must not look
    /// as if the command had finished. Returns the loss if the server reports one.
    async fn give_up(&self, tenure: &Tenure, grant: Grant) -> Option<Loss> {
        const WHY: &str = "lock lost";
        if self.job.is_some() {
            return match grant.finish(RunOutcome::Stopped(WHY.to_owned())).await {
                Err(ReleaseError::Lost(loss)) => Some(loss),
                _ => None,
            };
        }
        release_with_note(tenure, grant, self.note.as_ref().map(|note| note.stopped(WHY))).await
    }
}

/// Runs the command, then releases the grant. Returns the command's exit status, or 128 + n if signal n ended it.
///
/// # Errors
///
/// [`Exit::Lost`] if the grant was lost while the command ran, whatever its own status.
pub(crate) async fn run(
    tenure: &Tenure,
    grant: Grant,
    task: SupervisedCommand,
    signals: &mut Signals,
    out: &Output,
) -> Result<u8, Failure> {
    run_with_outcome(tenure, grant, task, signals, out).await.status
}

/// Like [`run`], but also returns how the command ended.
pub(crate) async fn run_with_outcome(
    tenure: &Tenure,
    grant: Grant,
    task: SupervisedCommand,
    signals: &mut Signals,
    out: &Output,
) -> RunEnd {
    let repeats = task.job.as_ref().is_some_and(|job| job.repeats);
    let foreground = if repeats { Foreground::on_demand() } else { Foreground::new() };
    let ends_at = task.at_most.map(|at_most| Boottime::now().plus(at_most));
    let deadline = deadline(&grant, &task, ends_at);
    let options = WatchdogOptions {
        deadline,
        grace: task.grace,
        may_kill: task.may_kill(),
        foreground: foreground.starts_in_front(),
        command: task.command.clone(),
    };
    let launch = Launch { options, environment: environment(tenure, &grant, &task) };
    // 126 is the shell's status for a command that cannot be executed.
    let cannot = |error| Failure::new(Exit::Given(126), explain_spawn_error(&error));
    let watchdog = match Watchdog::start(launch) {
        Ok(watchdog) => watchdog,
        Err(error) => {
            let outcome = CommandEnd::Exited(126).outcome();
            // The error of the start matters more than one of the release.
            drop(release(grant, outcome.clone(), signals).await);
            return RunEnd { outcome, took: Duration::ZERO, status: Err(cannot(error)) };
        }
    };
    signals.exclude(watchdog.pid());
    let name = messages::join_names(grant.tokens().keys());
    let mut run = Supervisor {
        grant,
        task,
        watchdog,
        foreground,
        ends_at,
        sent_deadline: deadline,
        name,
        out,
        lost: None,
        is_terminated: false,
        interruption: None,
        in_jeopardy: false,
        recalled: false,
        delays: 0,
    };
    let began = Instant::now();
    let ended = run.wait(signals).await;
    let (outcome, took) = (run.outcome(ended), began.elapsed());
    RunEnd { outcome, took, status: run.finish(ended, tenure, signals).await }
}

/// The variables for the command.
fn environment(
    tenure: &Tenure,
    grant: &Grant,
    task: &SupervisedCommand,
) -> Vec<(&'static str, Option<OsString>)> {
    let of_grant = grant_variables::of_held_grant(tenure, grant)
        .into_iter()
        .map(|(name, value)| (name, Some(value)));
    let of_job = task.job.as_ref().map(|job| ("TENURE_SCHEDULED_AT", job.scheduled_at.clone()));
    of_grant.chain(of_job).map(|(name, value)| (name, value.map(OsString::from))).collect()
}

/// Until when the command may run, by the validity of the grant and by `--at-most`.
fn deadline(grant: &Grant, task: &SupervisedCommand, ends_at: Option<Boottime>) -> Deadline {
    // The clock is read first, so that the result is never too late.
    let now = Boottime::now();
    let promised = if task.kill { now.plus(validity(grant)) } else { Boottime::NEVER };
    let by_grant = if promised == Boottime::NEVER {
        Deadline::NEVER
    } else {
        Deadline::before(promised, task.grace)
    };
    let Some(ends_at) = ends_at else { return by_grant };
    Deadline {
        terminate_at: by_grant.terminate_at.min(ends_at),
        kill_at: by_grant.kill_at.min(ends_at.plus(task.grace)),
    }
}

/// How much longer the grant is certain to be valid.
fn validity(grant: &Grant) -> Duration {
    match grant.state() {
        State::Held { for_sure } | State::Jeopardy { for_sure } => for_sure,
        // Lost, or a state that this program does not know.
        _ => Duration::ZERO,
    }
}

/// How the command ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CommandEnd {
    Exited(i32),
    Signalled(i32),
    /// The watchdog was killed, and the command with it.
    WatchdogKilled,
}

impl CommandEnd {
    fn outcome(self) -> RunOutcome {
        match self {
            CommandEnd::Exited(0) => RunOutcome::Finished,
            CommandEnd::Exited(status) => {
                RunOutcome::Failed { exit_status: u8::try_from(status).ok(), detail: None }
            }
            CommandEnd::Signalled(signal) => RunOutcome::Stopped(format!("signal {signal}")),
            CommandEnd::WatchdogKilled => RunOutcome::Stopped("killed".to_owned()),
        }
    }
}

/// A running command.
struct Supervisor<'a> {
    grant: Grant,
    task: SupervisedCommand,
    watchdog: Watchdog,
    foreground: Foreground,
    ends_at: Option<Boottime>,
    /// The last deadline sent to the watchdog.
    sent_deadline: Deadline,
    name: String,
    out: &'a Output,
    lost: Option<Loss>,
    /// Whether the watchdog has stopped the command.
    is_terminated: bool,
    /// The first of the [`INTERRUPTING_SIGNALS`] that was forwarded.
    interruption: Option<i32>,
    /// Whether the outage of the server was reported.
    in_jeopardy: bool,
    /// Whether the lock was recalled.
    recalled: bool,
    /// Consecutive checks that found the watchdog late.
    delays: u32,
}

impl Supervisor<'_> {
    async fn wait(&mut self, signals: &mut Signals) -> CommandEnd {
        let lost = self.grant.lost();
        tokio::pin!(lost);
        let mut recalled: Pin<Box<dyn Future<Output = Recall>>> = Box::pin(self.grant.recalled());
        let every = (self.task.ttl / 50).clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX);
        let mut check = tokio::time::interval(every);
        check.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                biased;
                message = self.watchdog.next() => match message {
                    Some(FromWatchdog::Exited(exit_status)) => return CommandEnd::Exited(exit_status),
                    Some(FromWatchdog::Signalled(signal)) => return CommandEnd::Signalled(signal),
                    Some(FromWatchdog::Stopped(signal)) => self.handle_stop(signal),
                    Some(FromWatchdog::Terminated | FromWatchdog::Killed) => self.is_terminated = true,
                    Some(FromWatchdog::Cleaning) => self.report_cleaning(),
                    Some(FromWatchdog::Left) => self.warn_of_survivors(),
                    Some(FromWatchdog::Started(_)) => {}
                    None => return self.handle_lost_watchdog(),
                },
                signal = signals.next() => self.forward_signal(signal),
                loss = &mut lost, if self.lost.is_none() => self.handle_loss(loss),
                recall = &mut recalled => {
                    self.handle_recall(&recall);
                    recalled = Box::pin(self.grant.recalled_again(&recall));
                }
                _ = check.tick() => {
                    self.send_deadline();
                    self.warn_of_outage();
                    if self.is_overdue() {
                        return self.handle_lost_watchdog();
                    }
                }
            }
        }
    }

    fn send_deadline(&mut self) {
        if self.lost.is_some() {
            return;
        }
        let next = deadline(&self.grant, &self.task, self.ends_at);
        if next.distance(&self.sent_deadline) >= DEADLINE_CHANGE_MIN {
            self.sent_deadline = next;
            self.watchdog.send(ToWatchdog::Deadline(next));
        }
    }

    /// Warns, once for each outage, that the lock cannot be renewed.
    fn warn_of_outage(&mut self) {
        let State::Jeopardy { for_sure } = self.grant.state() else {
            self.in_jeopardy = false;
            return;
        };
        if !std::mem::replace(&mut self.in_jeopardy, true) && self.task.kill && !self.out.quiet {
            let left = brief(for_sure.saturating_sub(self.task.grace));
            output::print_message(&format!(
                "{}: the lock cannot be renewed; the command will be stopped in {left} unless a renewal succeeds",
                self.name
            ));
        }
    }

    /// Printed even with `--quiet`, because these processes run beside the next holder.
    fn report_cleaning(&self) {
        let text = "the command has failed; stopping its remaining processes";
        output::print_message(&format!("{}: {text}", self.name));
    }

    fn warn_of_survivors(&self) {
        output::print_message(&format!(
            "{}: PROCESSES OF THE COMMAND COULD NOT BE STOPPED (do they run as another user?)",
            self.name
        ));
    }

    fn handle_loss(&mut self, loss: Loss) {
        if self.task.kill {
            self.sent_deadline = self.sent_deadline.after_loss(Boottime::now(), self.task.grace);
            self.watchdog.send(ToWatchdog::Deadline(self.sent_deadline));
        } else {
            let why = messages::describe_loss(&loss.reason);
            output::print_message(&format!(
                "{} lost ({why}); the command continues (--no-kill)",
                self.name
            ));
        }
        self.lost = Some(loss);
    }

    /// Prints each recall, but sends the signal only once: many programs take a second one as the order to exit at once.
    fn handle_recall(&mut self, recall: &Recall) {
        let is_first = !std::mem::replace(&mut self.recalled, true);
        if !self.out.quiet {
            output::print_message(&format!(
                "{}: release requested {}",
                self.name,
                messages::describe_recall(recall.within, recall.by.as_deref(), &recall.reason)
            ));
        }
        if let Some(signal) = self.task.on_recall.filter(|_| is_first) {
            self.watchdog.send(ToWatchdog::Signal(signal.as_raw()));
        }
    }

    /// Forwards a signal to the command.
    fn forward_signal(&mut self, signal: Signal) {
        if signal == Signal::CONT
            && let Some(group) = self.watchdog.group()
        {
            self.foreground.resume(group);
        }
        let number = signal.as_raw();
        if INTERRUPTING_SIGNALS.contains(&signal) {
            self.interruption.get_or_insert(number);
        }
        self.watchdog.send(if self.foreground.has_sent(signal) {
            ToWatchdog::GroupSignal(number)
        } else {
            ToWatchdog::Signal(number)
        });
    }

    /// The command was suspended: it needs the terminal, or the user pressed Ctrl-Z.
    fn handle_stop(&mut self, signal: i32) {
        let Some(group) = self.watchdog.group() else { return };
        let wants_terminal = signal == Signal::TTIN.as_raw() || signal == Signal::TTOU.as_raw();
        if !wants_terminal && signal != Signal::TSTP.as_raw() {
            // SIGSTOP is sent to the command alone, by someone who will continue it.
            return;
        }
        if !(wants_terminal && self.foreground.give(group)) {
            self.foreground.stop_with(group);
            self.foreground.resume(group);
        }
        // The terminal stops the whole group, so the whole group continues.
        self.watchdog.send(ToWatchdog::GroupSignal(Signal::CONT.as_raw()));
    }

    /// Whether the watchdog should have ended the command by now.
    fn is_overdue(&mut self) -> bool {
        let late = Boottime::now() > self.sent_deadline.kill_at.plus(WATCHDOG_DELAY_MAX);
        self.delays = if late { self.delays + 1 } else { 0 };
        self.delays >= WATCHDOG_DELAYS_MAX
    }

    /// Ends the group of a command whose watchdog is dead or frozen. Linux has killed its leader with the watchdog. (The
    /// id could belong to another group only if it was reused within these microseconds.)
    fn handle_lost_watchdog(&mut self) -> CommandEnd {
        let may_kill = self.task.may_kill();
        if let Some(group) = self.watchdog.group().filter(|_| may_kill) {
            end_group(group);
            // A frozen watchdog is still the parent of processes that left the group.
            if let Some(watchdog) = self.watchdog.pid() {
                platform().end_descendants(watchdog);
            }
        }
        CommandEnd::WatchdogKilled
    }

    fn outcome(&self, ended: CommandEnd) -> RunOutcome {
        match (ended, self.interruption) {
            _ if self.is_terminated => RunOutcome::Stopped("time limit".to_owned()),
            // A program that shuts down gracefully exits with status 0, although its work is not done.
            (CommandEnd::Exited(0), Some(signal)) => CommandEnd::Signalled(signal).outcome(),
            _ => ended.outcome(),
        }
    }

    async fn finish(
        self,
        ended: CommandEnd,
        tenure: &Tenure,
        signals: &mut Signals,
    ) -> Result<u8, Failure> {
        let (group, outcome) = (self.watchdog.group(), self.outcome(ended));
        if let Some(group) = group {
            self.foreground.take_back(group);
        }
        self.watchdog.end();
        signals.exclude(None);
        let name = &self.name;
        let lost =
            |why: String, then| Failure::new(Exit::Lost, format!("{name} lost ({why}); {then}"));
        if let Some(loss) = self.lost {
            if !self.task.kill {
                return Err(Failure::silent(Exit::Lost));
            }
            let is_late = matches!(loss.reason, LossReason::Unreachable | LossReason::Expired);
            // The watchdog would have stopped the command in time, so it had ended before; only this process, which was
            // frozen, learned of it late.
            if is_late && !self.is_terminated && matches!(ended, CommandEnd::Exited(_)) {
                // The grant is lost, so this reports the outcome in the background.
                drop(self.grant.finish(outcome).await);
                self.task.warn_of_unconfirmed_outcome(name);
                return exit_status(ended);
            }
            let then = describe_stop(group).await;
            if self.task.job.is_some() || loss.reason == LossReason::Unreachable {
                self.task.give_up(tenure, self.grant).await;
            }
            return Err(lost(messages::describe_loss(&loss.reason), then));
        }
        if self.is_terminated && self.ends_at.is_none_or(|at| Boottime::now() < at) {
            let then = describe_stop(group).await;
            let loss = self.task.give_up(tenure, self.grant).await;
            let why = loss.map(|loss| messages::describe_loss(&loss.reason));
            return Err(lost(why.unwrap_or("it could not be renewed in time".into()), then));
        }
        match release(self.grant, outcome, signals).await {
            Some(Ok(())) => {}
            Some(Err(ReleaseError::Lost(loss))) => {
                let by_itself = "the command ended by itself";
                let then = if self.is_terminated { describe_stop(group).await } else { by_itself };
                return Err(lost(messages::describe_loss(&loss.reason), then));
            }
            Some(Err(_)) if self.task.job.is_none() && !self.out.quiet => {
                output::print_message(&format!(
                    "{name} may still be held: the server did not confirm the release; the lock expires by itself"
                ));
            }
            _ => self.task.warn_of_unconfirmed_outcome(name),
        }
        if self.is_terminated && !self.out.quiet {
            output::print_message(&format!(
                "{name}: command stopped at its time limit (--at-most)"
            ));
        }
        // A job records that it was stopped, but a script has only the status to learn that.
        let is_cut_off = self.is_terminated && self.task.job.is_none();
        exit_status(ended)
            .map(|status| if status == 0 && is_cut_off { TIME_LIMIT_STATUS } else { status })
    }
}

/// Releases a grant. While the server is away, that is repeated until the grant expires. So a signal ends the wait, and
/// the result is then `None`.
async fn release(
    grant: Grant,
    outcome: RunOutcome,
    signals: &mut Signals,
) -> Option<Result<(), ReleaseError>> {
    tokio::select! {
        biased;
        released = grant.finish(outcome) => Some(released),
        _ = signals.next_fatal() => None,
    }
}

/// Changes the note and then releases, even if the grant is lost here. Returns the loss if the server reports one.
async fn release_with_note(tenure: &Tenure, grant: Grant, note: Option<Note>) -> Option<Loss> {
    let limit = validity(&grant) + GIVE_UP_TIMEOUT;
    // Name the lock only if it is the only one. If the named lock was broken, the server would leave the others held.
    let raw = raw_calls(tenure, (grant.tokens().len() == 1).then(|| grant.name()));
    // A dropped grant is released in the background, which could overtake the note.
    let lease = grant.into_lease();
    let calls = async {
        if let Some(note) = note {
            raw.renew(lease, None, Some(note)).await?;
        }
        raw.release(lease).await
    };
    match timeout(limit, calls).await {
        Ok(Err(GrantError::Lost(loss))) => Some(loss),
        _ => None,
    }
}

/// The exit status for the end of a command.
fn exit_status(ended: CommandEnd) -> Result<u8, Failure> {
    match ended {
        CommandEnd::Exited(exit_status) => Ok(u8::try_from(exit_status).unwrap_or(u8::MAX)),
        CommandEnd::Signalled(signal) => Ok(u8::try_from(128 + signal).unwrap_or(u8::MAX)),
        CommandEnd::WatchdogKilled => {
            let message = "the watchdog process that supervises the command was killed or frozen; command stopped";
            Err(Failure::new(Exit::Given(128 + 9), message))
        }
    }
}

/// Checks whether the command is gone: one that runs as another user cannot be killed.
async fn describe_stop(group: Option<Pid>) -> &'static str {
    let Some(group) = group else { return "command not started" };
    for _ in 0..EXIT_CHECKS_MAX {
        if platform().is_group_gone(group) {
            return "command stopped";
        }
        tokio::time::sleep(CHECK_INTERVAL_MIN).await;
    }
    if !platform().has_survivors(group) {
        return "command stopped";
    }
    "THE COMMAND COULD NOT BE STOPPED (does it run as another user?)"
}
