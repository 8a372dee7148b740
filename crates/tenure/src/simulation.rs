//! Runs the library on a runtime and a network that a test controls, such as those of `testing/sim`. No program should
//! use this.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, stream};
use tenure_core::SessionId;
use tenure_runtime::Runtime;
use tenure_service::Service;
use tokio::sync::oneshot;

use crate::internal::call::Call;
use crate::internal::connection::{ANSWER_MAX, Connection};
use crate::internal::embedded::Embedded;
use crate::internal::lease::HeldGrant;
use crate::internal::router::Router;
use crate::internal::{Client, Events, Failure, Namespace, SessionEvent, url};
use crate::{Connect, ConnectError, LossReason, RETRY_DEFAULT, Tenure};

/// The servers of a URL.
pub trait Network: Send + Sync + 'static {
    /// How many there are; 1 behind a load balancer.
    fn servers(&self) -> usize;

    /// A new connection, which many calls share. It connects with its first exchange, and again after it broke. It is
    /// dropped when the client leaves it.
    fn connect(&self, server: usize) -> Box<dyn Link>;
}

/// One connection.
pub trait Link: Send + Sync {
    /// Carries a request to the server, runs `work` there, and carries the response back. It may never resolve.
    /// Dropping the future cancels the request, which may arrive nevertheless.
    fn exchange(&self, work: ServerTask) -> BoxFuture<'static, Result<(), LinkError>>;
}

/// What a request does at its server.
pub type ServerTask = Box<dyn FnOnce(Service) -> BoxFuture<'static, ()> + Send>;

/// Why an exchange has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkError {
    /// The request did not reach the server.
    Refused,
    /// The request may have been executed.
    Broken,
}

/// Bugs that the simulation has to find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InjectedBug {
    /// The client never makes a second connection to one address.
    KeepsItsConnection,
    /// A renewal goes to the next server only when its call to the one before has timed out.
    WaitsForEachServer,
    /// An upgraded grant with its own TTL is reported lost when its validity from before the upgrade ends.
    KeepsOldValidityAfterUpgrade,
}

/// Connects over a simulated network. The URL of `settings` is ignored.
pub async fn connect(
    mut settings: Connect,
    runtime: Arc<dyn Runtime>,
    network: Arc<dyn Network>,
    bug: Option<InjectedBug>,
) -> Result<Tenure, ConnectError> {
    let (servers, clock) = (network.servers(), runtime.clone());
    let kept: Option<Vec<Arc<dyn Link>>> = (bug == Some(InjectedBug::KeepsItsConnection))
        .then(|| (0..servers).map(|server| network.connect(server).into()).collect());
    let connector = move |server: usize, _number| {
        let link = match &kept {
            Some(links) => links[server].clone(),
            None => network.connect(server).into(),
        };
        Connection::Simulated(SimulatedConnection { link, runtime: clock.clone() })
    };
    let router = Router::new(runtime.clone(), connector(0, 0), servers, Some(Box::new(connector)));
    settings.injected_bug = bug;
    settings.start(runtime, None, router, Namespace::new(url::no_prefix()), RETRY_DEFAULT).await
}

/// Connects to a backend in this process, on any runtime. The URL of `settings` is ignored.
pub async fn embed(
    settings: Connect,
    runtime: Arc<dyn Runtime>,
    service: Service,
) -> Result<Tenure, ConnectError> {
    let router =
        Router::new(runtime.clone(), Connection::Embedded(Embedded::over(service)), 1, None);
    settings.start(runtime, None, router, Namespace::new(url::no_prefix()), RETRY_DEFAULT).await
}

/// Injects [`InjectedBug::KeepsOldValidityAfterUpgrade`].
pub(crate) fn before_upgrade(client: &Client, grant: &Arc<HeldGrant>) {
    if client.options.injected_bug == Some(InjectedBug::KeepsOldValidityAfterUpgrade)
        && grant.session.is_none()
    {
        let (old_end, grant) =
            (client.runtime.sleep_until(grant.entry.lease.validity().until), grant.clone());
        client
            .runtime
            .spawn(Box::pin(old_end.map(move |()| drop(grant.lose(LossReason::Unreachable)))));
    }
}

/// A connection over a [`Link`].
#[derive(Clone)]
pub(crate) struct SimulatedConnection {
    link: Arc<dyn Link>,
    runtime: Arc<dyn Runtime>,
}

impl SimulatedConnection {
    pub(crate) async fn call<C: Call>(&self, call: C) -> Result<C::Answer, Failure> {
        let within = call.hold() + ANSWER_MAX;
        self.exchange(within, async move |server| call.execute(&server).await).await
    }

    /// A stream that ends after its first event.
    pub(crate) fn session_events(&self, id: SessionId) -> Events<SessionEvent> {
        let connection = self.clone();
        let next = async move |server: Embedded| server.session_events(id).next().await.transpose();
        let first = async move { connection.exchange(Duration::MAX, next).await };
        stream::once(first).filter_map(async |event| event.transpose()).boxed()
    }

    async fn exchange<T: Send + 'static, F: Future<Output = Result<T, Failure>> + Send>(
        &self,
        within: Duration,
        work: impl FnOnce(Embedded) -> F + Send + 'static,
    ) -> Result<T, Failure> {
        let (sender, mut result) = oneshot::channel();
        let exchange = self.link.exchange(Box::new(move |service| {
            Box::pin(async move { drop(sender.send(work(Embedded::over(service)).await)) })
        }));
        let broken = || Failure::Unknown("no response".into());
        match self.runtime.until(self.runtime.now() + within, exchange).await {
            Some(Ok(())) => result.try_recv().unwrap_or_else(|_| Err(broken())),
            Some(Err(LinkError::Refused)) => Err(Failure::unavailable("connection refused")),
            Some(Err(LinkError::Broken)) | None => Err(broken()),
        }
    }
}
