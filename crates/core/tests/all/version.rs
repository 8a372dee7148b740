//! Commands for nodes of a lower format version.

use std::time::Duration;

use tenure_core::*;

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
