//! Locks, jobs, elections and tables for programs without async; [`Tenure::as_async`] leads to the rest. Keep-alives run
//! on the library's own thread, so a thread that computes for an hour keeps its lock.
//!
//! A dropped [`Grant`] is released in the background. The last [`Tenure`] or [`Grant`] of a connection waits up to a
//! second for that when it is dropped, so `main` may return at any point. This does not help if a `static` or another
//! thread still has one of them: then release the grant, or close the connection.
//!
//! A thread cannot be stopped from outside: in long work, call [`Grant::check`] or [`Grant::stop_notice`] now and
//! then.
//!
//! ```
//! use std::time::Duration;
//! use tenure::blocking::Tenure;
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let tenure = Tenure::connect("memory:")?;
//! let grant = tenure.lock("billing/42").wait(Duration::from_secs(5)).note("invoice run").acquire()?;
//! for page in 0..3 {
//!     grant.check()?;                                // stop if it is lost
//!     println!("page {page} under token {}", grant.token());
//! }
//! grant.release()?;
//! # Ok(())
//! # }
//! ```

mod handle;
mod once;
mod table;
mod waiting;

use std::collections::BTreeMap;
use std::time::Duration;

use tenure_api::{LockView, Locks, LocksQuery};
use tenure_core::{LockName, Note, Permits, RequestId, Token, Weight};

use crate::error::{
    AcquireError, ConnectError, Error, GrantError, Held, Loss, ReleaseError, RunError,
};
use crate::{
    Changes, Connect, Cursor, Election as AsyncElection, Event, GrantHandle, IntoText, Leader,
    Owner, State, Stop, Turn, UpgradeError, Wanted, election,
};

use handle::Handle;
pub use once::Once;
pub use table::Table;
use waiting::wait_for;

/// A connection; see [`crate::Tenure`].
#[derive(Clone, Debug)]
pub struct Tenure {
    inner: crate::Tenure,
    _handle: Handle,
}

/// The same connection for code without async, such as that of `testing::connect`.
impl From<crate::Tenure> for Tenure {
    fn from(inner: crate::Tenure) -> Self {
        Tenure { _handle: Handle::new(&inner.client), inner }
    }
}

impl Tenure {
    /// Connects to a backend by its URL; see [`crate::Tenure::connect`].
    pub fn connect(url: &str) -> Result<Self, ConnectError> {
        Self::connect_to(crate::Tenure::at(url))
    }

    /// Connects to what the command `tenure` would use; see [`crate::Tenure::from_env`].
    pub fn from_env() -> Result<Self, ConnectError> {
        wait_for(crate::Tenure::from_env()).map(Tenure::from)
    }

    /// Connects with more settings, made by [`crate::Tenure::at`].
    pub fn connect_to(settings: Connect) -> Result<Self, ConnectError> {
        wait_for(settings.connect()).map(Tenure::from)
    }

    /// A request for a lock; see [`crate::Tenure::lock`].
    pub fn lock(&self, name: impl IntoText<LockName>) -> Request<'_> {
        Request { inner: self.inner.lock(name) }
    }

    /// A request for a permit of a semaphore; see [`crate::Tenure::semaphore`].
    pub fn semaphore(&self, name: impl IntoText<LockName>, permits: Permits) -> Request<'_> {
        Request { inner: self.inner.semaphore(name, permits) }
    }

    /// A request for several locks together; see [`crate::Tenure::locks`].
    pub fn locks<W: Into<Wanted>>(&self, wanted: impl IntoIterator<Item = W>) -> Request<'_> {
        Request { inner: self.inner.locks(wanted) }
    }

    /// A request for any one member of a pool; see [`crate::Tenure::any_lock`].
    pub fn any_lock<N: IntoText<LockName>>(
        &self,
        names: impl IntoIterator<Item = N>,
    ) -> Request<'_> {
        Request { inner: self.inner.any_lock(names) }
    }

    /// A new owner of locks; see [`crate::Tenure::owner`].
    pub fn owner(&self, label: &str) -> Owner {
        self.inner.owner(label)
    }

    /// A job with a cron expression; see [`crate::Tenure::scheduled`].
    pub fn scheduled(&self, name: impl IntoText<LockName>, schedule: &str) -> Once<'_> {
        Once { inner: self.inner.scheduled(name, schedule) }
    }

    /// A job with an interval; see [`crate::Tenure::once`].
    pub fn every(&self, name: impl IntoText<LockName>, interval: Duration) -> Once<'_> {
        Once { inner: self.inner.once(name, interval) }
    }

    /// Runs `work` at most once per `every`, in whichever program tries first; see [`crate::Tenure::once`]. For work
    /// that can fail or has a result, use [`Tenure::every`] and [`Once::try_run`].
    pub fn once(
        &self,
        name: impl IntoText<LockName>,
        every: Duration,
        work: impl FnOnce(),
    ) -> Result<Turn<()>, RunError> {
        self.every(name, every).run(|_grant| work())
    }

    /// A leader election; see [`crate::Tenure::election`].
    pub fn election(&self, name: impl IntoText<LockName>) -> Election {
        Election { inner: self.inner.election(name) }
    }

    /// A table with rows of one type; see [`crate::Tenure::table`].
    pub fn table<V: crate::Row>(&self, name: impl Into<String>) -> Table<V> {
        Table::new(self.inner.table(name))
    }

    /// The changes of locks whose names begin with `prefix`, from now on or after a cursor. The iterator ends after an
    /// error that a retry does not solve.
    pub fn changes(
        &self,
        prefix: &str,
        after: Option<Cursor>,
    ) -> Result<impl Iterator<Item = Result<Event, Error>> + use<>, Error> {
        let changes: Changes = self.inner.changes().locks().prefix(prefix);
        let changes = match after {
            Some(cursor) => changes.from(cursor),
            None => changes,
        };
        let mut stream = wait_for(changes.stream())?;
        Ok(std::iter::from_fn(move || wait_for(stream.next())))
    }

    /// The holders, the queue and the recent history of a lock; see [`crate::Tenure::why`].
    pub fn why(&self, name: impl IntoText<LockName>) -> Result<LockView, Error> {
        wait_for(self.inner.why(name))
    }

    /// A page of locks; see [`crate::Tenure::list`].
    pub fn list(&self, prefix: &str, query: LocksQuery) -> Result<Locks, Error> {
        wait_for(self.inner.list(prefix, query))
    }

    /// Takes over a grant that another process has left; see [`crate::Tenure::resume`].
    pub fn resume(&self, handle: GrantHandle) -> Result<Grant, GrantError> {
        wait_for(self.inner.resume(handle)).map(Grant::from)
    }

    /// Gives up a request that has ended with [`Error::Unknown`]; see [`crate::Tenure::forget`].
    pub fn forget(&self, request: &RequestId) -> Result<(), Error> {
        wait_for(self.inner.forget(request))
    }

    /// Waits up to 10 s until all grants are released, and ends the session; see [`crate::Tenure::close`].
    pub fn close(self) -> Result<(), Error> {
        wait_for(self.inner.close())
    }

    /// The same with another time limit; see [`crate::Tenure::close_within`].
    pub fn close_within(self, limit: Duration) -> Result<(), Error> {
        wait_for(self.inner.close_within(limit))
    }

    /// The same connection for async code, which has more functions.
    pub fn as_async(&self) -> &crate::Tenure {
        &self.inner
    }
}

/// A request for one or several locks; see [`crate::Request`].
#[must_use = "nothing is sent before `acquire`, `try_acquire` or `run`"]
#[derive(Debug, Clone)]
pub struct Request<'a> {
    inner: crate::Request<'a>,
}

/// The result of [`Request::try_acquire`]; see [`crate::Attempt`].
#[derive(Debug)]
#[must_use = "a grant in it is released when it is dropped"]
pub enum Attempt {
    /// The locks were acquired.
    Granted(Grant),
    /// Another owner holds one of them.
    Held(Held),
}

impl Request<'_> {
    /// Shares the lock with other shared holders.
    pub fn shared(self) -> Self {
        Request { inner: self.inner.shared() }
    }

    /// Takes this many permits instead of one.
    pub fn weight(self, weight: Weight) -> Self {
        Request { inner: self.inner.weight(weight) }
    }

    /// Gives the grant a time of its own; see [`crate::Request::ttl`].
    pub fn ttl(self, ttl: Duration) -> Self {
        Request { inner: self.inner.ttl(ttl) }
    }

    /// How long [`acquire`](Request::acquire) waits at most. The default is to wait without limit.
    pub fn wait(self, at_most: Duration) -> Self {
        Request { inner: self.inner.wait(at_most) }
    }

    /// The owner that acquires the locks.
    pub fn owner(self, owner: &Owner) -> Self {
        Request { inner: self.inner.owner(owner) }
    }

    /// The lease of locks whose holder waits for this program; see [`crate::Request::under`].
    pub fn under(self, lease: tenure_core::Lease) -> Self {
        Request { inner: self.inner.under(lease) }
    }

    /// Lets an owner acquire a lock again that it holds already.
    pub fn reentrant(self) -> Self {
        Request { inner: self.inner.reentrant() }
    }

    /// Keeps the lock closed for this time if the grant expires; see [`crate::Request::lock_delay`].
    pub fn lock_delay(self, delay: Duration) -> Self {
        Request { inner: self.inner.lock_delay(delay) }
    }

    /// Keeps the lock closed until this time after it was granted.
    pub fn at_least(self, span: Duration) -> Self {
        Request { inner: self.inner.at_least(span) }
    }

    /// Ends the grant after this time; see [`crate::Request::at_most`].
    pub fn at_most(self, span: Duration) -> Self {
        Request { inner: self.inner.at_most(span) }
    }

    /// A note for people who see or wait for the lock.
    pub fn note(self, text: impl IntoText<Note>) -> Self {
        Request { inner: self.inner.note(text) }
    }

    /// Acquires the locks if they are free, without waiting.
    pub fn try_acquire(self) -> Result<Attempt, Error> {
        Ok(match wait_for(self.inner.try_acquire())? {
            crate::Attempt::Granted(inner) => Attempt::Granted(inner.into()),
            crate::Attempt::Held(held) => Attempt::Held(held),
        })
    }

    /// Blocks until the locks are acquired.
    pub fn acquire(self) -> Result<Grant, AcquireError> {
        wait_for(self.inner.acquire()).map(Grant::from)
    }

    /// Acquires the locks, runs `work` and releases them. A thread cannot be stopped: `work` should call
    /// [`Grant::check`]. If the grant was lost, this returns an error afterwards.
    pub fn run<T>(self, work: impl FnOnce(&Grant) -> T) -> Result<T, RunError> {
        let grant = self.acquire()?;
        let done = grant.inner.held.enclose(|| work(&grant));
        match grant.release() {
            Ok(()) | Err(ReleaseError::Unknown(_)) => Ok(done),
            Err(ReleaseError::Lost(loss)) => Err(loss.into()),
        }
    }
}

/// One lock that this program holds, or several; see [`crate::Grant`]. Dropping it releases it in the background.
#[derive(Debug)]
#[must_use = "dropping a grant releases it in the background"]
pub struct Grant {
    inner: crate::Grant,
    /// It is dropped after `inner`.
    _handle: Handle,
}

impl Grant {
    /// The lock; of several the one named first.
    pub fn name(&self) -> &LockName {
        self.inner.name()
    }

    /// See [`crate::Grant::full_name`].
    pub fn full_name(&self) -> &LockName {
        self.inner.full_name()
    }

    /// The fencing token, for the guarded resource.
    pub fn token(&self) -> Token {
        self.inner.token()
    }

    /// The tokens of all its locks.
    pub fn tokens(&self) -> &BTreeMap<LockName, Token> {
        self.inner.tokens()
    }

    /// The time from the call to its grant.
    pub fn waited(&self) -> Duration {
        self.inner.waited()
    }

    /// Whether it is valid now, and for how long at least.
    pub fn state(&self) -> State {
        self.inner.state()
    }

    /// The secret that proves ownership, for [`Request::under`].
    pub fn lease(&self) -> tenure_core::Lease {
        self.inner.lease()
    }

    /// An error if it or an outer lock is lost. Call this between two steps of the work.
    pub fn check(&self) -> Result<(), Loss> {
        self.inner.held.check()
    }

    /// Why the work has to stop, if it has to; see [`crate::Grant::stopped`].
    pub fn stop_notice(&self) -> Option<Stop> {
        self.inner.stop_notice()
    }

    /// Blocks until the work has to stop.
    pub fn wait_until_stopped(&self) -> Stop {
        wait_for(self.inner.stopped())
    }

    /// Blocks until it is lost.
    pub fn wait_until_lost(&self) -> Loss {
        wait_for(self.inner.lost())
    }

    /// Replaces the note that others see.
    pub fn set_note(&self, note: impl IntoText<Note>) -> Result<(), GrantError> {
        wait_for(self.inner.set_note(note))
    }

    /// Makes an exclusive grant shared, at once and with the same token.
    pub fn downgrade(self) -> Result<Grant, GrantError> {
        wait_for(self.inner.downgrade()).map(Grant::from)
    }

    /// Makes a shared grant exclusive; see [`crate::Grant::upgrade`]. A grant in the error is one for async code.
    pub fn upgrade(self, wait: Duration) -> Result<Grant, UpgradeError> {
        wait_for(self.inner.upgrade(wait)).map(Grant::from)
    }

    /// Leaves the grant to another process; see [`crate::Grant::into_handle`].
    pub fn into_handle(self, good_for: Duration) -> Result<GrantHandle, GrantError> {
        wait_for(self.inner.into_handle(good_for))
    }

    /// Releases the grant and waits for the answer; see [`crate::Grant::release`].
    pub fn release(self) -> Result<(), ReleaseError> {
        wait_for(self.inner.release())
    }
}

impl From<crate::Grant> for Grant {
    fn from(inner: crate::Grant) -> Self {
        Grant { _handle: Handle::new(&inner.client), inner }
    }
}

/// A leader election; see [`crate::Election`].
#[derive(Debug, Clone)]
pub struct Election {
    inner: AsyncElection,
}

impl Election {
    /// Blocks until this program is the leader, with this value. Dropping the grant ends the leadership.
    pub fn campaign(&self, value: impl IntoText<Note>) -> Result<Grant, AcquireError> {
        Ok(wait_for(self.inner.campaign(value))?.into_grant().into())
    }

    /// Runs `term` whenever this program is the leader; see [`crate::Election::lead`]. It has to return at its
    /// [stop notice](Grant::stop_notice).
    pub fn lead<T>(
        &self,
        value: impl IntoText<Note>,
        mut term: impl FnMut(&Grant) -> T,
    ) -> Result<T, RunError> {
        let value = election::checked_value(value)?;
        loop {
            let grant = self.campaign(value.clone())?;
            let done = grant.inner.held.enclose(|| term(&grant));
            let checked = grant.check();
            if !wait_for(election::end_term(grant.inner)) {
                return Ok(checked.map(|()| done)?);
            }
        }
    }

    /// The leader now; `None`: there is none.
    pub fn leader(&self) -> Result<Option<Leader>, Error> {
        wait_for(self.inner.leader())
    }

    /// The leader now, and each later one; see [`crate::Election::leaders`].
    pub fn leaders(&self) -> impl Iterator<Item = Result<Option<Leader>, Error>> + use<> {
        let mut leaders = self.inner.leaders();
        std::iter::from_fn(move || wait_for(leaders.next()))
    }
}
