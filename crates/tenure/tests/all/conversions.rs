//! The types that a program can pass as names.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use tenure::{LockName, blocking, testing};

#[test]
fn names_are_of_any_string_type_and_a_timeout_shows_them() {
    const GPUS: &[&str] = &["gpu/0", "gpu/1"];
    let tenure = blocking::Tenure::connect("memory:").unwrap();
    let _all = tenure.locks(GPUS).acquire().unwrap();
    let name: LockName = "gpu/1".parse().unwrap();
    let strings = vec![String::from(name.clone())];
    let timeout = |request: blocking::Request<'_>| {
        let error = request.wait(Duration::from_millis(1)).acquire().unwrap_err().to_string();
        error.split_once(" timed out: held by ").expect(&error).0.to_owned()
    };
    for request in [
        tenure.lock(Cow::from("gpu/1")),
        tenure.lock(Box::<str>::from("gpu/1")),
        tenure.lock(Arc::<str>::from("gpu/1")),
        tenure.lock(LockName::try_from("gpu/1").unwrap()),
        tenure.locks(&strings),
        tenure.locks([&name]),
        tenure.locks(["free", "gpu/1"]),
    ] {
        assert_eq!(timeout(request), "the wait for lock `gpu/1`");
    }
    assert_eq!(timeout(tenure.any_lock(GPUS)), "the wait for lock `gpu/0` and 1 more");
    assert!("".parse::<LockName>().is_err());
}

#[tokio::test]
async fn a_strict_script_refuses_a_misspelled_name_of_a_blocking_client() {
    let (tenure, script) = testing::connect().await.unwrap();
    let grant = blocking::Tenure::from(tenure).lock("report").acquire().unwrap();
    script.lose("reprot").await.unwrap();
    let strict = script.strict();
    for refused in [
        strict.lose("reprot").await,
        strict.recall("reprot", Duration::from_secs(5), "deploy").await,
    ] {
        assert!(refused.unwrap_err().to_string().contains("no holder of lock `reprot`"));
    }
    strict.lose("report").await.unwrap();
    assert_eq!(grant.wait_until_lost().token, grant.token());
}
