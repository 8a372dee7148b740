//! The JSON formats that clients of other people rely on.

use std::time::Duration;

use serde_json::{Value, from_str, json, to_value};
use tenure_api::{
    AcquireRequest, ActionName, ChangeEvent, Code, Grant, KeepAliveRequest, KeyRequest, Problem,
    ReleaseRequest, Seconds,
};

fn grant_json() -> Value {
    json!({"name": "billing/42", "acquired": true, "token": 4711, "lease": "7".repeat(32), "mode": "exclusive",
        "owner": "o-81", "session": null, "request_id": "4f0c4f0c", "ttl": 30, "valid_for": 29.7,
        "expires_in": 30, "waited": 1.25, "since_request": 0})
}

fn grant() -> Grant {
    serde_json::from_value(grant_json()).expect("it is a grant")
}

#[test]
fn a_grant_has_the_documented_members() {
    assert_eq!(grant().valid_for, Seconds(Duration::from_millis(29_700)));
    assert_eq!(to_value(grant()).unwrap(), grant_json());
}

#[test]
fn unknown_fields_and_codes_of_responses_are_accepted() {
    let mut answer = to_value(grant()).unwrap();
    answer["invented_later"] = json!({"a": [1]});
    assert_eq!(serde_json::from_value::<Grant>(answer).unwrap(), grant());

    let problem =
        r#"{"type":"urn:tenure:moon","title":"?","status":409,"code":"moon_phase","phase":3}"#;
    assert_eq!(from_str::<Problem>(problem).unwrap().code, Code::Other);
}

#[test]
fn unknown_and_repeated_fields_are_rejected() {
    for body in [r#"{"tll":1}"#, r#"{"ttl":1,"ttl":1}"#, r#"{"locks":[{"name":"a","x":1}]}"#] {
        assert!(from_str::<AcquireRequest>(body).is_err(), "{body}");
    }
}

#[test]
fn invalid_texts_are_rejected_while_reading() {
    let long = "n".repeat(513);
    let bodies = [
        json!({"name": ""}),
        json!({"name": long}),
        json!({"name": "a\u{0}b"}),
        json!({"name": "a\u{202e}b"}),
        json!({"note": "line\nbreak"}),
        json!({"request_id": "short"}),
        json!({"owner": ""}),
        json!({"session": "s-1"}),
        json!({"mode": "sharde"}),
    ];
    for body in bodies {
        assert!(serde_json::from_value::<AcquireRequest>(body.clone()).is_err(), "{body}");
    }
}

#[test]
fn a_rejected_secret_is_not_in_the_error() {
    let refused = from_str::<ReleaseRequest>(r#"{"lease":"CANARY-CANARY"}"#).unwrap_err();
    assert!(!refused.to_string().contains("CANARY"), "{refused}");
    let refused = from_str::<KeepAliveRequest>(r#"{"session":"s-1.CANARY"}"#).unwrap_err();
    assert!(!refused.to_string().contains("CANARY"), "{refused}");
}

#[test]
fn unset_fields_are_not_serialized() {
    let mut request = AcquireRequest::default();
    request.ttl = Some(Seconds::from_secs(30));
    assert_eq!(to_value(request).unwrap(), json!({"ttl": 30}));
    let key: KeyRequest = from_str(r#"{"name":"ci","roles":["lock"],"prefixes":["ci/"]}"#).unwrap();
    assert_eq!(
        to_value(key).unwrap(),
        json!({"name": "ci", "roles": ["lock"], "prefixes": ["ci/"]})
    );
}

#[test]
fn null_in_a_request_is_the_same_as_absent() {
    let body = r#"{"session":null,"ttl":null,"note":null,"mode":null}"#;
    assert_eq!(from_str::<AcquireRequest>(body).unwrap(), AcquireRequest::default());
}

#[test]
fn a_change_has_its_kind() {
    let change: ChangeEvent = from_str(
        r#"{"kind":"lock","name":"deploy","action":"broken","revision":9,"token":4,"owner":"o","session":null,
            "note":null,"by":"ops","reason":"host died","held":88.1}"#,
    )
    .unwrap();
    let ChangeEvent::Lock { action, .. } = &change else { panic!("of a lock") };
    assert_eq!(*action, ActionName::Broken);
    assert_eq!(to_value(&change).unwrap()["kind"], Value::from("lock"));
}
