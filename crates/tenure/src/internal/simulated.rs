//! A connection to a server over a network that a test controls.

use std::sync::Arc;

use futures::future::BoxFuture;
use tenure_runtime::Runtime;
use tenure_service::Service;
use tokio::sync::oneshot;

use super::Failure;
use super::call::Call;
use super::embedded::Embedded;
use super::timeouts::ANSWER_MAX;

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

/// A connection over a [`Link`].
pub(crate) struct SimulatedConnection {
    pub(crate) link: Arc<dyn Link>,
    pub(crate) runtime: Arc<dyn Runtime>,
}

impl SimulatedConnection {
    pub(crate) async fn call<C: Call>(&self, call: C) -> Result<C::Answer, Failure> {
        let within = call.hold() + ANSWER_MAX;
        let (sender, mut result) = oneshot::channel();
        let exchange = self.link.exchange(Box::new(move |service| {
            Box::pin(async move { drop(sender.send(call.execute(&Embedded::over(service)).await)) })
        }));
        let broken = || Failure::Unknown("no response".into());
        match self.runtime.until(self.runtime.now() + within, exchange).await {
            Some(Ok(())) => result.try_recv().unwrap_or_else(|_| Err(broken())),
            Some(Err(LinkError::Refused)) => Err(Failure::unavailable("connection refused")),
            Some(Err(LinkError::Broken)) | None => Err(broken()),
        }
    }
}
