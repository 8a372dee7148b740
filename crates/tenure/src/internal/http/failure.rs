//! Responses of servers and proxies that are no success.

use std::time::Duration;

use tenure_api::{Code, Problem};

use super::{HttpAnswer, unsent};
use crate::internal::call_kind::CallKind;
use crate::internal::{Failure, Obstacle};

/// The response if it is a success, otherwise its failure.
pub(super) fn of_status(status: u16, answer: HttpAnswer) -> Result<HttpAnswer, Failure> {
    if (200..300).contains(&status) {
        return Ok(answer);
    }
    let seconds = answer.header("retry-after").and_then(|value| value.parse().ok());
    Err(failure(status, Duration::from_secs(seconds.unwrap_or(0)), &answer.body))
}

/// The failure of a response that is no success. A body that is no problem comes from a proxy. After a 4xx it never
/// passed the request on, after a 5xx it may have. Neither is final: the server may be back in a moment.
fn failure(status: u16, retry_after: Duration, body: &[u8]) -> Failure {
    let problem = serde_json::from_slice::<Problem>(body).ok();
    let Some(problem) = problem.filter(|problem| problem.kind.starts_with("urn:tenure:")) else {
        return match status {
            500.. => Failure::Unknown(format!("status {status} from a proxy")),
            _ => of_proxy(
                format!("status {status} from something that is not a Tenure server"),
                retry_after,
            ),
        };
    };
    Failure::of_problem(problem, retry_after)
}

/// The failure of a call whose response has the status of a success, but not the body. It is repeated if it may be.
pub(crate) fn of_foreign_body(failure: Failure, kind: CallKind) -> Failure {
    match failure {
        Failure::NotUnderstood(why) if kind != CallKind::AtMostOnce => of_proxy(
            format!(
                "status 200, but not the response that Tenure sends ({why}); the URL must have no path, unless a proxy needs one"
            ),
            Duration::ZERO,
        ),
        failure => failure,
    }
}

/// Whether a new key or certificate may help.
pub(super) fn may_be_of_credentials(failure: &Failure) -> bool {
    let is_forbidden = matches!(failure, Failure::Refused(it) if it.code == Code::Forbidden);
    is_forbidden || failure.rejects_client()
}

/// Whether a new connection may help: it can reach another node or proxy, and has the latest certificate.
pub(super) fn may_be_of_connection(failure: &Failure) -> bool {
    failure.may_have_happened() || failure.is_of(Obstacle::Proxy) || failure.is_of(Obstacle::Outage)
}

fn of_proxy(why: String, retry_after: Duration) -> Failure {
    Failure::Unavailable { retry_after, why, obstacle: Obstacle::Proxy }
}

/// The failure of a request to `server` that was redirected. A redirect to the same host with TLS means a wrong URL;
/// any other may lead to a login page for a while.
pub(super) fn redirected(server: &str, status: u16, to: Option<&str>) -> Failure {
    // What follows a question mark may be secret.
    let to = to.and_then(|to| to.split(['?', '#']).next()).unwrap_or("nowhere");
    let host = |url: &str| {
        let authority = url.split_once("://").map_or("", |(_, rest)| rest).split('/').next();
        authority.unwrap_or_default().split(':').next().unwrap_or_default().to_owned()
    };
    if server.starts_with("http:") && to.starts_with("https:") && host(server) == host(to) {
        let end = to.match_indices('/').nth(2).map_or(to.len(), |(at, _)| at);
        return unsent::of_settings(format!(
            "{server} redirects to {}: use that URL (status {status})",
            &to[..end]
        ));
    }
    of_proxy(
        format!("{server} redirects to {to}, which is not a Tenure server (status {status})"),
        Duration::ZERO,
    )
}

/// The failure of a request that was answered with a web page, such as a login or a maintenance notice.
pub(super) fn page(server: &str, status: u16) -> Failure {
    of_proxy(
        format!("{server} answers with a web page, not as a Tenure server (status {status})"),
        Duration::ZERO,
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Error;
    use crate::internal::Denied;

    fn of(status: u16, json: &str) -> Failure {
        failure(status, Duration::from_secs(2), json.as_bytes())
    }

    #[test]
    fn unavailable_and_unknown_are_different_failures() {
        let unavailable =
            r#"{"type":"urn:tenure:unavailable","title":"t","status":503,"code":"unavailable"}"#;
        let answer = of(503, unavailable);
        assert!(answer.is_transient() && !answer.may_have_happened());
        assert_eq!(answer.retry_after(), Duration::from_secs(2));
        let unknown = r#"{"type":"urn:tenure:unknown","title":"t","status":504,"code":"unknown"}"#;
        assert!(of(504, unknown).may_have_happened());
        assert!(of(502, "<html>bad gateway</html>").may_have_happened());
    }

    #[test]
    fn responses_of_proxies_are_not_final() {
        for status in [403, 404, 407, 429] {
            let answer = of(status, "<html>not here</html>");
            assert_eq!(
                (answer.is_transient(), answer.may_have_happened()),
                (true, false),
                "{status}"
            );
            assert_eq!(answer.retry_after(), Duration::from_secs(2));
            assert!(matches!(Error::from(answer), Error::NotUnderstood { .. }));
        }
    }

    #[test]
    fn a_problem_of_another_service_is_not_final() {
        let json = r#"{"type":"about:blank","title":"t","status":404,"code":"not_found"}"#;
        assert!(of(404, json).is_of(Obstacle::Proxy));
    }

    #[test]
    fn a_redirect_names_its_target() {
        let wrong = redirected("http://a:80", 301, Some("https://a/v1?token=secret"));
        assert!(wrong.is_of(Obstacle::Settings), "{wrong:?}");
        let said = Error::from(wrong).to_string();
        assert!(said.contains("https://a:") && !said.contains("secret"), "{said}");
        assert!(redirected("http://a", 302, Some("https://login/x")).is_transient());
        assert!(redirected("https://a", 302, None).is_transient());
    }

    #[test]
    fn a_restarting_server_is_recognised() {
        let of_reason = |reason: &str| {
            let problem = serde_json::json!({"type": "urn:tenure:unavailable", "title": "t", "status": 503,
                "code": "unavailable", "reason": reason});
            of(503, &problem.to_string()).is_of(Obstacle::Restart)
        };
        assert!(of_reason("draining") && of_reason("starting") && !of_reason("storage_full"));
    }

    #[test]
    fn an_unknown_code_is_a_refusal_with_its_detail() {
        let json = r#"{"type":"urn:tenure:new","title":"New","status":409,"code":"new_thing","detail":"so"}"#;
        let Failure::Refused(refusal) = of(409, json) else { panic!("a refusal") };
        assert_eq!((refusal.code, refusal.detail.as_str()), (Code::Other, "so"));
    }

    #[test]
    fn an_unknown_field_means_that_the_server_is_too_old() {
        let of_reason = |reason: &str| {
            let problem = serde_json::json!({"type": "urn:tenure:bad_request", "title": "t", "status": 400,
                "code": "bad_request", "field": "under", "reason": reason});
            of(400, &problem.to_string())
        };
        assert_eq!(of_reason("unknown"), Failure::server_too_old());
        assert!(matches!(of_reason("syntax"), Failure::Refused(_)));
    }

    #[test]
    fn a_held_lock_names_its_holder() {
        let json = r#"{"type":"urn:tenure:held","title":"t","status":409,"code":"held","acquired":false,
            "holders":[{"token":17,"mode":"exclusive","owner":"o-80","session":"s-Hk2v9","note":"ann@ci-3",
            "held_for":12.4,"expires_in":17.6}],"queue_length":3,"retry_after":2}"#;
        let Failure::Denied(denied) = of(409, json) else { panic!("denied") };
        let Denied::Held(held) = *denied else { panic!("held") };
        assert_eq!((held.queue_length, held.holders[0].token.get()), (3, 17));
        assert_eq!(held.to_string(), "held by ann@ci-3 for 12.4 s");
    }
}
