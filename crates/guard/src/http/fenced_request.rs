//! Reads the lock and the token of a request.

use axum::http::{HeaderMap, Method, Request};
use percent_encoding::percent_decode;

use super::Refused;
use crate::{LockName, Token};

/// The header with the token, a whole number.
pub(super) const TOKEN: &str = "tenure-token";
/// The header with the name of the lock, percent-encoded.
pub(super) const LOCK: &str = "tenure-lock";

#[derive(Debug, PartialEq)]
pub(super) struct FencedRequest {
    pub(super) lock: LockName,
    pub(super) token: Token,
}

/// Returns `None` for a read without a token.
pub(super) fn parse<B>(request: &Request<B>) -> Result<Option<FencedRequest>, Refused> {
    let headers = request.headers();
    let Some(token) = single_value(headers, TOKEN)? else {
        let reads = [Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method());
        return if reads { Ok(None) } else { Err(Refused::MissingToken) };
    };
    let number = std::str::from_utf8(token).ok().and_then(|text| text.parse().ok());
    let token = number.ok_or_else(|| Refused::Invalid(TOKEN, "must be a whole number".into()))?;
    let name = match single_value(headers, LOCK)? {
        Some(name) => name,
        None => lock_from_path(request.uri().path())?,
    };
    let wrong = |why: String| Refused::Invalid(LOCK, why);
    let name = percent_decode(name).decode_utf8().map_err(|why| wrong(why.to_string()))?;
    let lock = LockName::new(name).map_err(|why| wrong(why.to_string()))?;
    Ok(Some(FencedRequest { lock, token: Token::new(token) }))
}

/// The path without its first slash. Dot segments are rejected: the service would resolve `a/../b` to `b`,
/// which has another lock.
fn lock_from_path(path: &str) -> Result<&[u8], Refused> {
    let is_step =
        |segment: &str| matches!(&*segment.to_lowercase().replace("%2e", "."), "." | "..");
    if path.split('/').any(is_step) || path.contains('\\') {
        return Err(Refused::Invalid(
            "path",
            "must not have a segment `.` or `..`, or a backslash, unless the header \
             `Tenure-Lock` names the lock"
                .into(),
        ));
    }
    Ok(path.strip_prefix('/').unwrap_or(path).as_bytes())
}

/// The header's value. Duplicates are rejected, because the guard and the service could read different ones.
fn single_value<'a>(
    headers: &'a HeaderMap,
    name: &'static str,
) -> Result<Option<&'a [u8]>, Refused> {
    let mut values = headers.get_all(name).iter();
    let first = values.next();
    match values.next() {
        Some(_) => Err(Refused::Invalid(name, "must be sent only once".into())),
        None => Ok(first.map(|value| value.as_bytes())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
    ) -> Result<Option<FencedRequest>, u16> {
        use axum::response::IntoResponse;
        let mut request = Request::builder().method(method).uri(path);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let parsed = parse(&request.body(()).unwrap());
        parsed.map_err(|refused| refused.into_response().status().as_u16())
    }

    fn token_17_of(name: &str) -> Result<Option<FencedRequest>, u16> {
        Ok(Some(FencedRequest { lock: LockName::new(name).unwrap(), token: Token::new(17) }))
    }

    #[test]
    fn lock_name_comes_from_the_header_or_the_path() {
        let token = ("Tenure-Token", "17");
        assert_eq!(parsed("PUT", "/invoices/4%202?x=1", &[token]), token_17_of("invoices/4 2"));
        let named = [token, ("Tenure-Lock", "gr%C3%B6%C3%9Fe")];
        assert_eq!(parsed("PUT", "/invoices/42", &named), token_17_of("größe"));
        assert_eq!(parsed("PUT", "/", &[token]), Err(400), "an empty name");
    }

    #[test]
    fn path_with_dot_segments_names_no_lock() {
        let token = ("Tenure-Token", "17");
        for path in
            ["/a/../invoices/42", "/invoices/./42", "/a/%2e%2E/invoices/42", "/invoices\\42"]
        {
            assert_eq!(parsed("PUT", path, &[token]), Err(400), "{path}");
        }
        assert_eq!(parsed("PUT", "/a/..b", &[token]), token_17_of("a/..b"));
        assert_eq!(parsed("PUT", "/a/../b", &[token, ("Tenure-Lock", "b")]), token_17_of("b"));
    }

    #[test]
    fn only_reads_need_no_token() {
        assert_eq!(parsed("GET", "/a", &[]), Ok(None));
        assert_eq!(parsed("GET", "/a", &[("Tenure-Token", "17")]), token_17_of("a"));
        for method in ["PUT", "POST", "DELETE", "PATCH", "MKCOL"] {
            assert_eq!(parsed(method, "/a", &[]), Err(428), "{method}");
        }
    }

    #[test]
    fn invalid_and_duplicate_tokens_are_rejected() {
        for token in ["", "x", "-1", "1.5", "99999999999999999999"] {
            assert_eq!(parsed("PUT", "/a", &[("Tenure-Token", token)]), Err(400), "{token}");
        }
        let twice = [("Tenure-Token", "17"), ("Tenure-Token", "18")];
        assert_eq!(parsed("PUT", "/a", &twice), Err(400));
    }
}
