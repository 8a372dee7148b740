//! Commands that concern all locks of a grant: by lease or request id, one lock after the other.
//!
//! Redis clients know keys, and no grants: for their leases, a lock that has ended does not affect the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenure_core::marks::is_redis_lease;
use tenure_core::{
    Amend, Answer, Break, Cancel, Command, HandOver, LeaseRecord, LockName, LostReason, Occupancy,
    Refusal, Release, Released, Renew, Renewed, SessionHandle, Shorten, SubmitError, Target, Time,
    lease_key,
};

use crate::answers::{partial_error, refused, unknown_lease};
use crate::coordinator::Coordinator;
use crate::dispatcher::Flows;
use crate::locks::several::step::MultiLockStep;
use crate::locks::several::visit::{OnRefusal, Visit};
use crate::pause::RECOVERING;
use crate::sessions::{SessionError, Sharing};

impl Coordinator {
    /// The locks of a lease. If none is known here, reads the lock `name`, or catches up without a name.
    pub(crate) async fn names_of_lease(
        self: &Arc<Self>,
        flows: &Flows,
        name: Option<&LockName>,
        hash: &[u8; 32],
    ) -> Result<Vec<LockName>, SubmitError> {
        let began = self.context.now();
        let mut known = self.locks.index.lock().locks_of_lease(hash);
        if known.is_empty() {
            match name {
                Some(name) => drop(self.locks.current_content(flows, name).await?),
                None => self.watcher.catch_up_on_locks().await?,
            }
            known = self.locks.index.lock().locks_of_lease(hash);
        }
        if known.is_empty() {
            let is_certain = name.is_some() || self.context.is_restored_since(began);
            return if is_certain {
                Ok(name.into_iter().cloned().collect())
            } else {
                Err(RECOVERING)
            };
        }
        // Some locks of the lease may not have been observed here yet. Locks are only ever removed from a lease, so
        // the shortest list is the latest.
        let mut lists = Vec::new();
        for name in &known {
            let metadata = self.locks.known_metadata(flows, name).await?;
            lists.extend(metadata.lease_locks().get(&lease_key(hash)).cloned());
        }
        Ok(lists.into_iter().min_by_key(Vec::len).unwrap_or(known))
    }

    pub(crate) async fn renew(
        self: &Arc<Self>,
        flows: &Flows,
        renew: Renew,
    ) -> Result<Answer, SubmitError> {
        let hash = match renew.target {
            Target::Session(handle) => return self.renew_session(flows, &renew, &handle).await,
            Target::Lease(hash) => hash,
        };
        let names = self.names_of_lease(flows, renew.name.as_ref(), &hash).await?;
        let mut names = with_named_first(names, renew.name.as_ref());
        let part =
            |name, _: &Visit| Command::Renew(Renew { name: Some(name), ..renew.clone() }.into());
        let on_refusal = |_: &Refusal, visit: &Visit| match visit.merged {
            Some(_) if is_redis_lease(&hash) => OnRefusal::Ignore,
            _ => OnRefusal::Stop,
        };
        loop {
            let visit = self.locks.visit(&names, take_over(hash), part, on_refusal).await?;
            // The lock may have been released meanwhile. Then the records no longer list it.
            if let Some((name, _)) = &visit.refusal
                && renew.name.as_ref() != Some(name)
                && !self.names_of_lease(flows, renew.name.as_ref(), &hash).await?.contains(name)
            {
                names.retain(|other| other != name);
            } else {
                return Ok(visit.answer(self.context.now()));
            }
        }
    }

    /// Each record has its own deadline, so those of the other locks are read first.
    pub(crate) async fn shorten(
        self: &Arc<Self>,
        flows: &Flows,
        shorten: Shorten,
    ) -> Result<Answer, SubmitError> {
        let others = self.other_locks(flows, &shorten.name, &shorten.lease).await?;
        let names = with_named_first(others.keys().cloned().collect(), Some(&shorten.name));
        let part = |name, _: &Visit| {
            let if_expires_at = others.get(&name).copied().unwrap_or(shorten.if_expires_at);
            Command::Shorten(Shorten { name, if_expires_at, ..shorten.clone() }.into())
        };
        let visit =
            self.locks.visit(&names, take_over(shorten.lease), part, |_, _| OnRefusal::Stop);
        Ok(visit.await?.answer(self.context.now()))
    }

    /// Ends the other locks of the grants first, so that a repeated request still finds the rest.
    pub(crate) async fn break_grants(
        self: &Arc<Self>,
        flows: &Flows,
        breaking: Break,
    ) -> Result<Answer, SubmitError> {
        let record = self.locks.current_content(flows, &breaking.name).await?;
        let is_meant = |token| breaking.token.is_none_or(|meant| meant == token);
        let mut grants = Vec::new();
        for holder in record.state.tickets().iter().filter(|it| it.token().is_some_and(is_meant)) {
            let mut tokens = BTreeMap::new();
            for name in record.metadata.lease_locks().get(&holder.lease()).into_iter().flatten() {
                if !breaking.scope.covers(name) {
                    return Ok(refused(Refusal::OutOfScope));
                }
                let state = self.locks.current_content(flows, name).await?.state;
                let part = state.tickets().iter().find(|it| it.lease() == holder.lease());
                tokens.extend(part.and_then(|it| Some((name.clone(), it.token()?))));
            }
            tokens.remove(&breaking.name);
            grants.push(tokens);
        }
        let mut has_begun = false;
        for tokens in grants {
            let part = |name, _: &Visit| {
                Command::Break(
                    Break { token: Some(tokens[&name]), name, ..breaking.clone() }.into(),
                )
            };
            let names = Vec::from_iter(tokens.keys().cloned());
            let visit = self.locks.visit(&names, None, part, |_, _| OnRefusal::Ignore).await;
            has_begun |= visit.map_err(|error| partial_error(error, has_begun))?.merged.is_some();
        }
        let name = breaking.name.clone();
        let reply = self.locks.submit_to_lock(&name, Command::Break(breaking.into())).await;
        Ok(reply.map_err(|error| partial_error(error, has_begun))?.answer)
    }

    pub(crate) async fn amend(
        self: &Arc<Self>,
        flows: &Flows,
        amend: Box<Amend>,
    ) -> Result<Answer, SubmitError> {
        if !self.other_locks(flows, &amend.name, &amend.lease).await?.is_empty() {
            return Ok(refused(Amend::SEVERAL_LOCKS));
        }
        let (name, step) = (amend.name.clone(), take_over(amend.new_lease));
        Ok(self.locks.submit_step(&name, Command::Amend(amend), step).await?.answer)
    }

    /// The held locks of a lease besides `name`, with their deadlines.
    async fn other_locks(
        self: &Arc<Self>,
        flows: &Flows,
        name: &LockName,
        lease: &[u8; 32],
    ) -> Result<BTreeMap<LockName, Time>, SubmitError> {
        let mut others = BTreeMap::new();
        let mut names = self.names_of_lease(flows, Some(name), lease).await?;
        names.retain(|other| other != name);
        for (lock, other) in self.locks.occupancies(&names).await?.into_iter().zip(names) {
            if let Occupancy::Held(holder) = lock
                && (holder.hashed_lease == Some(*lease) || !is_redis_lease(lease))
            {
                others.insert(other, holder.expires_at);
            }
        }
        Ok(others)
    }

    async fn renew_session(
        &self,
        flows: &Flows,
        renew: &Renew,
        handle: &SessionHandle,
    ) -> Result<Answer, SubmitError> {
        if renew.ttl.is_some() {
            let why = "cannot be set for a lock in a session, which has the session's TTL";
            return Ok(refused(Refusal::Invalid { field: "ttl", why }));
        }
        match self.sessions.extend(flows, handle, Sharing::LaterWrite).await {
            Ok((until, ttl)) => {
                let expires_in = until.since(self.context.now());
                Ok(Answer::Renewed(Renewed::of_session(ttl, expires_in)))
            }
            Err(SessionError::Ended(end)) => Ok(refused(Refusal::SessionEnded(end))),
            Err(SessionError::Submit(error)) => Err(error),
        }
    }

    pub(crate) async fn release(
        self: &Arc<Self>,
        flows: &Flows,
        release: Release,
    ) -> Result<Answer, SubmitError> {
        let mut names = match self.names_to_release(flows, &release).await? {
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
        let mut step = None;
        if let (Target::Lease(hash), [_, ..]) = (&release.target, &remaining[..]) {
            step = Some(MultiLockStep::Shrink(lease_key(hash), remaining.clone().into()));
            let tick = |_, _: &Visit| Command::Tick;
            self.locks.visit(&remaining, step.clone(), tick, |_, _| OnRefusal::Stop).await?;
        }
        let part = |name: LockName, _: &Visit| {
            let names = release.names.iter().filter(|one| **one == name).cloned().collect();
            let name = release.name.is_some().then_some(name);
            Command::Release(Release { name, names, ..release.clone() }.into())
        };
        let is_of_redis = matches!(&release.target, Target::Lease(hash) if is_redis_lease(hash));
        let on_refusal = |refusal: &Refusal, _: &Visit| match refusal {
            Refusal::Lost(_) if is_of_redis => OnRefusal::Ignore,
            Refusal::Lost(it) if release.name.is_some() && it.reason == LostReason::Unknown => {
                OnRefusal::Stop
            }
            _ => OnRefusal::Continue,
        };
        let mut visit = self.locks.visit(&wanted, step, part, on_refusal).await?;
        let (released, cancelled, depth, held_for, locks) = Default::default();
        let nothing = Released { released, cancelled, depth, held_for, locks };
        visit.merged.get_or_insert(Answer::Released(nothing));
        Ok(visit.answer(self.context.now()))
    }

    async fn names_to_release(
        self: &Arc<Self>,
        flows: &Flows,
        release: &Release,
    ) -> Result<Result<Vec<LockName>, Answer>, SubmitError> {
        match release.target {
            Target::Session(handle) => match self.sessions.check(flows, &handle).await? {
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
                let mut names = self.names_of_lease(flows, release.name.as_ref(), &hash).await?;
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
            let why = "must be given to cancel a request by its ID";
            return Ok(refused(Refusal::Invalid { field: "name", why }));
        }
        let part = |name, _: &Visit| {
            Command::Cancel(Cancel { names: vec![name], ..cancel.clone() }.into())
        };
        let visit = self.locks.visit(&cancel.names, None, part, |_, _| OnRefusal::Continue).await?;
        Ok(visit.answer(self.context.now()))
    }

    /// Transfers one lock after the other. If this fails halfway, a repeated request continues where it stopped.
    pub(crate) async fn hand_over(
        self: &Arc<Self>,
        flows: &Flows,
        hand_over: HandOver,
    ) -> Result<Answer, SubmitError> {
        let names = self.names_of_lease(flows, hand_over.name.as_ref(), &hand_over.lease).await?;
        let names = with_named_first(names, hand_over.name.as_ref());
        let step = (names.len() > 1).then(|| MultiLockStep::Acquire(None, names.clone().into()));
        let lease_of = |visit: &Visit| match &visit.merged {
            Some(Answer::Granted(granted)) => granted.lease,
            _ => None,
        };
        let part = |name, visit: &Visit| {
            let mut part = HandOver { name: Some(name), ..hand_over.clone() };
            // All locks get the lease of the first one, which an earlier attempt may have transferred. Quotas were checked
            // there, and half of a grant is of no use.
            if let Some(lease) = lease_of(visit) {
                (part.new_lease, part.caller.quota) = (LeaseRecord::Plain(lease), None);
            }
            Command::HandOver(part.into())
        };
        let visit = self.locks.visit(&names, step, part, |_, _| OnRefusal::Stop).await?;
        // No client will learn the lease of an incomplete grant.
        let own = hand_over.new_lease.hash();
        if visit.refusal.is_some() && lease_of(&visit).is_some_and(|lease| lease.hash() == own) {
            let (caller, target) = (hand_over.caller, Target::Lease(own));
            let (name, names, request, receipt) = Default::default();
            self.release(flows, Release { caller, name, target, names, request, receipt }).await?;
        }
        Ok(visit.answer(self.context.now()))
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
