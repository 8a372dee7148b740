//! A release can keep its lock unavailable until a date.

use std::time::Duration;

use tenure_core::*;

const MINUTE: Duration = Duration::from_secs(60);

/// After a release at time and date zero, with the date of one minute. The arguments are seconds.
fn is_granted(at_least: u64, time: u64, date: u64) -> bool {
    let (at_least, lease) = (Duration::from_secs(at_least), LeaseRecord::Hashed([1; 32]));
    let mut first = Acquire { at_least, lease, ..Acquire::exclusive("a", MINUTE) };
    first.attributes.opens_at = Some(WallTime::default().after(MINUTE));
    let release = KeyWrite::Release(None).into_command(
        first.caller.clone(),
        first.wants[0].name.clone(),
        [1; 32],
    );
    let mut machine = Machine::new();
    machine.apply(&Batch::at(Time::ZERO, vec![Command::Acquire(first.into()), release]));
    assert_eq!(machine.stats().held, 0);
    let (now, wall) = (Time::ZERO + Duration::from_secs(time), WallTime(date * 1_000));
    let commands = vec![Command::Acquire(Acquire::exclusive("a", MINUTE).into())];
    let mut restarted = Machine::restore(&machine.snapshot()).expect("it was just written");
    matches!(restarted.apply(&Batch { now, wall, commands }).answers[..], [Answer::Granted(_)])
}

#[test]
fn delay_ends_by_the_date_or_by_machine_time() {
    assert_eq!(
        [(59, 59), (1, 60), (60, 1)].map(|(time, date)| is_granted(0, time, date)),
        [false, true, true]
    );
}

#[test]
fn date_ends_no_longer_delay() {
    assert_eq!([89, 90].map(|time| is_granted(90, time, 500)), [false, true]);
}
