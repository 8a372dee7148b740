//! The values of the URL option `tls`.

use crate::url::StoreUrl;

/// Whether connections are encrypted, from the weakest to the strictest. Only SQL databases have those between the two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Encryption {
    Disabled,
    /// If the server supports it, without verification.
    Preferred,
    /// Always, without verification.
    Required,
    /// A demand for a certificate from the given authority, with any name. The SQL library also trusts all public
    /// authorities, so a translated URL never has this mode.
    VerifiedAuthority,
    /// Always, and the certificate must be from a trusted authority, and name the host.
    Verified,
}

impl Encryption {
    /// That of a translated URL. The default is that of the SQL drivers.
    pub(crate) fn of(url: &StoreUrl) -> Self {
        let default = if has_files(url) { Self::Verified } else { Self::Preferred };
        url.option("tls").and_then(Self::parse).unwrap_or(default)
    }

    /// Also reads the words of libpq, MySQL and Go's client for MySQL.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        Some(match text.to_ascii_lowercase().replace('_', "-").as_str() {
            "off" | "false" | "disable" | "disabled" => Self::Disabled,
            "prefer" | "preferred" | "allow" => Self::Preferred,
            "require" | "required" | "no-verify" | "skip-verify" => Self::Required,
            "verify-ca" => Self::VerifiedAuthority,
            "on" | "true" | "verify-full" | "verify-identity" => Self::Verified,
            _ => return None,
        })
    }

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Disabled => "off",
            Self::Preferred => "prefer",
            Self::Required => "require",
            Self::VerifiedAuthority => "verify-ca",
            Self::Verified => "on",
        }
    }
}

/// Whether the URL names a certificate or a key.
pub(crate) fn has_files(url: &StoreUrl) -> bool {
    ["ca", "cert", "key"].iter().any(|name| url.option(name).is_some())
}
