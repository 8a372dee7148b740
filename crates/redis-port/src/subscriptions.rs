//! The subscriptions of one connection.

use std::collections::BTreeSet;
use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use futures::future::BoxFuture;
use tenure_service::Identity;
use tokio::sync::{mpsc, watch};

use crate::channels::{Filter, FilterKind, Publication, Subscriber};
use crate::error::Error;
use crate::reply::Reply;
use crate::sentinel::Switch;
use crate::{Client, Port};

/// Messages that wait for a client. With one more, its connection is closed.
const UNREAD_MAX: usize = 4_096;
const SUBSCRIPTIONS_MAX: usize = 1_024;
const UNAUTHENTICATED_SUBSCRIPTIONS_MAX: usize = 32;
const CHANNEL_BYTES_MAX: usize = 4_096;
const PATTERN_BYTES_MAX: usize = 256;
/// Redis itself publishes to the channels that begin so.
const NOTIFICATION_PREFIXES: [&[u8]; 3] = [b"__keyspace@", b"__keyevent@", b"__redis__:"];

pub(crate) struct Subscriptions<'a> {
    port: &'a Port,
    connection_id: i64,
    local_address: Option<SocketAddr>,
    filters: BTreeSet<Filter>,
    /// `None` without an API key: the client gets only the messages of the Sentinel.
    inbox: Option<Inbox>,
    switches: Option<watch::Receiver<Switch>>,
}

struct Inbox {
    subscriber: Arc<Subscriber>,
    messages: mpsc::Receiver<(Filter, Publication)>,
    revoked: BoxFuture<'static, ()>,
}

impl<'a> Subscriptions<'a> {
    pub(crate) fn new(port: &'a Port, connection_id: i64) -> Self {
        let (local_address, filters, inbox, switches) = Default::default();
        Subscriptions { port, connection_id, local_address, filters, inbox, switches }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.filters.is_empty()
    }

    /// Executes `SUBSCRIBE` or `PSUBSCRIBE`, for all texts or none.
    pub(crate) fn add(
        &mut self,
        kind: FilterKind,
        texts: &[Bytes],
        identity: Option<Arc<Identity>>,
        client: &dyn Client,
    ) -> Result<Reply, Error> {
        let filters =
            texts.iter().map(|text| new_filter(kind, text)).collect::<Result<Vec<_>, _>>()?;
        let new: BTreeSet<_> =
            filters.iter().filter(|filter| !self.filters.contains(filter)).collect();
        let max =
            if identity.is_some() { SUBSCRIPTIONS_MAX } else { UNAUTHENTICATED_SUBSCRIPTIONS_MAX };
        if self.filters.len() + new.len() > max {
            return Err(Error::limit(format_args!(
                "this connection must not have more than {max} subscriptions"
            ))
            .generic());
        }
        if self.is_empty() {
            (self.inbox, self.local_address) = (None, client.local_address());
            self.switches = self.port.sentinel.as_ref().map(|sentinel| sentinel.switches());
        }
        if let Some(identity) = identity {
            let (subscriber, channels) = (self.subscriber(identity, client)?, &self.port.channels);
            let added =
                filters.iter().try_for_each(|filter| channels.subscribe(filter, &subscriber));
            added.inspect_err(|_| {
                new.iter().for_each(|it| channels.unsubscribe(it, self.connection_id))
            })?;
        }
        let confirm = |filter: Filter| {
            let text = Reply::Bulk(filter.text.clone());
            self.filters.insert(filter);
            vec![event_name(kind, "subscribe"), text, Reply::count(self.filters.len())]
        };
        Ok(Reply::Pushes(filters.into_iter().map(confirm).collect()))
    }

    /// Executes `UNSUBSCRIBE` or `PUNSUBSCRIBE`. No texts mean all.
    pub(crate) fn remove(&mut self, kind: FilterKind, texts: &[Bytes]) -> Reply {
        let filters: Vec<Filter> = match texts {
            [] => self.filters.iter().filter(|filter| filter.kind == kind).cloned().collect(),
            _ => texts.iter().map(|text| Filter { kind, text: text.clone() }).collect(),
        };
        let confirmation =
            |text, left| vec![event_name(kind, "unsubscribe"), text, Reply::count(left)];
        if filters.is_empty() {
            return Reply::Pushes(vec![confirmation(Reply::Nil, self.filters.len())]);
        }
        let confirm = |filter: Filter| {
            self.filters.remove(&filter);
            self.port.channels.unsubscribe(&filter, self.connection_id);
            confirmation(Reply::Bulk(filter.text), self.filters.len())
        };
        Reply::Pushes(filters.into_iter().map(confirm).collect())
    }

    /// Waits for messages. After an error the connection must end. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Result<Reply, Error> {
        let pushes = tokio::select! {
            received = next_publication(self.inbox.as_mut()) => {
                let (filter, Publication { channel, message, .. }) = received?;
                self.filters.get(&filter).map(|filter| push(filter, &channel, &message)).into_iter().collect()
            }
            Some(switch) = next_switch(self.switches.as_mut()) => self.pushes_of_switch(&switch),
        };
        Ok(Reply::Pushes(pushes))
    }

    fn pushes_of_switch(&self, switch: &Switch) -> Vec<Vec<Reply>> {
        let mut pushes = Vec::new();
        for (channel, message) in switch.messages(self.local_address).into_iter().flatten() {
            let filters = self.filters.iter().filter(|filter| filter.matches(&channel));
            pushes.extend(filters.map(|filter| push(filter, &channel, &message)));
        }
        pushes
    }

    fn subscriber(
        &mut self,
        identity: Arc<Identity>,
        client: &dyn Client,
    ) -> Result<Arc<Subscriber>, Error> {
        let inbox = self.inbox.get_or_insert_with(|| {
            let (inbox, messages) = mpsc::channel(UNREAD_MAX);
            let (connection_id, identity) = (self.connection_id, identity.clone());
            let revoked = client.revoked(identity.clone());
            let subscriber =
                Subscriber { connection_id, identity, inbox, is_overrun: false.into() };
            Inbox { subscriber: Arc::new(subscriber), messages, revoked }
        });
        if inbox.subscriber.identity.name != identity.name {
            return Err(Error::forbidden(
                "the connection has subscriptions of another API key; open a new connection",
            ));
        }
        Ok(inbox.subscriber.clone())
    }
}

impl Drop for Subscriptions<'_> {
    fn drop(&mut self) {
        for filter in &self.filters {
            self.port.channels.unsubscribe(filter, self.connection_id);
        }
    }
}

fn new_filter(kind: FilterKind, text: &[u8]) -> Result<Filter, Error> {
    let (what, max) = match kind {
        FilterKind::Channel => ("channel", CHANNEL_BYTES_MAX),
        FilterKind::Pattern => ("pattern", PATTERN_BYTES_MAX),
    };
    if text.len() > max {
        return Err(Error::limit(format_args!("a {what} must have at most {max} bytes")).generic());
    }
    if NOTIFICATION_PREFIXES.iter().any(|prefix| text.starts_with(prefix)) {
        return Err(Error::unsupported(
            "it sends no keyspace notifications or invalidations; turn them off in the client",
        )
        .generic());
    }
    // A part of the connection's input would keep all of it in memory.
    Ok(Filter { kind, text: Bytes::copy_from_slice(text) })
}

async fn next_publication(inbox: Option<&mut Inbox>) -> Result<(Filter, Publication), Error> {
    let Some(inbox) = inbox else { return pending().await };
    if inbox.subscriber.is_overrun.load(Relaxed) {
        return Err(Error::limit(format_args!(
            "the subscriber is {UNREAD_MAX} messages behind; subscribe again, and read faster"
        ))
        .generic());
    }
    tokio::select! {
        biased;
        () = &mut inbox.revoked => Err(Error::forbidden("the subscriber's API key is no longer valid; connect again with a valid one")),
        Some(received) = inbox.messages.recv() => Ok(received),
    }
}

async fn next_switch(switches: Option<&mut watch::Receiver<Switch>>) -> Option<Switch> {
    let switches = switches?;
    switches.changed().await.ok()?;
    Some(switches.borrow_and_update().clone())
}

fn push(filter: &Filter, channel: &Bytes, message: &Bytes) -> Vec<Reply> {
    let pattern = (filter.kind == FilterKind::Pattern).then_some(&filter.text);
    let texts = pattern.into_iter().chain([channel, message]).cloned().map(Reply::Bulk);
    std::iter::once(event_name(filter.kind, "message")).chain(texts).collect()
}

fn event_name(kind: FilterKind, event: &str) -> Reply {
    match kind {
        FilterKind::Channel => Reply::text(event),
        FilterKind::Pattern => Reply::text(format!("p{event}")),
    }
}
