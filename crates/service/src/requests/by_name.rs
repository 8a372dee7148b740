//! Grants whose clients have no lease, as on the Redis port. The server reads a lock, finds the hash of the lease there,
//! and sends a command that fails if that grant has ended. A new value comes with a new lease, so it fails then, too.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_api::{Code, Seconds};
use tenure_core::{
    Amend, Answer, Claim, Command, KeyWrite, LockName, NewTtl, NewValue, Occupancy, Receipt,
    Refusal, Release, RenewByToken, RequestName, ScanPart, Step, SubmitError, Target, Time, Token,
    Transaction, Unready, limits, marks,
};

use super::fields::ttl;
use crate::host::CountedEvent;
use crate::service::unexpected;
use crate::{Error, Freshness, Identity, Service};

/// The bytes of a lease that tell which service has made it. A record identifies an ended lease by the first eight.
const LEASE_TAG: Range<usize> = 12..16;

/// Some or all locks of a grant that [`Service::acquire_by_name`] has made.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedGrant {
    /// The locks; at least one.
    pub names: Vec<LockName>,
    /// The hash of the grant's lease.
    pub lease: [u8; 32],
}

/// What a Redis key contains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedValue {
    /// Names the holder, and is shown as its note.
    pub value: Arc<[u8]>,
    /// See [`redis_details`](tenure_core::Attributes::redis_details).
    pub details: Option<Arc<[u8]>>,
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

    /// The next part of the locks that are not available, by name. The parts from an empty `after` on have each lock that
    /// was not available all the time. The caller checks the key's prefixes.
    pub fn occupied_locks<'a>(
        &'a self,
        prefix: &'a str,
        after: &'a str,
    ) -> BoxFuture<'a, Result<ScanPart<(LockName, Occupancy)>, Error>> {
        Box::pin(async move {
            if after.is_empty() {
                self.backend.catch_up().await.map_err(not_executed)?;
            }
            let ScanPart { found, next } = self.backend.scan_part(prefix, after, None)?;
            let names: Vec<LockName> = found.into_iter().map(|lock| lock.name).collect();
            let (occupancies, _) = self.local_occupancies(&names)?;
            let locks = names.into_iter().zip(occupancies);
            let found = locks.filter(|(_, it)| !matches!(it, Occupancy::Available)).collect();
            Ok(ScanPart { found, next })
        })
    }

    /// Acquires a lock exclusively, without waiting, and returns its deadline. The inner error says what is in the way.
    ///
    /// The grant is never released for a client that gets no response. Every reader of the lock can take it for its own, as
    /// that client does when it repeats its request.
    pub fn acquire_by_name<'a>(
        &'a self,
        identity: &'a Identity,
        name: LockName,
        value: NamedValue,
        own_ttl: Duration,
    ) -> BoxFuture<'a, Result<Result<Time, Box<Refusal>>, Error>> {
        Box::pin(async move {
            self.refuse_while_draining()?;
            ttl(Some(Seconds(own_ttl)), identity)?;
            let mut acquire = self.new_value(value)?.into_acquire(identity.caller(), name, own_ttl);
            acquire.request = self.request_that_is_not_released();
            match self.execute(Command::Acquire(acquire)).await?.answer {
                Answer::Granted(granted) => {
                    self.host.count(CountedEvent::Granted(&granted));
                    Ok(Ok(granted.expires_at))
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

    /// Makes all writes or none, if the backend [has transactions](crate::Backend::has_transactions). False: a lock is not as
    /// expected.
    pub fn transact<'a>(
        &'a self,
        identity: &'a Identity,
        steps: Vec<Step>,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let longest = steps.iter().filter_map(|step| step.write.as_ref()?.ttl()).max();
            ttl(longest.map(Seconds), identity)?;
            let transaction = Box::new(Transaction { caller: identity.caller(), steps });
            if transaction.has_acquire() {
                self.refuse_while_draining()?;
            }
            let answers = match self.execute(Command::Transaction(transaction)).await?.answer {
                Answer::Committed(answers) => answers,
                Answer::Refused(refusal) if matches!(*refusal, Refusal::Limit(_)) => {
                    self.host.count(CountedEvent::NotGranted(&Claim::Exclusive, &refusal));
                    return Err(Error::refusal(*refusal, identity));
                }
                other => return has_changed(other, identity).map(|()| false),
            };
            for answer in &answers {
                match answer {
                    Answer::Granted(granted) => self.host.count(CountedEvent::Granted(granted)),
                    Answer::Renewed(_) => self.host.count(CountedEvent::Renewed { is_lost: false }),
                    Answer::Released(_) => {}
                    other => return Err(unexpected(other)),
                }
            }
            Ok(true)
        })
    }

    /// The value with a new lease. An error if it is too long.
    pub fn new_value(&self, NamedValue { value, details }: NamedValue) -> Result<NewValue, Error> {
        let fits = details.as_ref().is_none_or(|it| it.len() <= limits::REDIS_DETAILS_BYTES_MAX);
        let note = marks::redis_note(&value).filter(|_| fits);
        let note = note.ok_or_else(|| {
            Error::with_detail(
                Code::BadRequest,
                "the value is too long: store only the ID of the lock's holder",
            )
        })?;
        Ok(NewValue { lease: self.new_redis_lease(), note, details })
    }

    /// Whether this service or a clone of it has made the lease, in an acquire or an amendment. Two services take each
    /// other's leases for their own with a chance of 2⁻³².
    pub fn has_made_lease(&self, lease: &[u8; 32]) -> bool {
        marks::is_redis_lease(lease)
            && self.lease_tag.get().is_some_and(|tag| lease[LEASE_TAG] == *tag)
    }

    fn new_redis_lease(&self) -> [u8; 32] {
        let mut lease = marks::redis_lease(self.random_bytes());
        let tag = self.lease_tag.get_or_init(|| lease[LEASE_TAG].try_into().expect("4 bytes"));
        lease[LEASE_TAG].copy_from_slice(tag);
        lease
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

    /// Extends the whole grant to at least `new_ttl` from now. False: the lease does not hold all of these locks.
    pub fn renew_by_name<'a>(
        &'a self,
        identity: &'a Identity,
        NamedGrant { names, lease }: NamedGrant,
        new_ttl: Duration,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            ttl(Some(Seconds(new_ttl)), identity)?;
            let renew =
                KeyWrite::Renew(new_ttl).into_command(identity.caller(), names[0].clone(), lease);
            self.has_new_ttl(identity, &names, self.execute(renew).await?.answer)
        })
    }

    /// Like [`Self::renew_by_name`], whatever the details of the key are by now.
    pub fn renew_by_token<'a>(
        &'a self,
        identity: &'a Identity,
        name: LockName,
        token: Token,
        new_ttl: Duration,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            ttl(Some(Seconds(new_ttl)), identity)?;
            let attributes = marks::of_redis_ttl(new_ttl);
            let renew = RenewByToken { name, token, ttl: new_ttl, attributes };
            let answer = self.execute(Command::RenewByToken(Box::new(renew))).await?.answer;
            self.has_new_ttl(identity, &[], answer)
        })
    }

    /// Replaces the value and the lease of a grant. False: the lease has ended, or the deadline is not the expected one.
    /// It is an error if the grant has several locks.
    ///
    /// Another [`NamedValue::value`] gets a new token.
    pub fn amend_by_name<'a>(
        &'a self,
        identity: &'a Identity,
        NamedGrant { names, lease }: NamedGrant,
        value: NamedValue,
        new_ttl: NewTtl,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            ttl(new_ttl.duration().map(Seconds), identity)?;
            let [name] = &names[..] else {
                return Err(Error::refusal(Amend::SEVERAL_LOCKS, identity));
            };
            #[cfg(feature = "injected-bugs")]
            let lease = self.backend.lease_with_bug(name, lease);
            let write = KeyWrite::Amend(self.new_value(value)?, new_ttl);
            let amend = write.into_command(identity.caller(), name.clone(), lease);
            self.has_new_ttl(identity, &names, self.execute(amend).await?.answer)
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
            if self.has_further_locks(&names, &lease).await? {
                let detail = "locks that were acquired together can only be shortened together: set the same TTL on all of their keys in one script, or leave the TTL as it is";
                return Err(Error::with_detail(Code::BadRequest, detail));
            }
            let write = KeyWrite::Shorten(new_ttl, if_expires_at);
            let shorten = write.into_command(identity.caller(), names[0].clone(), lease);
            self.has_new_ttl(identity, &names, self.execute(shorten).await?.answer)
        })
    }

    async fn has_further_locks(&self, names: &[LockName], lease: &[u8; 32]) -> Result<bool, Error> {
        let mut further =
            self.backend.names_of_lease(names.first(), lease).await.map_err(not_executed)?;
        further.retain(|name| !names.contains(name));
        if further.is_empty() {
            return Ok(false);
        }
        // A database also lists locks that have ended.
        let (locks, _) = self.occupancies(&further, Freshness::Current).await?;
        Ok(locks
            .iter()
            .any(|lock| matches!(lock, Occupancy::Held(it) if it.hashed_lease == Some(*lease))))
    }

    fn has_new_ttl(
        &self,
        identity: &Identity,
        names: &[LockName],
        answer: Answer,
    ) -> Result<bool, Error> {
        match answer {
            Answer::Renewed(renewed) => {
                self.host.count(CountedEvent::Renewed { is_lost: false });
                Ok(names.iter().all(|name| renewed.locks.iter().any(|lock| lock.name == *name)))
            }
            other => has_changed(other, identity).map(|()| false),
        }
    }

    /// Releases these locks of a grant, and returns those that it has released. If some have ended, a log releases none,
    /// and a database the others. `request` is kept with the first lock, for [`Self::was_released_by`].
    pub fn release_by_name<'a>(
        &'a self,
        identity: &'a Identity,
        NamedGrant { names, lease }: NamedGrant,
        request: Option<[u8; 32]>,
    ) -> BoxFuture<'a, Result<Vec<LockName>, Error>> {
        Box::pin(async move {
            let (name, target) = (names.first().cloned(), Target::Lease(lease));
            let receipt = name
                .as_ref()
                .zip(request)
                .map(|(name, it)| Receipt::new(&identity.name, name, &it));
            let release =
                Release { caller: identity.caller(), name, target, names, request: None, receipt };
            match self.execute(Command::Release(Box::new(release))).await?.answer {
                // A repeated release succeeds, without locks.
                Answer::Released(released) => {
                    Ok(released.locks.into_iter().map(|lock| lock.name).collect())
                }
                other => has_changed(other, identity).map(|()| Vec::new()),
            }
        })
    }

    /// Whether this API key has released the lock with this request, within [`limits::RECEIPT_RETENTION`] at least.
    pub fn was_released_by<'a>(
        &'a self,
        identity: &'a Identity,
        name: &'a LockName,
        request: [u8; 32],
    ) -> BoxFuture<'a, Result<bool, Error>> {
        let receipt = Receipt::new(&identity.name, name, &request);
        Box::pin(async move { self.backend.has_receipt(name, receipt).await.map_err(not_executed) })
    }
}

/// An error, unless the answer says that the grant is not as it was read.
fn has_changed(answer: Answer, identity: &Identity) -> Result<(), Error> {
    match answer {
        Answer::Refused(refusal) => match *refusal {
            Refusal::Lost(_) | Refusal::DeadlineChanged | Refusal::LockChanged => Ok(()),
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
