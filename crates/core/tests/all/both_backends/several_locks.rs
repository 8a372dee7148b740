//! Requests for several locks, which a database takes one by one.

use tenure_core::*;

use super::differences::{grant_of, session_of};
use super::runtime::date_at;

/// What the rules answer at the first lock that is not granted, if the locks are requested in the order of their names.
pub(super) fn first_obstacle(machine: &Machine, command: &Command) -> Option<Answer> {
    let Command::Acquire(acquire) = command else { return None };
    let mut wants = Some(acquire.wants.clone()).filter(|wants| wants.len() > 1)?;
    wants.sort_by_key(|want| want.name.clone());
    let parts = wants.into_iter().zip(1..).map(|(want, number)| {
        let mut random = acquire.lease.hash();
        random[0] ^= number;
        Command::Acquire(Box::new(Acquire {
            wants: vec![want],
            reentrant: false,
            request: RequestName::Unnamed,
            lease: LeaseRecord::Plain(Lease::from_random(random)),
            ..(**acquire).clone()
        }))
    });
    let batch =
        Batch { now: machine.now(), wall: date_at(machine.now()), commands: parts.collect() };
    machine.clone().apply(&batch).answers.into_iter().find(|answer| grant_of(answer).is_none())
}

/// The release of one of the grants that have a lock of the request.
pub(super) fn release_of_blocker(
    machine: &Machine,
    acquire: &Acquire,
    random: u64,
) -> Option<Command> {
    let mut blockers = Vec::new();
    for granted in RecordState::of(machine).ids().filter_map(|id| machine.granted_to(id)) {
        let is_wanted = |it: &&GrantedLock| acquire.wants.iter().any(|want| want.name == it.name);
        let Some(lock) = granted.locks.iter().find(is_wanted) else { continue };
        blockers.extend(match machine.occupancy(&lock.name) {
            Occupancy::Held(FirstHolder { hashed_lease: Some(hash), .. }) => Some(hash),
            _ => granted.lease.map(|lease| lease.hash()),
        });
    }
    let target = Target::Lease(blockers[(random as usize).checked_rem(blockers.len())?]);
    let (caller, (name, names, request, receipt)) = (acquire.caller.clone(), Default::default());
    Some(Command::Release(Release { caller, name, target, names, request, receipt }.into()))
}

pub(super) fn cancel(acquire: &Acquire, queued: &Queued) -> Command {
    Command::Cancel(Box::new(Cancel {
        caller: acquire.caller.clone(),
        names: acquire.wants.iter().map(|want| want.name.clone()).collect(),
        session: session_of(acquire.life),
        request: queued.request.clone(),
        attributes: Default::default(),
    }))
}
