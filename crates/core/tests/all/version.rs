//! Checks that the rules still give the answers of their version.

mod encoding;

use std::time::Duration;

use tenure_core::{
    Acquire, Batch, Command, FormatVersion, LockName, Machine, RULES, Shorten, Time,
};

use crate::commands::{Known, Seed};

/// The version of the rules, and a hash of their answers to the commands below and of the state after them.
const EXPECTED: (u64, u64) = (1, 11_302_761_852_238_883_412);

#[test]
fn rules_give_the_answers_of_their_version() {
    let (mut machine, mut known, mut now) = (Machine::new(), Known::default(), Time::ZERO);
    let (mut random, mut hash) = (1_u64, 0xcbf2_9ce4_8422_2325_u64);
    let mut next_byte = || {
        random =
            random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (random >> 56) as u8
    };
    for _ in 0..20_000 {
        let seed: Seed = std::array::from_fn(|_| next_byte());
        now = now + Duration::from_millis(u64::from(next_byte()) * 4);
        let applied = machine.apply(&Batch::at(now, vec![known.command(&seed)]));
        applied.answers.iter().for_each(|answer| known.record(answer));
        hash = extend_hash(hash, &encoding::applied(&applied));
    }
    hash = extend_hash(hash, &machine.snapshot());
    let hint =
        "the answers have changed: raise RULES if its version was released, and update EXPECTED";
    assert_eq!((RULES, hash), EXPECTED, "{hint}");
}

/// FNV-1a.
fn extend_hash(hash: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(hash, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

#[test]
fn older_nodes_get_only_commands_that_they_know() {
    let name = LockName::new("a").expect("valid lock name");
    let shorten = Shorten {
        name,
        lease: [0; 32],
        ttl: Duration::MAX,
        if_expires_at: Time::ZERO,
        attributes: Default::default(),
    };
    let shorten = Command::Shorten(Box::new(shorten));
    let acquire = Box::new(Acquire::exclusive("a", Duration::MAX));
    let under = Command::Acquire(Box::new(Acquire { under: Some([0; 32]), ..*acquire.clone() }));
    let for_version = |version| [&shorten, &under].map(|it| it.clone().for_version(version));
    assert_eq!(for_version(FormatVersion::FIRST), [Command::Tick, Command::Acquire(acquire)]);
    assert_eq!(for_version(FormatVersion::NESTING), [Command::Tick, under.clone()]);
    assert_eq!(for_version(FormatVersion::LATEST), [shorten.clone(), under.clone()]);
}
