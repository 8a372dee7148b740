//! Outages of the network and of servers.

use std::time::Duration;

use tenure::api::ActionName;
use tenure::{Code, ConnectError, Error, Grant, LossReason, State, Tenure, Whose, WriteError};

use crate::world::{KEY, Server, soon, until, wait_until, watch};

#[tokio::test]
async fn a_request_whose_answer_was_lost_on_the_network_is_granted_once() {
    let server = Server::start("memory");
    let tenure = server.client().await;
    tenure.lock("warm").acquire().await.unwrap().release().await.unwrap();
    server.proxy.lose_answers_to("/acquire", 3);
    let grant = soon(tenure.lock("a").acquire()).await.unwrap();
    assert_eq!(server.proxy.answers_to_lose(), 0);
    let seen = tenure.why("a").await.unwrap();
    assert_eq!(seen.holders.len(), 1);
    assert_eq!(seen.holders[0].holder.token, grant.token());
    assert!(seen.history.is_empty(), "there was one grant and no other");
    server.proxy.lose_answers_to("/v1/release", 2);
    grant.release().await.unwrap();
    let seen = tenure.why("a").await.unwrap();
    assert_eq!((seen.holders.len(), seen.history.len()), (0, 1));
}

#[tokio::test]
async fn the_rest_of_an_unseen_grant_is_cancelled_after_one_lock_is_broken() {
    let server = Server::start_over("memory:");
    // No comparison comes in time to end that rest.
    let tenure = server.connect().session_ttl(Duration::from_secs(3600)).connect().await.unwrap();
    let other = server.direct_client().await;
    server.proxy.lose_answers_to("/acquire", usize::MAX);
    let acquiring = tokio::spawn(async move { tenure.locks(["a", "b"]).acquire().await });
    // The second attempt begins after the first one is complete.
    wait_until(async || server.proxy.answers_to_lose() < usize::MAX - 1).await;
    other.admin().break_grant("b", Whose::Anyone, "a test").await.unwrap();
    server.proxy.lose_answers_to("", 0);
    let _grant = soon(acquiring).await.unwrap().unwrap();
    assert_eq!(other.why("b").await.unwrap().holders.len(), 1);
}

#[tokio::test]
async fn an_overwritten_update_without_an_answer_is_not_repeated() {
    let server = Server::start("memory");
    let ours = server.client().await.table::<u64>("t");
    let theirs = server.direct_client().await.table::<u64>("t");
    theirs.create("n", &1).await.unwrap();
    server.proxy.lose_answers_to("PUT /v1/tables/t/rows/n", usize::MAX);
    let adding = tokio::spawn(async move { ours.update("n", |n| n + 1).await });
    let written = async { while theirs.get("n").await.unwrap().unwrap().value == 1 {} };
    soon(written).await;
    theirs.set("n", &20).await.unwrap();
    server.proxy.lose_answers_to("", 0);
    let updated = soon(adding).await.unwrap();
    assert!(matches!(updated, Err(WriteError::Other(Error::Unknown { .. }))), "{updated:?}");
    assert_eq!(theirs.get("n").await.unwrap().unwrap().value, 20);
}

#[tokio::test]
async fn a_request_without_answers_is_given_up() {
    let server = Server::start("memory");
    let tenure = server.connect().retry(Duration::from_millis(300)).connect().await.unwrap();
    let other = server.client().await;
    let mut changes = watch(&other, "a").await;
    tenure.lock("warm").acquire().await.unwrap().release().await.unwrap();
    server.proxy.lose_answers_to("/acquire", 1000);
    let refused = soon(tenure.lock("a").try_acquire()).await.unwrap_err();
    assert!(matches!(refused, Error::Unknown { request_id: Some(_), .. }), "{refused:?}");
    until(&mut changes, ActionName::Released).await;
    server.proxy.lose_answers_to("", 0);
    assert!(other.lock("a").try_acquire().await.unwrap().granted().is_some());
}

#[tokio::test]
async fn holders_and_waiters_survive_a_restart_of_the_server() {
    let mut server = Server::start("disk");
    let (one, two) = (server.client().await, server.client().await);
    let mut changes = watch(&one, "a").await;
    let holder = one.lock("a").acquire().await.unwrap();
    let mut waiting = Vec::new();
    for tenure in [one.clone(), two.clone()] {
        waiting.push(tokio::spawn(async move {
            let grant = tenure.lock("a").acquire().await.unwrap();
            let token = grant.token();
            grant.release().await.unwrap();
            token
        }));
        until(&mut changes, ActionName::Queued).await;
    }
    server.stop();
    server.run();
    assert!(matches!(soon(holder.renewed()).await, State::Held { .. }));
    assert_eq!(one.why("a").await.unwrap().queue_length, 2, "the queue positions are kept");
    let token = holder.token();
    holder.release().await.unwrap();
    let (first, second) = (waiting.remove(0), waiting.remove(0));
    let first = soon(first).await.unwrap();
    let second = soon(second).await.unwrap();
    assert!(token < first && first < second, "{token} {first} {second}");
}

#[tokio::test]
async fn a_disconnected_holder_stops_before_the_next_grant() {
    let server = Server::start("memory");
    let ttl = Duration::from_millis(1500);
    let holder = server.connect().session_ttl(ttl).connect().await.unwrap();
    let next = server.direct_client().await;
    let mut changes = watch(&next, "a").await;
    let grant = holder.lock("a").acquire().await.unwrap();
    let token = grant.token();
    let waiting = tokio::spawn({
        let next = next.clone();
        async move { next.lock("a").acquire().await.unwrap() }
    });
    until(&mut changes, ActionName::Queued).await;
    server.proxy.tcp.lead_to(None);
    let stopped = soon(grant.protect(std::future::pending::<()>())).await;
    assert_eq!(stopped.unwrap_err().reason, LossReason::Unreachable);
    assert!(!waiting.is_finished(), "two clients held the lock");
    assert_eq!(next.why("a").await.unwrap().holders[0].holder.token, token);
    assert!(soon(waiting).await.unwrap().token() > token);
}

#[tokio::test]
async fn closing_a_connection_releases_its_locks_and_session() {
    let server = Server::start("memory");
    let (one, two) = (server.client().await, server.client().await);
    let kept = one.lock("a").acquire().await.unwrap();
    let own = one.lock("b").ttl(Duration::from_secs(3600)).acquire().await.unwrap();
    drop((own, kept));
    one.close().await.unwrap();
    for name in ["a", "b"] {
        assert!(two.lock(name).try_acquire().await.unwrap().granted().is_some(), "{name}");
    }
    assert_eq!(two.admin().stats().await.unwrap().sessions, 1);
}

#[tokio::test]
async fn dropping_a_connection_and_its_grants_releases_the_locks() {
    let server = Server::start("memory");
    let (one, two) = (server.client().await, server.client().await);
    let mut changes = watch(&two, "a").await;
    let grant = one.lock("a").ttl(Duration::from_secs(3600)).acquire().await.unwrap();
    drop(one);
    assert!(matches!(grant.state(), State::Held { .. }), "a grant keeps its connection");
    drop(grant);
    until(&mut changes, ActionName::Released).await;
}

#[tokio::test]
async fn a_prefix_in_the_url_separates_names() {
    let server = Server::start("memory");
    let whole = server.client().await;
    let url = format!("{}?prefix=staging/", server.url());
    let part = Tenure::at(&url).api_key(KEY).connect().await.unwrap();
    let mut changes = watch(&part, "").await;
    let outside = whole.lock("a").acquire().await.unwrap();
    let inside = part.lock("a").acquire().await.unwrap();
    assert_eq!(inside.name().as_str(), "a");
    assert_eq!(part.why("a").await.unwrap().name.as_str(), "a");
    assert_eq!(part.list("", Default::default()).await.unwrap().locks[0].name.as_str(), "a");
    let seen = whole.why("staging/a").await.unwrap();
    assert_eq!(seen.holders[0].holder.token, inside.token());
    until(&mut changes, ActionName::Granted).await;
    whole.admin().break_grant("staging/a", tenure::Whose::Anyone, "a test").await.unwrap();
    assert_eq!(soon(inside.lost()).await.name.as_str(), "a");
    assert!(matches!(outside.state(), State::Held { .. }));
    // Names of tables have no slash: the error suggests a prefix.
    let refused = part.table::<u64>("t").get("k").await.unwrap_err().to_string();
    assert!(refused.contains("`staging/`") && refused.contains("`staging.`"), "{refused}");
}

#[tokio::test]
async fn validity_excludes_the_time_that_the_response_took() {
    let server = Server::start("memory");
    let (tenure, direct) = (server.client().await, server.direct_client().await);
    let session = tenure.session(Duration::from_secs(30)).await.unwrap();
    server.proxy.slow_answers(Duration::from_millis(300));
    let asked = tenure.lock("a").ttl(Duration::from_secs(3)).shared().acquire();
    let grant = soon(asked).await.unwrap();
    assert_valid_no_longer_than_granted(&direct, &grant).await;
    soon(grant.renewed()).await;
    assert_valid_no_longer_than_granted(&direct, &grant).await;
    let grant = soon(grant.upgrade(Duration::ZERO)).await.unwrap();
    assert_valid_no_longer_than_granted(&direct, &grant).await;
    let kept = soon(session.keep_alive()).await.unwrap();
    assert!(kept < Duration::from_millis(29_400), "{kept:?} of half a minute");
}

/// The client's validity must be shorter than the TTL that is left at the server, which is read first.
async fn assert_valid_no_longer_than_granted(direct: &Tenure, grant: &Grant) {
    // A log in memory advances its time with each command.
    direct.lock("clock").acquire().await.unwrap().release().await.unwrap();
    let given = direct.why("a").await.unwrap().holders[0].holder.expires_in.get();
    let State::Held { for_sure } = grant.state() else { panic!("{:?}", grant.state()) };
    assert!(for_sure < given, "the client counts on {for_sure:?} of {given:?}");
}

#[tokio::test]
async fn a_repeated_release_of_a_reentrant_lock_counts_once() {
    let server = Server::start("memory");
    let (tenure, direct) = (server.client().await, server.direct_client().await);
    // A session of another connection, so that it does not end with this one.
    let session = direct.session(Duration::from_secs(60)).await.unwrap();
    let owner = tenure.owner("worker");
    let level = || tenure.lock("a").owner(&owner).reentrant().in_session(&session).acquire();
    let (first, second) = (level().await.unwrap(), level().await.unwrap());
    server.proxy.lose_answers_to("/v1/release", 1);
    drop(second);
    first.into_lease();
    soon(tenure.close()).await.unwrap();
    assert_eq!(server.proxy.answers_to_lose(), 0);
    assert_eq!(direct.why("a").await.unwrap().holders.len(), 1, "the first acquire still holds it");
}

#[tokio::test]
async fn keep_alives_deliver_events_if_the_sessions_wait_is_blocked() {
    let server = Server::start("memory");
    let ttl = Duration::from_secs(6);
    let tenure = server.connect().session_ttl(ttl).connect().await.unwrap();
    let direct = server.direct_client().await;
    server.proxy.lose_answers_to("/wait", usize::MAX);
    let (one, two) = (tenure.lock("one"), tenure.lock("two"));
    let (one, two) = (one.acquire().await.unwrap(), two.acquire().await.unwrap());
    direct.admin().recall("one", Duration::from_secs(5), "please", None).await.unwrap();
    assert_eq!(soon(one.recalled()).await.reason, "please");
    direct.admin().break_grant("one", Whose::Anyone, "a test").await.unwrap();
    assert!(matches!(soon(one.lost()).await.reason, LossReason::Broken(_)));
    direct.admin().end_session(two.session().unwrap().id, "a test").await.unwrap();
    let loss = soon(two.lost()).await;
    assert!(matches!(loss.reason, LossReason::Broken(_)), "{loss}");
}

#[tokio::test]
async fn other_locks_are_released_after_the_first_has_forgotten_their_lease() {
    let server = Server::start_over("memory:");
    let (tenure, other) = (server.client().await, server.direct_client().await);
    let grant = tenure.locks(["a", "b"]).acquire().await.unwrap();
    other.admin().break_grant("a", Whose::Anyone, "a test").await.unwrap();
    for _ in 0..40 {
        soon(other.lock("a").acquire()).await.unwrap().release().await.unwrap();
    }
    drop(grant);
    drop(soon(other.lock("b").acquire()).await.unwrap());
}

#[tokio::test]
async fn a_wrong_key_is_refused_at_once() {
    let server = Server::start("memory");
    let refused = Tenure::at(&server.url()).api_key("another-key").connect().await.unwrap_err();
    let ConnectError::Refused(Error::Refused(refusal)) = refused else { panic!("{refused:?}") };
    assert_eq!(refusal.code, Code::Unauthenticated);
}

#[tokio::test]
async fn an_unreachable_server_is_tried_until_the_retry_limit() {
    let mut server = Server::start("memory");
    server.stop();
    let connect = server.connect().retry(Duration::from_millis(200)).connect();
    let refused = soon(connect).await.unwrap_err();
    assert!(matches!(refused, ConnectError::Refused(_)), "{refused:?}");
}

#[tokio::test]
async fn the_next_server_of_the_url_is_used_when_the_first_is_gone() {
    let (mut first, second) = (Server::start("memory"), Server::start("memory"));
    first.stop();
    let nobody = tenure_test_databases::free_address();
    let url = format!("http://{nobody},{}", second.url());
    let tenure = Tenure::at(&url).api_key(KEY).connect().await.unwrap();
    tenure.lock("a").acquire().await.unwrap().release().await.unwrap();
    assert_eq!(second.client().await.why("a").await.unwrap().history.len(), 1);
}

#[tokio::test]
async fn a_server_that_refuses_the_key_is_skipped() {
    let strange = Server::start_in(tempfile::tempdir().unwrap(), "", |overrides| {
        overrides.api_key = Some(tenure_server::ApiKey::Given("a-key-that-nobody-has".into()));
    });
    let server = Server::start("memory");
    let url = format!("{},{}", strange.url(), server.url());
    let tenure = Tenure::at(&url).api_key(KEY).connect().await.unwrap();
    soon(tenure.lock("a").acquire()).await.unwrap().release().await.unwrap();
    let both = Tenure::at(&strange.url()).api_key(KEY).connect().await;
    assert!(both.is_err(), "a key that all servers refuse is wrong");
}

#[tokio::test]
async fn a_response_of_another_program_is_reported() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let hello = "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 5\r\n\r\nhello";
        // Lost responses to the first attempts must not hide the cause.
        let mut answers = ["", "", ""].into_iter();
        while let Ok((mut client, _)) = listener.accept().await {
            let mut request = [0; 4096];
            let _read = client.read(&mut request).await;
            let _written = client.write_all(answers.next().unwrap_or(hello).as_bytes()).await;
        }
    });
    let refused = soon(Tenure::at(&url).api_key(KEY).connect()).await.unwrap_err();
    let is_named = matches!(refused, ConnectError::Refused(Error::NotUnderstood { .. }));
    assert!(is_named, "{refused:?}");
}

#[tokio::test]
async fn a_feed_continues_or_reports_a_gap_after_a_restart() {
    let mut server = Server::start("disk");
    let tenure = server.client().await;
    let mut changes = watch(&tenure, "a").await;
    tenure.lock("a").acquire().await.unwrap().release().await.unwrap();
    until(&mut changes, ActionName::Released).await;
    server.stop();
    server.run();
    let grant = soon(tenure.lock("a").acquire()).await.unwrap();
    let next = soon(changes.next()).await.unwrap().unwrap();
    match next {
        tenure::Event::Change { change, .. } => {
            let tenure::api::ChangeEvent::Lock { token, .. } = change else { panic!("of a lock") };
            assert_eq!(token, Some(grant.token()));
        }
        // The server does not keep the history of changes across a restart.
        tenure::Event::Resync { .. } => {}
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn two_processes_cannot_open_one_directory() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file:{}", dir.path().display());
    let first = Tenure::connect(&url).await.unwrap();
    let token = first.lock("a").acquire().await.unwrap().token();
    let second = Tenure::connect(&url).await.unwrap_err();
    assert!(matches!(second, ConnectError::InUse(_)), "{second:?}");
    first.close().await.unwrap();
    let again = Tenure::connect(&url).await.unwrap();
    assert!(again.lock("a").acquire().await.unwrap().token() > token, "tokens outlive the process");
}

#[tokio::test]
async fn requests_that_need_a_session_fail_together_when_the_server_is_gone() {
    let mut server = Server::start("memory");
    let retry_max = Duration::from_millis(300);
    let tenure = server.connect().retry(retry_max).connect().await.unwrap();
    server.stop();
    // One after the other they would take minutes.
    let tries = (0..500).map(|_| tenure.lock("a").try_acquire());
    let all = futures::future::join_all(tries);
    let all = soon(all).await;
    assert!(all.iter().all(|tried| matches!(tried, Err(Error::Unavailable { .. }))));
}

#[tokio::test]
async fn an_interrupted_backup_is_an_error() {
    let server = Server::start("memory");
    let tenure = server.client().await;
    // More than the buffers on the way can hold, so that the download is still running when it is cut.
    let (table, large) = (tenure.table("t"), "x".repeat(1_000_000));
    for row in 0..24 {
        table.create(&row.to_string(), &large).await.unwrap();
    }
    let all = async |mut backup: tenure::Backup| {
        let mut bytes = 0;
        while let Some(piece) = backup.next().await? {
            bytes += piece.len();
        }
        Ok::<usize, Error>(bytes)
    };
    let whole = soon(all(tenure.admin().backup())).await.unwrap();
    assert!(whole > 24_000_000, "{whole}");
    let mut broken = tenure.admin().backup();
    assert!(soon(broken.next()).await.unwrap().is_some());
    server.cut();
    let refused = soon(all(broken)).await.unwrap_err();
    assert!(
        matches!(&refused, Error::Unavailable { why, .. } if why.contains("incomplete")),
        "{refused}"
    );
    server.proxy.tcp.lead_to(None);
    assert!(soon(all(tenure.admin().backup())).await.is_err());
}
