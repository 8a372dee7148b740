//! Backups of the whole state.

use super::*;

const PATH: &str = "/v1/cluster/backup";

async fn get(api: &Api, key: &str) -> http::Response<Body> {
    let request = request(Method::GET, PATH, key).body(Body::empty()).expect("a request");
    api.call(request).await
}

#[tokio::test]
async fn an_operator_downloads_the_whole_state_with_its_length() {
    let api = Api::start().await;
    api.take("deploy").await;
    let response = get(&api, KEY).await;
    let length = response.headers()[header::CONTENT_LENGTH].to_str().unwrap().parse();
    assert_eq!(response.headers()[header::CACHE_CONTROL], "no-store");
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    assert_eq!(length, Ok(bytes.len()));
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("tenure.backup");
    std::fs::write(&file, bytes).unwrap();
    let restored = tenure_server::restore(&file, &dir.path().join("new"), None).unwrap();
    assert_eq!((restored.epoch, restored.stats.grants), (1, 1));
}

#[tokio::test]
async fn other_roles_cannot_download_a_backup() {
    let api = Api::start().await;
    let writer = api.key("writer", &["write"], &[]).await;
    let theirs = api.key("theirs", &["operator"], &["ci/"]).await;
    for (key, status) in [(writer.as_str(), 403), (&theirs, 403), ("nobody's", 401)] {
        assert_eq!(get(&api, key).await.status(), status);
    }
}

#[tokio::test]
async fn only_one_backup_runs_at_a_time() {
    let api = Api::start().await;
    let first = get(&api, KEY).await;
    assert_eq!(api.get(PATH).await.code(), (429, "limit"));
    first.into_body().collect().await.unwrap();
    let second = get(&api, KEY).await;
    assert_eq!(second.status(), 200);
    drop(second);
    assert_eq!(get(&api, KEY).await.status(), 200, "a cancelled download frees the slot");
}

#[tokio::test]
async fn over_a_database_the_error_names_the_alternative() {
    let over = |config: &mut Config| config.store = Some("memory:".parse().unwrap());
    let refused = Api::start_with("", over).await.get(PATH).await;
    assert_eq!(refused.code(), (501, "not_supported"));
    assert_eq!(refused.json["capability"], "backup");
    assert!(refused.json["detail"].as_str().unwrap().contains("back that up"), "{}", refused.text);
}
