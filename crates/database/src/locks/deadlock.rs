//! Deadlock detection: would a request that waits now wait for itself?
//!
//! The search uses the records that are observed here: all of them at a server, those in use at a program without
//! one. Only exclusive and shared locks count, because every holder and every earlier waiter blocks a new request
//! there. At a semaphore another holder might release its permits. An owner with a single request cannot close a
//! cycle.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use tenure_core::{
    Acquire, Answer, Claim, Command, Cycle, CycleMember, LockName, Participant, RecordState,
    Refusal, RequestKey, SubmitError,
};
use tenure_runtime::Moment;
use tenure_store::Expected;

use crate::injected_bug::InjectedBug;
use crate::locks::Locks;
use crate::locks::decide::BatchResult;
use crate::locks::entry::{LockEntry, PendingCommand};

/// Owners visited before the search is given up.
const OWNERS_MAX: usize = 10_000;

/// For each lock whose record is being written: the condition of the write, and the holders and waiters if it succeeds.
pub(crate) type PlannedParticipants = BTreeMap<LockName, (Expected, Arc<RecordState>)>;

/// An owner that the search visited: it blocks `at`, for which the owner at index `before` waits.
struct PathStep {
    party: Participant,
    at: LockName,
    before: Option<usize>,
}

impl Locks {
    /// The commands of a batch that would wait for themselves: their indexes, and the cycles.
    pub(crate) fn cycles(
        self: &Arc<Self>,
        name: &LockName,
        pending: &[PendingCommand],
        decision: &BatchResult,
        planned: &PlannedParticipants,
    ) -> BTreeMap<usize, Cycle> {
        let mut cycles = BTreeMap::new();
        for (index, (pending, answer)) in pending.iter().zip(&decision.answers).enumerate() {
            let (Command::Acquire(acquire), Answer::Queued(queued)) = (&pending.command, answer)
            else {
                continue;
            };
            let is_plain = matches!(acquire.wants[0].claim, Claim::Exclusive | Claim::Shared);
            let Some(owner_hash) =
                acquire.owner_hash().filter(|_| is_plain && queued.waited.is_zero())
            else {
                continue;
            };
            if let Some(cycle) = self.cycle(name, owner_hash, &decision.content.state, planned) {
                cycles.insert(index, cycle);
            }
        }
        cycles
    }

    /// Reads the locks of each cycle again unless they were read since the request arrived, because no request may be
    /// rejected by an outdated record. Returns whether the decision must be made again.
    pub(crate) async fn reread_cycles(
        &self,
        decision: &BatchResult,
        newest: Option<Moment>,
    ) -> Result<bool, SubmitError> {
        let mut reread = false;
        for name in locks_of_cycles(decision) {
            let Some(entry) = self.known_entry(&name) else { continue };
            let read_at = entry.state.lock().snapshot.as_ref().map(|snapshot| snapshot.read_at);
            if read_at < newest && !self.context.has(InjectedBug::TrustsOldCycles) {
                self.snapshot(&entry, newest).await?;
                reread = true;
            }
            reread |= self.forget_outdated_plan(&entry);
        }
        Ok(reread)
    }

    /// Once a later record is known, a write without a response is either part of it or will fail. Returns whether there was one.
    fn forget_outdated_plan(&self, entry: &LockEntry) -> bool {
        let mut planned = self.planned.lock();
        let state = entry.state.lock();
        let plan_and_record = planned.get(&entry.name).zip(state.snapshot.as_ref());
        plan_and_record.is_some_and(|((expected, _), known)| *expected != known.expected)
            && planned.remove(&entry.name).is_some()
    }

    fn cycle(
        self: &Arc<Self>,
        name: &LockName,
        owner_hash: RequestKey,
        state: &RecordState,
        planned: &PlannedParticipants,
    ) -> Option<Cycle> {
        let requesters = self.nesting.lock().above(&owner_hash);
        let is_own = |party: &&Participant| requesters.contains(&party.owner_hash) && party.holds;
        if requesters[1..].iter().any(|above| state.has_participant(*above, true)) {
            let parties = state.participants();
            let own =
                parties.iter().find(|party| is_own(party) && party.owner_hash != owner_hash)?;
            return Some(cycle_through(name, own, name, &[], None));
        }
        let held = requesters.iter().flat_map(|owner| self.held_by(owner, planned));
        let held: BTreeSet<LockName> = held.collect();
        if held.is_empty() {
            return None;
        }
        let mut visited: Vec<PathStep> = Vec::new();
        let mut seen: BTreeSet<RequestKey> = requesters.iter().copied().collect();
        let mut next = VecDeque::new();
        add(&mut visited, &mut seen, &mut next, (name, &state.participants()), None);
        let mut searched = BTreeSet::new();
        while let Some(index) = next.pop_front() {
            for lock in self.waited_for_by(&visited[index].party.owner_hash, planned) {
                if !searched.insert(lock.clone()) {
                    continue;
                }
                let others = self.planned_state(&lock, planned).participants();
                if held.contains(&lock) {
                    let own = others.iter().find(is_own)?;
                    return Some(cycle_through(name, own, &lock, &visited, Some(index)));
                }
                if visited.len() < OWNERS_MAX {
                    add(&mut visited, &mut seen, &mut next, (&lock, &others), Some(index));
                }
            }
        }
        None
    }

    fn planned_state(&self, name: &LockName, planned: &PlannedParticipants) -> Arc<RecordState> {
        planned.get(name).map_or_else(|| self.observed_state(name), |(_, state)| state.clone())
    }

    /// Adds whether a candidate holds another lock. The rules cannot know that, because they see one record.
    pub(crate) fn note_other_locks(&self, acquire: &mut Acquire) {
        if acquire.attributes.is_standby()
            && let Some(owner) = acquire.owner_hash()
        {
            let is_other = |name: &LockName| acquire.wants.iter().all(|want| want.name != *name);
            acquire.attributes.has_other_lock =
                self.held_by(&owner, &Default::default()).iter().any(is_other);
        }
    }

    fn held_by(&self, owner_hash: &RequestKey, planned: &PlannedParticipants) -> Vec<LockName> {
        self.locks_where(owner_hash, true, planned)
    }

    /// The locks that an owner waits for, itself or through requests under its locks.
    fn waited_for_by(
        &self,
        owner_hash: &RequestKey,
        planned: &PlannedParticipants,
    ) -> Vec<LockName> {
        let below = self.nesting.lock().below(owner_hash);
        below.iter().flat_map(|owner_hash| self.locks_where(owner_hash, false, planned)).collect()
    }

    fn locks_where(
        &self,
        owner_hash: &RequestKey,
        holds: bool,
        planned: &PlannedParticipants,
    ) -> Vec<LockName> {
        let known = self.index.lock().locks_of_owner(owner_hash);
        let is_so = |state: &RecordState| state.has_participant(*owner_hash, holds);
        let known = known.into_iter().filter(|name| is_so(&self.planned_state(name, planned)));
        let new =
            planned.iter().filter(|(_, (_, state))| is_so(state)).map(|(name, _)| name.clone());
        BTreeSet::from_iter(known.chain(new)).into_iter().collect()
    }
}

fn locks_of_cycles(decision: &BatchResult) -> BTreeSet<LockName> {
    let mut names = BTreeSet::new();
    for answer in &decision.answers {
        if let Answer::Refused(refusal) = answer
            && let Refusal::Deadlock(cycle) = &**refusal
        {
            names.extend(cycle.members.iter().map(|member| member.name.clone()));
        }
    }
    names
}

fn add(
    visited: &mut Vec<PathStep>,
    seen: &mut BTreeSet<RequestKey>,
    next: &mut VecDeque<usize>,
    (at, parties): (&LockName, &[Participant]),
    before: Option<usize>,
) {
    for party in parties {
        if seen.insert(party.owner_hash) {
            next.push_back(visited.len());
            visited.push(PathStep { party: party.clone(), at: at.clone(), before });
        }
    }
}

/// The cycle in which the requester holds `lock`, for which the last visited owner waits.
fn cycle_through(
    requested: &LockName,
    own: &Participant,
    lock: &LockName,
    visited: &[PathStep],
    last: Option<usize>,
) -> Cycle {
    let member = |party: &Participant, name: &LockName, waits_for: &LockName| CycleMember {
        name: name.clone(),
        owner: party.owner.clone(),
        session: party.session,
        note: party.note.clone(),
        waits_for: waits_for.clone(),
    };
    let (mut members, mut waits_for, mut index) = (Vec::new(), lock.clone(), last);
    while let Some(at) = index {
        members.push(member(&visited[at].party, &visited[at].at, &waits_for));
        waits_for = visited[at].at.clone();
        index = visited[at].before;
    }
    members.push(member(own, lock, requested));
    members.reverse();
    Cycle { members }
}
