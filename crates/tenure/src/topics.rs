//! Messages to the programs that are subscribed at the moment.

use std::sync::Arc;

use serde::Serialize;
use tenure_api::Published;
use tenure_core::{BadText, MessageData, Topic};

mod dispatch;
mod event;
mod stream;
mod subscription;

pub use dispatch::Dispatch;
pub use event::{Message, TopicEvent};
pub use subscription::Subscription;

use crate::error::{Error, Refusal};
use crate::internal::ClientHandle;
use crate::internal::Failure;
use crate::internal::calls::Publish;
use crate::internal::retry::rule::RetryRule;
use crate::text::IntoText;

/// Default for [`Topics::tries`].
const TRIES_DEFAULT: u32 = 3;

/// Messages with topics; see [`Tenure::topics`](crate::Tenure::topics). A message reaches all programs that are
/// subscribed at that moment, once at most. For events that must not be missed, write a row instead: the change feed
/// contains it ([`Tenure::changes`](crate::Tenure::changes)).
///
/// ```
/// # use tenure::{Tenure, TopicEvent};
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let tenure = Tenure::connect("memory:").await?;
/// let topics = tenure.topics();
/// let mut messages = topics.subscribe(["t-1", "t-2"]).await?;
/// topics.publish("t-1", &vec!["lport", "p1"]).await?;
/// match messages.next().await.expect("it has two topics")? {
///     TopicEvent::Message(message) => assert_eq!(message.read::<Vec<String>>()?, ["lport", "p1"]),
///     gap => panic!("messages may be missing: {gap:?}"),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Topics {
    client: Arc<ClientHandle>,
    tries: u32,
    is_cleared_by_gaps: bool,
}

impl Topics {
    pub(crate) fn new(client: Arc<ClientHandle>) -> Self {
        Topics { client, tries: TRIES_DEFAULT, is_cleared_by_gaps: false }
    }

    /// How often [`publish`](Topics::publish) and [`subscribe`](Topics::subscribe) try to reach the server, once at
    /// least. The default is 3. Other errors are returned at once.
    pub fn tries(self, tries: u32) -> Self {
        Topics { tries, ..self }
    }

    /// After a gap the subscription is empty, until [`Subscription::add`] is called. For programs that read the state
    /// first and subscribe then. The default is that subscriptions continue after a gap.
    pub fn cleared_by_a_gap(self) -> Self {
        Topics { is_cleared_by_gaps: true, ..self }
    }

    /// Publishes a message, which is serialized as JSON. Messages that a program publishes to a topic one after the
    /// other arrive in that order.
    pub async fn publish<T: Serialize + ?Sized>(
        &self,
        topic: impl IntoText<Topic>,
        data: &T,
    ) -> Result<Published, PublishError> {
        let call = self.call(topic.into_text(), serde_json::to_string(data))?;
        Ok(self.client.retry(call, RetryRule::Attempts(self.tries)).await?)
    }

    /// Subscribes to topics. All messages that are published after this returns are received, or a gap is reported.
    pub async fn subscribe<T: IntoText<Topic>>(
        &self,
        topics: impl IntoIterator<Item = T>,
    ) -> Result<Subscription, Error> {
        let mut subscription = Subscription::new(self.clone());
        subscription.add(topics).await?;
        Ok(subscription)
    }

    fn call(
        &self,
        topic: Result<Topic, BadText>,
        json: serde_json::Result<String>,
    ) -> Result<Publish, Refusal> {
        let topic = topic.map_err(|why| Refusal::text("topic", &why))?;
        let json = json.map_err(|why| Refusal::field("data", why.to_string()))?;
        let data = MessageData::new(json).map_err(|why| Refusal::text("data", &why))?;
        let topic = self.client.namespace.full_topic(&topic)?;
        Ok(Publish(tenure_core::Message { topic, data }))
    }
}

/// A message was not published, or may not have been.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PublishError {
    /// It was certainly not published: undo what it is about, or publish it later.
    #[error("nothing was published: {0}")]
    NotPublished(Error),
    /// It may have been published. If you publish it again, it may be received twice.
    #[error(
        "the message may have been published: {why} (if you publish it again, it may arrive twice)"
    )]
    Unknown {
        /// Why the outcome is unknown.
        why: String,
    },
}

/// The message has the error, so it is not also the `source`, which reporters would print again.
impl From<Error> for PublishError {
    fn from(error: Error) -> Self {
        PublishError::NotPublished(error)
    }
}

impl From<Failure> for PublishError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Unknown(why) => PublishError::Unknown { why },
            other => PublishError::NotPublished(other.into()),
        }
    }
}

impl From<Refusal> for PublishError {
    fn from(refusal: Refusal) -> Self {
        PublishError::NotPublished(refusal.into())
    }
}
