//! Commands that concern all locks of a grant: by lease or request id, one lock after the other.
//!
//! Redis clients know keys, and no grants: for their leases, a lock that has ended does not affect the others.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tenure_core::marks::is_redis_lease;
use tenure_core::{
    Amend, Answer, Cancel, Command, Granted, HandOver, LeaseRecord, LockName, LostReason,
    Occupancy, Refusal, Release, Released, Renew, Renewed, SessionHandle, Shorten, SubmitError,
    Target, Time, lease_key,
};

use crate::answers::{partial_error, refused, unknown_lease};
use crate::coordinator::Coordinator;
use crate::locks::multi_lock::merge_grants;
use crate::locks::multi_lock_step::MultiLockStep;
use crate::locks::outcome::Reply;
use crate::locks::renewal::RemainingTtl;
use crate::sessions::SessionError;

impl Coordinator {
    /// The locks of a lease. If none is known here, reads the lock `name`, or catches up without a name.
    pub(crate) async fn names_of_lease(
        self: &Arc<Self>,
        name: Option<&LockName>,
        hash: &[u8; 32],
    ) -> Result<Vec<LockName>, SubmitError> {
        let mut known = self.locks.index.lock().locks_of_lease(hash);
        if known.is_empty() {
            match name {
                Some(name) if self.context.reads_may_be_stale => {
                    drop(self.locks.confirmed_snapshot(name).await?)
                }
                Some(name) => drop(self.locks.refresh(name).await?),
                None => self.watcher.catch_up_on_locks().await?,
            }
            known = self.locks.index.lock().locks_of_lease(hash);
        }
        if known.is_empty() {
            return Ok(name.into_iter().cloned().collect());
        }
        // Some locks of the lease may not have been observed here yet. Locks are only ever removed from a lease, so
        // the shortest list is the latest.
        let mut lists = Vec::new();
        for name in &known {
            if let Some(entry) = self.locks.decoded_entry(name).await? {
                lists.extend(
                    entry
                        .state
                        .lock()
                        .summary
                        .metadata
                        .lease_locks()
                        .get(&lease_key(hash))
                        .cloned(),
                );
            }
        }
        Ok(lists.into_iter().min_by_key(Vec::len).unwrap_or(known))
    }

    pub(crate) async fn renew(self: &Arc<Self>, renew: Renew) -> Result<Answer, SubmitError> {
        let hash = match renew.target {
            Target::Session(handle) => return self.renew_session(&renew, &handle).await,
            Target::Lease(hash) => hash,
        };
        let names = self.names_of_lease(renew.name.as_ref(), &hash).await?;
        let (mut whole, mut remaining) = (None, RemainingTtl::default());
        for name in with_named_first(names, renew.name.as_ref()) {
            let part = Renew { name: Some(name.clone()), ..renew.clone() };
            let sent_at = self.context.now();
            match self.locks.renew_one(part, take_over(hash)).await? {
                Answer::Renewed(renewed) => {
                    remaining.add(sent_at, renewed.expires_in);
                    whole = Some(merge_renewals(whole, renewed));
                }
                _ if whole.is_some() && is_redis_lease(&hash) => {}
                other => {
                    // The lock may have been released meanwhile. Then the records no longer list it.
                    let names = self.names_of_lease(renew.name.as_ref(), &hash).await?;
                    if renew.name.as_ref() == Some(&name) || names.contains(&name) {
                        return Ok(other);
                    }
                }
            }
        }
        let expires_in = remaining.at(self.context.now());
        let answer = whole.map(|whole| Renewed { expires_in, ..whole });
        Ok(answer.map_or_else(unknown_lease, Answer::Renewed))
    }

    /// Shortens one lock after the other. Each record has its own deadline, so those of the other locks are read first.
    pub(crate) async fn shorten(self: &Arc<Self>, shorten: Shorten) -> Result<Answer, SubmitError> {
        let mut parts = vec![shorten.clone()];
        for (name, if_expires_at) in self.other_locks(&shorten.name, &shorten.lease).await? {
            parts.push(Shorten { name, if_expires_at, ..shorten.clone() });
        }
        let (mut whole, mut remaining) = (None, RemainingTtl::default());
        for part in parts {
            let (name, sent_at) = (part.name.clone(), self.context.now());
            let command = Command::Shorten(Box::new(part));
            let reply = self.locks.submit_step(&name, command, take_over(shorten.lease)).await;
            match reply.map_err(|error| partial_error(error, whole.is_some()))?.answer {
                Answer::Renewed(renewed) => {
                    remaining.add(sent_at, renewed.expires_in);
                    whole = Some(merge_renewals(whole, renewed));
                }
                other => return Ok(other),
            }
        }
        let expires_in = remaining.at(self.context.now());
        let answer = whole.map(|whole| Renewed { expires_in, ..whole });
        Ok(answer.map_or_else(unknown_lease, Answer::Renewed))
    }

    pub(crate) async fn amend(self: &Arc<Self>, amend: Box<Amend>) -> Result<Answer, SubmitError> {
        if !self.other_locks(&amend.name, &amend.lease).await?.is_empty() {
            return Ok(refused(Amend::SEVERAL_LOCKS));
        }
        let (name, step) = (amend.name.clone(), take_over(amend.new_lease));
        Ok(self.locks.submit_step(&name, Command::Amend(amend), step).await?.answer)
    }

    /// The held locks of a lease besides `name`, with their deadlines.
    async fn other_locks(
        self: &Arc<Self>,
        name: &LockName,
        lease: &[u8; 32],
    ) -> Result<Vec<(LockName, Time)>, SubmitError> {
        let mut others = Vec::new();
        for other in self.names_of_lease(Some(name), lease).await? {
            if other != *name
                && let Occupancy::Held(holder) = self.locks.occupancy(&other).await?
                && (holder.hashed_lease == Some(*lease) || !is_redis_lease(lease))
            {
                others.push((other, holder.expires_at));
            }
        }
        Ok(others)
    }

    async fn renew_session(
        &self,
        renew: &Renew,
        handle: &SessionHandle,
    ) -> Result<Answer, SubmitError> {
        if renew.ttl.is_some() {
            let why = "is the session's own for what a session holds";
            return Ok(refused(Refusal::Invalid { field: "ttl", why }));
        }
        match self.sessions.extend(handle).await {
            Ok((until, ttl)) => {
                let expires_in = until.since(self.context.now());
                Ok(Answer::Renewed(Renewed { locks: vec![], ttl, expires_in, recall: None }))
            }
            Err(SessionError::Ended(end)) => Ok(refused(Refusal::SessionEnded(end))),
            Err(SessionError::Submit(error)) => Err(error),
        }
    }

    pub(crate) async fn release(self: &Arc<Self>, release: Release) -> Result<Answer, SubmitError> {
        let mut names = match self.names_to_release(&release).await? {
            Ok(names) => names,
            Err(refusal) => return Ok(refusal),
        };
        // Locks that were released before are included: their records know the lease, and a repeated release
        // succeeds.
        let known = BTreeSet::from_iter(names.clone());
        names.extend(release.names.iter().filter(|name| !known.contains(*name)).cloned());
        let is_wanted = |name: &LockName| release.names.is_empty() || release.names.contains(name);
        let names = with_named_first(names, release.name.as_ref());
        let (wanted, remaining): (Vec<_>, Vec<_>) = names.into_iter().partition(is_wanted);
        // First the remaining locks record that they are what is left, so that a renewal does not expect the others.
        let step = match release.target {
            Target::Lease(hash) if !remaining.is_empty() => {
                Some(self.record_remaining(&hash, remaining).await?)
            }
            _ => None,
        };
        let is_of_redis = matches!(&release.target, Target::Lease(hash) if is_redis_lease(hash));
        let (mut whole, mut lost) = (None, None);
        for name in wanted {
            let names = release.names.iter().filter(|one| **one == name).cloned().collect();
            let part = Release {
                name: release.name.clone().map(|_| name.clone()),
                names,
                ..release.clone()
            };
            let command = Command::Release(Box::new(part));
            let reply = self.locks.submit_step(&name, command, step.clone()).await;
            match reply.map_err(|error| partial_error(error, whole.is_some()))?.answer {
                Answer::Released(released) => whole = Some(merge_releases(whole, released)),
                Answer::Refused(refusal) if is_of_redis && matches!(*refusal, Refusal::Lost(_)) => {
                }
                other if release.name.is_some() && is_unknown_lease(&other) => return Ok(other),
                // The other locks are released anyway.
                other => lost = lost.or(Some(other)),
            }
        }
        Ok(lost.unwrap_or_else(|| Answer::Released(whole.unwrap_or_else(nothing_released))))
    }

    /// Records in each remaining lock of a lease which locks remain.
    async fn record_remaining(
        self: &Arc<Self>,
        hash: &[u8; 32],
        remaining: Vec<LockName>,
    ) -> Result<MultiLockStep, SubmitError> {
        let step = MultiLockStep::Shrink(lease_key(hash), remaining.clone().into());
        for name in &remaining {
            self.locks.submit_step(name, Command::Tick, Some(step.clone())).await?;
        }
        Ok(step)
    }

    async fn names_to_release(
        self: &Arc<Self>,
        release: &Release,
    ) -> Result<Result<Vec<LockName>, Answer>, SubmitError> {
        match release.target {
            Target::Session(handle) => match self.sessions.check(&handle).await? {
                Ok(()) => {
                    if release.names.is_empty() {
                        // Some locks of the session may not have been observed here yet.
                        self.watcher.catch_up_on_locks().await?;
                    }
                    Ok(Ok(self.locks.index.lock().locks_of_session(handle.id)))
                }
                Err(end) => Ok(Err(refused(Refusal::SessionEnded(end)))),
            },
            Target::Lease(hash) => {
                let mut names = self.names_of_lease(release.name.as_ref(), &hash).await?;
                if release.names.is_empty() {
                    // A partial release may have failed after the remaining locks were recorded.
                    names.extend(self.locks.index.lock().locks_of_lease(&hash));
                    names.sort();
                    names.dedup();
                }
                Ok(if names.is_empty() { Err(unknown_lease()) } else { Ok(names) })
            }
        }
    }

    pub(crate) async fn cancel(self: &Arc<Self>, cancel: Cancel) -> Result<Answer, SubmitError> {
        if cancel.names.is_empty() {
            let why = "is needed to find a request that the client named";
            return Ok(refused(Refusal::Invalid { field: "name", why }));
        }
        let (mut whole, mut refused) = (None, None);
        for name in &cancel.names {
            let part = Cancel { names: vec![name.clone()], ..cancel.clone() };
            match self.locks.submit_to_lock(name, Command::Cancel(Box::new(part))).await?.answer {
                Answer::Released(released) => whole = Some(merge_releases(whole, released)),
                // The request is cancelled at the other locks anyway.
                other => refused = refused.or(Some(other)),
            }
        }
        Ok(refused.unwrap_or_else(|| Answer::Released(whole.unwrap_or_else(nothing_released))))
    }

    /// Transfers one lock after the other. If this fails halfway, a repeated request continues where it stopped.
    pub(crate) async fn hand_over(
        self: &Arc<Self>,
        hand_over: HandOver,
    ) -> Result<Reply, SubmitError> {
        let names = self.names_of_lease(hand_over.name.as_ref(), &hand_over.lease).await?;
        let names = with_named_first(names, hand_over.name.as_ref());
        let acquires =
            MultiLockStep::Acquire(self.context.runtime.random() >> 1, names.clone().into());
        let step = Some(acquires).filter(|_| names.len() > 1);
        let (mut whole, mut remaining): (Option<Granted>, _) = (None, RemainingTtl::default());
        for name in names {
            // All locks get the same lease: that of the first attempt, if this one found a lock that it had
            // transferred.
            let known = whole.as_ref().and_then(|granted| granted.lease);
            let new_lease = known.map_or(hand_over.new_lease, LeaseRecord::Plain);
            let mut part = HandOver { name: Some(name.clone()), new_lease, ..hand_over.clone() };
            if known.is_some() {
                // Quotas were checked with the first lock. Half of a grant is of no use.
                part.caller.quota = None;
            }
            let command = Command::HandOver(Box::new(part));
            let sent_at = self.context.now();
            let reply = self.locks.submit_step(&name, command, step.clone()).await;
            match reply.map_err(|error| partial_error(error, whole.is_some()))?.answer {
                Answer::Granted(granted) => {
                    remaining.add(sent_at, granted.expires_in());
                    whole = Some(merge_grants(whole, *granted));
                }
                other => {
                    // The grant is incomplete, and no client will learn the new lease: release what this attempt has
                    // transferred.
                    let own = known.filter(|lease| lease.hash() == hand_over.new_lease.hash());
                    if let Some(lease) = own {
                        let (caller, target) = (hand_over.caller, Target::Lease(lease.hash()));
                        let names = Vec::new();
                        self.release(Release {
                            caller,
                            name: None,
                            target,
                            names,
                            request: None,
                            receipt: None,
                        })
                        .await?;
                    }
                    return Ok(Reply::done(other));
                }
            }
        }
        let answer = whole.map_or_else(unknown_lease, |mut granted| {
            granted.expires_at = granted.now + remaining.at(self.context.now());
            Answer::Granted(Box::new(granted))
        });
        Ok(Reply::done(answer))
    }
}

/// Only a Redis client can use a grant that was not delivered to it.
fn take_over(lease: [u8; 32]) -> Option<MultiLockStep> {
    is_redis_lease(&lease).then_some(MultiLockStep::TakeOver(lease))
}

/// Puts the lock that the client named first. If it does not belong to the lease, nothing is changed.
fn with_named_first(mut names: Vec<LockName>, named: Option<&LockName>) -> Vec<LockName> {
    if let Some(named) = named {
        names.retain(|name| name != named);
        names.insert(0, named.clone());
    }
    names
}

/// Whether the answer says that the lock never had this lease.
fn is_unknown_lease(answer: &Answer) -> bool {
    let Answer::Refused(refusal) = answer else { return false };
    matches!(&**refusal, Refusal::Lost(lost) if lost.reason == LostReason::Unknown)
}

fn merge_renewals(before: Option<Renewed>, more: Renewed) -> Renewed {
    let Some(mut whole) = before else { return more };
    whole.locks.extend(more.locks);
    whole.recall = whole.recall.or(more.recall);
    whole
}

fn merge_releases(before: Option<Released>, more: Released) -> Released {
    let Some(mut whole) = before else { return more };
    whole.released |= more.released;
    whole.cancelled |= more.cancelled;
    whole.depth = whole.depth.max(more.depth);
    whole.held_for = whole.held_for.max(more.held_for);
    whole.locks.extend(more.locks);
    whole
}

fn nothing_released() -> Released {
    let held_for = Duration::ZERO;
    Released { released: false, cancelled: false, depth: 0, held_for, locks: vec![] }
}
