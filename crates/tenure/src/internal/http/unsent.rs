//! Requests without a response: why, and whether they may have been executed.

use std::error::Error;
use std::io;
use std::time::Duration;

use rustls::{AlertDescription, CertificateError};

use crate::internal::{Failure, Obstacle};

/// Layers of the HTTP client's errors that add nothing to the one below.
const LAYER_PREFIXES: [&str; 6] = [
    "client error (Connect): ",
    "client error (SendRequest): ",
    "tcp connect error: ",
    "dns error: ",
    "error resolving DNS: ",
    "failed to lookup address information: ",
];

/// The error with its causes: the outermost one says only that a request failed.
pub(super) fn with_sources(error: &dyn Error) -> String {
    let mut text = String::new();
    let mut cause: Option<&dyn std::error::Error> = Some(error);
    while let Some(error) = cause {
        let one = error.to_string();
        if !text.contains(&one) {
            let colon = if text.is_empty() { "" } else { ": " };
            text.push_str(colon);
            text.push_str(&one);
        }
        cause = error.source();
    }
    text
}

/// Without a connection the request was not executed; after that it may have been.
pub(super) fn failure(error: &reqwest::Error, server: &str) -> Failure {
    if let Some(why) = causes(error).find_map(|cause| tls_mismatch(cause, server)) {
        return of_settings(format!("cannot reach {server}: {why}"));
    }
    if error.is_builder() {
        return of_settings(with_sources(error));
    }
    if causes(error).any(is_not_http) {
        let advice = server.strip_prefix("http:").map(|rest| format!("; try https:{rest}"));
        let advice = advice.unwrap_or_default();
        return of_settings(format!("cannot reach {server}: the response is not HTTP{advice}"));
    }
    let layers = with_sources(error.source().unwrap_or(error));
    let why = format!("cannot reach {server}: {}", shorten(&layers));
    if error.is_connect() { Failure::unavailable(why) } else { Failure::Unknown(why) }
}

pub(super) fn of_settings(why: String) -> Failure {
    Failure::Unavailable { retry_after: Duration::ZERO, why, obstacle: Obstacle::Settings }
}

/// Leaves out the layers and the error number, which mean nothing to a user.
fn shorten(mut reason: &str) -> &str {
    while let Some(below) = LAYER_PREFIXES.iter().find_map(|layer| reason.strip_prefix(layer)) {
        reason = below;
    }
    reason.split_once(" (os error ").map_or(reason, |(reason, _)| reason)
}

/// The error and its causes, also those inside an I/O error, which are not its `source`.
fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |error: &&'a (dyn Error + 'static)| {
        let error = *error;
        let carried = error.downcast_ref::<io::Error>().and_then(io::Error::get_ref);
        carried.map(|carried| carried as &(dyn Error + 'static)).or_else(|| error.source())
    })
}

/// A server with TLS rejects a request without TLS, and has not read it.
fn is_not_http(error: &(dyn Error + 'static)) -> bool {
    error.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_parse)
}

/// Why client and server cannot agree on TLS, if that is what happened.
fn tls_mismatch(error: &(dyn Error + 'static), server: &str) -> Option<String> {
    let error = error.downcast_ref::<rustls::Error>()?;
    Some(match error {
        rustls::Error::InvalidCertificate(why) => certificate(why),
        rustls::Error::InvalidMessage(_) => {
            let plain = server.replacen("https:", "http:", 1);
            format!("it does not speak TLS; try {plain}")
        }
        rustls::Error::AlertReceived(alert) => return refused_client(*alert),
        rustls::Error::PeerIncompatible(_) | rustls::Error::NoCertificatesPresented => {
            format!("{error} (is TENURE_URL that of a Tenure server?)")
        }
        _ => return None,
    })
}

/// What is wrong with the server's certificate, and the setting to change.
fn certificate(why: &CertificateError) -> String {
    let (what, remedy) = match why {
        // The signature is wrong if an authority was made again with the same name.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => (
            "is signed by an authority that is not trusted here".to_owned(),
            "name the file with that authority's certificate, or with a self-signed one: TENURE_CA, --ca",
        ),
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            ("has expired".to_owned(), "renew tls.cert of the server, or set this machine's clock")
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => (
            "is not valid yet".to_owned(),
            "set this machine's clock, or replace tls.cert of the server",
        ),
        CertificateError::NotValidForNameContext { presented, .. } if !presented.is_empty() => (
            format!("is not for the name in the URL but for {}", presented.join(", ")),
            "use such a name in TENURE_URL, or add yours to the subjectAltName of tls.cert of the server, as tenure \
             self-sign does",
        ),
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => (
            "is not for the name in the URL".to_owned(),
            "add the name in TENURE_URL to the subjectAltName of tls.cert of the server",
        ),
        other if format!("{other:?}").contains("CaUsedAsEndEntity") => (
            "is an authority's, not a server's".to_owned(),
            "make tls.cert of the server with basicConstraints=CA:FALSE",
        ),
        other => (
            format!("is invalid: {other}"),
            "replace tls.cert of the server, or check TENURE_CA; `tenure serve --check` there may tell more",
        ),
    };
    format!("its certificate {what} ({remedy})")
}

/// Why the server rejects this client's certificate. Other alerts may be temporary.
fn refused_client(alert: AlertDescription) -> Option<String> {
    match alert {
        AlertDescription::CertificateRequired => {
            Some("it requires a client certificate (set TENURE_CERT and TENURE_KEY)".to_owned())
        }
        AlertDescription::BadCertificate
        | AlertDescription::UnsupportedCertificate
        | AlertDescription::CertificateRevoked
        | AlertDescription::CertificateExpired
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnknownCA
        | AlertDescription::DecryptError
        | AlertDescription::AccessDenied => Some(format!(
            "it refuses the certificate in TENURE_CERT: {alert:?} (use a valid one for clients, signed by \
             tls.client_ca of the server)"
        )),
        AlertDescription::ProtocolVersion | AlertDescription::HandshakeFailure => {
            Some(format!("it supports no TLS version or cipher of this client: {alert:?}"))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_reason_of_a_failed_connection_is_kept() {
        let refused =
            "client error (Connect): tcp connect error: Connection refused (os error 111)";
        assert_eq!(shorten(refused), "Connection refused");
        let untrusted = "client error (Connect): invalid peer certificate: UnknownIssuer";
        assert_eq!(shorten(untrusted), "invalid peer certificate: UnknownIssuer");
    }
}
