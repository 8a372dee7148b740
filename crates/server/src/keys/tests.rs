use std::time::Duration;

use futures::FutureExt;
use http::HeaderValue;
use tenure_core::OldSecret;

use super::*;

fn name(text: &str) -> KeyName {
    KeyName::new(text).unwrap()
}

fn keys(fixed: Vec<KeyConfig>) -> Keys {
    Keys::new(fixed, Metrics::new())
}

fn any_peer() -> Peer {
    Peer { allows_operators: true, ..Peer::default() }
}

fn record(key: &str, secret: &str) -> KeyRecord {
    KeyRecord {
        name: name(key),
        sha256: Sha256::digest(secret.as_bytes()).into(),
        old: None,
        roles: vec![Role::Lock],
        prefixes: Vec::new(),
        ttl_max: None,
        quota: Quota::default(),
        requests_per_second: None,
        expires_in: None,
        by: name("ops"),
    }
}

fn wrong() -> NotIdentified {
    Unauthenticated::Wrong.into()
}

#[test]
fn a_bearer_key_is_found_and_a_similar_one_is_rejected() {
    let keys = keys(vec![full_key(&name("ops"), "a-long-enough-secret")]);
    let identify = |value: &'static str| {
        let mut headers = HeaderMap::new();
        headers.insert(header::AUTHORIZATION, HeaderValue::from_static(value));
        keys.identify(&headers, &any_peer())
    };
    assert_eq!(identify("Bearer a-long-enough-secret").unwrap().name, name("ops"));
    assert_eq!(identify("bearer  a-long-enough-secret").unwrap().name, name("ops"));
    for similar in [
        "Bearer a-long-enough-secreT",
        "Bearer a-long-enough-secre",
        "Bearer a-long-enough-secretx",
    ] {
        assert_eq!(identify(similar), Err(wrong()));
    }
    let malformed = Err(Unauthenticated::Malformed.into());
    assert_eq!(identify("Basic abc"), malformed);
    assert_eq!(identify("Bearer "), malformed);
    assert_eq!(keys.identify(&HeaderMap::new(), &any_peer()), Err(Unauthenticated::Missing.into()));
}

#[test]
fn two_authorization_headers_are_rejected() {
    let keys = keys(vec![full_key(&name("ops"), "a-long-enough-secret")]);
    let mut headers = HeaderMap::new();
    headers.append(header::AUTHORIZATION, HeaderValue::from_static("Bearer a-long-enough-secret"));
    headers.append(header::AUTHORIZATION, HeaderValue::from_static("Bearer other"));
    assert_eq!(keys.identify(&headers, &any_peer()), Err(Unauthenticated::Malformed.into()));
}

#[test]
fn both_secrets_are_valid_during_a_rotation() {
    let keys = keys(Vec::new());
    let mut rotated = record("ci", "the-new-secret");
    let old = Sha256::digest(b"the-old-secret").into();
    rotated.old = Some(OldSecret { sha256: old, good_for: Duration::from_secs(60) });
    keys.replace_run_time(vec![rotated.clone()]);
    for secret in ["the-new-secret", "the-old-secret"] {
        let identity = keys.identify_secret(secret.as_bytes(), &any_peer()).unwrap();
        assert_eq!(identity.name, name("ci"));
    }
    rotated.old = Some(OldSecret { sha256: old, good_for: Duration::ZERO });
    keys.replace_run_time(vec![rotated]);
    assert_eq!(keys.identify_secret(b"the-old-secret", &any_peer()), Err(wrong()));
    assert!(keys.identify_secret(b"the-new-secret", &any_peer()).is_ok());
    keys.replace_run_time(Vec::new());
    assert_eq!(keys.identify_secret(b"the-new-secret", &any_peer()), Err(wrong()));
}

#[test]
fn an_old_secret_expires_with_its_key() {
    let keys = keys(Vec::new());
    let mut rotated = record("ci", "the-new-secret");
    let old = Sha256::digest(b"the-old-secret").into();
    rotated.old = Some(OldSecret { sha256: old, good_for: Duration::from_secs(60) });
    rotated.expires_in = Some(Duration::ZERO);
    keys.replace_run_time(vec![rotated]);
    assert_eq!(keys.identify_secret(b"the-old-secret", &any_peer()), Err(wrong()));
}

#[tokio::test(start_paused = true)]
async fn an_open_response_ends_when_its_key_expires_or_loses_a_role() {
    let keys = keys(Vec::new());
    let mut key = record("ci", "secret");
    key.roles = vec![Role::Read, Role::Lock];
    keys.replace_run_time(vec![key.clone()]);
    let identity = keys.identify_secret(b"secret", &any_peer()).unwrap();
    assert!(keys.revoked(&identity).now_or_never().is_none());
    key.roles = vec![Role::Read];
    keys.replace_run_time(vec![key.clone()]);
    assert!(keys.revoked(&identity).now_or_never().is_some(), "it may not lock any more");
    key.expires_in = Some(Duration::from_millis(50));
    keys.replace_run_time(vec![key]);
    let identity = keys.identify_secret(b"secret", &any_peer()).unwrap();
    let revoked = tokio::time::timeout(Duration::from_secs(20), keys.revoked(&identity));
    revoked.await.expect("nothing else tells of the end");
}

#[tokio::test]
async fn prefixes_of_a_stored_key_are_prepared_once_however_many_they_are() {
    let keys = keys(vec![]);
    let prefixes = (0..30_000).map(|number| Prefix::new(format!("a/{number}/")).unwrap());
    let mut key = KeyRecord { prefixes: prefixes.collect(), ..record("ci", "secret") };
    let read = |key: &KeyRecord| {
        keys.replace_run_time(vec![key.clone()]);
        (keys.identify_secret(b"secret", &any_peer()).unwrap(), keys.prefixes())
    };
    let (first, first_of_all) = read(&key);
    let (second, second_of_all) = read(&key);
    assert!(first.covers("a/29999/db") && !first.covers("a/30000/db"));
    assert!(std::ptr::eq(&first.prefixes[..], &second.prefixes[..]));
    assert!(Arc::ptr_eq(&first_of_all, &second_of_all));
    assert!(keys.revoked(&first).now_or_never().is_none());
    key.prefixes.pop();
    read(&key);
    assert!(keys.revoked(&first).now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn secrets_of_a_key_share_its_rate_and_a_new_rate_applies_at_once() {
    let keys = keys(Vec::new());
    let mut key = record("ci", "the-new-secret");
    let old = Sha256::digest(b"the-old-secret").into();
    key.old = Some(OldSecret { sha256: old, good_for: Duration::from_secs(60) });
    key.requests_per_second = Some(1);
    keys.replace_run_time(vec![key.clone()]);
    let charge = |secret| keys.charge(&keys.identify_secret(secret, &any_peer()).unwrap().name, 1);
    assert!(charge(b"the-new-secret").is_ok());
    assert!(charge(b"the-old-secret").is_err());
    key.requests_per_second = None;
    keys.replace_run_time(vec![key.clone()]);
    assert!(charge(b"the-old-secret").is_ok());
    key.requests_per_second = Some(1_000);
    keys.replace_run_time(vec![key]);
    assert!(charge(b"the-old-secret").is_ok());
    keys.replace_run_time(Vec::new());
    assert!(keys.0.table.load().rates.is_empty(), "a key that is gone leaves nothing behind");
}

#[test]
fn an_expired_key_is_rejected() {
    let keys = keys(Vec::new());
    let mut key = record("ci", "secret");
    key.expires_in = Some(Duration::ZERO);
    keys.replace_run_time(vec![key]);
    assert_eq!(keys.identify_secret(b"secret", &any_peer()), Err(wrong()));
}

#[test]
fn a_configured_key_has_precedence_over_a_run_time_key() {
    let keys = keys(vec![full_key(&name("ops"), "configured")]);
    keys.replace_run_time(vec![record("ops", "made at run time")]);
    assert!(keys.is_fixed(&name("ops")));
    assert_eq!(keys.identify_secret(b"made at run time", &any_peer()), Err(wrong()));
    assert!(keys.identify_secret(b"configured", &any_peer()).is_ok());
}

#[test]
fn a_certificate_identifies_a_key_without_a_secret() {
    let mut agent = full_key(&name("cert:agent"), "unused");
    agent.sha256 = None;
    let keys = keys(vec![agent, full_key(&name("ops"), "a-long-enough-secret")]);
    let by = |subject: &str| {
        let peer = Peer {
            certificate: Some([CertificateName::Common(subject.to_owned())].into()),
            ..any_peer()
        };
        keys.identify(&HeaderMap::new(), &peer)
    };
    assert_eq!(by("agent").unwrap().name, name("cert:agent"));
    assert_eq!(by("ops"), Err(Unauthenticated::UnknownSubject.into()));
}

#[tokio::test(start_paused = true)]
async fn requests_above_the_rate_get_a_retry_time() {
    let mut slow = full_key(&name("slow"), "secret");
    slow.requests_per_second = Some(2);
    let keys = keys(vec![slow.clone()]);
    for _ in 0..2 {
        keys.charge(&name("slow"), 1).unwrap();
    }
    keys.replace_fixed(vec![slow]);
    let Err(limited) = keys.charge(&name("slow"), 1) else {
        panic!("the third request of the second is too many, also after a reload")
    };
    assert_eq!((limited.limit, limited.max), ("requests_per_second", 2));
    assert_eq!(limited.retry_after, Duration::from_millis(500));
}

#[test]
fn operators_on_public_addresses_keep_their_other_roles() {
    let keys = keys(vec![full_key(&name("ops"), "secret")]);
    let public = keys.identify_secret(b"secret", &Peer::default()).unwrap();
    assert!(public.may(Role::Write) && !public.may(Role::Operator));
}

#[tokio::test(start_paused = true)]
async fn wrong_keys_are_limited_per_address() {
    let keys = keys(vec![full_key(&name("ops"), "secret")]);
    let peer = Peer { address: Some("192.0.2.1".parse().unwrap()), ..any_peer() };
    for _ in 0..FAILURES_PER_SECOND_MAX {
        assert_eq!(keys.identify_secret(b"guess", &peer), Err(wrong()));
    }
    assert!(matches!(keys.identify_secret(b"guess", &peer), Err(NotIdentified::Limited(_))));
    assert!(keys.identify_secret(b"secret", &peer).is_ok());
}

#[test]
fn a_key_is_revoked_when_it_is_given_to_another_certificate() {
    let key = |host| KeyConfig {
        sha256: None,
        certificate: CertificateName::parse(host),
        ..full_key(&name("ci"), "unused")
    };
    let keys = keys(vec![key("old.example")]);
    let peer = Peer {
        certificate: Some([CertificateName::Dns("old.example".to_owned())].into()),
        ..any_peer()
    };
    let identity = keys.identify(&HeaderMap::new(), &peer).unwrap();
    assert_eq!(keys.name_of(None, &peer), Some(name("ci")));
    assert_eq!(keys.identify_secret(b"old.example", &peer), Err(wrong()));
    assert!(keys.validity(&identity).is_some());
    keys.replace_fixed(vec![key("new.example")]);
    assert!(keys.validity(&identity).is_none());
}
