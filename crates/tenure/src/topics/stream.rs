//! One stream of messages, read on the library's thread. After an interruption it is opened again for as long as it
//! takes, and a gap is reported.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::StreamExt;
use futures::future::BoxFuture;
use tenure_core::{ListenerEvent, Topic};
use tokio::sync::{mpsc, oneshot};

use super::{TopicEvent, Topics};
use crate::error::{Error, SessionEnd};
use crate::internal::retry::Backoff;
use crate::internal::thread::Running;
use crate::internal::{Events, Failure};

/// Events that are buffered for the reader. If it is further behind, the backend reports a gap.
const AHEAD_MAX: usize = 256;

/// The receiving end of a stream.
pub(super) struct TopicStream {
    /// The topics that the user is still subscribed to.
    pub(super) topics: BTreeSet<Topic>,
    events: mpsc::Receiver<Result<TopicEvent, Error>>,
    _reader: Running<()>,
}

impl TopicStream {
    /// Returns when the server has confirmed all topics.
    pub(super) fn open(of: &Topics, topics: BTreeSet<Topic>) -> BoxFuture<'_, Result<Self, Error>> {
        Box::pin(async move {
            let full = topics.iter().map(|topic| of.client.namespace.full_topic(topic));
            let full = full.collect::<Result<Vec<_>, _>>()?;
            let (to, events) = mpsc::channel(AHEAD_MAX);
            let (opened, is_open) = oneshot::channel();
            let short = topics.iter().cloned().collect();
            let _reader = of
                .client
                .start(|client| Reader { client, full, topics: short, to }.run(of.tries, opened));
            is_open.await.unwrap_or(Err(Error::SessionEnded(SessionEnd::Closed)))?;
            Ok(TopicStream { topics, events, _reader })
        })
    }

    /// The next event about one of the topics; `None`: there will be none.
    pub(super) fn poll(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<TopicEvent, Error>>> {
        loop {
            match ready!(self.events.poll_recv(context)) {
                Some(Ok(event)) => {
                    if let Some(event) = event.about(&self.topics) {
                        return Poll::Ready(Some(Ok(event)));
                    }
                }
                last => return Poll::Ready(last),
            }
        }
    }
}

type Stream = Events<ListenerEvent>;

struct Reader {
    client: Arc<crate::internal::Client>,
    /// The topics with the prefix of the URL.
    full: Vec<Topic>,
    /// The topics without it.
    topics: Vec<Topic>,
    to: mpsc::Sender<Result<TopicEvent, Error>>,
}

impl Reader {
    async fn run(self, tries: u32, result: oneshot::Sender<Result<(), Error>>) {
        let timeout = self.client.options.retry.outage;
        let opened = self
            .client
            .runtime
            .until(self.client.now() + timeout, self.open(tries, Failure::is_transient))
            .await;
        let (mut stream, answer) = match opened.unwrap_or_else(|| Err(not_confirmed(timeout))) {
            Ok(stream) => (Some(stream), Ok(())),
            Err(failure) => (None, Err(failure.of_repeatable().into())),
        };
        // A caller that no longer waits does not read events either.
        let _unread = result.send(answer);
        while let Some(open) = stream {
            stream = self.read(open).await;
        }
    }

    /// Opens a stream, and waits until the server has confirmed all topics. Earlier messages are ignored.
    async fn open(
        &self,
        tries: u32,
        may_pass: impl Fn(&Failure) -> bool,
    ) -> Result<Stream, Failure> {
        let mut backoff = Backoff::default();
        loop {
            let failure = match self.open_once().await {
                Err(failure) if may_pass(&failure) => failure,
                settled => return settled,
            };
            if backoff.failures() + 1 >= tries || self.client.check_open().is_err() {
                return Err(failure);
            }
            self.client.back_off(&mut backoff, failure.retry_after()).await;
        }
    }

    async fn open_once(&self) -> Result<Stream, Failure> {
        let mut stream = self.client.messages(self.full.clone());
        let mut unconfirmed = self.full.len();
        while unconfirmed > 0 {
            match stream.next().await {
                Some(heard) => {
                    unconfirmed -= usize::from(matches!(heard?, ListenerEvent::Listening(_)))
                }
                None => {
                    return Err(Failure::Unknown(
                        "the connection ended before the server confirmed the subscription".into(),
                    ));
                }
            }
        }
        Ok(stream)
    }

    /// Passes on the events of a stream until it ends. Returns the next stream; `None`: there is none, or the reader is
    /// gone.
    async fn read(&self, mut stream: Stream) -> Option<Stream> {
        while let Some(heard) = stream.next().await {
            match heard {
                Ok(heard) => {
                    if let Some(event) = TopicEvent::of(heard) {
                        self.to.send(Ok(event)).await.ok()?;
                    }
                }
                Err(failure) if !failure.is_final() => break,
                Err(failure) => return self.send_last(failure).await,
            }
        }
        // A proxy that accepts streams and ends them must not cause a busy loop.
        self.client.back_off(&mut Backoff::default(), Duration::ZERO).await;
        match self.open(u32::MAX, |failure| !failure.is_final()).await {
            Ok(next) => {
                let gap = TopicEvent::Recovered { topics: self.topics.clone() };
                self.to.send(Ok(gap)).await.ok()?;
                Some(next)
            }
            Err(failure) => self.send_last(failure).await,
        }
    }

    async fn send_last(&self, failure: Failure) -> Option<Stream> {
        // The reader may be gone.
        let _unread = self.to.send(Err(failure.into())).await;
        None
    }
}

fn not_confirmed(timeout: Duration) -> Failure {
    let why = format!("the subscription was not confirmed within {} s", timeout.as_secs_f64());
    Failure::unavailable(why)
}
