//! One key cannot take a limit of the whole server away from the others.

use futures::future::{join_all, select_all};
use serde_json::{Value, json};

use super::inspection::read;
use super::{Api, KEY, Reply};

async fn on_each_backend(limits: &str, test: impl AsyncFn(Api)) {
    for store in [None, Some("memory:")] {
        let store = store.map(|it| it.parse().unwrap());
        test(Api::start_with(&format!("[limits]\n{limits}"), |config| config.store = store).await)
            .await;
    }
}

async fn open(api: &Api, key: &str) -> Reply {
    api.post_as(key, "/v1/sessions", json!({"ttl": 600})).await
}

#[track_caller]
fn assert_is_share(reply: &Reply, status: u16, limit: &str) {
    assert_eq!(
        json!([reply.status, reply.json["limit"], reply.json["max"]]),
        json!([status, limit, 8])
    );
    assert!(reply.text.contains("its share"), "{}", reply.text);
}

#[tokio::test]
async fn only_key_gets_all_sessions() {
    let test = async |api: Api| {
        assert!(join_all((0..8).map(|_| open(&api, KEY))).await.iter().all(|it| it.status == 201));
        assert_eq!(open(&api, KEY).await.code(), (429, "limit"));
    };
    on_each_backend("sessions = 8", test).await;
}

#[tokio::test]
async fn sessions_are_shared() {
    let test = async |api: Api| {
        let other = api.key("other", &["lock"], &[]).await;
        join_all((0..20).map(|_| open(&api, KEY))).await;
        while open(&api, KEY).await.status == 201 {}
        assert_is_share(&open(&api, KEY).await, 429, "sessions");
        assert_eq!(open(&api, &other).await.status, 201);
    };
    on_each_backend("sessions = 8", test).await;
}

#[tokio::test]
async fn waiters_are_shared() {
    let test = async |api: Api| {
        let other = api.key("other", &["lock"], &[]).await;
        api.take("a").await;
        let wait = || Box::pin(api.post("/v1/locks/a/acquire", json!({"wait": 60})));
        let (refused, _, _waiting) = select_all((0..8).map(|_| wait())).await;
        assert_is_share(&refused, 503, "waiters");
        assert_eq!(
            api.post_as(&other, "/v1/locks/b/acquire", json!({"wait": 60})).await.status,
            200
        );
    };
    on_each_backend("waiters = 8", test).await;
}

#[tokio::test]
async fn crash_of_one_team_hides_no_loss_of_another() {
    let test = async |api: Api| {
        let (a, b) =
            (api.key("a", &["lock"], &["a/"]).await, api.key("b", &["lock"], &["b/"]).await);
        // Enough for two minutes, if the crash falls on the end of one.
        for number in 0..210 {
            api.post_as(&a, &format!("/v1/locks/a/{number}/acquire"), json!({"ttl": 0.1})).await;
        }
        read(&api, "/v1/incidents?name=a/209", |page| page["incomplete"] == true).await;
        api.post_as(&b, "/v1/locks/b/1/acquire", json!({"ttl": 0.1})).await;
        let page =
            read(&api, "/v1/incidents?prefix=b/", |page| page["incidents"][0]["count"] == 1).await;
        assert_eq!(page["incomplete"], Value::Null);
    };
    on_each_backend("incidents_kept = '1d'", test).await;
}
