//! The connection that programs use.

use std::sync::Arc;
use std::time::Duration;

use tenure_api::{
    Incidents, IncidentsQuery, LockView, Locks, LocksQuery, Seconds, StartJobRequest, WaitChain,
};
use tenure_core::{LockName, Permits, RequestId};

use crate::admin::Admin;
use crate::changes::Changes;
use crate::config;
use crate::connect::Connect;
use crate::election::Election;
use crate::error::{ConnectError, Error, GrantError, Loss, Refusal};
use crate::grant::handle::GrantHandle;
use crate::grant::{Grant, GrantOptions};
use crate::internal::ClientHandle;
use crate::internal::Denied;
use crate::internal::acquire::{self, Lifetime};
use crate::internal::calls::{GetLock, GetWaitChain, ListIncidents, ListLocks};
use crate::once::Once;
use crate::owner::Owner;
use crate::raw::Raw;
use crate::request::{Request, Wanted};
use crate::resources::Resources;
use crate::session::{CLOSE_LIMIT_DEFAULT, Session};
use crate::table::{Row, Table, Tables};
use crate::text::IntoText;
use crate::topics::Topics;

/// A connection to a Tenure server, a database, or a log in this process.
///
/// Clones are cheap and share one session. It is opened with the first lock, and kept alive on a thread of the
/// library. When the last clone and the last [`Grant`] are dropped, the session is ended in the background;
/// [`Tenure::close`] waits for that.
#[derive(Clone)]
pub struct Tenure {
    pub(crate) client: Arc<ClientHandle>,
}

impl std::fmt::Debug for Tenure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.client.fmt(f)
    }
}

impl Tenure {
    /// Connects to a backend by its URL:
    ///
    /// - `http://…`, `https://…`: a Tenure server. Several, separated by commas, are used in turn if one does not
    ///   answer;
    /// - `postgres://…`, `etcd://…` and others: a database, without a server, if its feature is enabled;
    /// - `file:PATH`: a log in a directory, for one process at a time;
    /// - `memory:`: a log in this process, for tests and single programs.
    ///
    /// `?prefix=staging/` puts that text before each name. The API key comes from the environment or a configuration
    /// file (see [`config`](crate::config)); use [`Tenure::at`] to set it here.
    pub async fn connect(url: &str) -> Result<Self, ConnectError> {
        Self::at(url).connect().await
    }

    /// Connects to what the command `tenure` would use: `TENURE_URL`, the server of `tenure login`, or the
    /// [default](crate::config::DEFAULT_URL).
    pub async fn from_env() -> Result<Self, ConnectError> {
        let url = config::of_process(config::Settings::default())?.url;
        Self::connect(url.as_deref().unwrap_or(config::DEFAULT_URL)).await
    }

    /// Prepares a connection with more settings than a URL.
    pub fn at(url: &str) -> Connect {
        Connect::new(url)
    }

    /// A request for a lock, exclusive unless [`Request::shared`] is called.
    pub fn lock(&self, name: impl IntoText<LockName>) -> Request<'_> {
        Request::new(&self.client, [Wanted::exclusive(name)])
    }

    /// A request for one of `permits` permits, or for more with [`Request::weight`]. All users of a semaphore must
    /// name the same number of permits.
    pub fn semaphore(&self, name: impl IntoText<LockName>, permits: Permits) -> Request<'_> {
        Request::new(&self.client, [Wanted::permits(name, permits)])
    }

    /// A request for 1 to 256 locks that are granted together or not at all. None of them is held while it waits; over
    /// a database they are acquired one after the other, and released if one is refused.
    pub fn locks<W: Into<Wanted>>(&self, wanted: impl IntoIterator<Item = W>) -> Request<'_> {
        Request::new(&self.client, wanted.into_iter().map(Into::into))
    }

    /// A request for any one of 1 to 32 locks, the members of a pool. [`Grant::name`] tells which one was acquired: the
    /// first free one in the list, or else the first that becomes free. If none is, [`Held`](crate::Held) describes the
    /// first member.
    ///
    /// The options `shared`, `weight`, `owner`, `reentrant` and `at_least` are refused. A wait for a pool is not checked
    /// for deadlocks, and uses a session even if the grant gets its own [`ttl`](Request::ttl).
    pub fn any_lock<N: IntoText<LockName>>(
        &self,
        names: impl IntoIterator<Item = N>,
    ) -> Request<'_> {
        Request::new(&self.client, names.into_iter().map(Wanted::exclusive)).for_pool()
    }

    /// A new owner, such as one task that acquires several locks one after the other. Pass it to each request
    /// ([`Request::owner`]), so that a deadlock between owners is refused instead of waited for. Some deadlocks are
    /// missed, such as one that two servers over a database complete at the same moment, so give waits a time limit.
    /// The label is for people.
    pub fn owner(&self, label: &str) -> Owner {
        Owner::new(&self.client.names, label)
    }

    /// The text that the URL's `?prefix=` puts before each name; empty without one.
    pub fn prefix(&self) -> &str {
        self.client.namespace.as_str()
    }

    /// A job that runs once for each time of a cron expression, such as `15 2 * * *`; see [`Once`]. The program still
    /// needs a timer that calls this.
    pub fn scheduled(&self, name: impl IntoText<LockName>, schedule: &str) -> Once<'_> {
        let mut body = StartJobRequest::default();
        body.schedule = Some(schedule.to_owned());
        Once::new(&self.client, name.into_text(), body)
    }

    /// A job that runs once per `every`; see [`Once`]. It is due after 90 % of that, because timers can be early.
    pub fn once(&self, name: impl IntoText<LockName>, every: Duration) -> Once<'_> {
        let mut body = StartJobRequest::default();
        body.every = Some(Seconds(every));
        Once::new(&self.client, name.into_text(), body)
    }

    /// A leader election. The holder of the lock is the leader, and its note is the value that it announces.
    pub fn election(&self, name: impl IntoText<LockName>) -> Election {
        Election::new(self.client.clone(), name.into_text())
    }

    /// A table whose rows are values of one type, stored as JSON.
    pub fn table<V: Row>(&self, name: impl Into<String>) -> Table<V> {
        Table::new(self.client.clone(), name.into())
    }

    /// Resources of one kind: objects in another system, each of which one program at a time works on.
    pub fn resources<V: Row>(&self, kind: impl Into<String>) -> Resources<V> {
        Resources::new(self.client.clone(), kind.into())
    }

    /// Lists, creates and deletes tables.
    pub fn tables(&self) -> Tables<'_> {
        Tables::new(&self.client)
    }

    /// Messages to the programs that are subscribed at the moment.
    pub fn topics(&self) -> Topics {
        Topics::new(self.client.clone())
    }

    /// The changes of locks, rows and resources, in commit order.
    pub fn changes(&self) -> Changes {
        Changes::new(self.client.clone())
    }

    /// The holders, the queue and the recent history of a lock.
    pub async fn why(&self, name: impl IntoText<LockName>) -> Result<LockView, Error> {
        let name = name.into_text().map_err(|why| Refusal::text("name", &why))?;
        self.client.call(GetLock(name)).await
    }

    /// What the holders of a lock wait for, up to the holders that wait for nothing.
    pub async fn wait_chain(&self, name: impl IntoText<LockName>) -> Result<WaitChain, Error> {
        let name = name.into_text().map_err(|why| Refusal::text("name", &why))?;
        self.client.call(GetWaitChain(name)).await
    }

    /// A page of past breaks, losses, requests that gave up and long waits, newest first. Only servers record them.
    pub async fn incidents(&self, mut query: IncidentsQuery) -> Result<Incidents, Error> {
        if query.name.is_none() {
            let prefix = query.prefix.unwrap_or_default();
            query.prefix = Some(self.client.namespace.full_prefix(prefix.as_str())?);
        }
        self.client.call(ListIncidents(query)).await
    }

    /// A page of the locks whose names begin with `prefix`, which replaces the prefix of the query.
    pub async fn list(&self, prefix: &str, mut query: LocksQuery) -> Result<Locks, Error> {
        let full = self.client.namespace.full_prefix(prefix)?;
        query.prefix = Some(full);
        self.client.call(ListLocks(query)).await
    }

    /// Takes over a grant that another process has left with [`Grant::into_handle`]. The grant gets a new lease and a
    /// higher token, and belongs to this connection's session from now on; the lock is not free in between. Connect
    /// with the same URL as that process, including the prefix.
    pub async fn resume(&self, handle: GrantHandle) -> Result<Grant, GrantError> {
        let (name, token, lease) = handle.open()?;
        let names = [name.clone()].into_iter().chain(handle.other_names()).collect();
        let (client, first) = (self.client.clone(), name.clone());
        let taken_over = self.client.start(|inner| {
            inner.work.clone().run_request(async move {
                let granted =
                    acquire::take_over(inner, names, lease, Lifetime::DefaultSession).await?;
                Grant::keep(client, granted, first, GrantOptions::default())
            })
        });
        taken_over.await?.map_err(|failure| match failure.denial().cloned() {
            Some(Denied::Lost(reason)) => GrantError::Lost(Loss { name, token, reason }),
            _ => GrantError::Other(failure.into()),
        })
    }

    /// Opens another session with a ttl of 100 ms to 366 days. All that is acquired in it is released when it ends.
    pub async fn session(&self, ttl: Duration) -> Result<Session, Error> {
        Session::open(&self.client, ttl).await
    }

    /// Gives up a request that has ended with [`Error::Unknown`] on this connection. When this returns, the request
    /// holds nothing and never will. For requests of other connections, use [`Raw::release_request`].
    pub async fn forget(&self, request: &RequestId) -> Result<(), Error> {
        let request = request.clone();
        self.client.start(|client| async move { client.give_up(&request).await }).await?
    }

    /// Actions of an operator: recall and break locks, end sessions, manage keys, drain servers.
    pub fn admin(&self) -> Admin<'_> {
        Admin::new(&self.client)
    }

    /// Leases without automatic renewal, for programs that store them outside of memory.
    pub fn raw(&self) -> Raw<'_> {
        Raw::new(&self.client)
    }

    /// Closes the connection within 10 s; see [`Tenure::close_within`].
    pub async fn close(self) -> Result<(), Error> {
        self.close_within(CLOSE_LIMIT_DEFAULT).await
    }

    /// Refuses new acquires, ends waiting ones, and tells all work to [stop](Grant::stopped). Renews the grants until
    /// each is released or dropped, and then ends the session. Remaining clones cannot be used any more, and a
    /// directory (`file:`) can be opened again.
    ///
    /// No lock is released under running work. After `limit`, the remaining grants are lost and left to expire, and
    /// this returns [`Error::StillHeld`]. Inside [`Request::run`] or [`Grant::protect`], it does not wait for that
    /// grant. Then, and if the future is dropped, the session ends after the last release.
    pub async fn close_within(self, limit: Duration) -> Result<(), Error> {
        self.client.close(limit).await
    }
}
