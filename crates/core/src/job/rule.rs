//! Decides whether a start runs, and records runs. The lock is the machine's part.

use std::time::Duration;

use super::period::CLOCK_SKEW_MAX;
use super::{
    ActiveRun, Declaration, Job, JobProgress, JobSettings, Period, Run, RunKind, RunResult,
    Schedule, Skip, SkipReason, Skipped, Start, StartTerms, UsedPeriod, Warning,
};
use crate::answer::{Granted, Holder};
use crate::id::{SessionId, Token};
use crate::limits;
use crate::stored::format::FormatVersion;
use crate::text::Note;
use crate::time::{Time, WallTime};

/// Within this time, equal requests for a rerun without a token are one request.
const REPETITION_WINDOW: Duration = Duration::from_secs(300);

/// A start at the moment of its execution.
pub(crate) struct Attempt<'a> {
    pub(crate) start: &'a Start,
    /// The period that its run would use.
    pub(crate) now: UsedPeriod,
    /// Hash of its request id.
    pub(crate) request: Option<u64>,
    /// Set if its client can be asked to start again.
    pub(crate) session: Option<SessionId>,
    /// Whether a connected start of its group is ahead of it in the queue.
    pub(crate) is_second_in_group: bool,
}

impl<'a> Attempt<'a> {
    /// `None` for a calendar without a period.
    pub(crate) fn new(start: &'a Start, date: WallTime, time: Time) -> Option<Self> {
        let period = match start.schedule {
            Schedule::Every(every) => Period::of_interval(date, every),
            Schedule::Calendar { .. } => start.period?,
        };
        // The period may come from another node, a moment earlier.
        let date = date.min(period.ends.before(Duration::from_millis(1))).max(period.begins);
        Some(Attempt {
            start,
            now: UsedPeriod { period, date, time },
            request: None,
            session: None,
            is_second_in_group: false,
        })
    }

    pub(super) fn terms(&self) -> StartTerms {
        self.start.terms.unwrap_or_default()
    }

    pub(super) fn has_calendar(&self) -> bool {
        self.start.period.is_some()
    }

    /// A start by cron may be early, because its machine has another clock. A scheduler has the server's.
    fn time_until_due(&self) -> Duration {
        let early = self.now.period.scheduled_at.since(self.now.date);
        if self.terms().is_scheduler { early } else { Duration::ZERO }
    }

    /// Whether its own schedule has come round since a run of another one, whose period overlaps its own.
    fn is_due_after(&self, used: &UsedPeriod, has_conflict: bool) -> bool {
        let UsedPeriod { period, date, .. } = self.now;
        match self.start.terms {
            None => false,
            Some(_) if self.has_calendar() => {
                !used.period.is_interval()
                    && used.date.max(used.period.scheduled_at) < period.scheduled_at
            }
            Some(_) => has_conflict && date.since(used.date) >= period.ends.since(period.begins),
        }
    }

    fn is_in_period(&self, used: &UsedPeriod) -> bool {
        let UsedPeriod { period, date, time } = self.now;
        if self.has_calendar() {
            (period.begins..period.ends).contains(&used.date)
        } else {
            used.is_current(date, time)
        }
    }

    /// Whether a server with a slightly later date has already run a later period.
    fn is_behind(&self, used: &UsedPeriod) -> bool {
        self.has_calendar()
            && (self.now.period.ends..=self.now.date.after(CLOCK_SKEW_MAX)).contains(&used.date)
    }

    fn declaration(&self) -> Declaration {
        let Start { schedule, host, .. } = self.start.clone();
        Declaration { schedule, host, expires: self.now.period.overdue_at() }
    }
}

impl Job {
    pub(crate) fn new(first: &Attempt<'_>) -> Self {
        Job {
            declared: first.declaration(),
            replaced: None,
            has_conflict: false,
            progress: JobProgress {
                done: first.now.period.preceding(first.now.date),
                ..JobProgress::default()
            },
            runs: Vec::new(),
            active: None,
            last_success: None,
            skipped: 0,
            last_skip: None,
            waiter: None,
            last_token: Token::default(),
            settings: JobSettings::default(),
        }
    }

    /// Stores the schedule of a start. A change causes one warning; machines that disagree get one with each start.
    pub(crate) fn declare(
        &mut self,
        attempt: &Attempt<'_>,
        format: FormatVersion,
    ) -> Option<Warning> {
        if let (Schedule::Every(every), Some(_)) = (&attempt.start.schedule, attempt.start.terms)
            && format >= FormatVersion::NEW_INTERVALS
        {
            self.progress.set_interval(*every, attempt.now);
        }
        self.settings.overdue_after = attempt.terms().overdue_after;
        let before = std::mem::replace(&mut self.declared, attempt.declaration());
        if before.schedule == self.declared.schedule {
            return self.conflict(attempt.now.date).cloned().map(Warning::OtherSchedule);
        }
        let earlier = self.replaced.replace(before.clone());
        self.has_conflict = earlier.is_some_and(|earlier| {
            earlier.schedule == self.declared.schedule && attempt.now.date < earlier.expires
        });
        // Readers count missed periods by the current schedule.
        self.runs.iter_mut().for_each(|run| run.due_since = None);
        Some(Warning::OtherSchedule(before))
    }

    /// Why the start runs if the lock is free; `None`: it does not.
    pub(crate) fn kind_of(&self, attempt: &Attempt<'_>) -> Option<RunKind> {
        if !attempt.time_until_due().is_zero() {
            return None;
        }
        let Some(used) = self.used_period(attempt) else {
            // An interval counts from the last scheduled run, so a rerun must never be one.
            let is_rerun = attempt.start.is_rerun && !attempt.has_calendar();
            return Some(if is_rerun { RunKind::Rerun } else { RunKind::Scheduled });
        };
        if attempt.start.is_rerun || self.progress.is_rerun_allowed {
            return Some(RunKind::Rerun);
        }
        let (outcome, _) = self.runs.first()?.end?;
        let has_failed = !matches!(outcome, RunResult::SUCCESS | RunResult::Broken);
        (has_failed && self.may_retry(attempt, used)).then_some(RunKind::Retry)
    }

    /// What is suspicious about the date of a start.
    pub(crate) fn check_date(&self, attempt: &Attempt<'_>) -> Option<Warning> {
        let (latest, now) = (self.progress.used[0]?, attempt.now);
        let used = self.used_period(attempt);
        let is_out_of_order =
            |used: UsedPeriod| used.date > latest.date || used.date >= now.period.next_ends;
        if latest.has_clock_gone_back(now.date, now.time) || used.is_some_and(is_out_of_order) {
            return Some(Warning::ClockWentBack);
        }
        let is_due = !attempt.has_calendar() && now.date.since(used?.date) >= now.period.length();
        (is_due && self.kind_of(attempt).is_none()).then_some(Warning::LongerInterval)
    }

    /// Records the beginning of a run.
    pub(crate) fn begin(&mut self, attempt: &Attempt<'_>, kind: RunKind, grant: &Granted) -> Run {
        self.update_done_period(attempt);
        let (before, UsedPeriod { period, date, .. }) = (self.progress.clone(), attempt.now);
        match kind {
            RunKind::Scheduled => self.use_period(attempt.now),
            RunKind::Rerun => self.progress.is_rerun_allowed = false,
            RunKind::Retry => self.progress.retries += 1,
        }
        if attempt.has_calendar() {
            // The run that a wrong clock has put into the next period must not cost that period its own.
            let next = period.ends..period.next_ends;
            self.progress.used[1]
                .take_if(|earlier| kind == RunKind::Scheduled && next.contains(&earlier.date));
        } else {
            self.progress.used[1].take_if(|earlier| earlier.date > date);
        }
        let run = Run {
            token: grant.token(),
            request: attempt.request,
            kind,
            host: attempt.start.host.clone(),
            scheduled_at: attempt.start.period.map(|period| period.scheduled_at),
            started_at: date,
            due_since: before.due_since(&period).filter(|_| kind == RunKind::Scheduled),
            end: None,
            detail: None,
        };
        self.runs.truncate(limits::JOB_RUNS_MAX - 1);
        self.runs.insert(0, run.clone());
        let hung_after = attempt.start.hung_after.unwrap_or(period.length());
        let hung_at = (!hung_after.is_zero()).then(|| date.after(hung_after));
        self.active = Some(Box::new(ActiveRun { ticket: grant.ticket, hung_at, before }));
        self.waiter = None;
        run
    }

    pub(crate) fn use_period(&mut self, used: UsedPeriod) {
        self.progress = JobProgress {
            used: [Some(used), self.progress.used[0]],
            done: used.period,
            ..JobProgress::default()
        };
    }

    /// Records a start that does not run now.
    pub(crate) fn skip(
        &mut self,
        attempt: &Attempt<'_>,
        holders: Vec<Holder>,
    ) -> (Skipped, Option<Warning>) {
        let (used, date) = (self.used_period(attempt), attempt.now.date);
        self.update_done_period(attempt);
        let reason = match self.kind_of(attempt) {
            _ if self.active.is_some() => SkipReason::Running,
            Some(_) => SkipReason::Held,
            None => SkipReason::Done,
        };
        let (wait, warning) = match attempt.terms().group {
            Some(group) => self.wait_in_queue(attempt, group),
            None => self.wait_by_polling(attempt, &holders),
        };
        if wait.is_none() {
            self.count_skip(attempt, reason);
        }
        let ran_at = self.runs.first().map(|run| run.started_at).or(used.map(|used| used.date));
        let ran_ago = ran_at.map(|at| date.since(at));
        let due_in = used.map_or(attempt.time_until_due(), |_| self.due_from().since(date));
        let failure = self.failure().filter(|_| reason == SkipReason::Done).cloned();
        (Skipped { reason, holders, ran_ago, due_in, wait, failure }, warning)
    }

    /// Records the end of the active run. `held` is its duration in machine time.
    pub(crate) fn end(
        &mut self,
        outcome: RunResult,
        detail: Option<&str>,
        date: WallTime,
        held: Duration,
    ) {
        self.active = None;
        let run = self.runs.first_mut().expect("an active run is listed");
        run.end = Some((outcome, date.since(run.started_at).max(held)));
        run.detail = detail.map(|text| Note::cleaned_to(text, limits::JOB_DETAIL_BYTES_MAX));
        if outcome == RunResult::SUCCESS {
            self.last_success = Some(date);
        }
    }

    /// Forgets the active run, which has not begun.
    pub(crate) fn undo(&mut self) {
        if let Some(active) = self.active.take() {
            self.progress = active.before;
            self.runs.remove(0);
        }
    }

    /// Lets the next start run. Returns whether it would have been skipped.
    pub(crate) fn allow_rerun(&mut self, date: WallTime) -> bool {
        let was_done = date < self.due_from();
        self.progress.is_rerun_allowed = true;
        was_done
    }

    /// Remembers a request for a rerun by its hash. Returns false for a repetition.
    pub(crate) fn note_rerun_request(&mut self, hash: u64, date: WallTime) -> bool {
        let last = &mut self.progress.rerun_request;
        let is_new =
            last.is_none_or(|(last, at)| last != hash || date.since(at) >= REPETITION_WINDOW);
        if is_new {
            *last = Some((hash, date));
        }
        is_new
    }

    /// The scheduled run because of which a start is not due.
    pub(crate) fn used_period(&self, attempt: &Attempt<'_>) -> Option<UsedPeriod> {
        let ([latest, earlier], now) = (self.progress.used, attempt.now);
        let has_conflict = self.conflict(now.date).is_some();
        if attempt.start.terms.is_none() && has_conflict {
            // Before format version 9, the last run held back the starts of both schedules.
            let current = latest.filter(|used| used.is_current(now.date, now.time));
            if current.is_some() {
                return current;
            }
        }
        let counts = |used: &UsedPeriod| {
            attempt.is_in_period(used) && !attempt.is_due_after(used, has_conflict)
        };
        latest.filter(|used| counts(used) || attempt.is_behind(used)).or(earlier.filter(counts))
    }

    /// The schedule or the clock may have changed since the last scheduled run.
    fn update_done_period(&mut self, attempt: &Attempt<'_>) {
        if let Some(used) = self.used_period(attempt) {
            let own = attempt.start.period.filter(|_| attempt.is_in_period(&used));
            self.progress.done = own.unwrap_or(used.period);
        }
    }

    pub(super) fn may_retry(&self, attempt: &Attempt<'_>, used: UsedPeriod) -> bool {
        self.progress.used[0] == Some(used)
            && self.progress.retries < attempt.start.retries
            && self.runs.first().is_some_and(|run| run.kind != RunKind::Rerun)
    }

    fn count_skip(&mut self, attempt: &Attempt<'_>, reason: SkipReason) {
        let request = attempt.request;
        if request.is_none() || self.last_skip.as_ref().is_none_or(|last| last.request != request) {
            self.skipped += 1;
            self.last_skip = Some(Skip {
                at: attempt.now.date,
                host: attempt.start.host.clone(),
                reason,
                request,
            });
        }
    }
}

impl JobProgress {
    /// Lets an interval count from the last scheduled run, whatever the schedule of that run was.
    fn set_interval(&mut self, every: Duration, now: UsedPeriod) {
        let before = self.used[0];
        for used in self.used.iter_mut().flatten() {
            used.period = Period::of_interval(used.date, every);
        }
        if let Some(last) = self.used[0].filter(|last| Some(*last) != before) {
            // No run was missed while the job had another schedule.
            let is_late = last.period.next_at < now.date;
            self.done = if is_late { now.period.preceding(now.date) } else { last.period };
        }
    }

    /// The end of the last period with a run, if there is a gap between that and `period`.
    fn due_since(&self, period: &Period) -> Option<WallTime> {
        let known = self.used.iter().flatten().map(|used| used.period).chain([self.done]);
        let ends = known.filter(|known| known.begins < period.begins).map(|known| known.ends);
        ends.max().filter(|ends| *ends < period.begins)
    }
}
