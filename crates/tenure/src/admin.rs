//! Actions of operators.

use std::sync::Arc;
use std::time::Duration;

use tenure_api::{
    AddMemberRequest, BreakAnswer, BreakRequest, Cluster, DrainAnswer, DrainRequest,
    EndSessionRequest, Info, JobView, Jobs, JobsQuery, KeyList, KeyRequest, KeySecret,
    RecallRequest, RerunJobRequest, ResizeRequest, RotateRequest, Seconds, SessionEnded,
    SessionView, Sessions, SessionsQuery, Stats, TransferRequest,
};
use tenure_core::{KeyName, LockName, Permits, Reason, SessionId, Token};

use crate::backup::Backup;
use crate::error::{Error, Refusal};
use crate::internal::ClientHandle;
use crate::internal::calls::{
    AddKey, AddMember, Break, Drain, EndSession, GetCluster, GetInfo, GetJob, GetReady, GetSession,
    GetStats, ListJobs, ListKeys, ListSessions, RecallHolders, RemoveJob, RemoveKey, RemoveMember,
    RerunJob, Resize, RotateKey, Transfer,
};
use crate::text::{IntoText, lock_name};

/// Actions of an operator; see [`Tenure::admin`](crate::Tenure::admin). A server requires a key with the role
/// `operator` for each change, and `read` for the rest. Changes that may have been made are not repeated:
/// [`Error::Unknown`] reports them.
#[derive(Debug, Clone, Copy)]
pub struct Admin<'a> {
    client: &'a Arc<ClientHandle>,
}

/// Which grants of a lock to break.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Whose {
    /// The grant with this token only.
    Token(Token),
    /// All grants of the lock.
    Anyone,
}

impl<'a> Admin<'a> {
    pub(crate) fn new(client: &'a Arc<ClientHandle>) -> Self {
        Admin { client }
    }

    /// Requests that the holders of a lock, or the one with this token, release it within a time. Returns how many were
    /// notified. Their grants stay valid.
    pub async fn recall(
        &self,
        name: impl IntoText<LockName>,
        within: Duration,
        why: &str,
        token: Option<Token>,
    ) -> Result<usize, Error> {
        let mut body = RecallRequest::new(Seconds(within), reason(why)?);
        body.token = token;
        let name = lock_name(name)?;
        Ok(self.client.call(RecallHolders { name, body }).await?.asked)
    }

    /// Ends a grant. Its holder is notified, but a holder that is paused continues when it wakes up: only the token
    /// protects the guarded resource against that.
    pub async fn break_grant(
        &self,
        name: impl IntoText<LockName>,
        whose: Whose,
        why: &str,
    ) -> Result<BreakAnswer, Error> {
        let (token, any) = match whose {
            Whose::Token(token) => (Some(token), None),
            Whose::Anyone => (None, Some(true)),
        };
        let mut body = BreakRequest::new(reason(why)?);
        (body.token, body.any) = (token, any);
        let name = lock_name(name)?;
        self.client.call(Break { name, body }).await
    }

    /// Changes the number of permits of a semaphore until it is free. Returns how many waiters were granted because of
    /// that.
    pub async fn resize(
        &self,
        name: impl IntoText<LockName>,
        permits: Permits,
    ) -> Result<usize, Error> {
        let body = ResizeRequest::new(permits.get());
        let name = lock_name(name)?;
        Ok(self.client.call(Resize { name, body }).await?.granted)
    }

    /// A page of scheduled jobs.
    pub async fn jobs(&self, mut query: JobsQuery) -> Result<Jobs, Error> {
        let prefix = query.prefix.unwrap_or_default();
        query.prefix = Some(self.client.namespace.full_prefix(prefix.as_str())?);
        self.client.call(ListJobs(query)).await
    }

    /// One job, with its last runs.
    pub async fn job(&self, name: impl IntoText<LockName>) -> Result<JobView, Error> {
        self.client.call(GetJob(lock_name(name)?)).await
    }

    /// Lets the next start of a job run, without moving its next scheduled run. Returns false if `latest_run` is not the
    /// token of its latest run, so a repeated call gives one rerun.
    pub async fn allow_rerun(
        &self,
        name: impl IntoText<LockName>,
        latest_run: Token,
        why: &str,
    ) -> Result<bool, Error> {
        let mut body = RerunJobRequest::default();
        (body.token, body.reason) = (Some(latest_run), Some(reason(why)?));
        Ok(self.client.call(RerunJob { name: lock_name(name)?, body }).await?.allowed)
    }

    /// Removes a job that is not running. Returns whether it existed.
    pub async fn remove_job(&self, name: impl IntoText<LockName>) -> Result<bool, Error> {
        Ok(self.client.call(RemoveJob(lock_name(name)?)).await?.removed)
    }

    /// A page of sessions.
    pub async fn sessions(&self, query: SessionsQuery) -> Result<Sessions, Error> {
        self.client.call(ListSessions(query)).await
    }

    /// One session.
    pub async fn session(&self, id: SessionId) -> Result<SessionView, Error> {
        self.client.call(GetSession(id)).await
    }

    /// Ends a session, with all its grants and requests.
    pub async fn end_session(&self, id: SessionId, why: &str) -> Result<SessionEnded, Error> {
        let mut body = EndSessionRequest::default();
        body.reason = Some(reason(why)?);
        self.client.call(EndSession { id, body }).await
    }

    /// The API keys that were made at run time.
    pub async fn keys(&self) -> Result<KeyList, Error> {
        self.client.call(ListKeys()).await
    }

    /// Makes an API key. Its secret is returned only here.
    pub async fn add_key(&self, key: KeyRequest) -> Result<KeySecret, Error> {
        self.client.call(AddKey(key)).await
    }

    /// Replaces the secret of a key. The old one stays valid for the request's `overlap`.
    pub async fn rotate_key(
        &self,
        name: KeyName,
        rotation: RotateRequest,
    ) -> Result<KeySecret, Error> {
        self.client.call(RotateKey { name, body: rotation }).await
    }

    /// Removes an API key.
    pub async fn remove_key(&self, name: KeyName) -> Result<(), Error> {
        self.client.call(RemoveKey(name)).await.map(drop)
    }

    /// Numbers of locks, waiters, sessions and so on.
    pub async fn stats(&self) -> Result<Stats, Error> {
        self.client.call(GetStats()).await
    }

    /// Describes the server and the rights of this key.
    pub async fn info(&self) -> Result<Info, Error> {
        self.client.call(GetInfo()).await
    }

    /// The nodes of the cluster, and their versions.
    pub async fn cluster(&self) -> Result<Cluster, Error> {
        self.client.call(GetCluster()).await
    }

    /// Adds a running node without data to the cluster. The other nodes reach it at `peer`. Returns when the node has a
    /// vote, which may take long, because it must receive all data first. It replaces a member with this id and address that
    /// has lost its data.
    pub async fn add_member(&self, id: u64, peer: impl Into<String>) -> Result<Cluster, Error> {
        let body = AddMemberRequest::new(id, peer.into());
        self.client.call(AddMember(body)).await
    }

    /// Removes a node from the cluster, whether it runs or not. Its id can never be used again.
    pub async fn remove_member(&self, id: u64) -> Result<Cluster, Error> {
        self.client.call(RemoveMember(id)).await
    }

    /// Makes another node the leader: `to`, or the one that is most up to date.
    pub async fn transfer(&self, to: Option<u64>) -> Result<Cluster, Error> {
        let mut request = TransferRequest::default();
        request.to = to;
        self.client.call(Transfer(request)).await
    }

    /// A backup of the whole state at one moment, which contains everything acknowledged before. Clients continue
    /// meanwhile.
    pub fn backup(&self) -> Backup {
        Backup::start(self.client)
    }

    /// Whether the server serves requests. Sent once, without retries.
    pub async fn ready(&self) -> Result<(), Error> {
        self.client.start(|client| async move { client.send(&GetReady()).await }).await??;
        Ok(())
    }

    /// Stops a server: it sends its clients to other servers, and holders may renew here for `within`. The default is
    /// the server's setting.
    pub async fn drain(&self, within: Option<Duration>) -> Result<DrainAnswer, Error> {
        let mut body = DrainRequest::default();
        body.within = within.map(Seconds);
        self.client.call(Drain(body)).await
    }
}

fn reason(text: &str) -> Result<Reason, Refusal> {
    Reason::new(text).map_err(|why| Refusal::text("reason", &why))
}
