//! A server that lacks a route or a field. The proxy responds in its place.

use std::time::Duration;

use futures::future::join_all;
use serde_json::json;
use tenure::{AcquireError, Code, Error, Tenure};

use crate::world::{Server, soon, wait_until};

const TOO_OLD: &str = "the server is too old for this client (upgrade the servers first)";
const MINUTE: Duration = Duration::from_secs(60);

fn refuse(server: &Server, route: &str, status: u16, code: &str) {
    let kind = format!("urn:tenure:{code}");
    let problem = json!({"type": kind, "title": "refused", "status": status, "code": code});
    server.proxy.answer_route(route, status, &problem);
}

fn assert_too_old(error: &Error) {
    assert!(matches!(error, Error::NotSupported { .. }), "{error:?}");
    assert_eq!(error.to_string(), TOO_OLD);
}

/// The errors of three callers that wait for a held lock. None of them stays in the queue.
async fn errors_of_waiters(server: &Server) -> Vec<Error> {
    let (tenure, other) = (server.client().await, server.direct_client().await);
    let _holder = other.lock("a").acquire().await.unwrap();
    let results = soon(join_all([(); 3].map(|()| tenure.lock("a").acquire()))).await;
    wait_until(async || other.why("a").await.unwrap().queue_length == 0).await;
    let error = |result| match result {
        Err(AcquireError::Other(error)) => error,
        other => panic!("{other:?}"),
    };
    results.into_iter().map(error).collect()
}

async fn start_job(tenure: &Tenure) -> Error {
    soon(tenure.once("job", MINUTE).try_acquire()).await.unwrap_err()
}

#[tokio::test]
async fn missing_route_of_a_session_ends_each_waiter() {
    for (route, status, code) in
        [("/acquire ", 404, "not_found"), ("/wait ", 405, "method_not_allowed")]
    {
        let server = Server::start("memory");
        refuse(&server, route, status, code);
        errors_of_waiters(&server).await.iter().for_each(assert_too_old);
    }
}

#[tokio::test]
async fn other_final_error_of_the_sessions_wait_reaches_each_waiter() {
    let server = Server::start("memory");
    refuse(&server, "/wait ", 403, "forbidden");
    for error in errors_of_waiters(&server).await {
        assert!(matches!(&error, Error::Refused(it) if it.code == Code::Forbidden), "{error:?}");
    }
}

#[tokio::test]
async fn session_without_a_cursor_is_not_used() {
    let server = Server::start("memory");
    let other = server.direct_client().await;
    let grant = other.lock("b").acquire().await.unwrap();
    let session = grant.session().unwrap();
    let opened = json!({"session": session.to_string(), "id": session.id.to_string(), "ttl": 15, "expires_in": 15, "valid_for": 14});
    server.proxy.answer_route("POST /v1/sessions ", 200, &opened);
    errors_of_waiters(&server).await.iter().for_each(assert_too_old);
}

#[tokio::test]
async fn job_needs_its_routes_and_a_plan_with_a_hold() {
    let server = Server::start("memory");
    server.proxy.answer_route("/plan ", 200, &json!({"ttl": 15, "next": []}));
    let tenure = server.client().await;
    assert_too_old(&start_job(&tenure).await);
    for route in ["/plan ", "/start "] {
        refuse(&server, route, 404, "not_found");
        assert_too_old(&start_job(&tenure).await);
    }
    assert!(tenure.why("job").await.unwrap().holders.is_empty());
    let missing = tenure.admin().job("job").await.unwrap_err();
    assert!(matches!(&missing, Error::Refused(it) if it.code == Code::NotFound), "{missing:?}");
}
