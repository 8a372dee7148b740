//! What is compared of answers and locks: all but the numbers that a backend chooses, and exact times.

use std::collections::BTreeMap;
use std::fmt::Debug;

use tenure_core::*;

pub(super) fn of_answer(answer: &Answer) -> String {
    match answer {
        Answer::Granted(it) => format!("granted {}, depth {}", of_locks(&it.locks), it.depth),
        Answer::Queued(it) => format!("queued, {} of {}", it.position, it.queue_length),
        Answer::Renewed(it) => format!("renewed {}, {}", of_locks(&it.locks), it.recall.is_some()),
        Answer::Released(it) => {
            format!("released {}, {:?}", of_locks(&it.locks), (it.released, it.cancelled, it.depth))
        }
        Answer::KeptAlive(it) => format!("kept alive, {} recalled", it.recalled.len()),
        Answer::Written(it) => format!("written, {}", it.created),
        Answer::Start(it) => format!("started, {}", it.result.is_ok()),
        Answer::Ids(it) => format!("{} ids", it.count),
        Answer::Opened(_) => variant(answer),
        Answer::Refused(refusal) => match &**refusal {
            Refusal::Lost(lost) => format!("lost, {:?}", lost.reason),
            Refusal::RequestFinished { ended, .. } => format!("finished, {ended:?}"),
            refusal => variant(refusal),
        },
        answer => format!("{answer:?}"),
    }
}

pub(super) fn of_outcome(outcome: Settled) -> String {
    match outcome {
        Settled::Granted(_) => variant(&outcome),
        Settled::Refused(refusal) => of_answer(&Answer::Refused(refusal)),
    }
}

pub(super) fn of_lock(lock: &LockView) -> String {
    let holders = lock.holders.iter();
    let holders = holders.map(|it| {
        (it.holder.claim, &it.key, &it.holder.note, it.recall.is_some(), it.under.is_some())
    });
    let queue = lock.queue.iter().map(|it| (it.claim, &it.note, it.absent, it.under.is_some()));
    let (holders, queue) = (Vec::from_iter(holders), Vec::from_iter(queue));
    let permits = (!holders.is_empty()).then_some(lock.permits);
    let delay = if lock.opens_in.is_zero() { "" } else { ", delayed" };
    format!("{}: {permits:?}, holders {holders:?}, queue {queue:?}{delay}", lock.name)
}

/// The closest link to each lock that a holder waits for.
pub(super) fn of_waits(waits: &[HolderWait]) -> String {
    format!("waits {:?}", BTreeMap::from_iter(waits.iter().rev().map(|it| (&it.lock, it.link))))
}

fn of_locks(locks: &[GrantedLock]) -> String {
    let mut locks = Vec::from_iter(locks.iter().map(|it| format!("{} {:?}", it.name, it.claim)));
    locks.sort();
    locks.join(" and ")
}

fn variant(value: &impl Debug) -> String {
    format!("{value:?}").chars().take_while(char::is_ascii_alphabetic).collect()
}
