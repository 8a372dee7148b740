//! What readers see, of the model and of the machine.

use std::ops::Bound;

use tenure_core::job::{JobState, Period, Schedule, SkipReason};

use super::schedule::Run;
use super::*;
use crate::commands::{KEYS, NAMES, name, receipts};

#[derive(Debug, PartialEq)]
pub(crate) struct Views {
    locks: [ShownLock; NAMES.len()],
    /// The list of locks, filtered for jobs.
    job_locks: Vec<LockName>,
    jobs: Vec<ShownJob>,
    tables: Vec<(TableName, Vec<RowView>)>,
    keys: Vec<KeyRecord>,
    usage: [Usage; KEYS.len()],
    receipts: [bool; 4],
    format: FormatVersion,
}

#[derive(Debug, PartialEq)]
struct ShownLock {
    holders: Vec<HolderView>,
    /// Without the estimates.
    queue: Vec<WaiterView>,
    opens_in: Duration,
    history: Vec<HistoryEntry>,
    last_run: Option<HistoryEntry>,
    purpose: Option<Purpose>,
    job_due_from: Option<WallTime>,
    redis_key: Option<RedisKey>,
}

#[derive(Debug, PartialEq)]
pub(super) struct ShownJob {
    pub(super) name: LockName,
    pub(super) schedule: (Schedule, Option<Note>),
    pub(super) conflict: Option<String>,
    pub(super) state: JobState,
    pub(super) done: Period,
    pub(super) runs: Vec<Run>,
    pub(super) last_success: Option<WallTime>,
    pub(super) skipped: u64,
    pub(super) last_skip: Option<(WallTime, Option<Note>, SkipReason)>,
}

impl Views {
    pub(crate) fn of(machine: &Machine, date: WallTime) -> Self {
        let job_locks = machine.locks(&Page { jobs: true, ..Page::by_name("", "", usize::MAX) });
        let jobs = machine.jobs(Bound::Unbounded).into_iter().map(|(name, job)| ShownJob {
            name,
            schedule: (job.declared.schedule.clone(), job.declared.host.clone()),
            conflict: job
                .conflict(date)
                .map(|it| text::describe_other_schedule(&it.schedule, it.host.as_ref())),
            state: job.state(date),
            done: *job.done_period(),
            runs: job.runs.iter().map(Run::of).collect(),
            last_success: job.last_success,
            skipped: job.skipped,
            last_skip: job.last_skip.clone().map(|skip| (skip.at, skip.host, skip.reason)),
        });
        let tables = machine.tables(None, usize::MAX).tables.into_iter().map(
            |TableView { table, .. }| {
                let page = RowsPage {
                    table: &table,
                    prefix: "",
                    topic: None,
                    after: "",
                    limit: usize::MAX,
                };
                (table.clone(), machine.rows(&page).rows)
            },
        );
        Views {
            locks: NAMES.map(|it| ShownLock::of(machine, &name(it))),
            job_locks: job_locks.into_iter().map(|lock| lock.name).collect(),
            jobs: jobs.collect(),
            tables: tables.collect(),
            // The model has no dates of keys.
            keys: machine.keys(WallTime::default()),
            usage: key_names().map(|key| machine.usage(&key)),
            receipts: receipts().map(|it| machine.has_receipt(it)),
            format: machine.format(),
        }
    }
}

impl ShownLock {
    fn of(machine: &Machine, name: &LockName) -> Self {
        let LockView {
            holders, mut queue, opens_in, history, last_run, purpose, job_due_from, ..
        } = machine.lock(name);
        queue.iter_mut().for_each(|waiter| waiter.expected_in = None);
        let redis_key = match machine.occupancy(name) {
            Occupancy::Held(first) => first.redis_key,
            Occupancy::Available | Occupancy::Blocked { .. } => None,
        };
        ShownLock { holders, queue, opens_in, history, last_run, purpose, job_due_from, redis_key }
    }
}

impl Naive {
    pub(crate) fn views(&self) -> Views {
        let is_job =
            |name: &LockName| self.job(name).is_some() || self.purpose(name) == Some(Purpose::Job);
        let mut jobs = Vec::from_iter(self.jobs.iter().map(|job| job.shown(self.date)));
        jobs.sort_by_key(|job| job.name.clone());
        Views {
            locks: NAMES.map(|it| self.shown_lock(&name(it))),
            // A start that is skipped creates its job, but no lock.
            job_locks: NAMES
                .map(name)
                .into_iter()
                .filter(|it| self.lock(it).is_some() && is_job(it))
                .collect(),
            jobs,
            tables: self.shown_tables(),
            keys: self.keys.iter().map(|key| key.shown(self.now)).collect(),
            usage: key_names().map(|key| self.usage(&key)),
            receipts: receipts().map(|it| self.has_receipt(it)),
            format: self.format,
        }
    }

    pub(super) fn shown_holders(&self, name: &LockName) -> Vec<Holder> {
        let holder = |(token, id, claim)| Holder {
            token,
            claim,
            owner: self.ticket(id).shown_owner(),
            session: self.ticket(id).session(),
            note: self.ticket(id).note.clone(),
            held_for: self.held_for(id),
            expires_in: self.until(id).since(self.now),
            redis_value: self.redis_key(id).map(|key| key.value),
            redis_details: self.redis_key(id).and_then(|key| key.details),
        };
        self.holders(name).into_iter().map(holder).collect()
    }

    fn shown_lock(&self, name: &LockName) -> ShownLock {
        let ids = self.holders_with(name, None);
        let holders =
            self.shown_holders(name).into_iter().zip(&ids).map(|(holder, id)| HolderView {
                holder,
                key: self.ticket(*id).key.clone(),
                recall: self.recall_of(*id, Some(name)),
                under: self.outer_lock(*id),
            });
        let all = self.history(name);
        let history = all.iter().map(|past| {
            let attributes = run_extended_by(&all, past).unwrap_or(past).attributes.clone();
            HistoryEntry { attributes, ..past.clone() }
        });
        ShownLock {
            holders: holders.collect(),
            queue: self.shown_queue(name),
            opens_in: self.opens(name).since(self.now),
            history: history.collect(),
            last_run: last_run(&all).cloned(),
            purpose: self.purpose(name),
            job_due_from: self.job(name).map(|job| job.due_from()),
            redis_key: ids.first().and_then(|id| self.redis_key(*id)),
        }
    }

    fn shown_queue(&self, name: &LockName) -> Vec<WaiterView> {
        let upgrade = self
            .upgrade_at(name)
            .map(|it| (self.ticket(it.ticket), Claim::Exclusive, it.arrived, it.wait_until));
        let queued = self.queue(name).into_iter().map(|(id, claim)| (self.ticket(id), claim));
        let queued =
            queued.map(|(ticket, claim)| (ticket, claim, ticket.arrived, ticket.wait_until));
        let waiters = upgrade.into_iter().chain(queued).zip(1..);
        let waiters = waiters.map(|((ticket, claim, arrived, until), position)| WaiterView {
            position,
            claim,
            owner: ticket.shown_owner(),
            session: ticket.session(),
            note: ticket.note.clone(),
            waited: self.now.since(arrived),
            wait_left: until.since(self.now),
            absent: self.is_absent(ticket.id),
            expected_in: None,
            is_standby: ticket.granted.is_none() && self.is_standby(ticket.id),
            under: self.outer_lock(ticket.id),
        });
        waiters.collect()
    }

    /// By the next waiter, the first holder or the last grant. An owner's purpose is that of its oldest request.
    fn purpose(&self, name: &LockName) -> Option<Purpose> {
        if let Some((id, _)) = self.queue(name).first().filter(|(id, _)| self.is_standby(*id)) {
            return self.shown_attributes(*id).purpose;
        }
        let Some(&(_, id, _)) = self.holders(name).first() else {
            return last_run(&self.history(name)).map(|_| Purpose::Job);
        };
        let is_first = self.grants_of_owner(id).into_iter().min() == Some(id);
        let is_fresh = self.owner_of(self.ticket(id)) == OwnerId::Fresh(id);
        self.shown_attributes(id).purpose.filter(|_| is_first && !is_fresh)
    }
}

pub(super) fn last_run(history: &[HistoryEntry]) -> Option<&HistoryEntry> {
    let last = history.iter().find(|past| !past.attributes.has_not_begun)?;
    if is_run(last) { Some(last) } else { run_extended_by(history, last) }
}

/// The run that was handed over to a grant which then expired.
fn run_extended_by<'a>(
    history: &'a [HistoryEntry],
    past: &HistoryEntry,
) -> Option<&'a HistoryEntry> {
    let run = history.iter().find(|other| other.token < past.token)?;
    let is_extension = (run.ended, past.ended) == (Ended::HandedOver, Ended::Expired);
    (is_extension && run.note == past.note && is_run(run)).then_some(run)
}

fn is_run(past: &HistoryEntry) -> bool {
    past.attributes.purpose == Some(Purpose::Job)
}

fn key_names() -> [KeyName; KEYS.len()] {
    KEYS.map(|key| KeyName::new(key).expect("valid key name"))
}
