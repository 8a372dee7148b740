//! Starts of jobs, and the commands about them.

use std::time::Duration;

use tenure_core::job::{Finish, JobAction, JobCommand, Period, Schedule, Start, StartTerms};
use tenure_core::*;

use super::Draw;

impl Draw<'_> {
    pub(super) fn make_start(&self, acquire: &mut Acquire) {
        let name = self.name();
        let terms = (!self.one_in(4)).then(|| self.terms());
        acquire.start = Some(Box::new(Start { terms, ..self.start(&name) }));
        acquire.attributes.purpose = Some(Purpose::Job).filter(|_| !self.one_in(4));
        if !self.one_in(8) {
            (acquire.life, acquire.request) =
                (Life::Session(self.session()), RequestName::Client(self.request_id()));
            acquire.at_least = Duration::ZERO;
        }
        self.make_run(acquire, name);
    }

    /// An earlier client sends only the purpose and `at_least`.
    pub(super) fn make_earlier_start(&self, acquire: &mut Acquire) {
        acquire.attributes.purpose = Some(Purpose::Job).filter(|_| !self.one_in(6));
        acquire.attributes.counts_if_cancelled = self.one_in(2);
        acquire.attributes.is_of_once = self.one_in(2);
        acquire.at_least = self.seconds(&[9, 54, 54, 7]);
        self.make_run(acquire, self.name());
    }

    /// Sometimes the next request of a start that waits in the queue: for its place, or else the start again.
    pub(super) fn continue_wait(&self) -> Option<Acquire> {
        let (mut acquire, wait) = self.recent(&self.known.queued_starts)?;
        let Life::Session(handle) = acquire.life else { return None };
        let (lock, session) = (self.machine.lock(&acquire.wants[0].name), Some(handle.id));
        let is_queued = lock.queue.iter().any(|it| it.session == session);
        let is_granted = lock.holders.iter().any(|it| it.holder.session == session);
        let is_urgent = is_granted || !is_queued && self.generator.wall < wait.until;
        if !self.one_in(if is_urgent { 3 } else { 12 }) {
            return None;
        }
        (acquire.lease, acquire.request) = (self.new_lease(), self.request());
        let mut start = acquire.start.take()?;
        if (is_queued || is_granted) != self.one_in(10) {
            (start.period, start.waits_until) = (self.period_of(&start.schedule), Some(wait.until));
            return Some(Acquire { start: Some(start), ..acquire });
        }
        let (purpose, place) = (Some(Purpose::Job), wait.place);
        let attributes =
            Attributes { purpose, place, has_not_begun: true, ..Attributes::default() };
        Some(Acquire { wait: self.seconds(&[10, 180, 180]), attributes, ..acquire })
    }

    pub(super) fn group(&self) -> u64 {
        self.number(&[1, 1, 2])
    }

    fn start(&self, name: &LockName) -> Start {
        let schedule = self.schedule(name);
        Start {
            period: self.period_of(&schedule),
            schedule,
            host: (!self.one_in(6)).then(|| self.note(&["app1", "app2"])),
            retries: self.number(&[0, 1, 2, 2]) as u32,
            hung_after: self.one_in(4).then(|| self.seconds(&[0, 1, 30])),
            is_rerun: self.one_in(12),
            waits_until: self.recent(&self.known.waits_until).filter(|_| self.one_in(3)),
            terms: None,
        }
    }

    fn terms(&self) -> StartTerms {
        StartTerms {
            group: (!self.one_in(5)).then(|| self.group()),
            wait: self.one_in(3).then(|| self.seconds(&[0, 2, 30, 300])),
            overdue_after: self.one_in(4).then(|| self.seconds(&[1, 300])),
            is_scheduler: self.one_in(5),
        }
    }

    fn make_run(&self, acquire: &mut Acquire, name: LockName) {
        if !self.is_extreme() {
            acquire.wants = vec![Want { name, claim: Claim::Exclusive }];
        }
        if !self.one_in(10) {
            acquire.owner = Owner::new(format!("once-{}", self.below(50))).ok();
            (acquire.wait, acquire.lock_delay) = (Duration::ZERO, Duration::ZERO);
        }
    }

    /// In most cases the one that the job has.
    fn schedule(&self, name: &LockName) -> Schedule {
        let declared = self.machine.job(name).map(|job| job.declared.schedule.clone());
        declared.filter(|_| !self.one_in(8)).unwrap_or_else(|| {
            variant!(self, Schedule {
                Schedule::Every(_), 1 => Schedule::Every(self.seconds(&[10, 10, 60, 60, 60, 60, 0]));
                Schedule::Calendar { .. }, 1 => Schedule::Calendar {
                    expression: self.note(&["20", "120", "120"]),
                    time_zone: self.note(&["UTC"]),
                };
            })
})
    }

    fn period_of(&self, schedule: &Schedule) -> Option<Period> {
        match schedule {
            _ if self.is_extreme() => self.one_in(2).then(|| self.extreme_period()),
            Schedule::Calendar { expression, .. } if !self.one_in(30) => {
                Some(self.period(expression.as_str().parse().unwrap_or(1)))
            }
            Schedule::Calendar { .. } | Schedule::Every(_) => None,
        }
    }

    /// The period of a calendar with a run after every so many seconds, as a node with a similar date computes it.
    fn period(&self, seconds: u64) -> Period {
        let length = Duration::from_secs(seconds);
        let date = self.generator.wall.before(self.seconds(&[0, 0, 0, 0, 0, 1])).0;
        let begins = WallTime(date - date % (seconds * 1000));
        let (scheduled_at, ends) = (begins.after(length / 10), begins.after(length));
        let (next_at, next_ends) = (scheduled_at.after(length), ends.after(length));
        Period { begins, scheduled_at, ends, next_at, next_ends }
    }

    fn extreme_period(&self) -> Period {
        let date = || WallTime(self.of(&[0, 1, self.generator.wall.0, u64::MAX]));
        let (begins, ends) = (date(), date());
        Period { begins, scheduled_at: date(), ends, next_at: date(), next_ends: date() }
    }

    pub(super) fn job_command(&self) -> JobCommand {
        let starts = self.known.requests.iter().filter(|it| it.start.is_some());
        let starts = Vec::from_iter(starts);
        // A run that has waited has the lease of its place.
        let tickets = self.known.tickets.iter().filter_map(|id| self.machine.granted_to(*id));
        let granted = Vec::from_iter(tickets.map(|it| RequestName::Client(it.request)));
        let is_running = |it: &&Acquire| granted.contains(&it.request);
        let running = starts.iter().copied().rfind(is_running).filter(|_| !self.one_in(4));
        let start = running.or_else(|| self.recent(&starts));
        let first = start.and_then(|start| start.wants.first());
        let name = first.map_or_else(|| self.name(), |want| want.name.clone());
        let last = self.machine.job(&name).and_then(|job| job.runs.first().map(|run| run.token));
        let token = last.filter(|_| !self.one_in(4)).unwrap_or_else(|| self.grant().token);
        let is_abandoned =
            self.machine.job(&name).is_some_and(|job| job.is_abandoned(self.generator.wall));
        let action = variant!(self, JobAction {
            JobAction::Finish(_), 24 => JobAction::Finish(self.finish(start));
            JobAction::Rerun(..), 3 => JobAction::Rerun(token, self.operator());
            JobAction::Remove(_), 1 => JobAction::Remove(self.operator());
            JobAction::Declare(..), 2 => JobAction::Declare(self.start(&name), self.terms());
            JobAction::Adopt, 3 => JobAction::Adopt;
            JobAction::Forget, if is_abandoned { 100 } else { 4 } => JobAction::Forget;
        });
        JobCommand { name, action }
    }

    fn finish(&self, start: Option<&Acquire>) -> Finish {
        let (session, request) = match start.map(|start| (start.life, &start.request)) {
            Some((Life::Session(handle), RequestName::Client(id))) => (handle, id.clone()),
            _ => (self.session(), self.request_id()),
        };
        let end = (!self.one_in(5)).then(|| self.run_end());
        let detail = self.one_in(2).then(|| self.note(&["disk full", " signal 15 "]));
        Finish { caller: self.caller(), session, request, end, detail }
    }

    pub(super) fn run_end(&self) -> RunEnd {
        variant!(self, RunEnd {
            RunEnd::Finished, 2 => RunEnd::Finished;
            RunEnd::Failed(_), 2 => RunEnd::Failed(self.of(&[None, Some(3), Some(255)]));
            RunEnd::Stopped, 1 => RunEnd::Stopped;
        })
    }
}
