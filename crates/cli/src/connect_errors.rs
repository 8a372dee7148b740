//! Advice for a server that is unavailable.
//!
//! [`tenure::Error::Unavailable`] has no code, and a new field would break the library's users. So three hints depend on
//! its text. If that text changes, they give way to a more general hint.

use std::time::Duration;

/// Part of the reason of a server that reads its data, or of a node that is no member yet.
const START_REASON: &str = "the server starts";
/// Part of the reason of a node without a majority. It comes without a delay if the last attempt was at another node.
const NO_MAJORITY_REASON: &str = "cannot reach a majority";

/// [`with_advice`] that fits the reason. `retry_after` is zero unless the server has responded.
pub(crate) fn with_hint(why: &str, retry_after: Duration) -> String {
    let advice = if why.contains(START_REASON) {
        "try again in a moment; a new or emptied node of a cluster waits for: tenure cluster add"
    } else if !retry_after.is_zero() || why.contains(NO_MAJORITY_REASON) {
        "try again in a moment; if it lasts, see: tenure health, tenure cluster status"
    } else if why.ends_with(": Connection refused") && is_loopback(why) {
        "no server is running there: start one with tenure serve, or set TENURE_URL; for a cluster, see: tenure health"
    } else {
        "is the server or database running, and is the URL correct? see: tenure health, tenure cluster status"
    };
    with_advice(why, advice)
}

/// The reason with this hint, unless the reason contains one.
pub(crate) fn with_advice(why: &str, advice: &str) -> String {
    let has_hint = why.ends_with(')') || why.contains("; try ");
    if has_hint { why.to_owned() } else { format!("{why} ({advice})") }
}

/// The message for a wait until the server responds.
pub(crate) fn waiting_for_server(url: &str, why: &str) -> String {
    if why.contains(url) {
        return format!("waiting for the server: {}", with_hint(why, Duration::ZERO));
    }
    format!("waiting for {url}: {why}")
}

/// Whether `cannot reach URL: …` is about this machine.
fn is_loopback(message: &str) -> bool {
    let host = message.split_once("://").map_or("", |(_, rest)| rest);
    ["127.", "localhost:", "[::1]"].iter().any(|here| host.starts_with(here))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn loopback_without_a_server_suggests_serve() {
        let refused = |url: &str| {
            with_hint(&format!("cannot reach {url}: Connection refused"), Duration::ZERO)
        };
        assert!(refused("http://127.0.0.1:7420").contains("tenure serve"));
        assert!(!refused("http://locks:7420").contains("tenure serve"));
        let message = "cannot reach https://a: its certificate has expired (renew it)";
        assert_eq!(with_hint(message, Duration::ZERO), message);
    }

    #[test]
    fn starting_node_may_need_an_operator() {
        assert!(with_hint("the server starts: it waits", SECOND).contains("tenure cluster add"));
        assert!(!with_hint("the server stops or restarts", SECOND).contains("tenure cluster add"));
    }

    #[test]
    fn url_is_not_doubted_if_the_server_has_responded() {
        assert!(with_hint("any reason", Duration::ZERO).contains("URL"));
        assert!(!with_hint("any reason", SECOND).contains("URL"));
        assert!(!with_hint("this node cannot reach a majority", Duration::ZERO).contains("URL"));
    }

    #[test]
    fn waiting_message_names_the_url_once() {
        let refused = "cannot reach http://a: no route";
        assert_eq!(waiting_for_server("http://a", refused).matches("http://a").count(), 1);
        assert_eq!(waiting_for_server("http://a", "it stops"), "waiting for http://a: it stops");
    }
}
