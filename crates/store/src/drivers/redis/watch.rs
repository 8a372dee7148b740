//! Watches. One task for each store learns which tags have new changes while there are watches: immediately from a
//! channel, and every two seconds from the counters, because a notification can be lost. Each watch then reads the
//! streams of those tags from its own position.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use ::redis::{Value, cmd};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use tokio::sync::watch::{Receiver, Sender};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::RedisInner;
use super::connection::{number, text_of};
use super::error::{CommandError, UNEXPECTED_RESULT};
use super::hash_tags::{HashTag, TAGS, TagPositions};
use super::scripts::{self, ScriptCall, text};
use super::topics::{ChannelEvent, Subscription, changes_channel};
use crate::drivers::options::jittered;
use crate::{Change, Cursor, Key, Prefix, Revision, WatchError};

/// Interval between reads of the counters.
const COUNTER_CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Delay between attempts at a server that does not answer.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// Changes of one tag in one read.
const CHANGES_READ_MAX: usize = 100;

/// Tells watches which tags have new changes.
pub(super) struct ChangeNotifier {
    signals: Arc<TagSignals>,
    task: Mutex<Option<JoinHandle<()>>>,
}

struct TagSignals {
    /// Incremented for each tag with new changes.
    signalled: [AtomicU64; TAGS],
    updates: Sender<()>,
}

impl TagSignals {
    fn signal(&self, tag: HashTag) {
        self.signalled[tag.index()].fetch_add(1, Ordering::AcqRel);
        self.updates.send_replace(());
    }
}

impl Drop for ChangeNotifier {
    fn drop(&mut self) {
        if let Some(task) = self.task.lock().take() {
            task.abort();
        }
    }
}

impl RedisInner {
    /// The store's notifier, which starts with its first use.
    fn notifier(self: &Arc<Self>) -> Arc<ChangeNotifier> {
        let mut known = self.notifier.lock();
        if let Some(notifier) = known.upgrade() {
            return notifier;
        }
        let signalled = std::array::from_fn(|_| AtomicU64::new(0));
        let signals = Arc::new(TagSignals { signalled, updates: Sender::new(()) });
        let task = tokio::spawn(run_notifier(self.clone(), signals.clone()));
        let notifier = Arc::new(ChangeNotifier { signals, task: Mutex::new(Some(task)) });
        *known = Arc::downgrade(&notifier);
        notifier
    }

    /// The counters of all tags; `None` where a server does not answer.
    async fn counters(&self) -> Vec<Option<u64>> {
        let counters = HashTag::all().map(|tag| async move {
            // One unresponsive server must not delay the news of the others.
            let deadline = self.deadline().min(Instant::now() + COUNTER_CHECK_INTERVAL);
            let connection = self.nodes.connection(tag, deadline).await.ok()?;
            let mut command = cmd("GET");
            command.arg(tag.key("rev"));
            let reply = connection.send(&command, deadline).await;
            if let Err(CommandError::WrongNode(_)) = reply {
                self.nodes.forget_masters();
            }
            number(&reply.ok()?)
        });
        futures::future::join_all(counters).await
    }
}

/// Signals every tag whose counter differs from the last known value. Superfluous signals are possible, missing ones
/// are not.
async fn run_notifier(inner: Arc<RedisInner>, signals: Arc<TagSignals>) {
    let mut known = [None; TAGS];
    let mut learn = |tag: HashTag, counter: u64| {
        if known[tag.index()].replace(counter) != Some(counter) {
            signals.signal(tag);
        }
    };
    let channel = changes_channel(inner.nodes.login.database);
    let mut subscription: Option<Subscription> = None;
    loop {
        if subscription.is_none() {
            let opening = inner.open_subscription(HashTag::NOTIFICATIONS, &channel);
            subscription =
                inner.nodes.login.silence.unless_silent(opening).await.and_then(Result::ok);
        }
        for (tag, counter) in HashTag::all().zip(inner.counters().await) {
            if let Some(counter) = counter {
                learn(tag, counter);
            }
        }
        let next_check = tokio::time::sleep(jittered(COUNTER_CHECK_INTERVAL));
        tokio::pin!(next_check);
        loop {
            let Some(active) = &mut subscription else {
                next_check.await;
                break;
            };
            tokio::select! {
                () = &mut next_check => break,
                event = active.next() => match event {
                    ChannelEvent::Message(message) => {
                        if let Some((tag, counter)) = read_news(&message) {
                            learn(tag, counter);
                        }
                    }
                    ChannelEvent::Missed => break,
                    ChannelEvent::End => {
                        subscription = None;
                        tokio::time::sleep(jittered(RETRY_DELAY)).await;
                        break;
                    }
                },
            }
        }
    }
}

/// Parses a notification: `7 1234` means that the counter of tag 7 is 1234.
fn read_news(message: &[u8]) -> Option<(HashTag, u64)> {
    let (tag, counter) = std::str::from_utf8(message).ok()?.split_once(' ')?;
    Some((HashTag::at(tag.parse().ok()?)?, counter.parse().ok()?))
}

struct RedisWatch {
    inner: Arc<RedisInner>,
    prefix: Prefix,
    positions: TagPositions,
    notifier: Arc<ChangeNotifier>,
    updates: Receiver<()>,
    /// The signals of each tag when it was last read to the end; `None` if it must be read.
    seen: [Option<u64>; TAGS],
    read: VecDeque<Change>,
    /// How long to wait after a signal, so that one read finds the changes of that time.
    delay: Duration,
    /// Whether the last read found all changes of its tags.
    is_up_to_date: bool,
}

pub(super) fn watch(
    inner: Arc<RedisInner>,
    prefix: Prefix,
    from: &Cursor,
    delay: Duration,
) -> BoxStream<'static, Result<Change, WatchError>> {
    let Ok(positions) = from.as_str().parse::<TagPositions>() else {
        return stream::once(async { Err(WatchError::Resync) }).boxed();
    };
    let begun = (inner, prefix, positions);
    // The first poll starts the notifier's task, because it has a runtime.
    let watch = stream::once(async move {
        let (inner, prefix, positions) = begun;
        let notifier = inner.notifier();
        let updates = notifier.signals.updates.subscribe();
        let (seen, read) = ([None; TAGS], VecDeque::new());
        let is_up_to_date = false;
        RedisWatch { inner, prefix, positions, notifier, updates, seen, read, delay, is_up_to_date }
    });
    watch
        .flat_map(|watch| {
            stream::unfold(Some(watch), |watch| async {
                let mut watch = watch?;
                match watch.next().await {
                    Ok(change) => Some((Ok(change), Some(watch))),
                    Err(resync) => Some((Err(resync), None)),
                }
            })
        })
        .boxed()
}

/// Changes of one tag.
struct TagChanges {
    changes: Vec<(u64, Option<Change>)>,
    /// Whether all changes were read.
    is_end: bool,
}

impl RedisWatch {
    async fn next(&mut self) -> Result<Change, WatchError> {
        loop {
            if let Some(change) = self.read.pop_front() {
                return Ok(change);
            }
            self.updates.borrow_and_update();
            let signalled = self.signalled();
            let due: Vec<HashTag> = HashTag::all()
                .filter(|tag| self.seen[tag.index()] != Some(signalled[tag.index()]))
                .collect();
            if due.is_empty() {
                // This store owns the sender, so the channel does not close.
                let _ = self.updates.changed().await;
                continue;
            }
            if self.is_up_to_date && !self.delay.is_zero() {
                tokio::time::sleep(self.delay).await;
                self.is_up_to_date = false;
                continue;
            }
            let reading =
                due.iter().map(|tag| self.inner.changes(*tag, self.positions.0[tag.index()]));
            let read = futures::future::join_all(reading).await;
            let mut failed = false;
            self.is_up_to_date = true;
            for (tag, read) in due.into_iter().zip(read) {
                match read {
                    Ok(Some(read)) => {
                        self.is_up_to_date &= read.is_end;
                        self.take(tag, read, signalled[tag.index()]);
                    }
                    Ok(None) => return Err(WatchError::Resync),
                    Err(_) => failed = true,
                }
            }
            if failed && self.read.is_empty() {
                tokio::time::sleep(jittered(RETRY_DELAY)).await;
            }
        }
    }

    fn signalled(&self) -> [u64; TAGS] {
        std::array::from_fn(|index| self.notifier.signals.signalled[index].load(Ordering::Acquire))
    }

    fn take(&mut self, tag: HashTag, read: TagChanges, signalled: u64) {
        for (number, change) in read.changes {
            self.positions.0[tag.index()] = number;
            let Some(mut change) = change.filter(|change| change.key.has(&self.prefix)) else {
                continue;
            };
            change.cursor = self.positions.into();
            self.read.push_back(change);
        }
        if read.is_end {
            self.seen[tag.index()] = Some(signalled);
        }
    }
}

impl RedisInner {
    /// The changes of one tag after a position; `None` if some were trimmed.
    async fn changes(
        &self,
        tag: HashTag,
        positions: u64,
    ) -> Result<Option<TagChanges>, CommandError> {
        let limit = CHANGES_READ_MAX.to_string();
        let arguments = vec![text(positions.to_string()), text(limit)];
        let keys = vec![tag.key("ch")];
        let reply =
            self.call(&ScriptCall { script: &scripts::CHANGES, tag, keys, arguments }).await?;
        if reply.first().and_then(text_of) == Some("GAP") {
            return Ok(None);
        }
        let unreadable = || CommandError::NotExecuted(UNEXPECTED_RESULT.into());
        let Ok([_, last, Value::Array(found)]) = <[Value; 3]>::try_from(reply) else {
            return Err(unreadable());
        };
        let changes: Option<Vec<_>> = found.into_iter().map(read_change).collect();
        let changes = changes.ok_or_else(unreadable)?;
        let end = changes.last().map_or(positions, |(number, _)| *number);
        Ok(Some(TagChanges { changes, is_end: number(&last) == Some(end) }))
    }
}

/// Parses a stream entry: its number and fields. Returns no change for keys that this driver does not know.
fn read_change(entry: Value) -> Option<(u64, Option<Change>)> {
    let Value::Array(entry) = entry else { return None };
    let [id, Value::Array(fields)] = <[Value; 2]>::try_from(entry).ok()? else { return None };
    let order: u64 = text_of(&id)?.strip_suffix("-0")?.parse().ok()?;
    let (mut key, mut value, mut previous) = (None, None, None);
    let mut fields = fields.into_iter();
    while let (Some(name), Some(field)) = (fields.next(), fields.next()) {
        match (text_of(&name)?, field) {
            ("k", field) => key = Key::new(text_of(&field)?).ok(),
            ("p", field) => previous = number(&field),
            ("v", Value::BulkString(bytes)) => value = Some(Bytes::from(bytes)),
            _ => {}
        }
    }
    let (revision, cursor) = (Revision::new(order), Cursor::new(""));
    Some((order, key.map(|key| Change { key, value, revision, previous, cursor })))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_notification_has_a_tag_and_its_counter() {
        assert_eq!(read_news(b"7 1234"), Some((HashTag::at(7).unwrap(), 1234)));
        for unreadable in ["", "7", "64 1", "x y"] {
            assert_eq!(read_news(unreadable.as_bytes()), None);
        }
    }
}
