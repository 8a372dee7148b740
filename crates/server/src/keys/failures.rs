//! Limits wrong keys per address.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Wrong keys that one address may send in a second.
pub(super) const FAILURES_PER_SECOND_MAX: u32 = 10;
/// Addresses that are counted separately. If all of them failed within the last second, further ones are counted
/// together.
const ADDRESSES_MAX: usize = 10_000;
const SECOND: Duration = Duration::from_secs(1);

/// Wrong keys of the last second by address.
#[derive(Default)]
pub(super) struct Failures(Mutex<HashMap<Option<IpAddr>, FailureWindow>>);

struct FailureWindow {
    began: Instant,
    failures: u32,
}

impl Failures {
    /// Counts a failure. Returns the time to wait if there were too many.
    pub(super) fn note(&self, address: Option<IpAddr>, now: Instant) -> Option<Duration> {
        let mut windows = self.0.lock();
        let mut source = address.map(network);
        if windows.len() >= ADDRESSES_MAX && !windows.contains_key(&source) {
            windows.retain(|_, window| now.duration_since(window.began) < SECOND);
            if windows.len() >= ADDRESSES_MAX {
                source = None;
            }
        }
        let window = windows.entry(source).or_insert(FailureWindow { began: now, failures: 0 });
        let age = now.saturating_duration_since(window.began);
        if age >= SECOND {
            *window = FailureWindow { began: now, failures: 0 };
        }
        window.failures = window.failures.saturating_add(1);
        (window.failures > FAILURES_PER_SECOND_MAX).then(|| SECOND.saturating_sub(age))
    }
}

/// The network that counts as one address: an IPv4 address, or an IPv6 /64, which belongs to one customer.
pub(crate) fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(v4) => IpAddr::V4(v4),
        IpAddr::V6(v6) => IpAddr::V6(Ipv6Addr::from_bits(v6.to_bits() & !u128::from(u64::MAX))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_eleventh_wrong_key_in_a_second_is_limited() {
        let failures = Failures::default();
        let start = Instant::now();
        let address = Some("192.0.2.7".parse().unwrap());
        for _ in 0..FAILURES_PER_SECOND_MAX {
            assert_eq!(failures.note(address, start), None);
        }
        assert_eq!(failures.note(address, start), Some(SECOND));
        assert_eq!(failures.note(Some("192.0.2.8".parse().unwrap()), start), None);
        assert_eq!(failures.note(address, start + SECOND), None);
    }

    #[test]
    fn addresses_of_one_ipv6_network_count_as_one() {
        let of = |text: &str| network(text.parse().unwrap());
        assert_eq!(of("2001:db8::1"), of("2001:db8::ffff:2"));
        assert_ne!(of("2001:db8::1"), of("2001:db8:0:1::1"));
        assert_eq!(of("::ffff:192.0.2.1"), of("192.0.2.1"));
    }

    #[test]
    fn addresses_of_one_network_share_the_limit() {
        let failures = Failures::default();
        let now = Instant::now();
        let note = |n: u32| failures.note(format!("2001:db8::{n:x}").parse().ok(), now);
        assert!((0..FAILURES_PER_SECOND_MAX).all(|n| note(n).is_none()));
        assert_eq!(note(99), Some(SECOND));
    }

    #[test]
    fn the_number_of_counted_addresses_is_limited() {
        let failures = Failures::default();
        let now = Instant::now();
        for n in 0..(ADDRESSES_MAX as u32 + 50) {
            failures.note(Some(IpAddr::V4(n.into())), now);
        }
        assert!(failures.0.lock().len() <= ADDRESSES_MAX + 1);
    }
}
