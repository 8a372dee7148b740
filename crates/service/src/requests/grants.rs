//! Requests about grants: renewal, release, conversion, hand-over, and whether a token is current.

use std::time::Duration;

use futures::future::BoxFuture;
use tenure_api::{
    BadReason, CheckAnswer, CheckRequest, Code, ConvertRequest, FindRequest, Grant,
    HandOverRequest, LostName, Many, ManyResult, Mode, ReleaseRequest, ReleaseWithDelayRequest,
    Released, RenewRequest, Renewed,
};
use tenure_core::{
    Answer, Attributes, Cancel, Command, Convert, HandOver, Lease, LeaseRecord, LockName, Refusal,
    Release, Renew, SessionHandle, Target, Token, limits, marks,
};

use super::acquire::claim_of_mode;
use super::fields::{HOLD_MAX, at_most, delay, life, request_name, ttl};
use super::queue::{AcquireOutcome, Hold};
use crate::error::code_of;
use crate::host::CountedEvent;
use crate::service::unexpected;
use crate::{Error, Identity, Reply, Service};

impl Service {
    /// Renews the grant of a lease, or all grants of a session.
    pub fn renew<'a>(
        &'a self,
        identity: &'a Identity,
        request: RenewRequest,
    ) -> BoxFuture<'a, Result<Renewed, Error>> {
        Box::pin(async move {
            identity.must_cover_each(request.name.iter())?;
            let target = target(request.lease, request.session)?;
            self.must_cover_leases(identity, request.name.as_ref(), request.lease.as_slice())
                .await?;
            self.renew_target(identity, &request, request.name.clone(), target).await
        })
    }

    /// Renews the grant of a lease on `lock`, which the key covers.
    pub fn renew_lock<'a>(
        &'a self,
        identity: &'a Identity,
        lock: LockName,
        request: RenewRequest,
    ) -> BoxFuture<'a, Result<Renewed, Error>> {
        Box::pin(async move {
            let lease = request.lease.ok_or_else(|| Error::missing("lease"))?;
            let target = Target::Lease(lease.hash());
            self.renew_target(identity, &request, Some(lock), target).await
        })
    }

    async fn renew_target(
        &self,
        identity: &Identity,
        request: &RenewRequest,
        lock: Option<LockName>,
        target: Target,
    ) -> Result<Renewed, Error> {
        let renew = renewal(identity, request, lock, target)?;
        match self.execute(renew).await?.answer {
            Answer::Renewed(renewed) => {
                self.host.count(CountedEvent::Renewed { is_lost: false });
                Ok(renewed.into())
            }
            Answer::Refused(refusal) => {
                self.host.count(CountedEvent::Renewed { is_lost: true });
                Err(Error::refusal(*refusal, identity))
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Renews the grants of many leases.
    pub fn renew_many<'a>(
        &'a self,
        identity: &'a Identity,
        request: RenewRequest,
    ) -> BoxFuture<'a, Result<Many, Error>> {
        Box::pin(async move {
            identity.must_cover_each(request.name.iter())?;
            check_leases(&request.leases, request.lease, request.session)?;
            self.must_cover_leases(identity, request.name.as_ref(), &request.leases).await?;
            let command = |lease: &Lease| {
                let target = Target::Lease(lease.hash());
                renewal(identity, &request, request.name.clone(), target)
            };
            self.submit_for_each(&request.leases, command).await
        })
    }

    /// Releases the grant of a lease, some of its locks, or all grants of a session; or cancels a request by its id.
    pub fn release<'a>(
        &'a self,
        identity: &'a Identity,
        request: ReleaseRequest,
    ) -> BoxFuture<'a, Result<Released, Error>> {
        self.release_with(identity, request, Attributes::default())
    }

    /// Like [`Self::release`]. A cancellation gets these attributes.
    pub(super) fn release_with<'a>(
        &'a self,
        identity: &'a Identity,
        mut request: ReleaseRequest,
        attributes: Attributes,
    ) -> BoxFuture<'a, Result<Released, Error>> {
        Box::pin(async move {
            identity.must_cover_each(request.name.iter().chain(&request.names))?;
            if request.lease.is_none() && request.request_id.is_some() {
                check_names(&request.names)?;
                request.names.extend(request.name.take());
                return self.cancel(identity, request, attributes).await;
            }
            let target = target(request.lease, request.session)?;
            self.must_cover_leases(identity, request.name.as_ref(), request.lease.as_slice())
                .await?;
            let lock = request.name.clone();
            let released = self.release_target(identity, &request, lock, target).await?;
            // A session can have very many locks.
            Ok(match request.lease {
                Some(_) => Released::of_lease(released),
                None => released.into(),
            })
        })
    }

    /// Releases the grant of a lease on `lock`, which the key covers, or cancels a request for it.
    pub fn release_lock<'a>(
        &'a self,
        identity: &'a Identity,
        lock: LockName,
        mut request: ReleaseRequest,
    ) -> BoxFuture<'a, Result<Released, Error>> {
        Box::pin(async move {
            let Some(lease) = request.lease else {
                request.names = vec![lock];
                return self.cancel(identity, request, Attributes::default()).await;
            };
            let target = Target::Lease(lease.hash());
            self.release_target(identity, &request, Some(lock), target).await.map(Released::from)
        })
    }

    /// Releases the grant of a lease on `lock`, which the key covers, and keeps its locks unavailable until a date.
    pub fn release_with_delay<'a>(
        &'a self,
        identity: &'a Identity,
        lock: LockName,
        request: ReleaseWithDelayRequest,
    ) -> BoxFuture<'a, Result<Released, Error>> {
        Box::pin(async move {
            let opens_at = Some(self.date().after(delay("delay", Some(request.delay), identity)?));
            let attributes = Attributes { opens_at, ..Attributes::default() };
            let (caller, name, target) =
                (identity.caller(), Some(lock), Target::Lease(request.lease.hash()));
            let renew =
                Renew { caller, name: name.clone(), target, ttl: None, note: None, attributes };
            // It is refused if the grant has ended. The release then tells a repetition from a loss.
            self.execute(Command::Renew(Box::new(renew))).await?;
            self.release_target(identity, &ReleaseRequest::default(), name, target)
                .await
                .map(Released::from)
        })
    }

    /// Releases the grant of a lease on `lock`. Whether this release ended it: a repeated one did not.
    pub fn release_once<'a>(
        &'a self,
        identity: &'a Identity,
        lock: LockName,
        lease: &'a Lease,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let (request, target) = (ReleaseRequest::default(), Target::Lease(lease.hash()));
            let released = self.release_target(identity, &request, Some(lock), target).await?;
            Ok(!released.locks.is_empty())
        })
    }

    async fn release_target(
        &self,
        identity: &Identity,
        request: &ReleaseRequest,
        lock: Option<LockName>,
        target: Target,
    ) -> Result<tenure_core::Released, Error> {
        let mut release = release(identity, request, lock, target);
        release.names.sort_unstable();
        release.names.dedup();
        if matches!(release.target, Target::Lease(_)) {
            check_names(&release.names)?;
        }
        let submitted = self.execute(Command::Release(Box::new(release))).await;
        let reply = submitted.map_err(|error| error.with_request_id(request.request_id.clone()))?;
        self.released(identity, reply.answer)
    }

    /// Cancels a request by its id, in whatever state it is.
    async fn cancel(
        &self,
        identity: &Identity,
        request: ReleaseRequest,
        attributes: Attributes,
    ) -> Result<Released, Error> {
        let id = request.request_id.ok_or_else(|| Error::missing("lease"))?;
        let session = request.session;
        // In a session numbered ids are unique over all names.
        if request.names.is_empty() && (session.is_none() || !identity.prefixes.is_empty()) {
            return Err(Error::missing("name"));
        }
        let cancel = Cancel {
            caller: identity.caller(),
            names: request.names,
            session,
            request: id.clone(),
            attributes,
        };
        let submitted = self.execute(Command::Cancel(Box::new(cancel))).await;
        let reply = submitted.map_err(|error| error.with_request_id(Some(id)))?;
        self.released(identity, reply.answer).map(Released::from)
    }

    fn released(
        &self,
        identity: &Identity,
        answer: Answer,
    ) -> Result<tenure_core::Released, Error> {
        match answer {
            Answer::Released(released) => Ok(released),
            Answer::Refused(refusal) => {
                if matches!(*refusal, Refusal::Lost(_)) {
                    self.host.count(CountedEvent::ReleasedTooLate);
                }
                Err(Error::refusal(*refusal, identity))
            }
            other => Err(unexpected(&other)),
        }
    }

    /// Releases the grants of many leases.
    pub fn release_many<'a>(
        &'a self,
        identity: &'a Identity,
        request: ReleaseRequest,
    ) -> BoxFuture<'a, Result<Many, Error>> {
        Box::pin(async move {
            identity.must_cover_each(request.name.iter().chain(&request.names))?;
            check_leases(&request.leases, request.lease, request.session)?;
            self.must_cover_leases(identity, request.name.as_ref(), &request.leases).await?;
            if !request.names.is_empty() {
                return Err(Error::exclusive("names", "leases"));
            }
            let command = |lease: &Lease| {
                let target = Target::Lease(lease.hash());
                let release = release(identity, &request, request.name.clone(), target);
                Ok(Command::Release(Box::new(release)))
            };
            self.submit_for_each(&request.leases, command).await
        })
    }

    /// Carries out one command for each lease, and reports the result of each.
    async fn submit_for_each(
        &self,
        leases: &[Lease],
        command: impl Fn(&Lease) -> Result<Command, Error>,
    ) -> Result<Many, Error> {
        let commands = leases.iter().map(command).collect::<Result<Vec<_>, _>>()?;
        let replies = self.backend.submit_all(commands).await?;
        let results = leases.iter().zip(replies);
        let results = results.map(|(lease, reply)| self.result_of(*lease, reply.answer)).collect();
        Ok(Many::builder().results(results).build())
    }

    fn result_of(&self, lease: Lease, answer: Answer) -> ManyResult {
        let mut result = ManyResult::builder()
            .lease(lease)
            .released(None)
            .valid_for(None)
            .expires_in(None)
            .recall(None)
            .code(None)
            .reason(None)
            .by(None)
            .why(None)
            .build();
        match answer {
            Answer::Renewed(renewed) => {
                self.host.count(CountedEvent::Renewed { is_lost: false });
                let renewed = Renewed::from(renewed);
                result.valid_for = Some(renewed.valid_for);
                result.expires_in = Some(renewed.expires_in);
                result.recall = renewed.recall;
            }
            Answer::Released(released) => result.released = Some(released.released),
            Answer::Refused(refusal) => {
                result.code = Some(code_of(&refusal));
                if let Refusal::Lost(lost) = &*refusal {
                    result.reason = Some(LostName::from(&lost.reason).as_str().to_owned());
                    let operator = lost.reason.force();
                    result.by = operator.map(|action| action.by.clone());
                    result.why = operator.map(|action| action.reason.clone());
                }
            }
            _ => result.code = Some(Code::Bug),
        }
        result
    }

    /// Changes the mode of a held lock.
    pub fn convert<'a>(
        &'a self,
        identity: &'a Identity,
        lock: LockName,
        request: ConvertRequest,
        if_token: Option<Token>,
    ) -> BoxFuture<'a, Result<Grant, Error>> {
        Box::pin(async move {
            let wait = at_most("wait", request.wait, limits::WAIT_MAX)?.unwrap_or_default();
            let hold = at_most("hold", request.hold, HOLD_MAX)?;
            let convert = Convert {
                caller: identity.caller(),
                name: lock,
                lease: request.lease.hash(),
                to: claim_of_mode(request.mode),
                if_token,
                wait,
                attributes: Attributes { keeps_first_token: true, ..Attributes::default() },
            };
            // A downgrade never waits.
            let is_upgrade = request.mode == Mode::Exclusive;
            let _delayed = if is_upgrade { self.delay_response(identity, wait)? } else { None };
            let reply = self.execute(Command::Convert(Box::new(convert))).await?;
            let outcome = match (reply.answer, reply.outcome) {
                // How long the upgrade waited is not in the grant: the promise is counted from the request.
                (Answer::Granted(granted), _) => {
                    return Ok(Grant::of_one(*granted, Duration::ZERO));
                }
                (Answer::Refused(refusal), _) => return Err(Error::refusal(*refusal, identity)),
                (Answer::Queued(place), Some(mut outcome)) => {
                    // The holder may come back, or may have come to another server that this one does not know of.
                    outcome.returning(self.host.clients_reconnect());
                    let at_most = hold.unwrap_or_else(|| self.host.hold());
                    let hold = Hold { at_most, client_returns: true };
                    self.wait_in_queue(identity, outcome, place, hold).await?
                }
                (other, _) => return Err(unexpected(&other)),
            };
            match outcome {
                AcquireOutcome::Granted { granted, .. } => {
                    Ok(Grant::of_one(*granted, Duration::ZERO))
                }
                AcquireOutcome::Refused { refusal, waited } => {
                    Err(Error::refusal(*refusal, identity).with_waited(waited))
                }
            }
        })
    }

    /// Takes a grant over from a process that passed its lease on: a new lease and a higher token, never free in between.
    pub fn hand_over<'a>(
        &'a self,
        identity: &'a Identity,
        lock: LockName,
        request: HandOverRequest,
    ) -> BoxFuture<'a, Result<Grant, Error>> {
        Box::pin(async move {
            self.must_cover_leases(identity, Some(&lock), &[request.lease]).await?;
            let id = request.request_id;
            let hand_over = HandOver {
                caller: identity.caller(),
                name: Some(lock),
                lease: request.lease.hash(),
                life: life(request.session, request.ttl, identity)?,
                new_lease: LeaseRecord::Plain(self.new_lease()),
                request: request_name(id.clone()),
            };
            let submitted = self.execute(Command::HandOver(Box::new(hand_over))).await;
            let with_id = |error: Error| error.with_request_id(id.clone());
            let Reply { answer, .. } = submitted.map_err(with_id)?;
            match answer {
                Answer::Granted(granted) => Ok(Grant::of_one(*granted, Duration::ZERO)),
                Answer::Refused(refusal) => Err(with_id(Error::refusal(*refusal, identity))),
                other => Err(unexpected(&other)),
            }
        })
    }

    /// The grant of a request, with its lease. Changes nothing.
    pub fn find<'a>(
        &'a self,
        identity: &'a Identity,
        lock: LockName,
        request: FindRequest,
    ) -> BoxFuture<'a, Result<Grant, Error>> {
        Box::pin(async move {
            match self.backend.find(&identity.name, &lock, &request.request_id).await? {
                Answer::Granted(granted) => Ok(Grant::of_one(*granted, Duration::ZERO)),
                Answer::Refused(refusal) => Err(Error::refusal(*refusal, identity)),
                other => Err(unexpected(&other)),
            }
        })
    }

    /// Whether a token belongs to a live grant.
    pub fn check<'a>(
        &'a self,
        lock: &'a LockName,
        request: CheckRequest,
    ) -> BoxFuture<'a, Result<CheckAnswer, Error>> {
        Box::pin(async move {
            let (current, latest_token) = self.backend.check(lock, request.token).await?;
            Ok(CheckAnswer::builder().current(current).latest_token(latest_token).build())
        })
    }

    /// An error if a lease is of locks that the key does not cover.
    async fn must_cover_leases(
        &self,
        identity: &Identity,
        name: Option<&LockName>,
        leases: &[Lease],
    ) -> Result<(), Error> {
        if identity.prefixes.is_empty() {
            return Ok(());
        }
        for lease in leases {
            let names = self.backend.names_of_lease(name, &lease.hash()).await?;
            identity.must_cover_each(&names)?;
        }
        Ok(())
    }
}

impl Identity {
    fn must_cover_each<'a>(
        &self,
        names: impl IntoIterator<Item = &'a LockName>,
    ) -> Result<(), Error> {
        names.into_iter().try_for_each(|name| self.must_cover(name))
    }
}

fn renewal(
    identity: &Identity,
    request: &RenewRequest,
    name: Option<LockName>,
    target: Target,
) -> Result<Command, Error> {
    let ttl = ttl(request.ttl, identity)?;
    let (caller, note) = (identity.caller(), request.note.clone());
    let attributes = marks::of_renewal(note.as_ref());
    Ok(Command::Renew(Box::new(Renew { caller, name, target, ttl, note, attributes })))
}

fn release(
    identity: &Identity,
    request: &ReleaseRequest,
    name: Option<LockName>,
    target: Target,
) -> Release {
    let (names, request) = (request.names.clone(), request.request_id.clone());
    Release { caller: identity.caller(), name, target, names, request, receipt: None }
}

/// An error for more names than a request can have had.
fn check_names(names: &[LockName]) -> Result<(), Error> {
    if names.len() > limits::LOCKS_IN_REQUEST_MAX {
        let detail = format!("`names` must have at most {} locks", limits::LOCKS_IN_REQUEST_MAX);
        return Err(Error::field("names", BadReason::Range, detail));
    }
    Ok(())
}

/// A lease or a session, not both.
fn target(lease: Option<Lease>, session: Option<SessionHandle>) -> Result<Target, Error> {
    match (lease, session) {
        (Some(_), Some(_)) => Err(Error::exclusive("session", "lease")),
        (Some(lease), None) => Ok(Target::Lease(lease.hash())),
        (None, Some(session)) => Ok(Target::Session(session)),
        (None, None) => Err(Error::missing("lease")),
    }
}

/// An error if there are too many leases, or anything else that names grants.
fn check_leases(
    leases: &[Lease],
    lease: Option<Lease>,
    session: Option<SessionHandle>,
) -> Result<(), Error> {
    if lease.is_some() {
        return Err(Error::exclusive("lease", "leases"));
    }
    if session.is_some() {
        return Err(Error::exclusive("session", "leases"));
    }
    if leases.len() > limits::LOCKS_IN_REQUEST_MAX {
        let detail = format!("`leases` must have 1 to {} entries", limits::LOCKS_IN_REQUEST_MAX);
        return Err(Error::field("leases", BadReason::Range, detail));
    }
    Ok(())
}
