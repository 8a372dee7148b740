//! Lists of locks.

use std::time::Duration;

use tenure_core::*;

use crate::commands::name;

/// A transfer keeps the age of a grant, but its new token puts it behind the other holders.
#[test]
fn lock_is_as_old_as_its_transferred_grant() {
    let lease = |number| LeaseRecord::Hashed([number; 32]);
    let acquire = |lock, number| {
        let wants = vec![Want { name: name(lock), claim: Claim::Shared }];
        let exclusive = Acquire::exclusive(lock, Duration::from_secs(100));
        Command::Acquire(Box::new(Acquire { wants, lease: lease(number), ..exclusive }))
    };
    let transfer = Command::HandOver(Box::new(HandOver {
        caller: Caller::new(KeyName::new("local").unwrap()),
        name: None,
        lease: lease(1).hash(),
        life: None,
        new_lease: lease(4),
        request: RequestName::Unnamed,
    }));
    let mut machine = Machine::new();
    for (second, command) in
        (0..).zip([acquire("b", 1), acquire("a", 2), acquire("b", 3), transfer])
    {
        machine.apply(&Batch::at(Time::ZERO + Duration::from_secs(second), vec![command]));
    }
    let locks = machine.locks(&Page { sort: Sort::HeldFor, ..Page::by_name("", "", 2) });
    let ages = Vec::from_iter(locks.iter().map(|lock| (lock.name.as_str(), lock.oldest_hold())));
    assert_eq!(ages, [("b", Some(Duration::from_secs(3))), ("a", Some(Duration::from_secs(2)))]);
    assert_eq!(locks[0].holders[0].holder.held_for, Duration::from_secs(1));
}
