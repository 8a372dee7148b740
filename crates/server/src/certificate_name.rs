//! The names by which a client certificate can identify a key.

use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

/// A name in a client certificate. The kinds never match each other, because an authority may check only one of them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum CertificateName {
    /// A URI among its alternative names, such as a SPIFFE ID.
    Uri(String),
    /// A DNS name among its alternative names, in lower case.
    Dns(String),
    /// The common name of its subject.
    Common(String),
}

impl CertificateName {
    /// Reads a URI or a DNS name without wildcards.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        // openssl prints these labels before the names.
        let has_label = text.starts_with("URI:") || text.starts_with("DNS:");
        if text.is_empty()
            || has_label
            || text.contains(|c: char| !c.is_ascii_graphic() || c == '*')
        {
            return None;
        }
        if text.contains(':') {
            return Some(Self::Uri(text.to_owned()));
        }
        let is_host = text.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c));
        is_host.then(|| Self::Dns(text.to_ascii_lowercase()))
    }

    /// The names of a verified certificate by precedence: URIs, DNS names, the common name.
    pub(crate) fn all_of(der: &[u8]) -> Vec<Self> {
        let Ok((_, certificate)) = X509Certificate::from_der(der) else { return Vec::new() };
        let extension = certificate.subject_alternative_name().ok().flatten();
        let alternatives = extension.iter().flat_map(|extension| &extension.value.general_names);
        let mut names = Vec::from_iter(alternatives.filter_map(|name| match name {
            GeneralName::URI(uri) => Some(Self::Uri((*uri).to_owned())),
            GeneralName::DNSName(host) => Some(Self::Dns(host.to_ascii_lowercase())),
            _ => None,
        }));
        names.sort_by_key(|name| matches!(name, Self::Dns(_)));
        // Of two common names, it is not known which one the authority meant.
        if let [name] = Vec::from_iter(certificate.subject().iter_common_name())[..] {
            names.extend(name.as_str().ok().map(|name| Self::Common(name.to_owned())));
        }
        names
    }

    pub(crate) fn as_str(&self) -> &str {
        let (Self::Uri(text) | Self::Dns(text) | Self::Common(text)) = self;
        text
    }
}
