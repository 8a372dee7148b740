//! The parsers, with valid and damaged input.

use bytes::Bytes;

use super::error::RequestError;
use super::layout::LogEntry;
use super::protocol::{self, ObjectVersion, length};
use crate::Key;

const SEED: u64 = 0x5eed_0021;
const ROUNDS: usize = 20_000;
const OK: &[u8] = &[0; 4];

/// Returns whether the input is valid.
type Parser = fn(Bytes) -> bool;

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&length(bytes.len())[..], bytes].concat()
}

fn config(locator: &str, tablets: usize) -> Vec<u8> {
    let bytes = u8::try_from(locator.len()).unwrap();
    let tablet = [&[0x0a, bytes + 2, 0x32, bytes], locator.as_bytes()].concat();
    [OK, &sized(&tablet.repeat(tablets))].concat()
}

fn samples() -> [(Vec<u8>, Parser); 6] {
    let (number, object) = (7_u64.to_le_bytes(), b"\x01\x03\x00r/k");
    let written = [OK, &length(1), OK, &number].concat();
    let listed = sized(&[&[0; 24][..], object].concat());
    let enumerated = [OK, &[0; 8], &length(listed.len()), &length(1), &listed, &[9]].concat();
    let key = Key::new("k").unwrap();
    let entry = LogEntry { number: 3, replaces: ObjectVersion(2), key, value: None };
    [
        ([OK, &number].concat(), |bytes| protocol::parse_table_id(bytes).is_ok()),
        (config("tcp:host=a,port=1", 1), |bytes| protocol::parse_table_config(bytes).is_ok()),
        ([&written[..], &sized(object)].concat(), |bytes| protocol::parse_read(bytes).is_ok()),
        (written, |bytes| protocol::parse_write(bytes).is_ok()),
        (enumerated, |bytes| protocol::parse_enumeration(bytes).is_ok()),
        (entry.encode(), |bytes| LogEntry::decode(bytes).is_some()),
    ]
}

#[test]
fn truncated_responses_are_rejected() {
    for (sample, is_valid) in samples() {
        let sample = Bytes::from(sample);
        for end in 0..=sample.len() {
            assert_eq!(is_valid(sample.slice(..end)), end == sample.len(), "{end} of {sample:?}");
        }
    }
}

#[test]
fn damaged_responses_cause_no_panic() {
    println!("seed {SEED:#x}");
    let mut state = SEED;
    let mut below = |bound: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % bound
    };
    for (sample, is_valid) in samples() {
        let mut accepted = 0;
        for _ in 0..ROUNDS {
            let mut damaged = sample.clone();
            for _ in 0..=below(4) {
                let (at, byte) = (below(damaged.len()), [0, 1, 255, below(256) as u8][below(4)]);
                damaged.splice(at..=at, vec![byte; [0, 1, 1, 4][below(4)]]);
            }
            accepted += usize::from(is_valid(damaged.into()));
        }
        assert!((1..ROUNDS).contains(&accepted), "{accepted} variants of {sample:?} are valid");
    }
}

#[test]
fn the_tcp_address_is_found_among_several_transports() {
    let config = config("basic+udp:host=a,port=1; tcp: port=2, host=\"b\"", 1);
    assert_eq!(protocol::parse_table_config(config.into()), Ok("b:2".into()));
}

#[test]
fn other_transports_and_several_tablets_are_refused() {
    for (config, cause) in [
        (config("basic+udp:host=a,port=1", 1), "--local tcp:"),
        (config("tcp:host=a,port=1", 2), "2 tablets"),
    ] {
        let parsed = protocol::parse_table_config(config.into());
        assert!(
            matches!(&parsed, Err(RequestError::Unusable(why)) if why.contains(cause)),
            "{parsed:?}"
        );
    }
}
