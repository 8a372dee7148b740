//! Certificates and keys of the client.

use std::path::PathBuf;

use encoding_rs::UTF_8;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Certificate, ClientBuilder, Identity, Proxy};
use tenure_store::redaction::{shown_file, shown_path};

use crate::config::{ApiKey, ConfigError, FoundSettings, Way, header_fault};

/// The settings of the files, for messages.
const CA: &str = "TENURE_CA, --ca, or ca in client.toml";
const CERT: &str = "TENURE_CERT, --cert, or cert in client.toml";
const KEY: &str = "TENURE_KEY, --key, or key in client.toml";

/// The credentials for a server, as they were read from their files.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Credentials {
    pub(super) api_key: Option<ApiKey>,
    /// The authorities for the server's certificate; absent: those of the system.
    ca: Option<File>,
    /// This client's certificate and its private key.
    client: Option<(File, File)>,
    way: Way,
}

#[derive(Clone, PartialEq, Eq)]
struct File {
    path: PathBuf,
    text: String,
    setting: &'static str,
}

impl File {
    /// A sentence about the file, with the setting to change.
    fn fault(&self, why: &str) -> String {
        format!("{} {why} (check {})", self.path.display(), self.setting)
    }

    fn unusable(&self, error: &reqwest::Error) -> String {
        self.fault(&format!("cannot be used: {}", super::with_sources(error)))
    }

    fn certificates(&self) -> Result<Vec<Certificate>, String> {
        match Certificate::from_pem_bundle(self.text.as_bytes()) {
            Ok(none) if none.is_empty() => Err(self.fault("has no certificate in PEM format")),
            read => read.map_err(|error| self.unusable(&error)),
        }
    }
}

impl Credentials {
    /// Reads the files of the settings.
    pub(crate) fn read(found: FoundSettings) -> Result<Self, String> {
        let FoundSettings { settings, way } = found;
        let client = match (settings.cert, settings.key) {
            (Some(certificate), Some(key)) => Some((read(certificate, CERT)?, read(key, KEY)?)),
            (None, None) => None,
            (Some(_), None) => {
                return Err(format!("a client certificate needs its private key (set {KEY})"));
            }
            (None, Some(_)) => {
                return Err(format!("a private key needs its client certificate (set {CERT})"));
            }
        };
        let ca = settings.ca.map(|path| read(path, CA)).transpose()?;
        Ok(Credentials { api_key: settings.api_key, ca, client, way })
    }

    /// Adds them to an HTTP client.
    pub(super) fn apply(
        &self,
        mut builder: ClientBuilder,
        is_encrypted: bool,
    ) -> Result<ClientBuilder, String> {
        if let Some(ca) = &self.ca {
            builder = builder.tls_certs_only(ca.certificates()?);
        } else if !is_encrypted && !self.has_encrypted_proxy() {
            // The authorities of the system are not needed, and small containers have none.
            builder = builder.tls_certs_only([]);
        }
        if let Some((certificate, key)) = &self.client {
            // A server refuses a certificate after the handshake, and the client for HTTP/2 loses the alert that says so.
            builder = builder.identity(identity(certificate, key)?).http1_only();
        }
        let (proxy, headers) = route(&self.way).map_err(|error| error.to_string())?;
        if let Some(proxy) = proxy {
            builder = builder.proxy(proxy);
        }
        Ok(builder.default_headers(headers))
    }

    /// The error if no HTTP client can be made with them.
    pub(super) fn unfit(&self, error: &reqwest::Error) -> String {
        let why = super::with_sources(error);
        match (&self.ca, &self.client) {
            (_, Some((certificate, _))) if why.contains("UnsupportedCertVersion") => {
                certificate.fault("has no extensions: make it again with a subjectAltName")
            }
            (_, Some((certificate, key))) if why.contains("key") || why.contains("Key") => {
                let (certificate, key) = (certificate.path.display(), key.path.display());
                format!(
                    "{certificate} and {key} are not a certificate and its private key: {why} (check {CERT}; and \
                     {KEY})"
                )
            }
            (Some(_), Some(_)) => format!("{why} (check {CERT}; and {CA})"),
            (Some(ca), None) => ca.unusable(error),
            (None, Some(_)) => format!("{why} (check {CERT}; or set {CA})"),
            (None, None) => {
                format!(
                    "{why} (name the file with the certificate of the server's authority: {CA})"
                )
            }
        }
    }

    fn has_encrypted_proxy(&self) -> bool {
        let proxy = self.way.proxy.as_deref().unwrap_or_default();
        proxy.to_ascii_lowercase().starts_with("https:")
    }
}

/// The proxy and headers for the HTTP client.
pub(crate) fn route(way: &Way) -> Result<(Option<Proxy>, HeaderMap), ConfigError> {
    let wrong = |variable, why| ConfigError::Variable { variable, why };
    let proxy = way.proxy.as_ref().map(Proxy::all).transpose();
    let proxy = proxy.map_err(|_| {
        wrong("TENURE_PROXY", "must be the URL of a proxy, such as http://proxy:3128")
    })?;
    if let Some(why) = header_fault(&way.headers) {
        return Err(wrong("TENURE_HEADERS", why));
    }
    let mut headers = HeaderMap::new();
    for (name, value) in &way.headers {
        let field =
            HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value.as_bytes()).ok());
        let Some((name, mut value)) = field else {
            return Err(wrong("TENURE_HEADERS", "has a header that cannot be sent"));
        };
        if name == AUTHORIZATION {
            let why =
                "must not contain Authorization, which carries the API key: use another header";
            return Err(wrong("TENURE_HEADERS", why));
        }
        value.set_sensitive(true);
        headers.insert(name, value);
    }
    Ok((proxy, headers))
}

fn identity(certificate: &File, key: &File) -> Result<Identity, String> {
    let text = &key.text;
    if text.contains("ENCRYPTED") {
        let path = key.path.display();
        return Err(key.fault(&format!(
            "is encrypted with a passphrase: write it without one, `openssl pkey -in {path} -out FILE`"
        )));
    }
    if !text.contains("PRIVATE KEY") {
        return Err(key.fault("has no private key in PEM format"));
    }
    // The file of the key may have the certificate, too.
    if !text.contains("BEGIN CERTIFICATE") {
        certificate.certificates()?;
    }
    let both = format!("{}\n{text}", certificate.text);
    Identity::from_pem(both.as_bytes()).map_err(|error| key.unusable(&error))
}

fn read(path: PathBuf, setting: &'static str) -> Result<File, String> {
    let shown = if setting == KEY { shown_file } else { shown_path };
    let unreadable =
        |error| format!("cannot read {}: {error} (check {setting})", shown(&path).display());
    let bytes = std::fs::read(&path).map_err(unreadable)?;
    // The comments around the blocks may have any encoding.
    let text = UTF_8.decode(&bytes).0.into_owned();
    Ok(File { path, text, setting })
}
