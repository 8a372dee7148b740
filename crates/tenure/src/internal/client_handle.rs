//! The user's share of a client.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;

use super::call::Call;
use super::inline::InlineCall;
use super::retry::rule::RetryRule;
use super::thread::{LibraryThread, Running};
use super::{Client, Failure, nesting};
use crate::error::Error;

/// What all clones and grants of a [`Tenure`](crate::Tenure) share. The client is closed when this is dropped; its own
/// tasks hold only the [`Client`]. The methods here work in any executor.
pub(crate) struct ClientHandle {
    client: Arc<Client>,
    /// `None` in the simulation, and after the client was closed.
    thread: Mutex<Option<LibraryThread>>,
}

impl fmt::Debug for ClientHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Tenure(…)")
    }
}

impl Deref for ClientHandle {
    type Target = Arc<Client>;

    fn deref(&self) -> &Arc<Client> {
        &self.client
    }
}

impl ClientHandle {
    pub(crate) fn new(client: Arc<Client>, thread: Option<LibraryThread>) -> Arc<Self> {
        Arc::new(ClientHandle { client, thread: Mutex::new(thread) })
    }

    /// Starts a task on the client's runtime. Dropping the result stops it.
    pub(crate) fn start<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        task: impl FnOnce(Arc<Client>) -> F,
    ) -> Running<T> {
        Running::start(&*self.runtime, task(self.client.clone()))
    }

    /// Like [`ClientHandle::start`], for frequent calls: one to a server begins on the caller's task.
    pub(crate) fn start_inline<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        call: impl FnOnce(Arc<Client>) -> F,
    ) -> InlineCall<T> {
        let call = Box::pin(call(self.client.clone()));
        if self.is_remote() {
            return self.inline_calls.add(call);
        }
        Running::start(&*self.runtime, call as BoxFuture<'static, T>).into()
    }

    /// See [`Client::call`].
    pub(crate) async fn call<C: Call>(&self, call: C) -> Result<C::Answer, Error> {
        self.start(|client| async move { client.call(&call).await }).await?
    }

    /// See [`Client::retry`].
    pub(crate) async fn retry<C: Call>(
        &self,
        call: C,
        rule: RetryRule,
    ) -> Result<C::Answer, Failure> {
        let answer = self.start(|client| async move { client.retry(&call, rule).await });
        answer.await.unwrap_or_else(|_| Err(Failure::closed()))
    }

    /// An error: the client was closed.
    pub(crate) async fn sleep(&self, span: Duration) -> Result<(), Error> {
        self.start(|client| async move { client.runtime.sleep(span).await }).await
    }

    /// See [`Client::close`]. If that has stopped the client, this also waits until its thread has ended.
    pub(crate) async fn close(&self, limit: Duration) -> Result<(), Error> {
        let closed = self.start(|client| client.close(limit, nesting::enclosing_blocks())).await;
        let thread = self.thread.lock().take_if(|_| self.has_stopped());
        if let Some(thread) = thread {
            thread.stop().await;
        }
        // Otherwise another clone has closed it before.
        closed.unwrap_or(Ok(()))
    }
}

impl Drop for ClientHandle {
    fn drop(&mut self) {
        let (client, thread) = (self.client.clone(), self.thread.get_mut().take());
        self.client.runtime.spawn(Box::pin(async move {
            client.begin_closing();
            // There is no caller left for the result. What could not be released ends with the session.
            let _unread = client.closed().await;
            drop(thread);
        }));
    }
}
