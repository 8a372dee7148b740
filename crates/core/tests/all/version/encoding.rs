//! Encodes what the rules have decided. A new field or a new name in an answer does not change these bytes.

use tenure_core::{Answer, Applied, Granted, GrantedLock, Refusal, Settled};

macro_rules! encode {
    ($($value:expr),+) => {
        postcard::to_stdvec(&($(&$value,)+)).expect("it is plain data")
    };
}

pub(super) fn applied(applied: &Applied) -> Vec<u8> {
    let answers = Vec::from_iter(applied.answers.iter().map(answer));
    let settled = applied.settled.iter().map(|(ticket, outcome)| match outcome {
        Settled::Granted(it) => (ticket, grant(it)),
        Settled::Refused(it) => (ticket, refusal(it)),
    });
    encode!(answers, Vec::from_iter(settled), applied.changes)
}

fn answer(answer: &Answer) -> Vec<u8> {
    match answer {
        Answer::Done => encode!("done"),
        Answer::Granted(it) => grant(it),
        Answer::Queued(it) => {
            encode!("queued", it.ticket, it.request, it.position, it.queue_length, it.wait_left)
        }
        Answer::Renewed(it) => {
            let recall = it.recall.as_ref().map(|recall| recall.within);
            encode!("renewed", locks(&it.locks), it.ttl, it.expires_in, recall)
        }
        Answer::Released(it) => {
            encode!("released", it.released, it.cancelled, it.depth, locks(&it.locks))
        }
        Answer::Opened(it) => encode!("opened", it.session, it.ttl, it.expires_in),
        Answer::KeptAlive(it) => encode!("kept alive", it.ttl, it.lost, it.recalled.len()),
        Answer::SessionEnded(it) => encode!("ended", it.released, it.cancelled, it.rows),
        Answer::Recalled { asked } => encode!("recalled", asked),
        Answer::Broken { broken, next_granted, opened } => {
            encode!("broken", broken, next_granted, opened)
        }
        Answer::Resized { permits, granted } => encode!("resized", permits, granted),
        Answer::Refused(it) => refusal(it),
        other => unreachable!("the commands do not give {other:?}"),
    }
}

fn grant(it: &Granted) -> Vec<u8> {
    let client = (it.lease, &it.owner, it.session, &it.request);
    encode!("granted", it.ticket, locks(&it.locks), client, it.ttl, it.expires_at, it.depth)
}

fn locks(locks: &[GrantedLock]) -> Vec<u8> {
    locks.iter().flat_map(|lock| encode!(lock.name, lock.claim, lock.token)).collect()
}

fn refusal(refusal: &Refusal) -> Vec<u8> {
    match refusal {
        Refusal::Held(it) => encode!("held", it.blocked_by, it.queue_length, it.opens_in),
        Refusal::TimedOut(it) => encode!("timed out", it.blocked_by, it.waited),
        Refusal::Deadlock(it) => encode!("deadlock", it.members.len()),
        Refusal::AlreadyHeld { token } => encode!("already held", token),
        Refusal::CapacityMismatch { name, permits } => encode!("mismatch", name, permits),
        Refusal::RequestFinished { ended, token, force } => encode!("over", ended, token, force),
        Refusal::RequestIdReused => encode!("reused"),
        Refusal::Superseded => encode!("superseded"),
        Refusal::Lost(it) => encode!("lost", it.reason, it.token),
        Refusal::SessionEnded(end) => encode!("no session", end),
        Refusal::NotFound { what } => encode!("not found", what),
        Refusal::OutOfScope => encode!("out of scope"),
        Refusal::Limit(it) => encode!("limit", it.limit, it.max),
        Refusal::DuplicateName(name) => encode!("duplicate", name),
        Refusal::Invalid { field, .. } => encode!("invalid", field),
        other => unreachable!("the commands do not give {other:?}"),
    }
}
