//! Requests for locks.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use tenure_api::{AcquireRequest, Mode, Seconds, Wanted as WireWanted};
use tenure_core::{Lease, LockName, Note, Permits, Weight};

use crate::error::{AcquireError, Error, Held, Refusal, ReleaseError, RunError};
use crate::grant::{Grant, GrantOptions};
use crate::internal::ClientHandle;
use crate::internal::acquire::{Lifetime, acquire};
use crate::internal::inline::InlineCall;
use crate::internal::pool::acquire_any;
use crate::internal::{Denied, Failure, nesting};
use crate::owner::Owner;
use crate::session::Session;
use crate::text::IntoText;

/// One lock of a request for several; see [`Tenure::locks`](crate::Tenure::locks).
#[derive(Debug, Clone)]
pub struct Wanted {
    wire: Result<WireWanted, Refusal>,
}

impl Wanted {
    /// The lock, exclusively.
    pub fn exclusive(name: impl IntoText<LockName>) -> Self {
        Self::new(name.into_text(), None, None)
    }

    /// The lock, shared with other holders.
    pub fn shared(name: impl IntoText<LockName>) -> Self {
        Self::new(name.into_text(), Some(Mode::Shared), None)
    }

    /// One permit of a semaphore that has `permits` in all.
    pub fn permits(name: impl IntoText<LockName>, permits: Permits) -> Self {
        Self::new(name.into_text(), None, Some(permits))
    }

    /// Takes this many permits instead of one.
    #[must_use]
    pub fn weight(mut self, weight: Weight) -> Self {
        if let Ok(wire) = &mut self.wire {
            wire.weight = Some(weight.get());
        }
        self
    }

    fn new(
        name: Result<LockName, tenure_core::BadText>,
        mode: Option<Mode>,
        permits: Option<Permits>,
    ) -> Self {
        let permits = permits.map(Permits::get);
        let wire = match name {
            Ok(name) => {
                let mut wire = WireWanted::new(name);
                (wire.mode, wire.permits) = (mode, permits);
                Ok(wire)
            }
            Err(why) => Err(Refusal::text("name", &why)),
        };
        Wanted { wire }
    }
}

macro_rules! wanted_from {
    ($($name:ty),+) => {$(
        impl From<$name> for Wanted {
            fn from(name: $name) -> Self {
                Wanted::exclusive(name)
            }
        }

        impl From<&$name> for Wanted {
            fn from(name: &$name) -> Self {
                Wanted::exclusive(name)
            }
        }
    )+};
}

wanted_from!(LockName, &str, String, Box<str>, Arc<str>, Cow<'_, str>);

/// A request for one or several locks. [`acquire`](Request::acquire), [`try_acquire`](Request::try_acquire) or
/// [`run`](Request::run) sends it.
///
/// The grant lasts as long as the connection's session, which the library keeps alive, unless [`ttl`](Request::ttl)
/// gives it a time of its own. Each request has a new owner unless one is named, so tasks of one program exclude each
/// other as programs do.
#[must_use = "nothing is sent before `acquire`, `try_acquire` or `run`"]
#[derive(Debug, Clone)]
pub struct Request<'a> {
    client: &'a Arc<ClientHandle>,
    params: Result<RequestParams, Refusal>,
}

#[derive(Debug, Clone)]
struct RequestParams {
    /// It lacks what [`acquire`] adds, and has even a single lock in `locks`.
    body: AcquireRequest,
    session: Option<Session>,
    /// `None`: without limit.
    wait: Option<Duration>,
    at_most: Option<Duration>,
    /// Whether one of the locks is enough.
    is_pool: bool,
}

/// The result of [`Request::try_acquire`]. That a lock is held by others is a normal result, not an error.
#[derive(Debug)]
#[must_use = "a grant in it is released when it is dropped"]
pub enum Attempt {
    /// The locks were acquired.
    Granted(Grant),
    /// Another owner holds one of them.
    Held(Held),
}

impl Attempt {
    /// The grant; `None` if the locks are held by others.
    pub fn granted(self) -> Option<Grant> {
        match self {
            Attempt::Granted(grant) => Some(grant),
            Attempt::Held(_) => None,
        }
    }

    pub(crate) fn of(result: Result<Grant, Failure>) -> Result<Self, Error> {
        result.map(Attempt::Granted).or_else(|failure| match failure.denial() {
            Some(Denied::Held(held)) => Ok(Attempt::Held(held.clone())),
            _ => Err(failure.into()),
        })
    }
}

impl<'a> Request<'a> {
    pub(crate) fn new(
        client: &'a Arc<ClientHandle>,
        wanted: impl IntoIterator<Item = Wanted>,
    ) -> Self {
        let locks: Result<Vec<_>, _> = wanted.into_iter().map(|wanted| wanted.wire).collect();
        let params = locks.and_then(|locks| {
            if locks.is_empty() {
                return Err(Refusal::field("locks", "must name 1 to 256 locks"));
            }
            let mut body = AcquireRequest::default();
            body.locks = Some(locks);
            Ok(RequestParams { body, session: None, wait: None, at_most: None, is_pool: false })
        });
        Request { client, params }
    }

    pub(crate) fn for_pool(self) -> Self {
        self.set(|params| params.is_pool = true)
    }

    fn with(mut self, change: impl FnOnce(&mut RequestParams) -> Result<(), Refusal>) -> Self {
        self.params = self.params.and_then(|mut params| change(&mut params).map(|()| params));
        self
    }

    fn set(self, change: impl FnOnce(&mut RequestParams)) -> Self {
        self.with(|params| {
            change(params);
            Ok(())
        })
    }

    /// Shares the lock with other shared holders. The default is exclusive.
    pub fn shared(self) -> Self {
        self.set(|params| {
            params.body.locks.iter_mut().flatten().for_each(|lock| lock.mode = Some(Mode::Shared))
        })
    }

    /// Takes this many permits of a semaphore instead of one.
    pub fn weight(self, weight: Weight) -> Self {
        self.set(|params| {
            params.body.locks.iter_mut().flatten().for_each(|lock| lock.weight = Some(weight.get()))
        })
    }

    /// Gives the grant a time of its own, 100 ms to 366 days, instead of the lifetime of the session. The library
    /// renews it as long as the [`Grant`] exists; without renewals it expires after `ttl`.
    pub fn ttl(self, ttl: Duration) -> Self {
        self.set(|params| params.body.ttl = Some(Seconds(ttl)))
    }

    /// How long [`acquire`](Request::acquire) waits at most. The default is to wait without limit. The call ends at
    /// most [a second](crate::Connect::wait_allowance) later, also if the backend is away.
    pub fn wait(self, at_most: Duration) -> Self {
        self.set(|params| params.wait = Some(at_most))
    }

    /// The owner that acquires the locks; see [`Tenure::owner`](crate::Tenure::owner).
    pub fn owner(self, owner: &Owner) -> Self {
        self.with(|params| {
            params.body.owner = Some(owner.text()?);
            Ok(())
        })
    }

    /// The lease of locks whose holder waits for this program, such as the command that started it. A request that
    /// would wait for these locks is refused as a deadlock.
    ///
    /// If it is the [lease](Grant::lease) of a grant of this connection, that is an *outer lock*: the new grant gets its
    /// [stop notice](Grant::stopped), too. Inside [`run`](Request::run) and [`Grant::protect`], their grant is an outer
    /// lock without this call.
    pub fn under(self, lease: Lease) -> Self {
        self.set(|params| params.body.under = Some(lease))
    }

    /// Puts the grant into this session instead of the connection's own. Cannot be combined with [`ttl`](Request::ttl).
    pub fn in_session(self, session: &Session) -> Self {
        let session = session.clone();
        self.set(|params| params.session = Some(session))
    }

    /// Lets an owner acquire a lock again that it holds already. The lock is free after as many releases. Needs
    /// [`owner`](Request::owner).
    pub fn reentrant(self) -> Self {
        self.set(|params| params.body.reentrant = Some(true))
    }

    /// Keeps the lock closed for this time, 60 s at most, if the grant or its session *expires*. Use it if the guarded
    /// resource cannot check tokens: requests that the dead holder left under way have time to finish.
    pub fn lock_delay(self, delay: Duration) -> Self {
        self.set(|params| params.body.lock_delay = Some(Seconds(delay)))
    }

    /// Keeps the lock closed until this time after it was granted, even if it is released earlier.
    pub fn at_least(self, span: Duration) -> Self {
        self.set(|params| params.body.at_least = Some(Seconds(span)))
    }

    /// Bounds work that hangs or leaks its grant: the grant is lost after this time, and released a
    /// [grace](crate::Connect::grace) later, even if the work still runs.
    pub fn at_most(self, span: Duration) -> Self {
        self.set(|params| params.at_most = Some(span))
    }

    /// A note for people who see or wait for the lock, 1,024 bytes at most. The default is the connection's note.
    pub fn note(self, text: impl IntoText<Note>) -> Self {
        self.with(|params| {
            params.body.note = Some(text.into_text().map_err(|why| Refusal::text("note", &why))?);
            Ok(())
        })
    }

    /// Acquires the locks if they are free, without waiting.
    pub async fn try_acquire(self) -> Result<Attempt, Error> {
        Attempt::of(self.wait(Duration::ZERO).start()?.await?)
    }

    /// Waits until the locks are acquired. Dropping the future gives the request up, whatever state it is in.
    pub async fn acquire(self) -> Result<Grant, AcquireError> {
        let first = self
            .params
            .as_ref()
            .ok()
            .and_then(|it| Some(it.body.locks.as_ref()?.first()?.name.clone()));
        let mut error = match self.start()?.await? {
            Ok(grant) => return Ok(grant),
            Err(failure) => AcquireError::from(failure),
        };
        // The server names locks only if there are several.
        if let AcquireError::TimedOut(held) = &mut error
            && held.blocked_by.is_empty()
        {
            held.blocked_by.extend(first);
        }
        Err(error)
    }

    /// Acquires the locks, runs `work` and releases them. If the grant is lost, `work` is dropped as by
    /// [`Grant::protect`].
    pub async fn run<T>(self, work: impl AsyncFnOnce(&Grant) -> T) -> Result<T, RunError> {
        let grant = self.acquire().await?;
        let done = grant.protect(async { work(&grant).await }).await?;
        match grant.release().await {
            // An unknown result of the release does not concern the work: it was done in time.
            Ok(()) | Err(ReleaseError::Unknown(_)) => Ok(done),
            Err(ReleaseError::Lost(loss)) => Err(loss.into()),
        }
    }

    fn start(self) -> Result<InlineCall<Result<Grant, Failure>>, Error> {
        let (RequestParams { mut body, session, wait, at_most, is_pool }, client) =
            (self.params?, self.client.clone());
        let lifetime = match (&session, body.ttl) {
            (Some(_), Some(_)) => {
                return Err(Refusal::field("ttl", "cannot be combined with a session, which has its own TTL: leave one of them out").into());
            }
            (Some(session), None) => Lifetime::Session(session.state()),
            (None, Some(ttl)) => Lifetime::Ttl(ttl.get()),
            (None, None) => Lifetime::DefaultSession,
        };
        let is_reentrant = body.reentrant.is_some();
        if is_reentrant && body.owner.is_none() {
            return Err(Refusal::field("owner", "is needed for a re-entrant request").into());
        }
        body.note = body.note.or_else(|| client.options.note.clone());
        let first = body.locks.iter().flatten().next().expect("a request has a lock").clone();
        if body.locks.take_if(|locks| locks.len() == 1 && !is_pool).is_some() {
            body.name = Some(first.name.clone());
            (body.mode, body.permits, body.weight) = (first.mode, first.permits, first.weight);
        }
        let outer = nesting::outer_grants(body.under.and_then(|lease| client.work.find(lease)));
        #[cfg(feature = "simulation")]
        crate::internal::injected_bug::change_acquire(client.options.injected_bug, &mut body);
        let began = Some(client.now());
        let options = GrantOptions { began, is_reentrant, at_most, session, outer, run: None };
        Ok(self.client.start_inline(|inner| {
            let send = if is_pool { acquire_any } else { acquire };
            let mut granted = send(inner, body, lifetime, wait);
            if let Some(session) = &options.session {
                granted = Box::pin(session.work().clone().run_request(granted));
            }
            let work = client.work.clone();
            work.run_request(async move {
                let granted = granted.await?;
                let name = granted.answer.name.clone().filter(|_| is_pool).unwrap_or(first.name);
                Grant::keep(client, granted, name, options)
            })
        }))
    }
}
