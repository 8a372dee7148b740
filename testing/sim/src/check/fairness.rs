//! Checks each committed record of a lock, alone and against the previous one (G1, G5).

use std::collections::BTreeSet;

use tenure_core::{Action, Owner};

use super::belief::fits;
use super::violation::{Finding, violated};
use crate::engine::record::LockRecord;

/// Checks that the holders may hold the lock together (G1).
pub(super) fn weights_fit(name: &str, record: &LockRecord) -> Finding {
    if fits(record.holders.iter().map(|holder| holder.claim)) {
        return Ok(());
    }
    violated("G1", format!("the holders of `{name}` do not fit: {:?}", record.holders))
}

/// Checks that no write leaves a waiter that is first and fits (G5).
pub(super) fn no_lock_is_left_free(name: &str, record: &LockRecord) -> Finding {
    let Some(first) = record.queue.first().filter(|_| could_be_granted(record)) else {
        return Ok(());
    };
    let who = first.owner.as_str();
    violated("G5", format!("{who} waits for `{name}` although it could have it: {record:?}"))
}

/// Whether the first waiter is connected and fits.
pub(super) fn could_be_granted(record: &LockRecord) -> bool {
    let Some(first) = record.queue.first().filter(|first| !first.absent) else { return false };
    let claims = record.holders.iter().map(|holder| holder.claim).chain([first.claim]);
    !record.is_shut && fits(claims) && !record.has_upgrade
}

/// Checks that waiters keep their order, that no connected waiter is overtaken, and that new waiters go to the end
/// (G5). A request that left the queue in this write, or was granted and released in it, counts as new if it is queued
/// again. A waiter in `disconnected` may have been absent within this write, which can also contain its return.
pub(super) fn queue_is_kept(
    name: &str,
    before: &LockRecord,
    after: &LockRecord,
    disconnected: &BTreeSet<String>,
) -> Finding {
    let has_left = |owner: &Owner| {
        let mut own = after.changes.iter().filter(|change| change.owner.as_ref() == Some(owner));
        own.any(|change| matches!(change.action, Action::Left | Action::Released))
    };
    let place = |owner: &Owner| {
        let place = before.queue.iter().position(|waiter| waiter.owner == *owner);
        place.filter(|_| !has_left(owner))
    };
    let places: Vec<usize> =
        after.queue.iter().map(|waiter| place(&waiter.owner).unwrap_or(usize::MAX)).collect();
    if !places.is_sorted() {
        return violated(
            "G5",
            format!("the queue of `{name}` changed its order: {before:?} {after:?}"),
        );
    }
    let was_there = |place: &usize| before.queue.get(*place).is_some_and(|waiter| !waiter.absent);
    let left = after.queue.iter().zip(&places);
    let left = left.filter(|(waiter, _)| !disconnected.contains(waiter.owner.as_str()));
    let mut left = left.filter(|(waiter, place)| !waiter.absent && was_there(place));
    let Some((first, first_left)) = left.next() else { return Ok(()) };
    let held = |owner: &Owner| before.holders.iter().any(|holder| holder.owner == *owner);
    let new = after.holders.iter().filter(|holder| !held(&holder.owner));
    let handed = |owner: &Owner| {
        let mut changes = after.changes.iter();
        changes.any(|c| c.action == Action::HandedOver && c.owner.as_ref() == Some(owner))
    };
    for holder in new.filter(|holder| !handed(&holder.owner)) {
        if place(&holder.owner).is_none_or(|place| place > *first_left) {
            let (who, passed) = (holder.owner.as_str(), first.owner.as_str());
            return violated("G5", format!("{who} overtook {passed} in the queue of `{name}`"));
        }
    }
    Ok(())
}
