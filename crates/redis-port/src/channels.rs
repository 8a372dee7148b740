//! The channels on which waiters learn of a release: their subscribers at this node, and the messages of all nodes.

mod publication;
mod wake_up;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use parking_lot::Mutex;
use tenure_service::{Cursor, Event, Identity, Messages, Service};
use tokio::sync::{mpsc, watch};

use crate::error::Error;
use crate::glob;
use crate::peers::{self, PeerEvent, PeerId, PeerReceiver, PeerSender};
pub(crate) use publication::{Publication, is_sentinel_channel};

/// Messages that wait to be sent to the other nodes. Further ones reach only this node.
const UNSENT_MAX: usize = 4_096;
/// No message is added to those that are sent together when they have this size.
const BATCH_BYTES_MAX: usize = 16 << 10;
/// Distinct patterns at one node. Each message is compared with all of them.
const PATTERNS_MAX: usize = 1_024;
/// Steps of those comparisons for one message, of which each pattern has an equal share.
const PATTERN_STEPS_MAX: usize = 2_000_000;

/// What a connection has subscribed to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Filter {
    pub(crate) kind: FilterKind,
    pub(crate) text: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FilterKind {
    Channel,
    Pattern,
}

/// A connection with subscriptions.
pub(crate) struct Subscriber {
    pub(crate) connection_id: i64,
    pub(crate) identity: Arc<Identity>,
    pub(crate) inbox: mpsc::Sender<(Filter, Publication)>,
    /// A message was dropped because the inbox was full.
    pub(crate) is_overrun: AtomicBool,
}

pub(crate) struct Channels {
    service: Service,
    registry: Mutex<Registry>,
    /// `None` on a single node.
    outbox: Option<mpsc::Sender<Publication>>,
    unsent: Mutex<Option<mpsc::Receiver<Publication>>>,
    /// From where the changes of locks are needed; `None` while no waiter is subscribed.
    changes_from: watch::Sender<Option<Cursor>>,
}

type Subscribers = HashMap<i64, Arc<Subscriber>>;

#[derive(Default)]
struct Registry {
    channels: HashMap<Bytes, Subscribers>,
    patterns: HashMap<Bytes, Subscribers>,
    waiters: usize,
}

impl Filter {
    pub(crate) fn matches(&self, channel: &[u8]) -> bool {
        match self.kind {
            FilterKind::Channel => self.text == channel,
            FilterKind::Pattern => glob::matches(&self.text, channel),
        }
    }
}

impl Channels {
    pub(crate) fn new(service: Service, has_other_nodes: bool) -> Self {
        let (outbox, unsent) = has_other_nodes.then(|| mpsc::channel(UNSENT_MAX)).unzip();
        let (registry, changes_from) = Default::default();
        Channels { service, registry, outbox, unsent: Mutex::new(unsent), changes_from }
    }

    /// Sends a message to the subscribers at all nodes. Returns their number at this one.
    pub(crate) fn publish(&self, publication: Publication) -> usize {
        let receivers = self.deliver(&publication);
        if let Some(outbox) = &self.outbox {
            // A waiter that gets no message tries again when the TTL has passed.
            let _ = outbox.try_send(publication);
        }
        receivers
    }

    pub(crate) fn subscribe(
        &self,
        filter: &Filter,
        subscriber: &Arc<Subscriber>,
    ) -> Result<(), Error> {
        let mut registry = self.registry.lock();
        let filters = registry.of_kind(filter.kind);
        let is_full = filter.kind == FilterKind::Pattern && filters.len() >= PATTERNS_MAX;
        if is_full && !filters.contains_key(&filter.text) {
            return Err(Error::limit(format_args!(
                "clients of this node already subscribe to {PATTERNS_MAX} patterns, the \
                 maximum; use SUBSCRIBE, or fewer patterns"
            ))
            .generic());
        }
        let subscribers = filters.entry(filter.text.clone()).or_default();
        let is_new = subscribers.insert(subscriber.connection_id, subscriber.clone()).is_none();
        if is_new && wake_up::is_of_waiter(filter) {
            registry.waiters += 1;
            if registry.waiters == 1 {
                self.changes_from.send_replace(Some(self.service.backend().cursor()));
            }
        }
        Ok(())
    }

    pub(crate) fn unsubscribe(&self, filter: &Filter, connection_id: i64) {
        let mut registry = self.registry.lock();
        let filters = registry.of_kind(filter.kind);
        let Some(subscribers) = filters.get_mut(&filter.text) else { return };
        let was_there = subscribers.remove(&connection_id).is_some();
        if subscribers.is_empty() {
            filters.remove(&filter.text);
        }
        if was_there && wake_up::is_of_waiter(filter) {
            registry.waiters -= 1;
            if registry.waiters == 0 {
                self.changes_from.send_replace(None);
            }
        }
    }

    /// Exchanges messages with the other nodes, and wakes waiters. Never returns.
    pub(crate) async fn run(&self, messages: &Messages) {
        let Some(unsent) = self.unsent.lock().take() else { return self.wake_waiters().await };
        let (sender, receiver) = peers::open(messages, "channels", PeerId::random());
        tokio::join!(send(unsent, sender), self.receive(receiver), self.wake_waiters());
    }

    fn deliver(&self, publication: &Publication) -> usize {
        let registry = self.registry.lock();
        let filters = registry.filters(publication);
        filters.map(|filter| registry.deliver(&filter, publication)).sum()
    }

    async fn receive(&self, mut receiver: PeerReceiver) {
        loop {
            match receiver.next().await {
                PeerEvent::Fields(fields) => {
                    for publication in Publication::all_in(&fields) {
                        self.deliver(&publication);
                    }
                }
                PeerEvent::Gap => self.wake_all(),
            }
        }
    }

    async fn wake_waiters(&self) {
        let mut changes_from = self.changes_from.subscribe();
        loop {
            let from = changes_from.borrow_and_update().clone();
            let following = async {
                if let Some(from) = from {
                    self.follow_changes(from).await;
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                _ = changes_from.changed() => {}
                () = following => {}
            }
        }
    }

    async fn follow_changes(&self, from: Cursor) {
        let mut feed = self.service.backend().changes(Some(from));
        loop {
            match feed.next().await {
                Event::Changes(changes) => {
                    let names =
                        changes.iter().filter_map(|(_, change)| wake_up::freed_lock(change));
                    for (filter, publication) in names.flat_map(wake_up::for_lock) {
                        self.registry.lock().deliver(&filter, &publication);
                    }
                }
                Event::Resync(_) => self.wake_all(),
                Event::Slow => {
                    feed = self.service.backend().changes(None);
                    self.wake_all();
                }
                Event::Stopping => return,
            }
        }
    }

    /// Lets waiters try again, because a message may be missing.
    fn wake_all(&self) {
        let registry = self.registry.lock();
        for (filter, publication) in registry.channels.keys().filter_map(wake_up::for_channel) {
            registry.deliver(&filter, &publication);
        }
    }
}

/// Over a database each batch is a write.
async fn send(mut unsent: mpsc::Receiver<Publication>, sender: PeerSender) {
    while let Some(first) = unsent.recv().await {
        let (mut fields, mut bytes, mut next) = (Vec::new(), 0, Some(first));
        while let Some(publication) = next {
            for field in publication.into_fields() {
                bytes += field.len() + 1;
                fields.push(field);
            }
            next = if bytes < BATCH_BYTES_MAX { unsent.try_recv().ok() } else { None };
        }
        sender.send(&fields).await;
    }
}

impl Registry {
    fn of_kind(&mut self, kind: FilterKind) -> &mut HashMap<Bytes, Subscribers> {
        match kind {
            FilterKind::Channel => &mut self.channels,
            FilterKind::Pattern => &mut self.patterns,
        }
    }

    /// The channel, and the patterns that match it and have a receiver.
    fn filters(&self, publication: &Publication) -> impl Iterator<Item = Filter> {
        let channel = &publication.channel;
        let steps_max = PATTERN_STEPS_MAX / self.patterns.len().max(1);
        let patterns = self.patterns.iter().filter(move |(text, subscribers)| {
            subscribers.values().any(|subscriber| publication.is_visible_to(&subscriber.identity))
                && glob::matches_within(text, channel, steps_max)
        });
        std::iter::once(Filter { kind: FilterKind::Channel, text: channel.clone() }).chain(
            patterns.map(|(text, _)| Filter { kind: FilterKind::Pattern, text: text.clone() }),
        )
    }

    fn receivers(
        &self,
        filter: &Filter,
        publication: &Publication,
    ) -> impl Iterator<Item = &Arc<Subscriber>> {
        let subscribers = match filter.kind {
            FilterKind::Channel => self.channels.get(&filter.text),
            FilterKind::Pattern => self.patterns.get(&filter.text),
        };
        let subscribers = subscribers.into_iter().flat_map(HashMap::values);
        subscribers.filter(|subscriber| publication.is_visible_to(&subscriber.identity))
    }

    fn deliver(&self, filter: &Filter, publication: &Publication) -> usize {
        let mut count = 0;
        for subscriber in self.receivers(filter, publication) {
            match subscriber.inbox.try_send((filter.clone(), publication.clone())) {
                Ok(()) => count += 1,
                Err(_) => subscriber.is_overrun.store(true, Relaxed),
            }
        }
        count
    }
}
