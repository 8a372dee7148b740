//! Encodes what the rules have decided, and what readers see. A new field or a new name does not change these bytes.

use std::ops::Bound;

use tenure_core::job::{Job, JobState, StartAnswer, Warning};
use tenure_core::*;

macro_rules! encode {
    ($($value:expr),+) => {
        postcard::to_stdvec(&($(&$value,)+)).expect("it is plain data")
    };
}

pub(super) fn answers(applied: &Applied) -> Vec<u8> {
    let settled = each(&applied.settled, |(ticket, outcome)| match outcome {
        Settled::Granted(it) => encode!(ticket, grant(it)),
        Settled::Refused(it) => encode!(ticket, refusal(it)),
    });
    encode!(each(&applied.answers, answer), settled)
}

pub(super) fn changes(applied: &Applied) -> Vec<u8> {
    each(&applied.changes, |change| match change {
        Change::Lock(it) => encode!(change, it.at, it.under, it.attributes, it.run_end()),
        Change::SessionEnded { .. } | Change::Row(_) => encode!(change, change.at()),
    })
}

pub(super) fn views(machine: &Machine, date: WallTime) -> Vec<u8> {
    let all = Page::by_name("", "", usize::MAX);
    let locks = each(&machine.locks(&all), |listed| {
        let name = &listed.name;
        let waits = each(&listed.holders, |it| {
            each(&machine.waits_of_holder(name, it.holder.token), |it| {
                encode!(it.lock, it.link as u8, it.owner, it.is_standby)
            })
        });
        encode!(lock(&machine.lock(name)), occupancy(&machine.occupancy(name)), waits)
    });
    let mut job_locks = machine.locks(&Page { jobs: true, ..all });
    // The others are among `jobs`.
    job_locks.retain(|it| it.purpose == Some(tenure_core::Purpose::Job));
    let job_locks = each(&job_locks, |it| encode!(it.name));
    let jobs = each(&machine.jobs(Bound::Unbounded), |(name, it)| encode!(name, job(it, date)));
    let participants = RecordState::of(machine).participants().into_iter();
    let owners = participants.filter_map(|it| Some((it.ticket.owner_hash()?, it.is_standby)));
    let standby = each(&Vec::from_iter(owners), |(owner, is_standby)| encode!(owner, is_standby));
    let times = (machine.next_deadline(), machine.oldest_wait());
    encode!(locks, job_locks, jobs, standby, times, machine.format(), machine.keys(machine.wall()))
}

fn each<T>(items: &[T], encode: impl Fn(&T) -> Vec<u8>) -> Vec<u8> {
    let mut bytes = encode!(items.len());
    items.iter().for_each(|item| bytes.extend(encode(item)));
    bytes
}

fn answer(answer: &Answer) -> Vec<u8> {
    match answer {
        Answer::Done => encode!("done"),
        Answer::Granted(it) => grant(it),
        Answer::Queued(it) => {
            let place = (it.position, it.queue_length);
            encode!("queued", it.ticket, it.request, place, it.waited, it.wait_left)
        }
        Answer::Renewed(it) => {
            let recall = it.recall.as_ref().map(recall);
            encode!("renewed", locks(&it.locks), it.ttl, it.expires_in, recall)
        }
        Answer::Released(it) => {
            encode!("released", it.released, it.cancelled, it.depth, it.held_for, locks(&it.locks))
        }
        Answer::Opened(it) => encode!("opened", it.session, it.ttl, it.expires_in),
        Answer::KeptAlive(it) => {
            let recalled = each(&it.recalled, |it| encode!(it.name, it.token, recall(&it.recall)));
            encode!("kept alive", it.ttl, it.lost, recalled)
        }
        Answer::SessionEnded(it) => encode!("ended", it.released, it.cancelled, it.rows),
        Answer::Recalled { asked } => encode!("recalled", asked),
        Answer::Broken { broken, next_granted, opened } => {
            encode!("broken", broken, next_granted, opened)
        }
        Answer::Resized { permits, granted } => encode!("resized", permits, granted),
        Answer::Written(it) => encode!("written", it.revision, it.created),
        Answer::TableMade { created } => encode!("table made", created),
        Answer::TableDropped { deleted } => encode!("table dropped", deleted),
        Answer::Ids(it) => encode!("ids", it.first, it.count),
        Answer::Start(it) => start(it),
        Answer::Committed(all) => encode!("committed", each(all, self::answer)),
        Answer::JobChanged { is_accepted } => encode!("job changed", is_accepted),
        Answer::Refused(it) => refusal(it),
    }
}

fn grant(it: &Granted) -> Vec<u8> {
    let client = (it.lease, &it.owner, it.session, &it.request);
    let times = (it.ttl, it.expires_at, it.now, it.waited);
    encode!("granted", it.ticket, locks(&it.locks), client, times, it.depth, it.was_standby)
}

fn locks(locks: &[GrantedLock]) -> Vec<u8> {
    each(locks, |lock| encode!(lock.name, lock.claim, lock.token))
}

fn recall(it: &Recall) -> Vec<u8> {
    encode!(it.within, it.reason, it.by)
}

fn start(answer: &StartAnswer) -> Vec<u8> {
    let warning = answer.warning.as_ref().map(|warning| match warning {
        Warning::OtherSchedule(other) => encode!("other schedule", other),
        Warning::LongerInterval => encode!("longer interval"),
        Warning::ClockWentBack => encode!("clock went back"),
        Warning::PeriodMissed => encode!("period missed"),
        Warning::WaitPassed => encode!("wait passed"),
    });
    match &answer.result {
        Ok((granted, run)) => encode!("started", grant(granted), run, warning),
        Err(it) => {
            let times = (it.ran_ago, it.due_in, it.wait.map(|wait| (wait.retry_after, wait.until)));
            let place = it.wait.and_then(|wait| wait.place).map_or(vec![], |place| encode!(place));
            [encode!("skipped", it.reason, each(&it.holders, holder), times, warning), place]
                .concat()
        }
    }
}

fn refusal(refusal: &Refusal) -> Vec<u8> {
    match refusal {
        Refusal::Held(it) => encode!("held", held_by(it)),
        Refusal::TimedOut(it) => encode!("timed out", held_by(it)),
        Refusal::Deadlock(cycle) => {
            let member =
                |it: &CycleMember| encode!(it.name, it.owner, it.session, it.note, it.waits_for);
            encode!("deadlock", each(&cycle.members, member))
        }
        Refusal::AlreadyHeld { token } => encode!("already held", token),
        Refusal::CapacityMismatch { name, permits } => encode!("mismatch", name, permits),
        Refusal::RequestFinished { ended, token, force } => encode!("over", ended, token, force),
        Refusal::RequestIdReused => encode!("reused"),
        Refusal::Lost(it) => encode!("lost", it.reason, it.ended_ago, it.token),
        Refusal::LockChanged => encode!("lock changed"),
        Refusal::DeadlineChanged => encode!("deadline changed"),
        Refusal::SessionEnded(end) => encode!("no session", end),
        Refusal::NotFound { what } => encode!("not found", what),
        Refusal::RowExists { revision } => encode!("row exists", revision),
        Refusal::RowAbsent => encode!("row absent"),
        Refusal::RowConflict { revision } => encode!("row conflict", revision),
        Refusal::OutOfScope => encode!("out of scope"),
        Refusal::Limit(it) => encode!("limit", it.limit, it.max),
        Refusal::DuplicateName(name) => encode!("duplicate", name),
        Refusal::Invalid { field, .. } => encode!("invalid", field),
        other => unreachable!("only a backend refuses with {other:?}"),
    }
}

fn held_by(it: &HeldBy) -> Vec<u8> {
    let times = (it.opens_in, it.retry_after, it.waited);
    encode!(each(&it.holders, holder), it.queue_length, it.blocked_by, times)
}

fn holder(it: &Holder) -> Vec<u8> {
    let redis = (it.redis_value.as_deref(), it.redis_details.as_deref());
    encode!(it.token, it.claim, it.owner, it.session, it.note, it.held_for, it.expires_in, redis)
}

fn lock(it: &LockView) -> Vec<u8> {
    let holders = each(&it.holders, |it| {
        encode!(holder(&it.holder), it.key, it.recall.as_ref().map(recall), it.under)
    });
    let queue = each(&it.queue, |it| encode!(it.owner, it.absent, it.is_standby, it.under));
    let past = (each(&it.history, past_grant), it.last_run.as_ref().map(past_grant));
    let waiters = (it.standby, it.longest_wait);
    encode!(it.name, it.permits, holders, queue, past, it.purpose, waiters, it.job_due_from)
}

/// The other fields are in the state as they are shown.
fn past_grant(it: &HistoryEntry) -> Vec<u8> {
    encode!(it.token, it.key, it.attributes, it.run())
}

fn occupancy(occupancy: &Occupancy) -> Vec<u8> {
    match occupancy {
        Occupancy::Available => encode!("available"),
        Occupancy::Blocked { opens_in } => encode!("blocked", opens_in),
        Occupancy::Held(it) => {
            let redis = it.redis_key.as_ref();
            let redis = redis.map(|key| (&*key.value, key.has_no_ttl, key.details.as_deref()));
            encode!("held", it.token, it.key, redis, it.hashed_lease, it.expires_at)
        }
    }
}

fn job(it: &Job, date: WallTime) -> Vec<u8> {
    // The pins have a failed job that runs again as running. No rule reads that view.
    let is_running = it.runs.first().is_some_and(|run| run.end.is_none());
    let state = match it.state(date) {
        JobState::Failed if is_running => JobState::Running,
        state => state,
    };
    encode!(state as u8, it.due_from(), it.done_period(), it.conflict(date))
}
