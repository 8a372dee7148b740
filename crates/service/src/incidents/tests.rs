use std::time::Duration;

use serde_json::json;
use tenure_api::IncidentKind::{Broken, GaveUp, LongWait, Lost};
use tenure_api::{Incident, IncidentKind, WaitChain};
use tenure_core::{Action, Attributes, LockChange, LockName, Owner, Purpose, Revision, WallTime};

use super::intake::{Intake, PER_LOCK_MAX, PER_MINUTE_MAX, kind_of};
use super::keys::{STORED_MAX, key_of, surplus};
use super::roots::RootHistory;

fn name(text: &str) -> LockName {
    LockName::new(text).unwrap()
}

fn change(lock: &str, action: Action, seconds: u64, end: u64) -> LockChange {
    LockChange {
        micros: seconds * 1_000_000,
        at: Some(WallTime(end * 1000)),
        owner: Owner::new("ann").ok(),
        token: serde_json::from_str("1").ok(),
        ..LockChange::new(Revision(1), name(lock), action)
    }
}

fn incident(kind: IncidentKind, lock: &str, seconds: u64, end: u64) -> Incident {
    Incident::of(kind, &change(lock, Action::Left, seconds, end)).unwrap()
}

/// Adds a sample in which the holder of each lock waits for the next one, and the last has `state`.
fn sample(history: &mut RootHistory, locks: &[&str], token: u64, state: &str, second: u64) {
    let holder = json!({"token": token, "owner": "o", "mode": "exclusive", "key": "k",
        "held_for": 1, "expires_in": 1, "depth": 1});
    let steps = locks.iter().enumerate().map(|(depth, lock)| {
        let state = if depth + 1 == locks.len() { state } else { "waits" };
        let step = json!({"depth": depth, "lock": lock, "holder": holder, "state": state});
        serde_json::from_str(&step.to_string()).unwrap()
    });
    history.add(&name(locks[0]), &WaitChain { steps: steps.collect() }, 2, WallTime(second * 1000));
}

fn explained(history: &RootHistory, mut incident: Incident) -> Incident {
    let end = incident.at.0;
    history.explain(&mut incident, end);
    incident
}

/// The holder of `payments` waits a minute for `schema`, and then works for three seconds.
fn hung_deploy() -> RootHistory {
    let mut history = RootHistory::default();
    for second in 0..60 {
        sample(&mut history, &["payments", "schema"], 1, "root", second);
        sample(&mut history, &["schema"], 1, "root", second);
    }
    (60..63).for_each(|second| sample(&mut history, &["payments"], 1, "root", second));
    history
}

#[test]
fn routine_changes_and_standbys_are_no_incidents() {
    let long = Duration::from_secs(10);
    let kind = |action, seconds| kind_of(&change("a", action, seconds, 0), long);
    assert_eq!([9, 11].map(|waited| kind(Action::Granted, waited)), [None, Some(LongWait)]);
    assert_eq!([0, 1].map(|waited| kind(Action::Left, waited)), [None, Some(GaveUp)]);
    assert_eq!([Action::Released, Action::SessionEnded].map(|it| kind(it, 99)), [None, Some(Lost)]);
    let standby = Attributes { purpose: Some(Purpose::Election), ..Attributes::default() };
    let left = LockChange { attributes: Some(standby.into()), ..change("a", Action::Left, 99, 0) };
    assert_eq!(kind_of(&left, long), None);
}

#[test]
fn root_is_not_the_victim_that_held_the_lock_last() {
    let root = explained(&hung_deploy(), incident(LongWait, "payments", 63, 63)).root.unwrap();
    assert_eq!((root.lock, root.through), (name("schema"), vec![name("payments")]));
    assert_eq!(explained(&hung_deploy(), incident(Broken, "schema", 90, 60)).blocked, Some(4));
}

#[test]
fn root_is_unknown_without_evidence() {
    let mut history = RootHistory::default();
    for second in 0..60 {
        sample(&mut history, &["many holders"], second + 1, "root", second);
        sample(&mut history, &["cut off", "b"], 1, "unknown", second);
    }
    (57..60).for_each(|second| sample(&mut history, &["restarted"], 1, "root", second));
    for lock in ["many holders", "cut off", "restarted", "never seen"] {
        assert_eq!(explained(&history, incident(GaveUp, lock, 60, 60)).root, None, "{lock}");
    }
}

#[test]
fn flood_of_waits_is_bounded_and_delays_no_break() {
    let mut intake = Intake::default();
    let mut add =
        |kind, lock: &str| intake.add(kind, &change(lock, Action::Left, 1, 1), WallTime(0));
    (0..500).for_each(|_| add(GaveUp, "busy"));
    (0..500).for_each(|number| add(GaveUp, &number.to_string()));
    add(Broken, "busy");
    let taken = Vec::from_iter(std::iter::from_fn(|| Some(intake.take()?.0)));
    assert_eq!((taken[0].kind, taken.len()), (Broken, 1 + PER_MINUTE_MAX));
    let marked = Vec::from_iter((0..taken.len()).filter(|index| taken[*index].limit_reached));
    assert_eq!(marked, [PER_LOCK_MAX, PER_MINUTE_MAX]);
    assert_eq!(intake.begin_minute(), 900);
    intake.add(GaveUp, &change("busy", Action::Left, 1, 1), WallTime(0));
    assert!(intake.take().is_some());
}

#[test]
fn flood_displaces_neither_a_quiet_hour_nor_another_kind() {
    let key = |kind, end| key_of(&incident(kind, "a", 1, end));
    let kept = [key(GaveUp, 10), key(Broken, 8_000), key(GaveUp, 7_200), key(GaveUp, 9_000)];
    let mut keys = Vec::from_iter((7_201..9_000).map(|end| key(GaveUp, end)).chain(kept.clone()));
    keys.push(key(Broken, 9));
    keys.sort();
    let deleted = surplus(keys.clone(), WallTime(10_000));
    assert_eq!(keys.len() - deleted.len(), STORED_MAX + 1);
    assert!(kept.iter().all(|key| !deleted.contains(key)));
}

#[cfg(feature = "log")]
#[tokio::test]
async fn several_servers_store_one_row_with_the_longest_chain_until_it_is_old() {
    let log = tenure_log::Log::open(tenure_log::Options::memory()).await.unwrap();
    let service = crate::Service::in_process(std::sync::Arc::new(log));
    let recorder = super::IncidentRecorder::new(Duration::from_secs(60), Duration::ZERO);
    let stored = async || {
        let mut found = Vec::new();
        let add = |row| super::incident_in(&row).map(|it| found.push(it)).is_some();
        service.visit_incident_rows(String::new(), add).await.unwrap();
        found
    };
    let bare = incident(LongWait, "payments", 63, 63);
    let whole = explained(&hung_deploy(), bare.clone());
    for incident in [&bare, &whole, &bare] {
        assert_eq!(recorder.store(&service, incident).await, Ok(None));
    }
    assert_eq!(stored().await, [whole]);
    recorder.delete_surplus(&service).await.unwrap();
    assert_eq!(stored().await, []);
}
