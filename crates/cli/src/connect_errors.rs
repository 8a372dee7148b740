//! Short reasons for failed connections. The HTTP client reports every layer of an error.

/// Beginning of its message; the URL follows.
const ERROR_PREFIX: &str = "error sending request for url (";
/// Layers that add nothing to the one below.
const LAYER_PREFIXES: [&str; 6] = [
    "client error (Connect): ",
    "client error (SendRequest): ",
    "tcp connect error: ",
    "dns error: ",
    "error resolving DNS: ",
    "failed to lookup address information: ",
];
/// Its message for a response that is not HTTP, as from a server that expects TLS.
const NOT_HTTP_PREFIX: &str = "invalid HTTP ";

/// Parts of the reasons of a server that will soon be back.
const RESTART_REASONS: [&str; 4] = [
    "the server stops or restarts",
    "the server is on its way out",
    "shutting down",
    "is starting",
];
/// Part of the reason of a server that reads its data, or of a node that is no member yet.
const START_REASON: &str = "the server starts";

/// `cannot reach http://127.0.0.1:7420: Connection refused`. Other messages are returned unchanged.
pub(crate) fn simplify(why: &str) -> String {
    let message = why.strip_prefix(ERROR_PREFIX).and_then(|rest| rest.split_once("): "));
    let Some((url, mut reason)) = message else { return why.to_owned() };
    while let Some(below) = LAYER_PREFIXES.iter().find_map(|layer| reason.strip_prefix(layer)) {
        reason = below;
    }
    let reason = reason.split_once(" (os error ").map_or(reason, |(reason, _)| reason);
    let origin = origin(url);
    match origin.strip_prefix("http://") {
        Some(rest) if reason.starts_with(NOT_HTTP_PREFIX) => {
            format!("cannot reach {origin}: the response is not HTTP; try https://{rest}")
        }
        _ => format!("cannot reach {origin}: {reason}"),
    }
}

/// [`with_advice`] that fits the reason.
pub(crate) fn with_hint(why: &str) -> String {
    let message = simplify(why);
    let is_refused_here = message.ends_with(": Connection refused") && is_loopback(&message);
    let advice = match message.as_str() {
        _ if message.contains(START_REASON) => {
            "try again in a moment; a new or emptied node of a cluster waits for: tenure cluster add"
        }
        _ if RESTART_REASONS.iter().any(|reason| message.contains(reason)) => {
            "it is restarting or being replaced: try again in a moment"
        }
        _ if is_refused_here => {
            "no server is running there: start one with tenure serve, or set TENURE_URL; for a cluster, see: tenure health"
        }
        _ => {
            "is the server or database running, and is the URL correct? see: tenure health, tenure cluster \
             status"
        }
    };
    with_advice(why, advice)
}

/// The simplified reason with this hint, unless the reason contains one.
pub(crate) fn with_advice(why: &str, advice: &str) -> String {
    let message = simplify(why);
    let has_hint = message.ends_with(')') || message.contains("; try ");
    if has_hint { message } else { format!("{message} ({advice})") }
}

/// The message for a wait until the server responds.
pub(crate) fn waiting_for_server(url: &str, why: &str) -> String {
    let message = simplify(why);
    if message.contains(url) {
        return format!("waiting for the server: {}", with_hint(why));
    }
    format!("waiting for {url}: {message}")
}

/// Whether `cannot reach URL: …` is about this machine.
fn is_loopback(message: &str) -> bool {
    let host = message.split_once("://").map_or("", |(_, rest)| rest);
    ["127.", "localhost:", "[::1]"].iter().any(|here| host.starts_with(here))
}

/// The URL without its path.
fn origin(url: &str) -> &str {
    let host = url.find("://").map_or(0, |at| at + 3);
    let end = url[host..].find('/').map_or(url.len(), |at| host + at);
    &url[..end]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreachable_server_is_named_with_one_reason() {
        let refused = "error sending request for url (http://127.0.0.1:1/v1): client error (Connect): \
                       tcp connect error: Connection refused (os error 111)";
        assert_eq!(simplify(refused), "cannot reach http://127.0.0.1:1: Connection refused");
        let doubted = "error sending request for url (https://a.b/v1): client error (Connect): \
                       invalid peer certificate: UnknownIssuer";
        let expected = "cannot reach https://a.b: invalid peer certificate: UnknownIssuer";
        assert_eq!(simplify(doubted), expected);
    }

    #[test]
    fn non_http_answer_suggests_https() {
        let tls = "error sending request for url (http://a:7420/v1): client error (SendRequest): \
                   invalid HTTP version parsed";
        let expected = "cannot reach http://a:7420: the response is not HTTP; try https://a:7420";
        assert_eq!(simplify(tls), expected);
    }

    #[test]
    fn loopback_without_a_server_suggests_serve() {
        let refused = |url: &str| {
            with_hint(&format!(
                "error sending request for url ({url}/v1): client error (Connect): \
                                  tcp connect error: Connection refused (os error 111)"
            ))
        };
        assert!(refused("http://127.0.0.1:7420").contains("tenure serve"));
        assert!(!refused("http://locks:7420").contains("tenure serve"));
        let message = "cannot reach https://a: its certificate has expired (renew it)";
        assert_eq!(with_hint(message), message);
    }

    #[test]
    fn starting_node_may_need_an_operator() {
        assert!(with_hint("the server starts: it waits").contains("tenure cluster add"));
        assert!(!with_hint("the server stops or restarts").contains("tenure cluster add"));
    }

    #[test]
    fn waiting_message_names_the_url_once() {
        let refused =
            "error sending request for url (http://a/v1): client error (Connect): no route";
        assert_eq!(waiting_for_server("http://a", refused).matches("http://a").count(), 1);
        assert_eq!(waiting_for_server("http://a", "it stops"), "waiting for http://a: it stops");
    }

    #[test]
    fn other_errors_are_unchanged() {
        assert_eq!(simplify("the disk is full"), "the disk is full");
    }
}
