//! Servers that are unavailable for a while, proxies that respond instead of them, and key files that are replaced.

use std::path::Path;
use std::time::Duration;

use tenure::api::ActionName;
use tenure::config::{Settings, read_key_file};
use tenure::{Connect, ConnectError, Error, Grant, Outage, Reachability, State, Tenure};
use tenure_test_databases::free_address;
use tenure_test_databases::proxy::Proxy;

use crate::world::{KEY, Server, soon, until, wait_until, watch};

/// How long a client tries to connect. A restart takes longer here.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(300);

fn impatient(server: &Server) -> Connect {
    server.connect().connect_timeout(CONNECT_TIMEOUT)
}

fn waiting(tenure: &Tenure) -> tokio::task::JoinHandle<Grant> {
    let tenure = tenure.clone();
    tokio::spawn(async move { tenure.lock("a").acquire().await.unwrap() })
}

#[tokio::test]
async fn a_waiter_outlasts_a_restart_that_is_longer_than_its_connect_timeout() {
    let mut server = Server::start("disk");
    let holder = server.client().await;
    let mut changes = watch(&holder, "a").await;
    let grant = holder.lock("a").acquire().await.unwrap();
    let reachability = Reachability::default();
    let waiter = impatient(&server).reachability(&reachability).connect().await.unwrap();
    let waiter = waiting(&waiter);
    until(&mut changes, ActionName::Queued).await;
    // The server holds the request.
    wait_until(async || reachability.of_requests().is_none()).await;
    server.stop();
    let is_long = |outage: Outage| outage.lasts > CONNECT_TIMEOUT * 5 && !outage.why.is_empty();
    wait_until(async || reachability.of_requests().is_some_and(is_long)).await;
    server.run();
    assert!(matches!(soon(grant.renewed()).await, State::Held { .. }));
    assert_eq!(holder.why("a").await.unwrap().queue_length, 1, "the queue position is kept");
    grant.release().await.unwrap();
    soon(waiter).await.unwrap().release().await.unwrap();
    assert_eq!(reachability.of_requests(), None);
}

#[tokio::test]
async fn a_request_during_a_drain_waits_for_the_next_server() {
    let mut server = Server::start("disk");
    let (holder, reachability) = (server.client().await, Reachability::default());
    let late = impatient(&server).reachability(&reachability).connect().await.unwrap();
    let grant = holder.lock("b").acquire().await.unwrap();
    holder.admin().drain(Some(Duration::from_secs(3600))).await.unwrap();
    let refused = soon(late.lock("a").try_acquire()).await;
    assert!(refused.is_err(), "it does not wait");
    let waiter = waiting(&late);
    let is_long = |outage: Outage| outage.lasts > CONNECT_TIMEOUT * 8;
    wait_until(async || reachability.of_requests().is_some_and(is_long)).await;
    server.stop();
    server.run();
    soon(waiter).await.unwrap().release().await.unwrap();
    drop(grant);
}

#[tokio::test]
async fn locks_are_renewed_often_while_the_server_drains() {
    let server = Server::start("disk");
    let holder = server.connect().session_ttl(Duration::from_secs(3600)).connect().await.unwrap();
    let grant = holder.lock("a").acquire().await.unwrap();
    holder.admin().drain(Some(Duration::from_secs(3600))).await.unwrap();
    for _ in 0..3 {
        assert!(matches!(soon(grant.renewed()).await, State::Held { .. }));
    }
}

#[tokio::test]
async fn responses_of_a_proxy_do_not_end_a_wait() {
    let server = Server::start("memory");
    let holder = server.direct_client().await;
    for head in [
        "404 Not Found",
        "429 Too Many Requests\r\nretry-after: 1",
        "403 Forbidden",
        "302 Found\r\nlocation: https://login/",
    ] {
        let grant = holder.lock("a").acquire().await.unwrap();
        let reachability = Reachability::default();
        let waiter = impatient(&server).reachability(&reachability).connect().await.unwrap();
        let waiter = waiting(&waiter);
        // Not by the changes: a client that lost its queue position in the previous round was queued twice.
        wait_until(async || holder.why("a").await.unwrap().queue_length > 0).await;
        server.proxy.answer_instead(Some(head));
        let is_long = |outage: Outage| outage.lasts > CONNECT_TIMEOUT * 3;
        wait_until(async || reachability.of_requests().is_some_and(is_long)).await;
        let begun = tokio::spawn(server.connect().connect());
        let refused = soon(impatient(&server).connect()).await.unwrap_err();
        let is_named = matches!(refused, ConnectError::Refused(Error::NotUnderstood { .. }));
        assert!(is_named, "{head}: {refused:?}");
        server.proxy.answer_instead(None);
        soon(begun).await.unwrap().unwrap();
        grant.release().await.unwrap();
        soon(waiter).await.unwrap().release().await.unwrap();
    }
}

#[tokio::test]
async fn the_answer_of_a_live_node_is_reported_in_place_of_refused_connections() {
    let server = Server::start("memory");
    let is_answer = |error: Error| error.to_string().contains("no majority");
    for position in 0..3 {
        let mut urls = vec![format!("http://{}", free_address()); 3];
        urls[position] = server.url();
        let connect = Tenure::at(&urls.join(",")).api_key(KEY).retry(CONNECT_TIMEOUT);
        let tenure = connect.clone().connect().await.unwrap();
        server.proxy.answer_without_majority();
        let refused = soon(connect.connect()).await.unwrap_err().to_string();
        assert!(refused.contains("no majority"), "{position}: {refused}");
        // The first attempt can meet the connection that the proxy has cut.
        wait_until(async || tenure.lock("a").try_acquire().await.is_err_and(is_answer)).await;
        server.proxy.answer_instead(None);
    }
}

#[tokio::test]
async fn a_redirect_to_the_encrypted_port_is_reported_at_once() {
    let server = Server::start("memory");
    server.proxy.answer_instead(Some("301 Moved\r\nlocation: https://127.0.0.1/v1"));
    let refused = soon(server.connect().retry(Duration::from_secs(3600)).connect())
        .await
        .unwrap_err()
        .to_string();
    assert!(refused.contains("https://127.0.0.1: use that URL"), "{refused}");
}

#[tokio::test]
async fn a_path_under_which_no_server_answers_is_named() {
    let server = Server::start("memory");
    let url = format!("{}/v1", server.url());
    let refused = soon(Tenure::at(&url).api_key(KEY).connect()).await.unwrap_err();
    let ConnectError::Refused(Error::NotUnderstood { why }) = refused else {
        panic!("{refused:?}")
    };
    assert!(why.contains(&url), "{why}");
}

#[tokio::test]
async fn locks_survive_a_rotated_key_in_its_file() {
    let server = Server::start("memory");
    let operator = server.direct_client().await;
    let role = tenure::api::RoleName::Lock;
    let request = serde_json::json!({ "name": "job", "roles": [role] });
    let made = operator.admin().add_key(serde_json::from_value(request).unwrap()).await.unwrap();
    let file = server.path().join("job-key");
    std::fs::write(&file, &made.key).unwrap();
    let job = connect_with(&server, &file).session_ttl(Duration::from_secs(12));
    let job = job.connect().await.unwrap();
    let grant = job.lock("a").acquire().await.unwrap();
    let name = tenure::KeyName::new("job").unwrap();
    let rotated = operator.admin().rotate_key(name, Default::default()).await.unwrap();
    std::fs::write(&file, &rotated.key).unwrap();
    for _ in 0..2 {
        assert!(matches!(soon(grant.renewed()).await, State::Held { .. }));
    }
    grant.release().await.unwrap();
    std::fs::write(&file, "another-key").unwrap();
    let refused = connect_with(&server, &file).connect().await.unwrap_err().to_string();
    assert!(refused.contains("job-key"), "{refused}");
}

fn connect_with(server: &Server, key: &Path) -> Connect {
    let api_key = Some(read_key_file(key).unwrap());
    Tenure::at(&server.url()).settings(Settings { api_key, ..Settings::default() })
}

#[tokio::test]
async fn requests_use_the_configured_proxy_and_headers() {
    let server = Server::start("memory");
    let (heads, mut asked) = tokio::sync::mpsc::unbounded_channel();
    let recording = Proxy::start(server.proxy.tcp.address, move |flow| {
        flow.forward_after(|head| drop(heads.send(String::from_utf8_lossy(head).into_owned())))
    });
    let proxy = format!("http://{}", recording.address);
    let connect = server.connect().proxy(&proxy).header("X-Login", "open sesame");
    let tenure = soon(connect.connect()).await.unwrap();
    let head = soon(asked.recv()).await.unwrap();
    assert!(head.starts_with(&format!("GET {}/v1 ", server.url())), "{head}");
    assert!(head.to_lowercase().contains("x-login: open sesame"), "{head}");
    drop(tenure);
    let refused = server.connect().header("authorization", "Basic x").connect().await.unwrap_err();
    assert!(refused.to_string().contains("API key"), "{refused}");
}
