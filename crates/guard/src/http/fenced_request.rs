//! Reads the lock and the token of a request.

use axum::http::{HeaderMap, Method, Request};
use percent_encoding::percent_decode;

use super::Refused;
use crate::{LockName, Token};

/// The header with the token, a whole number.
pub(super) const TOKEN: &str = "tenure-token";
/// The header with the full name of the lock, percent-encoded.
pub(super) const LOCK: &str = "tenure-lock";

#[derive(Debug, PartialEq)]
pub(super) struct FencedRequest {
    pub(super) lock: LockName,
    pub(super) token: Token,
}

/// Returns `None` for a read without both headers. The path cannot stand for the lock, because several paths
/// may lead to the data of one lock.
pub(super) fn parse<B>(request: &Request<B>) -> Result<Option<FencedRequest>, Refused> {
    let headers = request.headers();
    let reads = [Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method());
    let (name, token) = match (single_value(headers, LOCK)?, single_value(headers, TOKEN)?) {
        (Some(name), Some(token)) => (name, token),
        (None, None) if reads => return Ok(None),
        _ => return Err(Refused::Incomplete),
    };
    let number = std::str::from_utf8(token).ok().and_then(|text| text.parse().ok());
    let token = number.ok_or_else(|| Refused::Invalid(TOKEN, "must be a whole number".into()))?;
    let wrong = |why: String| Refused::Invalid(LOCK, why);
    let name = percent_decode(name).decode_utf8().map_err(|why| wrong(why.to_string()))?;
    let lock = LockName::new(name).map_err(|why| wrong(why.to_string()))?;
    Ok(Some(FencedRequest { lock, token: Token::new(token) }))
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

    const LOCK_A: (&str, &str) = ("Tenure-Lock", "a");
    const TOKEN_17: (&str, &str) = ("Tenure-Token", "17");

    fn parsed(method: &str, headers: &[(&str, &str)]) -> Result<Option<FencedRequest>, u16> {
        use axum::response::IntoResponse;
        let mut request = Request::builder().method(method).uri("/invoices/42");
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
    fn lock_name_is_percent_decoded() {
        let named = |name| parsed("PUT", &[TOKEN_17, ("Tenure-Lock", name)]);
        assert_eq!(named("gr%C3%B6%C3%9Fe"), token_17_of("größe"));
        assert_eq!(named(""), Err(400));
    }

    #[test]
    fn one_header_without_the_other_is_refused() {
        for method in ["GET", "PUT"] {
            assert_eq!(parsed(method, &[TOKEN_17]), Err(428), "{method}");
            assert_eq!(parsed(method, &[LOCK_A]), Err(428), "{method}");
        }
    }

    #[test]
    fn only_reads_need_no_token() {
        assert_eq!(parsed("GET", &[]), Ok(None));
        assert_eq!(parsed("GET", &[LOCK_A, TOKEN_17]), token_17_of("a"));
        for method in ["PUT", "POST", "DELETE", "PATCH", "MKCOL"] {
            assert_eq!(parsed(method, &[]), Err(428), "{method}");
        }
    }

    #[test]
    fn invalid_and_duplicate_tokens_are_rejected() {
        for token in ["", "x", "-1", "1.5", "99999999999999999999"] {
            assert_eq!(parsed("PUT", &[LOCK_A, ("Tenure-Token", token)]), Err(400), "{token}");
        }
        assert_eq!(parsed("PUT", &[LOCK_A, TOKEN_17, ("Tenure-Token", "18")]), Err(400));
    }
}
