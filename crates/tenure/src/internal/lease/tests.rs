//! Runs the scripts that all clients share, and tests what only this library has.

use std::path::Path;

use serde_json::{from_value, json};
use tenure_api::LostName;

use super::*;

const TTL: Duration = Duration::from_secs(10);

fn at(seconds: f64) -> Moment {
    Moment::default() + Duration::from_secs_f64(seconds)
}

fn sent_at(seconds: f64) -> Validity {
    Validity::of(at(seconds), Duration::ZERO, TTL)
}

fn machine(kind: LeaseKind) -> LeaseMachine {
    LeaseMachine::new(kind, TTL, Duration::ZERO, sent_at(0.0), at(0.0))
}

/// `NAME/TOKEN`.
fn lock(text: &str) -> (LockName, Token) {
    let (name, token) = text.split_once('/').unwrap();
    (LockName::new(name).unwrap(), Token::new(token.parse().unwrap()))
}

fn loss(grant: &str, reason: LostName) -> LostEvent {
    let (name, token) = lock(grant);
    from_value(json!({"name": name, "token": token, "reason": reason})).unwrap()
}

fn recall(grant: &str, within: f64, reason: &str) -> RecalledEvent {
    let (name, token) = lock(grant);
    from_value(json!({"name": name, "token": token, "within": within, "reason": reason})).unwrap()
}

fn describe(phase: Phase) -> &'static str {
    match phase {
        Phase::Held => "held",
        Phase::Released => "released",
        Phase::Lost(LossReason::Unreachable) => "lost unreachable",
        Phase::Lost(LossReason::Broken(_)) => "lost broken",
        Phase::Lost(LossReason::SessionEnded) => "lost session_ended",
        other => panic!("no script expects {other:?}"),
    }
}

fn run(script: &Path) {
    let (mut lease, mut ids) = (machine(LeaseKind::Session), BTreeMap::new());
    let number = |text: &str| text.parse::<f64>().unwrap();
    for line in std::fs::read_to_string(script).unwrap().lines() {
        let words: Vec<_> = line.split('#').next().unwrap().split_whitespace().collect();
        let Some((time, words)) = words.split_first() else { continue };
        let (now, place) = (at(number(time)), format!("{}: {line}", script.display()));
        if words[0] != "expect" {
            lease.advance(now);
        }
        match *words {
            ["granted", grant, sent, ref held @ ..] => {
                let held = Duration::from_secs_f64(held.first().map_or(0.0, |held| number(held)));
                let validity = Validity::of(at(number(sent)), held, TTL);
                ids.insert(grant.to_owned(), lease.add_grant(vec![lock(grant)], validity, now));
            }
            ["renewed", sent] => lease.renewed(at(number(sent)), TTL),
            ["lost", grant, reason] => lease.report_loss(loss(grant, LostName::named(reason))),
            ["recalled", grant, within, reason] => {
                lease.report_recall(&recall(grant, number(within), reason), now);
            }
            ["ended"] => lease.end(SessionEnd::Expired),
            ["released", grant] => lease.finish(ids[grant]),
            ["expect", grant, "recall", within] => {
                let told =
                    lease.latest_recall(ids[grant]).map(|it| it.within.as_secs().to_string());
                assert_eq!(told.as_deref().unwrap_or("none"), within, "{place}");
            }
            ["expect", grant, ref phase @ ..] => {
                assert_eq!(describe(lease.phase(ids[grant], now)), phase.join(" "), "{place}");
            }
            _ => panic!("{place}"),
        }
    }
}

#[test]
fn the_scripts_of_all_clients_pass() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../testing/conformance/lease");
    let files = directory.read_dir().unwrap().map(|entry| entry.unwrap().path());
    let scripts: Vec<_> = files.filter(|path| path.extension() == Some("txt".as_ref())).collect();
    assert!(!scripts.is_empty());
    scripts.iter().for_each(|script| run(script));
}

#[test]
fn an_upgraded_grant_outlasts_its_old_validity_and_has_only_its_new_token() {
    let mut lease = machine(LeaseKind::Grant);
    let id = lease.add_grant(vec![lock("a/1")], sent_at(0.0), at(0.0));
    lease.upgrade(id, vec![lock("a/2")], sent_at(5.0), at(5.0));
    lease.advance(at(12.0));
    lease.report_loss(loss("a/1", LostName::Broken));
    assert_eq!(lease.phase(id, at(12.0)), Phase::Held);
    lease.report_loss(loss("a/2", LostName::Expired));
    assert_eq!(lease.phase(id, at(12.0)), Phase::Lost(LossReason::Expired));
    assert_eq!(lease.take_changed(), [id]);
}

#[test]
fn the_effects_of_a_release_are_no_loss() {
    let mut lease = machine(LeaseKind::Grant);
    let id = lease.add_grant(vec![lock("a/1")], sent_at(0.0), at(0.0));
    lease.begin_release(id);
    assert_eq!(lease.renewal_due(), None);
    lease.renewal_refused(&LossReason::Unknown);
    lease.report_loss(loss("a/1", LostName::HandedOver));
    assert_eq!(lease.phase(id, at(1.0)), Phase::Releasing);
    assert!(!lease.is_over(), "the release is repeated until the validity ends");
    lease.finish(id);
    assert!(lease.is_over() && lease.take_changed().is_empty());
}

#[test]
fn a_lease_is_renewed_after_a_third_of_its_ttl_or_sooner_if_its_answer_was_late() {
    let mut lease = machine(LeaseKind::Session);
    assert_eq!(lease.renewal_due(), Some(at(0.0) + TTL / 3));
    lease.renewed(at(4.0), TTL);
    assert_eq!(lease.renewal_due(), Some(at(4.0) + TTL / 3));
    let late = LeaseMachine::new(LeaseKind::Session, TTL, Duration::ZERO, sent_at(0.0), at(8.0));
    assert!(late.renewal_due() < Some(at(9.0)));
}

#[test]
fn a_failed_renewal_is_repeated_in_time_whatever_the_server_requests() {
    let mut lease = machine(LeaseKind::Session);
    for (now, latest) in [(0.0, 1.7), (3.5, 4.0), (9.0, 9.5)] {
        lease.renewal_failed(String::new(), TTL * 3, u64::MAX, at(now));
        assert!(lease.renewal_due() <= Some(at(latest)), "{now}: {:?}", lease.renewal_due());
    }
}

#[test]
fn a_short_ttl_keeps_most_of_its_time() {
    let validity = Validity::of(at(0.0), Duration::ZERO, Duration::from_millis(99));
    assert!(validity.left(at(0.0)) >= Duration::from_millis(97));
}

#[test]
fn a_recall_can_overtake_its_grant() {
    let mut lease = machine(LeaseKind::Session);
    lease.report_recall(&recall("a/1", TTL.as_secs_f64(), "deploy"), at(0.0));
    let id = lease.add_grant(vec![lock("a/1")], sent_at(0.0), at(5.0));
    assert!(matches!(lease.stop_notice(id), Some(Stop::Recalled(it)) if it.within == TTL / 2));
}

#[test]
fn default_session_has_the_spare_time_of_the_budget() {
    use tenure_core::budget::{SESSION_TTL_DEFAULT as TTL, SPARE, default_grace};
    let kept = tenure_core::KeptAlive {
        ttl: TTL,
        expires_in: TTL,
        lost: Vec::new(),
        recalled: Vec::new(),
    };
    let valid_for = tenure_api::KeptAlive::from(kept).valid_for.get();
    let promised = Validity::of(at(0.0), Duration::ZERO, valid_for);
    let lease = LeaseMachine::new(LeaseKind::Session, TTL, default_grace(TTL), promised, at(0.0));
    assert_eq!(lease.validity().left(lease.renewal_due().unwrap()), SPARE);
}
