use std::time::Duration;

use serde_json::json;
use tenure_api::IncidentKind::{Broken, GaveUp, JobFailed, LongWait, Lost};
use tenure_api::{Incident, IncidentKind, WaitChain};
use tenure_core::{
    Action, Attributes, LockChange, LockName, Owner, Purpose, Revision, RunEnd, WallTime,
};

use super::intake::{
    Intake, PER_JOB_MAX, PER_LOCK_MAX, PER_MINUTE_MAX, REDIS_PER_MINUTE_MAX, kind_of,
};
use super::retention::{STORED_MAX, surplus};
use super::roots::RootHistory;
use crate::key_prefixes::KeyPrefixes;
use crate::key_prefixes::tests::prefixes_of;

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
    let chain = WaitChain::builder().steps(steps.collect()).build();
    history.add(&name(locks[0]), &chain, 2, WallTime(second * 1000));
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
fn repeated_start_adds_its_missed_runs_once() {
    let mut intake = Intake::default();
    for _ in 0..2 {
        let missed = incident(IncidentKind::JobMissed, "a", 60, 0);
        intake.add(missed, &KeyPrefixes::default(), WallTime(0));
    }
    assert_eq!(intake.take().map(|(incident, _)| incident.count), Some(1));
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

fn teams() -> KeyPrefixes {
    prefixes_of(&[("a", &["a/"]), ("b", &["b/"]), ("c", &["c/"]), ("d", &["d/"])])
}

fn accepted(incidents: impl IntoIterator<Item = Incident>, keys: &KeyPrefixes) -> Vec<Incident> {
    let mut intake = Intake::default();
    for incident in incidents {
        intake.add(incident, keys, WallTime(0));
    }
    std::iter::from_fn(|| Some(intake.take()?.0)).collect()
}

fn flood(kind: IncidentKind, prefix: &str, count: u64) -> impl Iterator<Item = Incident> {
    (0..count).map(move |number| incident(kind, &format!("{prefix}{number}"), 1, 1))
}

fn of_redis(mut incident: Incident) -> Incident {
    (incident.ended, incident.note) =
        (Action::Expired.into(), tenure_core::marks::redis_note(b"1"));
    incident
}

/// Those that remain, the newest first.
fn retained(incidents: impl IntoIterator<Item = Incident>) -> Vec<Incident> {
    let mut all = Vec::from_iter(incidents);
    all.sort_by_key(|it| std::cmp::Reverse(it.at.0));
    let surplus = surplus(&all, &teams());
    surplus.marked.iter().for_each(|index| all[*index].limit_reached = true);
    (0..).zip(all).filter(|(index, _)| !surplus.deleted.contains(index)).map(|it| it.1).collect()
}

#[test]
fn flood_of_waits_is_bounded_and_delays_no_break() {
    let others = [incident(Broken, "busy", 1, 1), incident(GaveUp, "next minute", 1, 60)];
    let taken = accepted(flood(GaveUp, "", 500).chain(others), &KeyPrefixes::default());
    assert_eq!((taken[0].kind, taken.len()), (Broken, 2 + PER_MINUTE_MAX));
    let marked = Vec::from_iter((0..taken.len()).filter(|index| taken[*index].limit_reached));
    assert_eq!(marked, [PER_MINUTE_MAX]);
}

#[test]
fn each_key_gets_a_share_of_a_minute_and_its_own_mark() {
    let prefixes = ["a/", "b/", "c/", "d/"];
    let taken = accepted(prefixes.into_iter().flat_map(|it| flood(Lost, it, 110)), &teams());
    let shares = taken.split_inclusive(|it| it.limit_reached).map(<[_]>::len);
    assert_eq!(Vec::from_iter(shares), [88, 11, 1, 1]);
}

#[test]
fn repeats_are_counted_and_stored_at_intervals() {
    let mut intake = Intake::default();
    let counts = [1, 2, 3].map(|end| {
        intake.add(incident(GaveUp, "role", 1, end), &teams(), WallTime(0));
        intake.take().map(|it| it.0.count)
    });
    assert_eq!(counts, [Some(1), None, None]);
    for expected in [Some(3), None] {
        intake.flush_repeats();
        assert_eq!(intake.take().map(|it| it.0.count), expected);
    }
}

#[test]
fn many_clients_of_few_locks_displace_no_other_lock() {
    let standbys = (0..600).map(|number| {
        let mut standby = incident(GaveUp, &format!("role-{}", number / 100), 1, 1);
        standby.owner = Owner::new(number.to_string()).unwrap();
        standby
    });
    let taken = accepted(standbys.chain(flood(GaveUp, "real-", 5)), &KeyPrefixes::default());
    assert_eq!(taken.iter().map(|it| it.count).sum::<u64>(), 605);
    assert_eq!(taken.iter().filter(|it| it.name == name("role-0")).count(), PER_LOCK_MAX);
}

#[test]
fn expired_redis_keys_displace_no_loss() {
    let expired = || flood(Lost, "mail-sent:", 1_050).map(of_redis);
    let taken = accepted(expired().chain(flood(Lost, "real-", 100)), &KeyPrefixes::default());
    assert_eq!((&taken[0].name, taken.len()), (&name("real-0"), 100 + REDIS_PER_MINUTE_MAX));
    assert_eq!(retained(expired().chain(flood(Lost, "real-", 900))).len(), STORED_MAX + 900);
}

#[test]
fn flood_displaces_no_quiet_hour_and_no_other_kind_lock_or_key() {
    let of_a = |kind, end| incident(kind, "a/1", 1, end);
    let mut kept =
        vec![of_a(GaveUp, 10), of_a(Broken, 8_000), of_a(GaveUp, 7_200), of_a(GaveUp, 8_000)];
    kept.extend((7_400..7_850).map(|end| incident(GaveUp, "b/1", 1, end)));
    let flood = (7_201..8_000).map(|end| of_a(GaveUp, end));
    let left = retained(flood.chain(kept.clone()).chain([incident(GaveUp, "a/quiet", 1, 7_600)]));
    assert_eq!(left.len(), STORED_MAX + 1);
    assert!(kept.iter().all(|it| left.contains(it)));
    assert!(left.iter().any(|it| it.name == name("a/quiet")));
    assert!(left.iter().any(|it| it.limit_reached));
}

fn end_of_run(job: &str, action: Action, outcome: Option<RunEnd>, end: u64) -> Option<Incident> {
    let (purpose, has_not_begun) = (Some(Purpose::Job), outcome.is_none());
    let attributes = Attributes { purpose, outcome, has_not_begun, ..Attributes::default() };
    let owner = Owner::new(format!("once-{end}")).ok();
    let change =
        LockChange { attributes: Some(attributes.into()), owner, ..change(job, action, 99, end) };
    Incident::of(kind_of(&change, Duration::ZERO)?, &change)
}

fn failure(job: &str, end: u64) -> Incident {
    end_of_run(job, Action::Released, Some(RunEnd::Failed(Some(3))), end).unwrap()
}

#[test]
fn run_that_has_finished_or_not_begun_is_no_incident() {
    assert_eq!(end_of_run("a", Action::Released, Some(RunEnd::Finished), 1), None);
    for action in [Action::Granted, Action::Released, Action::SessionEnded] {
        assert_eq!(end_of_run("a", action, None, 1), None);
    }
}

#[test]
fn run_that_is_handed_over_at_an_exit_is_one_incident() {
    let run = end_of_run("a", Action::HandedOver, Some(RunEnd::Stopped), 1);
    let expiries =
        [2, 99].map(|end| Incident::of(Lost, &change("a", Action::Expired, 1, end)).unwrap());
    let taken = accepted(run.into_iter().chain(expiries), &teams());
    assert_eq!(
        Vec::from_iter(taken.iter().map(|it| (it.kind, it.at.0.0))),
        [(Lost, 99_000), (JobFailed, 1_000)]
    );
}

#[test]
fn job_that_fails_each_second_is_counted() {
    let taken = accepted((0..60).map(|end| failure("often", end)), &teams());
    assert_eq!((taken.len(), taken.iter().map(|it| it.count).sum()), (PER_JOB_MAX, 60_u64));
}

#[test]
fn job_that_fails_for_a_week_displaces_no_bad_night() {
    let mut kept = Vec::from_iter((0..50).map(|it| failure(&format!("nightly/{it}"), 7_300)));
    kept.extend([0, 600_000].map(|end| failure("often", end)));
    let left = retained((1..1_200).map(|it| failure("often", it * 500)).chain(kept.clone()));
    assert_eq!(left.len(), STORED_MAX);
    assert!(
        kept.iter().all(|kept| left.iter().any(|it| (&it.name, it.at) == (&kept.name, kept.at)))
    );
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
        assert_eq!(
            recorder.store(&service, super::keys::key_of(incident), incident).await,
            Ok(None)
        );
    }
    assert_eq!(stored().await, [whole]);
    recorder.delete_surplus(&service).await.unwrap();
    assert_eq!(stored().await, []);
}
