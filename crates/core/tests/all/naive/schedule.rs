//! When a job is due, and the record of its runs. Of the machine's rule it uses only the types of commands and answers.

mod waiting;

use tenure_core::job::{
    JobState, Period, RunKind, RunResult, Schedule, SkipReason, Skipped, Start, StartTerms,
};

use super::*;

const SKEW: Duration = Duration::from_secs(60);
const SUCCESS: RunResult = RunResult::Reported(RunEnd::Finished);

#[derive(Clone)]
pub(super) struct Job {
    pub(super) name: LockName,
    /// The last ended grant that it knows.
    pub(super) last_token: Token,
    /// The schedule of the latest start, and the one before it.
    declared: Declared,
    replaced: Option<Declared>,
    has_alternated: bool,
    progress: Progress,
    /// With the requests of their starts, newest first.
    runs: Vec<(Option<Scope>, Run)>,
    /// The ticket of the run, when it hangs, and the progress without it.
    active: Option<(TicketId, Option<WallTime>, Progress)>,
    last_success: Option<WallTime>,
    skips: Vec<(Option<Scope>, WallTime, Option<Note>, SkipReason)>,
    waiter: Option<(SessionId, WallTime)>,
    overdue_after: Option<Duration>,
    pub(super) is_implicit: bool,
}

#[derive(Clone)]
struct Declared {
    schedule: Schedule,
    host: Option<Note>,
    expires: WallTime,
}

#[derive(Clone, Default)]
struct Progress {
    /// The last two scheduled runs.
    latest: Option<Moment>,
    earlier: Option<Moment>,
    done: Period,
    retries: u32,
    may_rerun: bool,
    rerun_request: Option<(OperatorAction, WallTime)>,
}

/// A start by both clocks, and its period.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Moment {
    period: Period,
    date: WallTime,
    time: Time,
}

pub(super) struct Attempt<'a> {
    start: &'a Start,
    pub(super) now: Moment,
    request: Option<Scope>,
    /// Set if the client can be asked to start again.
    session: Option<SessionId>,
    /// Whether another start waits in its stead.
    pub(super) is_represented: bool,
}

/// The public fields of a [`job::Run`].
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Run {
    pub(super) token: Token,
    kind: RunKind,
    host: Option<Note>,
    scheduled_at: Option<WallTime>,
    started_at: WallTime,
    due_since: Option<WallTime>,
    pub(super) end: Option<(RunResult, Duration)>,
    detail: Option<Note>,
}

impl Run {
    pub(super) fn of(run: &job::Run) -> Self {
        let job::Run {
            token, kind, host, scheduled_at, started_at, due_since, end, detail, ..
        } = run.clone();
        Run { token, kind, host, scheduled_at, started_at, due_since, end, detail }
    }
}

impl Moment {
    /// The start of a past run whose delay lasts until `opens`.
    fn of_delay(past: &HistoryEntry, now: Time, opens: Time) -> Self {
        let time = Time::ZERO + (now.since(Time::ZERO) - past.ended_ago - past.held);
        let date = past.at.before(past.held);
        Moment { period: period_from(date, interval_of(opens.since(time))), date, time }
    }

    pub(super) fn end_time(&self) -> Time {
        self.time + self.period.ends.since(self.date)
    }

    /// Whether neither clock has left its period.
    fn lasts_until(&self, now: Moment) -> bool {
        now.date >= self.date.before(length(&self.period).max(SKEW))
            && now.date < self.period.ends
            && now.time < self.end_time()
    }
}

impl<'a> Attempt<'a> {
    pub(super) fn new(
        start: &'a Start,
        (date, time): (WallTime, Time),
        request: Option<Scope>,
        session: Option<SessionId>,
    ) -> Result<Self, String> {
        let period = match start.schedule {
            Schedule::Every(every) => period_from(date, every),
            Schedule::Calendar { .. } => start.period.ok_or("invalid schedule")?,
        };
        let date = WallTime(date.0.min(period.ends.0.saturating_sub(1)).max(period.begins.0));
        Ok(Attempt {
            start,
            now: Moment { period, date, time },
            request,
            session,
            is_represented: false,
        })
    }

    fn terms(&self) -> StartTerms {
        self.start.terms.unwrap_or_default()
    }

    /// Only a scheduler waits for the scheduled time.
    fn is_early(&self) -> bool {
        self.terms().is_scheduler && self.now.date < self.now.period.scheduled_at
    }

    fn shares_period_with(&self, run: &Moment) -> bool {
        match self.start.period {
            Some(period) => period.begins <= run.date && run.date < period.ends,
            None => run.lasts_until(self.now),
        }
    }

    fn declared(&self) -> Declared {
        let Start { schedule, host, .. } = self.start.clone();
        Declared { schedule, host, expires: overdue_at(&self.now.period) }
    }
}

impl Job {
    /// Its first run is expected at once.
    pub(super) fn new(name: &LockName, first: &Attempt<'_>) -> Self {
        let Moment { period, date, .. } = first.now;
        let (begins, ends) = (period.begins.before(length(&period)), period.begins);
        let done =
            Period { begins, scheduled_at: begins, ends, next_at: date, next_ends: period.ends };
        Job {
            name: name.clone(),
            last_token: Token::default(),
            declared: first.declared(),
            replaced: None,
            has_alternated: false,
            progress: Progress { done, ..Progress::default() },
            runs: vec![],
            active: None,
            last_success: None,
            skips: vec![],
            waiter: None,
            overdue_after: None,
            is_implicit: false,
        }
    }

    /// The job of a past run that has left a delay.
    pub(super) fn of_delay(
        name: &LockName,
        past: &HistoryEntry,
        now: Time,
        opens: Time,
    ) -> Option<Self> {
        let run = Moment::of_delay(past, now, opens);
        let start = Start::new(Schedule::Every(length(&run.period)), None);
        let mut job = Job::new(name, &Attempt::new(&start, (run.date, run.time), None, None).ok()?);
        job.adopt(past, now, opens);
        (opens > run.time + past.held).then_some(job)
    }

    pub(super) fn has_schedule(&self, schedule: &Schedule) -> bool {
        self.declared.schedule == *schedule
    }

    /// The last run that has ended, unless it succeeded.
    pub(super) fn failure(&self) -> Option<&Run> {
        let (_, run) = self.runs.get(usize::from(self.active.is_some()))?;
        (run.end?.0 != SUCCESS).then_some(run)
    }

    pub(super) fn is_abandoned(&self, date: WallTime) -> bool {
        let is_late = self.state(date) == JobState::Overdue && date >= self.due_from();
        self.is_implicit && self.progress.earlier.is_none() && is_late
    }

    pub(super) fn ticket(&self) -> Option<TicketId> {
        self.active.as_ref().map(|(ticket, ..)| *ticket)
    }

    pub(super) fn has_calendar(&self) -> bool {
        matches!(self.declared.schedule, Schedule::Calendar { .. })
    }

    pub(super) fn runs(&self) -> Vec<Run> {
        self.runs.iter().map(|(_, run)| run.clone()).collect()
    }

    pub(super) fn latest_run(&self) -> &Run {
        &self.runs[0].1
    }

    pub(super) fn run_of(&self, scope: &Scope) -> Option<&Run> {
        self.runs.iter().find(|(request, _)| request.as_ref() == Some(scope)).map(|(_, run)| run)
    }

    pub(super) fn due_from(&self) -> WallTime {
        if self.progress.may_rerun { WallTime(0) } else { self.progress.done.ends }
    }

    /// The warning while machines disagree.
    pub(super) fn conflict(&self, date: WallTime) -> Option<String> {
        let other = self.replaced.as_ref().filter(|it| self.has_alternated && date < it.expires)?;
        Some(text::describe_other_schedule(&other.schedule, other.host.as_ref()))
    }

    /// The delay of an unknown run becomes a period.
    pub(super) fn adopt(&mut self, past: &HistoryEntry, now: Time, opens: Time) {
        let token = past.token.expect("a past grant has one");
        if token > self.last_token && attributes::purpose_of(&past.owner) == Some(Purpose::Job) {
            self.use_period(Moment::of_delay(past, now, opens));
            self.last_token = token;
        }
    }

    /// Lists a past run, if no other one has ended.
    pub(super) fn adopt_outcome(&mut self, past: &HistoryEntry) {
        let is_first = self.runs.iter().all(|(_, run)| run.end.is_none());
        let Some(end) = past.run().filter(|_| is_first) else { return };
        let run = Run {
            token: past.token.expect("a past grant has one"),
            kind: RunKind::Scheduled,
            host: None,
            scheduled_at: None,
            started_at: past.at.before(past.held),
            due_since: None,
            end: Some((RunResult::Reported(end), past.held)),
            detail: None,
        };
        self.runs.push((None, run));
        self.last_success = (end == RunEnd::Finished).then_some(past.at);
    }

    pub(super) fn expect_run_after(&mut self, moment: Moment) {
        self.progress.done = moment.period;
    }

    /// Since format version 11, the last runs count as runs of the declared interval.
    pub(super) fn apply_interval(&mut self, attempt: &Attempt<'_>) {
        let Schedule::Every(every) = attempt.start.schedule else { return };
        let of_interval = |run: Moment| Moment { period: period_from(run.date, every), ..run };
        let (before, latest) = (self.progress.latest, self.progress.latest.map(of_interval));
        (self.progress.latest, self.progress.earlier) =
            (latest, self.progress.earlier.map(of_interval));
        match latest {
            _ if latest == before => {}
            Some(run) if attempt.now.date <= run.period.next_at => self.progress.done = run.period,
            _ => self.progress.done = Job::new(&self.name, attempt).progress.done,
        }
    }

    /// Returns the warning.
    pub(super) fn declare(&mut self, attempt: &Attempt<'_>) -> Option<String> {
        let (before, date) = (self.declared.clone(), attempt.now.date);
        (self.declared, self.overdue_after) = (attempt.declared(), attempt.terms().overdue_after);
        if before.schedule == attempt.start.schedule {
            return self.conflict(date);
        }
        let is_back = |it: &Declared| it.schedule == attempt.start.schedule && date < it.expires;
        self.has_alternated = self.replaced.as_ref().is_some_and(is_back);
        self.runs.iter_mut().for_each(|(_, run)| run.due_since = None);
        let warning = text::describe_other_schedule(&before.schedule, before.host.as_ref());
        self.replaced = Some(before);
        Some(warning)
    }

    pub(super) fn doubt_about_date(&self, attempt: &Attempt<'_>) -> Option<String> {
        let (latest, now, done) = (self.progress.latest?, attempt.now, self.done_by(attempt));
        let passed = now.time.since(latest.time);
        let is_slow = now.date.after(SKEW + passed / 1000) < latest.date.after(passed);
        if is_slow
            || done.is_some_and(|it| it.date > latest.date || it.date >= now.period.next_ends)
        {
            return Some("ClockWentBack".into());
        }
        let has_waited = now.date.since(done?.date) >= length(&now.period);
        let is_skipped = attempt.start.period.is_none() && self.kind_of(attempt).is_none();
        (has_waited && is_skipped).then(|| "LongerInterval".into())
    }

    /// Why a start runs if the lock is free.
    pub(super) fn kind_of(&self, attempt: &Attempt<'_>) -> Option<RunKind> {
        let result = self.runs.first().and_then(|(_, run)| run.end).map(|(result, _)| result);
        let has_failed = result.is_some_and(|it| it != SUCCESS && it != RunResult::Broken);
        match self.done_by(attempt) {
            _ if attempt.is_early() => None,
            None if attempt.start.is_rerun && attempt.start.period.is_none() => {
                Some(RunKind::Rerun)
            }
            None => Some(RunKind::Scheduled),
            Some(_) if attempt.start.is_rerun || self.progress.may_rerun => Some(RunKind::Rerun),
            Some(_) => (has_failed && self.has_retry_for(attempt)).then_some(RunKind::Retry),
        }
    }

    pub(super) fn begin(
        &mut self,
        attempt: &Attempt<'_>,
        kind: RunKind,
        id: TicketId,
        token: Token,
    ) {
        self.follow_schedule(attempt);
        let (before, Moment { period, date, .. }) = (self.progress.clone(), attempt.now);
        match kind {
            RunKind::Scheduled => self.use_period(attempt.now),
            RunKind::Rerun => self.progress.may_rerun = false,
            RunKind::Retry => self.progress.retries += 1,
        }
        // A run under a wrong date must not cost a later period its own.
        self.progress.earlier.take_if(|it| match attempt.start.period {
            Some(_) => {
                kind == RunKind::Scheduled && (period.ends..period.next_ends).contains(&it.date)
            }
            None => it.date > date,
        });
        let known = [before.latest, before.earlier].into_iter().flatten().map(|it| it.period);
        let past = known.chain([before.done]).filter(|it| it.begins < period.begins);
        let gap_from = past.map(|it| it.ends).max().filter(|ends| *ends < period.begins);
        let run = Run {
            token,
            kind,
            host: attempt.start.host.clone(),
            scheduled_at: attempt.start.period.map(|period| period.scheduled_at),
            started_at: date,
            due_since: gap_from.filter(|_| kind == RunKind::Scheduled),
            end: None,
            detail: None,
        };
        self.runs.insert(0, (attempt.request.clone(), run));
        self.runs.truncate(limits::JOB_RUNS_MAX);
        let limit = Some(attempt.start.hung_after.unwrap_or(length(&period)));
        let hung_at = limit.filter(|limit| !limit.is_zero()).map(|limit| date.after(limit));
        (self.active, self.waiter) = (Some((id, hung_at, before)), None);
    }

    /// Also returns the warning about a run that is lost.
    pub(super) fn skip(
        &mut self,
        attempt: &Attempt<'_>,
        holders: Vec<Holder>,
    ) -> (Skipped, Option<&'static str>) {
        self.follow_schedule(attempt);
        let (done, date) = (self.done_by(attempt), attempt.now.date);
        let reason = match (&self.active, self.kind_of(attempt)) {
            (Some(_), _) => SkipReason::Running,
            (None, Some(_)) => SkipReason::Held,
            (None, None) => SkipReason::Done,
        };
        let (wait, warning) = match attempt.terms().group {
            Some(group) => self.queue(attempt, group),
            None => self.poll(attempt, &holders),
        };
        let is_counted =
            self.skips.last().is_some_and(|(last, ..)| last.is_some() && *last == attempt.request);
        if wait.is_none() && !is_counted {
            self.skips.push((attempt.request.clone(), date, attempt.start.host.clone(), reason));
        }
        let ran_at = self.runs.first().map(|(_, run)| run.started_at).or(done.map(|it| it.date));
        let due_in = match done {
            Some(_) => self.due_from().since(date),
            None if attempt.is_early() => attempt.now.period.scheduled_at.since(date),
            None => Duration::ZERO,
        };
        let ran_ago = ran_at.map(|at| date.since(at));
        (Skipped { reason, holders, ran_ago, due_in, wait, failure: None }, warning)
    }

    /// Without a result, the run has not begun and does not count.
    pub(super) fn end(
        &mut self,
        token: Token,
        result: Option<RunResult>,
        detail: Option<String>,
        date: WallTime,
        held: Duration,
    ) {
        let (.., before) = self.active.take().expect("it runs");
        self.last_token = token;
        let Some(result) = result else {
            self.progress = before;
            self.runs.remove(0);
            return;
        };
        let run = &mut self.runs[0].1;
        run.end = Some((result, held.max(date.since(run.started_at))));
        run.detail = detail.map(|text| Note::cleaned_to(&text, limits::JOB_DETAIL_BYTES_MAX));
        self.last_success = (result == SUCCESS).then_some(date).or(self.last_success);
    }

    /// Returns whether the job was not due.
    pub(super) fn allow_rerun(&mut self, date: WallTime) -> bool {
        let was_done = date < self.due_from();
        self.progress.may_rerun = true;
        was_done
    }

    /// Whether the same request came in the last five minutes. Remembers a new one.
    pub(super) fn is_repeated_rerun(&mut self, request: OperatorAction, date: WallTime) -> bool {
        let last = &mut self.progress.rerun_request;
        let is_same =
            last.as_ref().is_some_and(|(it, at)| *it == request && date.since(*at).as_secs() < 300);
        if !is_same {
            *last = Some((request, date));
        }
        is_same
    }

    pub(super) fn shown(&self, date: WallTime) -> views::ShownJob {
        views::ShownJob {
            name: self.name.clone(),
            schedule: (self.declared.schedule.clone(), self.declared.host.clone()),
            conflict: self.conflict(date),
            state: self.state(date),
            done: self.progress.done,
            runs: self.runs(),
            last_success: self.last_success,
            skipped: self.skips.len() as u64,
            last_skip: self.skips.last().cloned().map(|(_, at, host, reason)| (at, host, reason)),
        }
    }

    fn state(&self, date: WallTime) -> JobState {
        let (done, last) = (&self.progress.done, self.runs.first().map(|(_, run)| run));
        let is_made_up = last.is_some_and(|run| {
            let is_recent = run.started_at <= date && date.since(run.started_at) < length(done);
            run.kind == RunKind::Rerun && run.started_at >= done.ends && is_recent
        });
        let late_at = self.overdue_after.map_or(overdue_at(done), |it| done.next_at.after(it));
        let is_late = date >= late_at || done.begins.since(date) > length(done) + SKEW;
        match (&self.active, self.failure()) {
            (Some((_, Some(hung_at), _)), _) if date >= *hung_at => JobState::Hung,
            (None, _) if is_late && !is_made_up && !length(done).is_zero() => JobState::Overdue,
            (_, Some(_)) => JobState::Failed,
            (Some(_), None) => JobState::Running,
            (None, None) => JobState::Ok,
        }
    }

    /// The scheduled run because of which a start is not due.
    fn done_by(&self, attempt: &Attempt<'_>) -> Option<Moment> {
        let now = attempt.now;
        let latest = self.progress.latest.filter(|run| {
            let is_just_ahead = now.period.ends <= run.date && run.date <= now.date.after(SKEW);
            self.counts_for(attempt, run)
                || attempt.start.period.is_some() && is_just_ahead
                || attempt.start.terms.is_none()
                    && self.conflict(now.date).is_some()
                    && run.lasts_until(now)
        });
        latest.or(self.progress.earlier.filter(|run| self.counts_for(attempt, run)))
    }

    /// A start with terms is due again once its own schedule has come round since the run.
    fn counts_for(&self, attempt: &Attempt<'_>, run: &Moment) -> bool {
        let has_come_round = match attempt.start.schedule {
            Schedule::Calendar { .. } => {
                let (own, other) = (attempt.now.period.scheduled_at, run.period.scheduled_at);
                run.period.begins != other && other < own && run.date < own
            }
            Schedule::Every(every) => {
                self.conflict(attempt.now.date).is_some()
                    && attempt.now.date.since(run.date).as_millis() >= (every * 9 / 10).as_millis()
            }
        };
        attempt.shares_period_with(run) && !(attempt.start.terms.is_some() && has_come_round)
    }

    fn has_retry_for(&self, attempt: &Attempt<'_>) -> bool {
        self.done_by(attempt) == self.progress.latest
            && self.progress.retries < attempt.start.retries
            && self.runs.first().is_some_and(|(_, run)| run.kind != RunKind::Rerun)
    }

    /// The next run is expected by the calendar of the latest start.
    fn follow_schedule(&mut self, attempt: &Attempt<'_>) {
        if let Some(run) = self.done_by(attempt) {
            self.progress.done = match attempt.start.period {
                Some(period) if attempt.shares_period_with(&run) => period,
                _ => run.period,
            };
        }
    }

    fn use_period(&mut self, run: Moment) {
        let (latest, earlier) = (Some(run), self.progress.latest);
        self.progress = Progress { latest, earlier, done: run.period, ..Progress::default() };
    }
}

/// An earlier client sends nine tenths of its interval.
pub(super) fn interval_of(at_least: Duration) -> Duration {
    Duration::from_millis((at_least.as_secs_f64() * 10_000.0 / 9.0).round() as u64)
}

fn period_from(begins: WallTime, every: Duration) -> Period {
    let (ends, next_at) = (begins.after(every * 9 / 10), begins.after(every));
    Period { begins, scheduled_at: begins, ends, next_at, next_ends: ends.after(every) }
}

fn length(period: &Period) -> Duration {
    period.next_at.since(period.scheduled_at)
}

/// After half of the next period, or an hour.
fn overdue_at(period: &Period) -> WallTime {
    period.next_at.after(Duration::from_secs(3600).min(period.next_ends.since(period.ends) / 2))
}
