//! Grants whose clients have no lease, as on the Redis port. The server reads a lock, finds the hash of the lease there,
//! and sends a command that fails if that grant has ended.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_api::{Code, Seconds};
use tenure_core::{
    Acquire, Answer, Attributes, Claim, Command, LeaseRecord, Life, LockName, Occupancy, Refusal,
    Release, Renew, RequestName, Shorten, SubmitError, Target, Time, Unready, Want,
};

use super::fields::ttl;
use crate::host::CountedEvent;
use crate::marks;
use crate::service::unexpected;
use crate::{Error, Freshness, Identity, Service};

/// Some or all locks of a grant that [`Service::acquire_by_name`] has made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedGrant {
    /// The locks; at least one.
    pub names: Vec<LockName>,
    /// The hash of the grant's lease.
    pub lease: [u8; 32],
}

impl Service {
    /// What this server knows of these locks, and how recent that is. The caller has checked the key's prefixes.
    pub fn local_occupancies(
        &self,
        names: &[LockName],
    ) -> Result<(Vec<Occupancy>, Freshness), Error> {
        Ok(self.backend.local_occupancies(names)?)
    }

    /// Like [`Self::local_occupancies`], but at least as recent as `wanted`.
    pub fn occupancies<'a>(
        &'a self,
        names: &'a [LockName],
        wanted: Freshness,
    ) -> BoxFuture<'a, Result<(Vec<Occupancy>, Freshness), Error>> {
        Box::pin(async move {
            match wanted {
                Freshness::Local => self.local_occupancies(names),
                _ => self.backend.occupancies(names, wanted).await.map_err(not_executed),
            }
        })
    }

    /// Acquires locks exclusively, all or none, without waiting. The inner error says what is in the way.
    ///
    /// The grant is never released for a client that gets no response. Every reader of the lock can take it for its own, as
    /// that client does when it repeats its request.
    pub fn acquire_by_name<'a>(
        &'a self,
        identity: &'a Identity,
        names: Vec<LockName>,
        value: Arc<[u8]>,
        own_ttl: Duration,
    ) -> BoxFuture<'a, Result<Result<(), Box<Refusal>>, Error>> {
        Box::pin(async move {
            self.refuse_while_draining()?;
            ttl(Some(Seconds(own_ttl)), identity)?;
            let note = marks::redis_note(&value)
                .ok_or_else(|| Error::with_detail(Code::BadRequest, "the value is too long"))?;
            let attributes =
                Attributes { redis_value: Some(value), ..marks::of_redis_ttl(own_ttl) };
            let wants = names.into_iter().map(|name| Want { name, claim: Claim::Exclusive });
            let acquire = Acquire {
                caller: identity.caller(),
                wants: wants.collect(),
                life: Life::Own(own_ttl),
                wait: Duration::ZERO,
                owner: None,
                reentrant: false,
                lock_delay: Duration::ZERO,
                at_least: Duration::ZERO,
                note: Some(note),
                request: self.request_that_is_not_released(),
                lease: LeaseRecord::Hashed(marks::redis_lease(self.random_bytes())),
            };
            match self.execute(Command::Acquire(Box::new(acquire)).with(attributes)).await?.answer {
                Answer::Granted(granted) => {
                    self.host.count(CountedEvent::Granted(&granted));
                    Ok(Ok(()))
                }
                Answer::Refused(refusal) => {
                    self.host.count(CountedEvent::NotGranted(&Claim::Exclusive, &refusal));
                    match *refusal {
                        Refusal::Held(_) | Refusal::CapacityMismatch { .. } => Ok(Err(refusal)),
                        other => Err(Error::refusal(other, identity)),
                    }
                }
                other => Err(unexpected(&other)),
            }
        })
    }

    /// A database releases the undelivered grant of a request without an id. A log does not, and would store each id for an
    /// hour.
    fn request_that_is_not_released(&self) -> RequestName {
        if !self.backend.releases_undelivered_grants() {
            return RequestName::Unnamed;
        }
        let id = tenure_core::RequestId::new(self.new_lease().as_str());
        RequestName::Client(id.expect("a lease has the length of a request id"))
    }

    /// Extends the whole grant to at least `new_ttl` from now. False: the grant has ended.
    pub fn renew_by_name<'a>(
        &'a self,
        identity: &'a Identity,
        NamedGrant { mut names, lease }: NamedGrant,
        new_ttl: Duration,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let ttl = ttl(Some(Seconds(new_ttl)), identity)?;
            let (name, target) = (names.pop(), Target::Lease(lease));
            let renew = Renew { caller: identity.caller(), name, target, ttl, note: None };
            let renew = Command::Renew(Box::new(renew)).with(marks::of_redis_ttl(new_ttl));
            let answer = self.execute(renew).await?.answer;
            self.has_new_ttl(identity, answer)
        })
    }

    /// Lets a grant end `new_ttl` from now, if its first lock still has this deadline. False: it has not, or the grant has
    /// ended. It is an error if the grant has further locks.
    pub fn shorten_by_name<'a>(
        &'a self,
        identity: &'a Identity,
        NamedGrant { names, lease }: NamedGrant,
        new_ttl: Duration,
        if_expires_at: Time,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            ttl(Some(Seconds(new_ttl)), identity)?;
            let all = self.backend.names_of_lease(&lease).await.map_err(not_executed)?;
            if all.iter().any(|name| !names.contains(name)) {
                let detail = "locks that were acquired together can only be shortened together";
                return Err(Error::with_detail(Code::BadRequest, detail));
            }
            let shorten = Shorten { name: names[0].clone(), lease, ttl: new_ttl, if_expires_at };
            let shorten = Command::Shorten(Box::new(shorten)).with(marks::of_redis_ttl(new_ttl));
            match self.execute(shorten).await?.answer {
                // The cluster has written an older command in its place.
                Answer::Done => {
                    let detail =
                        "shortening a lock needs format version 3 (see: tenure cluster status)";
                    Err(Error::with_detail(Code::NotSupported, detail))
                }
                answer => self.has_new_ttl(identity, answer),
            }
        })
    }

    fn has_new_ttl(&self, identity: &Identity, answer: Answer) -> Result<bool, Error> {
        match answer {
            Answer::Renewed(_) => {
                self.host.count(CountedEvent::Renewed { is_lost: false });
                Ok(true)
            }
            other => has_changed(other, identity).map(|()| false),
        }
    }

    /// Releases these locks of a grant. False: the grant has ended, or does not have all of them any more.
    pub fn release_by_name<'a>(
        &'a self,
        identity: &'a Identity,
        NamedGrant { names, lease }: NamedGrant,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let (name, target) = (names.first().cloned(), Target::Lease(lease));
            let release = Release { caller: identity.caller(), name, target, names, request: None };
            match self.execute(Command::Release(Box::new(release))).await?.answer {
                // A repeated release succeeds, without locks.
                Answer::Released(released) => Ok(!released.locks.is_empty()),
                other => has_changed(other, identity).map(|()| false),
            }
        })
    }
}

/// An error, unless the answer says that the grant is not as it was read.
fn has_changed(answer: Answer, identity: &Identity) -> Result<(), Error> {
    match answer {
        Answer::Refused(refusal) => match *refusal {
            Refusal::Lost(_) | Refusal::DeadlineChanged => Ok(()),
            other => Err(Error::refusal(other, identity)),
        },
        other => Err(unexpected(&other)),
    }
}

/// The failure of a read, whose outcome is never unknown.
fn not_executed(error: SubmitError) -> Error {
    match error {
        SubmitError::Unavailable(reason) => Error::unavailable(reason),
        SubmitError::Unknown => Error::unavailable(Unready::NoQuorum),
    }
}
