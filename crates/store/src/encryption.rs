//! The values of the URL option `tls`.

/// Whether connections are encrypted, from the weakest to the strictest. Only SQL databases have those between the two.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Encryption {
    Disabled,
    /// If the server supports it, without verification.
    Preferred,
    /// Always, without verification.
    Required,
    /// Always, and the certificate must be from a trusted authority.
    VerifiedAuthority,
    /// As before, and it must name the host.
    Verified,
}

impl Encryption {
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
