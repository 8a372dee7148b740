//! TLS certificates: loads, checks and reloads them.

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{VerifierBuilderError, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{InconsistentKeys, RootCertStore, ServerConfig};
use tenure_store::redaction::{shown_file, shown_path};
use tokio_rustls::TlsAcceptor;
use x509_parser::prelude::{ASN1Time, FromDer, GeneralName, X509Certificate, X509Version};

use crate::config::{Config, TlsFiles};
use crate::files::read_pem;

/// The shortest time between two warnings about refused certificates. Anyone who can connect can cause one.
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The certificates in use.
pub(crate) struct Tls {
    files: TlsFiles,
    settings: SettingNames,
    current: ArcSwap<Loaded>,
    stamps: Mutex<Stamps>,
    refusal_logged_at: Mutex<Option<Instant>>,
}

/// The settings of the files, for messages.
#[derive(Clone, Copy)]
struct SettingNames {
    cert: &'static str,
    key: &'static str,
    both: &'static str,
}

const OF_SERVE: SettingNames = SettingNames {
    cert: "tls.cert or --tls-cert",
    key: "tls.key or --tls-key",
    both: "tls.cert and tls.key, or --tls-cert and --tls-key",
};
const OF_DOUBLEDUTCH: SettingNames =
    SettingNames { cert: "the option c", key: "the option k", both: "the options c and k" };
const CLIENT_CA: &str = "tls.client_ca or --client-ca";

struct Loaded {
    config: Arc<ServerConfig>,
    /// Seconds since 1970.
    expires_at: i64,
    /// Reasons for which clients may reject the certificate.
    warnings: Vec<String>,
    /// The names and addresses in the certificate.
    names: Vec<String>,
    is_self_signed: bool,
}

/// When each file was last modified, if that is known.
type Stamps = [Option<SystemTime>; 3];

/// Why certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {}: {error}", path.display())]
    Unreadable {
        /// The file. `…` replaces a part that may be a secret.
        path: PathBuf,
        /// Why.
        error: io::Error,
    },
    /// The private key is encrypted, and the server cannot ask for a passphrase.
    #[error(
        "the key in {} is encrypted: write it without a passphrase, `openssl pkey -in {} -out NEW`",
        path.display(), path.display()
    )]
    Encrypted {
        /// The file.
        path: PathBuf,
    },
    /// The key file has no private key.
    #[error("{} has no private key in it", path.display())]
    NoKey {
        /// The file.
        path: PathBuf,
    },
    /// A file is not PEM.
    #[error("cannot read {}: {}", path.display(), in_words(error))]
    Pem {
        /// The file.
        path: PathBuf,
        /// Why.
        error: pem::Error,
    },
    /// A file has no certificate in it.
    #[error("{} has no certificate in it", path.display())]
    Empty {
        /// The file.
        path: PathBuf,
    },
    /// The certificate and the key do not match, or their type is not supported.
    #[error("the certificate in {} and the key in {} cannot be used: {error}", cert.display(), key.display())]
    Unusable {
        /// The certificate's file.
        cert: PathBuf,
        /// The key's file.
        key: PathBuf,
        /// Why.
        error: rustls::Error,
    },
    /// The CA of client certificates cannot be used.
    #[error("the CA certificate in {} cannot be used: {error}", path.display())]
    ClientCa {
        /// The file.
        path: PathBuf,
        /// Why.
        error: VerifierBuilderError,
    },
    /// One of the other errors, with the setting to change.
    #[error("{error} (check {setting})")]
    Setting {
        /// Its names in the file and on the command line.
        setting: &'static str,
        /// What is wrong with its file.
        error: Box<TlsError>,
    },
}

impl TlsError {
    fn of(self, setting: &'static str) -> Self {
        TlsError::Setting { setting, error: Box::new(self) }
    }
}

impl Tls {
    /// Reads the files; `None` for plain HTTP.
    pub(crate) fn load(config: &Config) -> Result<Option<Self>, TlsError> {
        let Some(files) = config.tls.clone() else { return Ok(None) };
        // Only DoubleDutch's command line allows weak keys.
        let settings = if config.weak_keys { OF_DOUBLEDUTCH } else { OF_SERVE };
        let stamps = Mutex::new(stamps(&files));
        let current = ArcSwap::from_pointee(load(&files, settings)?);
        Ok(Some(Tls { files, settings, current, stamps, refusal_logged_at: Mutex::default() }))
    }

    /// Reads the files again. If they are invalid, the old certificates stay in use.
    pub(crate) fn reload(&self) -> Result<(), TlsError> {
        *self.stamps.lock() = stamps(&self.files);
        self.current.store(Arc::new(load(&self.files, self.settings)?));
        Ok(())
    }

    /// Only a refused client certificate gets a warning.
    pub(crate) fn log_failed_handshake(&self, error: &io::Error, address: Option<IpAddr>) {
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
        let Some(rustls::Error::InvalidCertificate(reason)) = cause else {
            return tracing::debug!(event = "handshake_failed", error = %error);
        };
        let mut logged_at = self.refusal_logged_at.lock();
        if logged_at.is_none_or(|at| at.elapsed() >= REFUSAL_LOG_INTERVAL) {
            *logged_at = Some(Instant::now());
            tracing::warn!(
                event = "client_certificate_refused",
                peer = address.map(tracing::field::display),
                reason = %reason,
                "the client needs a valid certificate that is signed by tls.client_ca"
            );
        }
    }

    /// Reasons for which clients may reject the certificate.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.current.load().warnings.clone()
    }

    /// The names and addresses in the certificate.
    pub(crate) fn names(&self) -> Vec<String> {
        self.current.load().names.clone()
    }

    /// Whether the certificate is its own issuer.
    pub(crate) fn is_self_signed(&self) -> bool {
        self.current.load().is_self_signed
    }

    /// Whether a file changed since it was last read.
    pub(crate) fn has_changed(&self) -> bool {
        *self.stamps.lock() != stamps(&self.files)
    }

    /// The acceptor for new connections.
    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        TlsAcceptor::from(self.current.load().config.clone())
    }

    /// Seconds until the certificate expires; negative afterwards.
    pub(crate) fn expires_in(&self) -> i64 {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.current.load().expires_at - i64::try_from(now.as_secs()).unwrap_or(i64::MAX)
    }
}

fn stamps(files: &TlsFiles) -> Stamps {
    let stamp = |path: &Path| std::fs::metadata(path).and_then(|file| file.modified()).ok();
    [stamp(&files.cert), stamp(&files.key), files.client_ca.as_deref().and_then(stamp)]
}

/// The provider of cryptography, named explicitly: rustls would panic if the program had two and had to choose.
fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

fn load(files: &TlsFiles, settings: SettingNames) -> Result<Loaded, TlsError> {
    let chain = certificates(&files.cert).map_err(|error| error.of(settings.cert))?;
    let expires_at = expiry(&chain[0]).unwrap_or(i64::MAX);
    let warnings = warnings(&chain[0], ASN1Time::now());
    let warnings = warnings.into_iter().map(|warning| {
        format!("the certificate in {} {warning} (check {})", files.cert.display(), settings.cert)
    });
    let warnings = warnings.collect();
    let names = names(&chain[0]);
    let is_self_signed = parsed(&chain[0])
        .is_some_and(|parsed| parsed.issuer().as_raw() == parsed.subject().as_raw());
    let key = private_key(&files.key).map_err(|error| error.of(settings.key))?;
    let unusable = |error| {
        TlsError::Unusable { cert: files.cert.clone(), key: files.key.clone(), error }
            .of(settings.both)
    };
    let builder = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(unusable)?;
    let builder = match &files.client_ca {
        None => builder.with_no_client_auth(),
        Some(path) => builder
            .with_client_cert_verifier(client_verifier(path).map_err(|error| error.of(CLIENT_CA))?),
    };
    let key = certified_key(chain, &key).map_err(unusable)?;
    let mut config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Loaded { config: Arc::new(config), expires_at, warnings, names, is_self_signed })
}

/// What is wrong with a PEM file.
fn in_words(error: &pem::Error) -> String {
    match error {
        pem::Error::MissingSectionEnd { .. } => "an END line is missing: it was cut off".to_owned(),
        pem::Error::IllegalSectionStart { .. } => "a BEGIN line in it is broken".to_owned(),
        other => other.to_string(),
    }
}

fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    let text =
        read_pem(path).map_err(|error| TlsError::Unreadable { path: shown_file(path), error })?;
    if text.contains("BEGIN ENCRYPTED PRIVATE KEY") || text.contains("Proc-Type: 4,ENCRYPTED") {
        return Err(TlsError::Encrypted { path: path.to_owned() });
    }
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|error| match error {
        pem::Error::NoItemsFound => TlsError::NoKey { path: path.to_owned() },
        error => TlsError::Pem { path: path.to_owned(), error },
    })
}

/// The certificate with its key. rustls does not parse certificates of version 1, which older tools create and
/// clients without verification accept. For those, this function checks that the key matches.
fn certified_key(
    chain: Vec<CertificateDer<'static>>,
    key: &PrivateKeyDer<'static>,
) -> Result<CertifiedKey, rustls::Error> {
    let provider = provider();
    let refused = match CertifiedKey::from_der(chain.clone(), key.clone_key(), &provider) {
        Err(refused @ rustls::Error::InvalidCertificate(_)) => refused,
        done => return done,
    };
    let Some(parsed) = parsed(&chain[0]).filter(|parsed| parsed.version() == X509Version::V1)
    else {
        return Err(refused);
    };
    let key = provider.key_provider.load_private_key(key.clone_key())?;
    if key.public_key().is_some_and(|own| *own != *parsed.public_key().raw) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    Ok(CertifiedKey::new(chain.clone(), key))
}

/// The names and addresses in a certificate.
fn names(certificate: &CertificateDer<'_>) -> Vec<String> {
    let parsed = parsed(certificate);
    let names = parsed.as_ref().and_then(|parsed| parsed.subject_alternative_name().ok().flatten());
    let names = names.iter().flat_map(|names| &names.value.general_names);
    let name = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => match bytes.len() {
            4 => <[u8; 4]>::try_from(*bytes).ok().map(|v4| IpAddr::from(v4).to_string()),
            _ => <[u8; 16]>::try_from(*bytes).ok().map(|v6| IpAddr::from(v6).to_string()),
        },
        _ => None,
    };
    names.filter_map(name).collect()
}

/// Reasons for which clients may reject a certificate with which the server can start.
fn warnings(certificate: &CertificateDer<'_>, now: ASN1Time) -> Vec<String> {
    let Some(parsed) = parsed(certificate) else { return Vec::new() };
    let mut warnings = Vec::new();
    let validity = parsed.validity();
    if validity.not_after < now {
        warnings.push(format!("expired on {}: clients reject it", validity.not_after));
    }
    if validity.not_before > now {
        warnings.push(format!(
            "is valid from {} on: clients reject it until then",
            validity.not_before
        ));
    }
    let is_authority = parsed
        .basic_constraints()
        .is_ok_and(|constraints| constraints.is_some_and(|constraints| constraints.value.ca));
    if is_authority {
        warnings.push(
            "is that of a certificate authority, and many clients, `tenure` among them, reject it for a server: make \
             it with basicConstraints=CA:FALSE"
                .to_owned(),
        );
    }
    if parsed.version() != X509Version::V1 && names(certificate).is_empty() {
        warnings.push(
            "names no host or address: clients reject it without a subjectAltName".to_owned(),
        );
    }
    if parsed.version() == X509Version::V1 {
        warnings.push(
            "is of version 1, and many clients, `tenure` among them, reject it: make one with \
             `openssl req -x509 -addext subjectAltName=… -addext basicConstraints=CA:FALSE`"
                .to_owned(),
        );
    }
    warnings
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let text =
        read_pem(path).map_err(|error| TlsError::Unreadable { path: shown_path(path), error })?;
    let chain = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    let chain = chain.map_err(|error| TlsError::Pem { path: path.to_owned(), error })?;
    if chain.is_empty() { Err(TlsError::Empty { path: path.to_owned() }) } else { Ok(chain) }
}

/// Requests a client certificate. Clients without one can use an API key.
fn client_verifier(
    path: &Path,
) -> Result<Arc<dyn rustls::server::danger::ClientCertVerifier>, TlsError> {
    let mut roots = RootCertStore::empty();
    let (added, _) = roots.add_parsable_certificates(certificates(path)?);
    if added == 0 {
        return Err(TlsError::Empty { path: path.to_owned() });
    }
    WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider())
        .allow_unauthenticated()
        .build()
        .map_err(|error| TlsError::ClientCa { path: path.to_owned(), error })
}

fn parsed<'a>(certificate: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    X509Certificate::from_der(certificate).ok().map(|(_, parsed)| parsed)
}

/// The time of expiry in seconds since 1970.
fn expiry(certificate: &CertificateDer<'_>) -> Option<i64> {
    Some(parsed(certificate)?.validity().not_after.timestamp())
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

    use super::*;

    fn warnings_of(change: impl FnOnce(&mut CertificateParams), seconds: i64) -> Vec<String> {
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        change(&mut params);
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        warnings(certificate.der(), ASN1Time::from_timestamp(seconds).unwrap())
    }

    #[test]
    fn certificates_that_clients_reject_cause_warnings() {
        let (now, long_ago) = (2_000_000_000, 1);
        assert_eq!(warnings_of(|_| {}, now), [""; 0]);
        let of_authority =
            warnings_of(|it| it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained), now);
        assert!(of_authority[0].contains("CA:FALSE"), "{of_authority:?}");
        let old = warnings_of(|it| it.not_after = rcgen::date_time_ymd(2025, 1, 1), now);
        assert!(old[0].contains("expired on") && old[0].contains("2025"), "{old:?}");
        let new = warnings_of(|it| it.not_before = rcgen::date_time_ymd(2025, 1, 1), long_ago);
        assert!(new[0].contains("is valid from"), "{new:?}");
        let nameless = warnings_of(|it| it.subject_alt_names.clear(), now);
        assert!(nameless[0].contains("subjectAltName"), "{nameless:?}");
    }

    #[test]
    fn errors_explain_why_a_key_cannot_be_used() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("server.key");
        let error_of = |text: &str| {
            std::fs::write(&path, text).unwrap();
            private_key(&path).err().map(|error| error.to_string()).unwrap_or_default()
        };
        let pair = KeyPair::generate().unwrap();
        let whole = format!("\u{feff}{}", pair.serialize_pem());
        assert_eq!(error_of(&whole), "", "the mark of editors does no harm");
        let kind = "ENCRYPTED PRIVATE KEY";
        let encrypted = format!("-----BEGIN {kind}-----\nAAAA\n-----END {kind}-----\n");
        assert!(error_of(&encrypted).contains("is encrypted: write it without a passphrase"));
        let certificate = CertificateParams::default().self_signed(&pair).unwrap().pem();
        assert!(error_of(&certificate).ends_with("server.key has no private key in it"));
        assert!(error_of(&whole[..60]).contains("it was cut off"), "{}", error_of(&whole[..60]));
    }
}
