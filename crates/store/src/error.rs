//! Errors, divided by what the caller can do next.

use crate::url::{BadUrl, StoreUrl};

/// Why a request to a store failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    /// It was not executed, and can be repeated.
    #[error("the database is not available: {0}")]
    Unavailable(String),
    /// It may have been executed, or may be executed later. Another write of the same key that succeeds or conflicts
    /// resolves this; reading the old revision does not. A creation may still happen after that, once the key is
    /// deleted.
    #[error("the outcome of the request is unknown: {0}")]
    Unknown(String),
    /// It was not executed, and repeating it does not help: the value is too large, or a permission is missing.
    #[error("the database refused the request: {0}")]
    Refused(String),
    /// The database has no space left. Repeating helps once an operator has made some.
    #[error("the database is full: {why}")]
    Full {
        /// The message of the database.
        why: String,
        /// Whether the write may have been executed anyway, as with [`StoreError::Unknown`].
        is_unknown: bool,
    },
}

impl StoreError {
    /// Whether the database has no space left.
    pub fn is_full(&self) -> bool {
        matches!(self, StoreError::Full { .. })
    }

    /// Whether the request may have been executed.
    pub fn is_unknown(&self) -> bool {
        matches!(self, StoreError::Unknown(_) | StoreError::Full { is_unknown: true, .. })
    }
}

/// Why a store cannot be opened.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenError {
    /// The URL is invalid.
    #[error(transparent)]
    Url(#[from] BadUrl),
    /// The database does not respond.
    #[error("cannot reach {url}: {why}")]
    Unavailable {
        /// The address, without the password.
        url: String,
        /// The error of the client library.
        why: String,
    },
    /// The database rejects the user or the password.
    #[error("login to {url} failed: {why}")]
    Credentials {
        /// The address, without the password.
        url: String,
        /// The error of the database.
        why: String,
    },
    /// A setting, the version or the stored data is unsuitable. Nothing was changed.
    #[error("{url} cannot be used: {why}")]
    Unfit {
        /// The address, without the password.
        url: String,
        /// The reason, and what to do.
        why: String,
    },
}

impl OpenError {
    /// Adds what would help, if a client library reports an error that TLS can cause, or if the URL looks mistyped.
    pub(crate) fn with_advice(mut self, url: &StoreUrl) -> Self {
        if let OpenError::Credentials { why, .. } | OpenError::Unfit { why, .. } = &mut self
            && url.has_hidden_part()
        {
            *why = "the reason is hidden, because the user or the path may contain a password (write USER:PASSWORD@HOST, and \
                options after a `?`)".into();
        }
        if let OpenError::Unavailable { why, .. } | OpenError::Unfit { why, .. } = &mut self
            && let Some(advice) = certificate_advice(why).or_else(|| closed_connection_advice(why))
        {
            *why = format!("{why} ({advice})");
        }
        self
    }
}

/// Each client library wraps the errors of rustls in its own way, but all keep the text.
pub(crate) fn certificate_advice(why: &str) -> Option<&'static str> {
    let why = why.to_ascii_lowercase().replace(' ', "");
    let has = |words: &[&str]| words.iter().any(|word| why.contains(word));
    if has(&["fatalalert:", "alertreceived"]) {
        let is_of_client = has(&["certificate", "unknownca", "decrypterror", "handshakefailure"]);
        return is_of_client.then_some("check the options `cert` and `key` of the URL");
    }
    if has(&["doesnotsupporttls"]) {
        return Some("the URL or an environment variable demands TLS: turn it on in the database");
    }
    has(&["invalidpeercertificate", "invalidcertificate"]).then(|| {
        if has(&["notvalidforname"]) {
            "the host of the URL must be a subjectAltName of the certificate; its common name does not count"
        } else if has(&["expired", "notvalidyet"]) {
            "renew the certificate of the database, or set this machine's clock"
        } else if has(&["unknownissuer", "badsignature"]) {
            "the option `ca` of the URL must name the file of the authority that signed the certificate"
        } else if has(&["signaturealgorithm"]) {
            "sign the certificate again with SHA-256, and with ECDSA or RSA of 2048 bits or more"
        } else if has(&["purpose", "keyusage"]) {
            "issue the certificate of the database again, with the extendedKeyUsage serverAuth"
        } else {
            "issue the certificate again as X.509 version 3, with basicConstraints=CA:FALSE and the \
             host as a subjectAltName; a client certificate needs version 3, too"
        }
    })
}

/// Most databases close a connection without a message if they disagree with the client about TLS.
fn closed_connection_advice(why: &str) -> Option<&'static str> {
    const SIGNS: [&str; 6] = [
        "reset by peer",
        "broken pipe",
        "connection closed",
        "handshake eof",
        "operation was canceled",
        "transport error",
    ];
    let why = why.to_ascii_lowercase();
    SIGNS.iter().any(|sign| why.contains(sign)).then_some(
        "if the database demands TLS, the URL needs the option `ca`, and often `cert` and `key`; if \
         it has no TLS, the URL must not ask for it",
    )
}

/// Why a watch ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WatchError {
    /// Changes are missing: read the list again, and watch from its cursor. This is the last item of the stream.
    #[error("some changes are no longer available: list the keys again, and watch from there")]
    Resync,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificate_errors_name_what_to_change() {
        let advised = |why: &str| {
            let error = OpenError::Unavailable { url: "db".into(), why: why.into() };
            error.with_advice(&"memory:".parse().unwrap()).to_string()
        };
        for (why, word) in [
            ("invalid peer certificate: UnknownIssuer", "`ca`"),
            ("InvalidCertificate(BadSignature)", "`ca`"),
            ("invalid peer certificate: certificate not valid for name \"a\"", "host"),
            ("invalid peer certificate: certificate expired", "renew"),
            ("received fatal alert: CertificateRequired", "`cert`"),
        ] {
            assert!(advised(why).contains(word), "{}", advised(why));
        }
        assert_eq!(advised("Connection refused"), "cannot reach db: Connection refused");
    }
}
