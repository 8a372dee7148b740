//! The query of a URL. Each parameter is decoded and checked when it is read, so that errors come in DoubleDutch's order.

use http::Uri;
use percent_encoding::percent_decode_str;

use super::answer::Endpoint;
use crate::body::form_decoded;
use crate::redaction::without_secrets;

/// Logs show this instead of a path that contains a secret.
const HIDDEN: &str = "/***";

/// The parameters of one request.
pub(super) struct Query<'a>(&'a str);

impl<'a> Query<'a> {
    pub(super) fn of(uri: &'a Uri) -> Self {
        Query(uri.query().unwrap_or_default())
    }

    /// The value of the parameter `name`, if there is one. Unknown parameters are ignored, as by DoubleDutch.
    pub(super) fn one(&self, name: &'static str) -> Result<Option<String>, BadParameter> {
        let mut values = pairs(self.0).filter(|(n, _)| form_decoded(n).as_deref() == Ok(name));
        let Some((_, value)) = values.next() else { return Ok(None) };
        if values.next().is_some() {
            return Err(BadParameter { name, why: "supplied twice" });
        }
        form_decoded(value.unwrap_or_default())
            .map(Some)
            .map_err(|_| BadParameter { name, why: "not percent-encoded UTF-8" })
    }
}

/// A parameter without a definite value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name} is {why}")]
pub(super) struct BadParameter {
    name: &'static str,
    why: &'static str,
}

/// The part of a URL that a log may show: its path, without the query, where DoubleDutch's clients put the API key
/// (`auth`) and the session token (`token`). A client that escaped its `?` has them in the path, which is hidden then.
pub(crate) fn redact(uri: &Uri) -> String {
    if has_secret(uri.path()) { HIDDEN.to_owned() } else { without_secrets(uri.path()) }
}

/// The API key in the URL of one of DoubleDutch's routes.
pub(crate) fn secret_in(uri: &Uri) -> Option<String> {
    Endpoint::at(uri.path())?;
    Query::of(uri).one("auth").ok()?
}

// Whether an escaped `auth=` or `token=` is somewhere in the text.
fn has_secret(text: &str) -> bool {
    let text = percent_decode_str(text).decode_utf8_lossy().to_ascii_lowercase();
    text.contains("auth=") || text.contains("token=")
}

fn pairs(query: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    query.split('&').filter(|pair| !pair.is_empty()).map(|pair| match pair.split_once('=') {
        Some((name, value)) => (name, Some(value)),
        None => (pair, None),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(query: &str, name: &'static str) -> Result<Option<String>, String> {
        Query(query).one(name).map_err(|e| e.to_string())
    }

    #[test]
    fn values_are_decoded_like_those_of_forms() {
        assert_eq!(one("lockname=a", "lockname"), Ok(Some("a".into())));
        assert_eq!(one("x=1&lockname=a%2Fb+c&&y", "lockname"), Ok(Some("a/b c".into())));
        assert_eq!(one("lock%6eame=%C3%A9", "lockname"), Ok(Some("é".into())));
        assert_eq!(one("lockname", "lockname"), Ok(Some(String::new())));
        assert_eq!(one("lockname=a=b", "lockname"), Ok(Some("a=b".into())));
        assert_eq!(one("Lockname=a", "lockname"), Ok(None));
        assert_eq!(one("", "lockname"), Ok(None));
    }

    #[test]
    fn repeated_and_wrongly_encoded_parameters_are_rejected() {
        let twice = Err("token is supplied twice".to_owned());
        assert_eq!(one("token=a&token=a", "token"), twice);
        assert_eq!(one("token&%74oken=", "token"), twice);
        let encoding = Err("token is not percent-encoded UTF-8".to_owned());
        for bad in ["token=%", "token=%4", "token=%zz", "token=%FF", "token=%C3", "token=%+1"] {
            assert_eq!(one(bad, "token"), encoding, "{bad}");
        }
    }

    #[test]
    fn a_log_never_shows_a_key_or_a_token() {
        for (url, shown) in [
            ("/getlock?auth=CANARY&lockname=a", "/getlock"),
            ("/releaselock?lockname=a&token=CANARY", "/releaselock"),
            ("/status%3Fauth=CANARY", "/***"),
            ("/status%3FAuth%3DCANARY", "/***"),
            ("/releaselock%3ftoken%3dCANARY", "/***"),
            ("/status%zz%3Fauth%3DCANARY", "/***"),
            ("/v1/locks/a?after=b", "/v1/locks/a"),
            ("*", "*"),
        ] {
            assert_eq!(redact(&url.parse().unwrap()), shown, "{url}");
        }
    }
}
