//! Acquiring locks.

use std::time::Duration;

use futures::future::BoxFuture;
use tenure_api::{AcquireRequest, BadReason, Code, Grant, Mode, Seconds, Wanted};
use tenure_core::{Acquire, Claim, LeaseRecord, Life, Want, Weight, limits, marks};

use super::fields::{GRANT_TTL_DEFAULT, HOLD_MAX, at_most, delay, life, permits, request_name};
use super::queue::{AcquireOutcome, Hold};
use crate::host::CountedEvent;
use crate::{Error, Identity, Service};

impl Service {
    /// Acquires one lock, or several of them all or nothing.
    pub fn acquire<'a>(
        &'a self,
        identity: &'a Identity,
        request: AcquireRequest,
    ) -> BoxFuture<'a, Result<Grant, Error>> {
        Box::pin(async move {
            let is_list = request.locks.is_some();
            let hold = at_most("hold", request.hold, HOLD_MAX)?;
            let hold =
                Hold { at_most: hold.unwrap_or_else(|| self.host.hold()), client_returns: true };
            let id = request.request_id.clone();
            let acquire = command(identity, request, LeaseRecord::Plain(self.new_lease()))?;
            for want in &acquire.wants {
                want.name.check_new().map_err(|why| Error::text("name", &why))?;
            }
            let claim = acquire.wants[0].claim;
            let outcome = self.run_acquire(identity, acquire, hold).await;
            match outcome.map_err(|error| error.with_request_id(id.clone()))? {
                AcquireOutcome::Granted { granted, since_request, is_repeated } => {
                    self.host.count(CountedEvent::Granted(&granted));
                    let mut grant = match is_list {
                        true => Grant::of_many(*granted, since_request),
                        false => Grant::of_one(*granted, since_request),
                    };
                    grant.repeated = is_repeated;
                    Ok(grant)
                }
                AcquireOutcome::Refused { refusal, waited } => {
                    self.host.count(CountedEvent::NotGranted(&claim, &refusal));
                    let mut error = Error::refusal(*refusal, identity);
                    if error.code == Code::Held && self.host.is_short_lived() {
                        Box::pin(self.mark_overdue(&mut error)).await?;
                    }
                    let error = error.with_request_id(id).with_waited(waited);
                    Err(if is_list { error } else { error.of_one_lock() })
                }
            }
        })
    }

    /// Acquires locks under a lease that the caller made, and waits until the request is settled: the client cannot
    /// come back for its place in the queue.
    pub fn acquire_with_lease<'a>(
        &'a self,
        identity: &'a Identity,
        request: AcquireRequest,
        lease: LeaseRecord,
    ) -> BoxFuture<'a, Result<AcquireOutcome, Error>> {
        Box::pin(async move {
            let hold = Hold { at_most: Duration::MAX, client_returns: false };
            let acquire = command(identity, request, lease)?;
            self.run_acquire(identity, acquire, hold).await
        })
    }

    /// Tells the client of a refusal if its first lock is [overdue](crate::Backend::overdue). If it stays for `retry_after`, and
    /// the holder with `token` does not renew, that grant ends.
    pub(crate) async fn mark_overdue(&self, held: &mut Error) -> Result<(), Error> {
        let Some(name) = held.blocked_by.iter().flatten().next() else { return Ok(()) };
        if let Some((token, left)) = self.backend.overdue(name).await? {
            held.reason = Some("overdue".to_owned());
            (held.token, held.retry_after) = (token, Some(Seconds(left)));
        }
        Ok(())
    }
}

/// The command that a request stands for.
fn command(
    identity: &Identity,
    mut request: AcquireRequest,
    lease: LeaseRecord,
) -> Result<Box<Acquire>, Error> {
    let wants = wants(identity, &mut request)?;
    let default_ttl = identity.ttl_max.map_or(GRANT_TTL_DEFAULT, |max| max.min(GRANT_TTL_DEFAULT));
    let life = life(request.session, request.ttl, identity)?;

    Ok(Box::new(Acquire {
        caller: identity.caller(),
        wants,
        life: life.unwrap_or(Life::Own(default_ttl)),
        wait: at_most("wait", request.wait, limits::WAIT_MAX)?.unwrap_or_default(),
        attributes: marks::of_acquire(request.owner.as_ref()),
        owner: request.owner,
        reentrant: request.reentrant.unwrap_or(false),
        lock_delay: at_most("lock_delay", request.lock_delay, limits::LOCK_DELAY_MAX)?
            .unwrap_or_default(),
        at_least: delay("at_least", request.at_least, identity)?,
        note: request.note,
        request: request_name(request.request_id),
        lease,
        under: request.under.map(|lease| lease.hash()),
        start: None,
    }))
}

/// The locks that a request names, each with its mode or permits.
fn wants(identity: &Identity, request: &mut AcquireRequest) -> Result<Vec<Want>, Error> {
    match (request.name.take(), request.locks.take()) {
        (Some(name), None) => {
            identity.must_cover(&name)?;
            let claim = claim(request.mode, request.permits, request.weight, "")?;
            Ok(vec![Want { name, claim }])
        }
        (None, Some(locks)) => wants_of_list(identity, request, locks),
        (Some(_), Some(_)) => Err(Error::exclusive("name", "locks")),
        (None, None) => Err(Error::missing("name")),
    }
}

fn wants_of_list(
    identity: &Identity,
    request: &AcquireRequest,
    locks: Vec<Wanted>,
) -> Result<Vec<Want>, Error> {
    for lock in &locks {
        identity.must_cover(&lock.name)?;
    }
    if locks.is_empty() || locks.len() > limits::LOCKS_IN_REQUEST_MAX {
        let detail = format!("`locks` must name 1 to {} locks", limits::LOCKS_IN_REQUEST_MAX);
        return Err(Error::field("locks", BadReason::Range, detail));
    }
    let of_one_lock = [
        ("mode", request.mode.is_some()),
        ("permits", request.permits.is_some()),
        ("weight", request.weight.is_some()),
    ];
    if let Some((field, _)) = of_one_lock.iter().find(|(_, is_given)| *is_given) {
        return Err(Error::exclusive(field, "locks"));
    }
    let want = |(index, lock): (usize, Wanted)| {
        let path = format!("locks[{index}].");
        let claim = claim(lock.mode, lock.permits, lock.weight, &path)?;
        Ok(Want { name: lock.name, claim })
    };
    locks.into_iter().enumerate().map(want).collect()
}

/// A mode, or permits and weight. `path` is the place of the fields in the request.
fn claim(
    mode: Option<Mode>,
    size: Option<u32>,
    weight: Option<u32>,
    path: &str,
) -> Result<Claim, Error> {
    let field = |name: &str| format!("{path}{name}");
    let Some(size) = size else {
        if weight.is_some() {
            return Err(Error::missing(&field("permits")));
        }
        return Ok(mode.map_or(Claim::Exclusive, claim_of_mode));
    };
    if mode.is_some() {
        return Err(Error::exclusive(&field("mode"), &field("permits")));
    }
    let permits = permits(&field("permits"), size)?;
    let claim = Weight::new(weight.unwrap_or(1)).and_then(|weight| Claim::permits(permits, weight));
    claim.ok_or_else(|| {
        let detail = format!("`weight` must be from 1 to {}, the number of permits", permits.get());
        Error::field(&field("weight"), BadReason::Range, detail)
    })
}

/// How a plain lock is held.
pub(super) fn claim_of_mode(mode: Mode) -> Claim {
    match mode {
        Mode::Exclusive => Claim::Exclusive,
        Mode::Shared => Claim::Shared,
    }
}
