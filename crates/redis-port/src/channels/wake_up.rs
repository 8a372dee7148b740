//! The messages that Redisson and Spring Integration publish with a release. The port sends them for a lock that ends in
//! another way. A needless one costs a waiter one attempt.

use bytes::Bytes;
use tenure_core::{Action, Change, LockName};

use super::{Filter, FilterKind, Publication};

/// Followed by the key, in braces unless it has one.
const REDISSON_PREFIX: &str = "redisson_lock__channel:";
const REDISSON_MESSAGE: &str = "0";
/// Follows the name of a registry, whose keys are `REGISTRY:NAME`. Newer versions add the key, and subscribe to a pattern.
const SPRING_SUFFIX: &str = "-channel";
const SPRING_PATTERN_SUFFIX: &str = "-channel:*";

type WakeUp = (Filter, Publication);

pub(super) fn is_of_waiter(Filter { kind, text }: &Filter) -> bool {
    match kind {
        FilterKind::Channel => {
            text.starts_with(REDISSON_PREFIX.as_bytes()) || text.ends_with(SPRING_SUFFIX.as_bytes())
        }
        FilterKind::Pattern => text.ends_with(SPRING_PATTERN_SUFFIX.as_bytes()),
    }
}

/// The lock that may have become available without a message from a Redis client.
pub(super) fn freed_lock(change: &Change) -> Option<&LockName> {
    let Change::Lock(change) = change else { return None };
    let is_freed = match change.action {
        Action::Released => change.attributes.as_ref().is_none_or(|it| it.redis_value.is_none()),
        Action::Expired | Action::SessionEnded | Action::Broken | Action::Opened | Action::Left => {
            true
        }
        _ => false,
    };
    is_freed.then_some(&change.name)
}

/// A message for each subscription that a waiter for this lock can have.
pub(super) fn for_lock(name: &LockName) -> Vec<WakeUp> {
    let (name, key) = (name.as_str(), without_database(name.as_str()));
    let redisson = match key.contains('{') {
        true => format!("{REDISSON_PREFIX}{key}"),
        false => format!("{REDISSON_PREFIX}{{{key}}}"),
    };
    let mut all = vec![to_channel(redisson.into(), REDISSON_MESSAGE, name)];
    for registry in key.match_indices(':').map(|(end, _)| &key[..end]) {
        all.push(to_channel(format!("{registry}{SPRING_SUFFIX}").into(), key, name));
        let (_, publication) =
            to_channel(format!("{registry}{SPRING_SUFFIX}:{key}").into(), key, name);
        let text = format!("{registry}{SPRING_PATTERN_SUFFIX}").into();
        all.push((Filter { kind: FilterKind::Pattern, text }, publication));
    }
    all
}

/// The message for the waiters on a channel, if it belongs to one lock.
pub(super) fn for_channel(channel: &Bytes) -> Option<WakeUp> {
    let key = str::from_utf8(channel).ok()?.strip_prefix(REDISSON_PREFIX)?;
    let unwrapped = key.strip_prefix('{').and_then(|rest| rest.strip_suffix('}'));
    Some(to_channel(channel.clone(), REDISSON_MESSAGE, unwrapped.unwrap_or(key)))
}

fn to_channel(channel: Bytes, message: &str, subject: &str) -> WakeUp {
    let filter = Filter { kind: FilterKind::Channel, text: channel.clone() };
    (filter, Publication { channel, message: message.to_owned().into(), subject: subject.into() })
}

/// All databases share their channels.
fn without_database(name: &str) -> &str {
    let parts = name.strip_prefix("db").and_then(|rest| rest.split_once('/'));
    parts.filter(|(number, _)| matches!(number.parse(), Ok(1..16_u8))).map_or(name, |(_, key)| key)
}
