//! Acquires any one of several locks, the *members* of a pool. The server has no rule for pools. Its views
//! recognize their requests by the [owner](PoolRequest).
//!
//! The members are first tried one after the other, so that a call takes only one of several free members. If all are
//! held, the call joins each queue, keeps the first grant, and cancels the other requests. One of those may have been
//! granted meanwhile, and its cancellation passes this *surplus* grant on.

pub(super) mod turns;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, select_all};
use tenure_api::{AcquireRequest, Code, FindRequest, Mode, Wanted};
use tenure_core::{LockName, PoolRequest, RequestId, lease_key};
use tenure_runtime::Moment;

use super::acquire::{Granted, Lifetime, NO_WAIT, acquire, acquire_at_once, acquire_with};
use super::calls::{Find, GetInfo};
use super::overdue::{OverdueWatch, WATCH_MAX};
use super::retry::Backoff;
use super::retry::rule::RetryRule;
use super::{Client, Denied, Failure, interim};
use crate::error::{Held, Refusal};
use turns::Turn;

/// Each waiting call has a request in the queue of every member.
const MEMBERS_MAX: usize = 32;
/// How often a call that does not wait tries again because of a surplus grant, whose client may have crashed.
const SURPLUS_RETRIES_MAX: u32 = 5;

type Acquiring = BoxFuture<'static, Result<Granted, Failure>>;

/// Like [`acquire`], for one of the `locks` of `body`. The answer has its `name`.
pub(crate) fn acquire_any(
    client: Arc<Client>,
    mut body: AcquireRequest,
    lifetime: Lifetime,
    wait: Option<Duration>,
) -> Acquiring {
    if let Some(id) = body.request_id.clone() {
        let member =
            acquire_any(client.clone(), interim::in_session(&body), Lifetime::Interim, wait);
        return Box::pin(async move {
            let member = member.await?;
            reject_used_id(&client, &body, &id).await?;
            interim::hand_over(client, member, body).await
        });
    }
    let members = match members_of(&body) {
        Ok(members) => members,
        Err(refusal) => return Box::pin(async { Err(Failure::Refused(refusal)) }),
    };
    body.locks = None;
    if let [only] = &members[..] {
        body.name = Some(only.clone());
        return acquire(client, body, lifetime, wait);
    }
    let call = PoolCall { began: client.now(), client, members, body, lifetime, wait };
    if wait == NO_WAIT {
        return Box::pin(call.run_without_waiting());
    }
    // Outside of the future, so that the order in the queues is that of the calls.
    let turn = Turn::last(call.client.pool_turns.clone(), call.members[0].clone());
    Box::pin(call.run(turn))
}

struct PoolCall {
    client: Arc<Client>,
    members: Vec<LockName>,
    /// It names no lock.
    body: AcquireRequest,
    lifetime: Lifetime,
    began: Moment,
    wait: Option<Duration>,
}

impl PoolCall {
    async fn run(self, turn: Turn) -> Result<Granted, Failure> {
        let all_held = |_| Denied::Held(Held::default()).into();
        let attempt = async { self.try_members().await?.map_err(all_held) };
        if let Some(granted) =
            interim::try_before_waiting(&self.client, attempt, self.began, self.wait).await?
        {
            return Ok(granted);
        }
        self.client.until(self.client.deadline(self.began, self.wait), turn.wait()).await;
        let has_member = Arc::default();
        let requests = self.waiting_requests(&has_member);
        drop(turn);
        let granted = self.wait_for_first(requests, &has_member).await?;
        self.apply_deferred_options(granted).await
    }

    async fn run_without_waiting(self) -> Result<Granted, Failure> {
        let (mut backoff, mut watch) = (Backoff::default(), OverdueWatch::default());
        loop {
            let failures = match self.try_members().await? {
                Ok(granted) => return Ok(granted),
                Err(failures) => failures,
            };
            let overdue = failures.iter().filter_map(|failure| match failure.denial() {
                Some(Denied::Overdue(held, token)) => Some((held, *token)),
                _ => None,
            });
            if let Some((held, token)) =
                overdue.min_by_key(|(held, _)| held.retry_after > WATCH_MAX)
            {
                watch.pause(&self.client, held, token).await?;
                continue;
            }
            let mut refusals =
                failures.into_iter().map(into_held).collect::<Result<Vec<_>, _>>()?;
            if !has_surplus(&refusals) || backoff.failures() >= SURPLUS_RETRIES_MAX {
                let held = Held { blocked_by: self.members, ..refusals.swap_remove(0) };
                return Err(Denied::Held(held).into());
            }
            self.client.back_off(&mut backoff, Duration::ZERO).await;
        }
    }

    /// Takes the first free member, or returns why each is not free. Stops early at the end of a wait.
    async fn try_members(&self) -> Result<Result<Granted, Vec<Failure>>, Failure> {
        self.check_key().await?;
        let is_over =
            |wait: Duration| !wait.is_zero() && self.client.now().since(self.began) > wait;
        let mut refusals = Vec::new();
        for name in &self.members {
            let mut body = self.body.clone();
            body.name = Some(name.clone());
            match acquire_at_once(self.client.clone(), body, self.lifetime.clone()).await {
                Ok(granted) => return Ok(Ok(granted)),
                Err(failure) => {
                    into_held(failure.clone())?;
                    refusals.push(failure);
                }
            }
            if self.wait.is_some_and(is_over) {
                break;
            }
        }
        Ok(Err(refusals))
    }

    /// Without this, a member that the API key may not use would fail a call only while those before it are held.
    async fn check_key(&self) -> Result<(), Failure> {
        let info = self.client.retry(&GetInfo(), RetryRule::DuringOutage).await;
        let prefixes = info.map_err(Failure::of_repeatable)?.key.prefixes;
        for name in &self.members {
            let name = self.client.namespace.full(name).map_err(Failure::Refused)?;
            if !prefixes.is_empty() && !prefixes.iter().any(|it| it.covers(name.as_str())) {
                let detail = format!("the API key may not use `{name}`, a member of the pool");
                return Err(Failure::Refused(Refusal::new(Code::Forbidden, detail)));
            }
        }
        Ok(())
    }

    /// A request for each member. From now on, this client's later callers of a member wait behind it.
    ///
    /// The search for deadlocks assumes that an owner needs all that it waits for, and all that is requested under its
    /// locks. So each request has an owner of its own, and no `under`. They are always in a session: with their own
    /// TTL, a program that crashes could leave several members held for hours.
    fn waiting_requests(&self, has_member: &Arc<AtomicBool>) -> Vec<Acquiring> {
        let call = self.client.names.owner(PoolRequest::LABEL);
        let outer_lease = self.body.under.map(|lease| lease_key(&lease.hash()));
        let lifetime = match &self.lifetime {
            Lifetime::Session(session) => Lifetime::Session(session.clone()),
            _ => Lifetime::DefaultSession,
        };
        let request = |(index, name): (usize, &LockName)| {
            let owner = PoolRequest::owner(&call, index, outer_lease);
            let (name, owner) = (Some(name.clone()), Some(owner));
            let mut body = self.body.clone();
            (body.name, body.owner, body.under) = (name, owner, None);
            body.ttl = None;
            let has_member = Some(has_member.clone());
            acquire_with(
                self.began,
                self.client.clone(),
                body,
                lifetime.clone(),
                self.wait,
                has_member,
            )
        };
        self.members.iter().enumerate().map(request).collect()
    }

    /// Returns the first grant, and cancels the other requests by dropping them.
    async fn wait_for_first(
        &self,
        requests: Vec<Acquiring>,
        has_member: &AtomicBool,
    ) -> Result<Granted, Failure> {
        let numbered =
            |(index, request): (usize, Acquiring)| Box::pin(async move { (index, request.await) });
        let mut open: Vec<_> = requests.into_iter().enumerate().map(numbered).collect();
        let mut of_first = Held::default();
        while !open.is_empty() {
            let ((index, result), _, others) = select_all(open).await;
            let held = match result {
                Ok(granted) => {
                    has_member.store(true, Ordering::Relaxed);
                    return Ok(granted);
                }
                Err(failure) => into_held(failure)?,
            };
            if index == 0 {
                of_first = held;
            }
            open = others;
        }
        let waited = self.client.now().since(self.began).max(self.wait.unwrap_or_default());
        Err(Denied::TimedOut(Held { blocked_by: self.members.clone(), waited, ..of_first }).into())
    }

    /// Gives a grant the TTL or the outer lock that its waiting request has left out. A failure releases the grant.
    async fn apply_deferred_options(self, mut granted: Granted) -> Result<Granted, Failure> {
        let PoolCall { client, mut body, lifetime, .. } = self;
        if matches!(lifetime, Lifetime::Ttl(_) | Lifetime::Raw(_)) {
            return interim::hand_over(client, granted, body).await;
        }
        let Some(session) = granted.session.clone().filter(|_| body.under.is_some()) else {
            return Ok(granted);
        };
        // A repeated request returns the same grant, and may add `under`.
        (body.name, body.owner) = (granted.answer.name.clone(), Some(granted.answer.owner.clone()));
        body.request_id = Some(granted.answer.request_id.clone());
        let completed = acquire(client, body, Lifetime::Session(session), NO_WAIT).await?;
        granted.pending.settle();
        // It is still the request that has waited.
        Ok(Granted { number: granted.number, ..completed })
    }
}

/// A server knows an ID only for each lock, and another call with it may have got another member during the wait.
async fn reject_used_id(
    client: &Arc<Client>,
    body: &AcquireRequest,
    id: &RequestId,
) -> Result<(), Failure> {
    for name in members_of(body).map_err(Failure::Refused)? {
        let find = Find { name, body: FindRequest::new(id.clone()) };
        if client.retry(&find, RetryRule::DuringOutage).await.is_ok() {
            let why = "another call with this request ID holds a member of the pool";
            return Err(Failure::Refused(Refusal::new(Code::RequestIdReused, why)));
        }
    }
    Ok(())
}

/// The members, if the request makes sense for a pool.
fn members_of(body: &AcquireRequest) -> Result<Vec<LockName>, Refusal> {
    let locks = body.locks.as_deref().unwrap_or_default();
    let any = |has: fn(&Wanted) -> bool| locks.iter().any(has);
    let unsupported = [
        ("name", body.name.is_some()),
        ("shared", body.mode == Some(Mode::Shared) || any(|it| it.mode == Some(Mode::Shared))),
        ("permits", body.permits.is_some() || any(|it| it.permits.is_some())),
        ("weight", body.weight.is_some() || any(|it| it.weight.is_some())),
        ("owner", body.owner.is_some()),
        ("session", body.session.is_some()),
        // It would also delay a member whose surplus grant is cancelled.
        ("at_least", body.at_least.is_some()),
    ];
    if let Some((field, _)) = unsupported.iter().find(|(_, is_given)| *is_given) {
        return Err(Refusal::field(field, "cannot be used for a pool"));
    }
    if !(1..=MEMBERS_MAX).contains(&locks.len()) {
        let detail = format!("a pool must have 1 to {MEMBERS_MAX} members, not {}", locks.len());
        return Err(Refusal::new(Code::BadRequest, detail));
    }
    let mut seen = BTreeSet::new();
    if let Some(twice) = locks.iter().find(|lock| !seen.insert(&lock.name)) {
        let detail = format!("`{}` is in the pool twice: name each member once", twice.name);
        return Err(Refusal::new(Code::BadRequest, detail));
    }
    Ok(locks.iter().map(|lock| lock.name.clone()).collect())
}

fn into_held(failure: Failure) -> Result<Held, Failure> {
    match failure.denial() {
        Some(Denied::Held(held) | Denied::Overdue(held, _) | Denied::TimedOut(held)) => {
            Ok(held.clone())
        }
        _ => Err(failure),
    }
}

/// Whether one call holds two of the members, and so is about to give one back.
fn has_surplus(refusals: &[Held]) -> bool {
    let owners = refusals.iter().flat_map(|held| &held.holders).map(|it| it.owner.as_str());
    let mut calls = owners.filter_map(|owner| {
        Some(owner.strip_prefix(PoolRequest::LABEL)?.strip_prefix('-')?.split_once('-')?.0)
    });
    let mut seen = BTreeSet::new();
    calls.any(|call| !seen.insert(call))
}
