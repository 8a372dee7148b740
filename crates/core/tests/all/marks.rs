//! Reads marks as `tenure-service` does.

use std::time::Duration;

use tenure_core::*;

pub(crate) const READER: MarkReader = MarkReader { purpose, outcome, redis_key, is_redis_lease };

fn purpose(owner: &Owner) -> Option<Purpose> {
    match owner.as_str().split('-').next()? {
        "candidate" => Some(Purpose::Election),
        "once" => Some(Purpose::Job),
        _ => None,
    }
}

fn outcome(note: &Note) -> Option<RunEnd> {
    let mark = note.as_str().split(':').next()?;
    match mark.strip_prefix("failed, exit status ") {
        Some(status) => Some(RunEnd::Failed(status.parse().ok())),
        None if mark == "failed" => Some(RunEnd::Failed(None)),
        None => mark.starts_with("stopped, ").then_some(RunEnd::Stopped),
    }
}

fn is_redis_lease(lease: &[u8; 32]) -> bool {
    lease.ends_with(b"no lease: named.")
}

fn redis_key(lease: &[u8; 32], note: &Note, ttl: Duration) -> Option<RedisKey> {
    let encoded = note.as_str().strip_prefix("redis:").filter(|_| is_redis_lease(lease))?;
    let value = percent_decode(encoded.as_bytes()).into();
    Some(RedisKey { value, has_no_ttl: ttl == limits::TTL_MAX, details: None })
}

fn percent_decode(text: &[u8]) -> Vec<u8> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    if let [b'%', high, low, rest @ ..] = text
        && let Some((high, low)) = digit(high).zip(digit(low))
    {
        return [vec![(high * 16 + low) as u8], percent_decode(rest)].concat();
    }
    text.split_first().map_or(vec![], |(byte, rest)| [vec![*byte], percent_decode(rest)].concat())
}
