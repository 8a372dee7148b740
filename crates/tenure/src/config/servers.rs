//! Compares the servers of URLs, to decide which may get a secret.

use url::{Host, Url};

use crate::internal::url::{Location, parse};

/// The servers of a URL, as the HTTP client reads them. An invalid URL, or that of a database, has none.
pub(super) struct Servers(Vec<Url>);

impl Servers {
    pub(super) fn of(url: &str) -> Self {
        match parse(url).map(|target| target.location) {
            Ok(Location::Servers(servers)) => {
                let servers: Result<_, _> = servers.iter().map(|it| Url::parse(it)).collect();
                Servers(servers.unwrap_or_default())
            }
            _ => Servers(Vec::new()),
        }
    }

    /// Whether all are on this machine.
    pub(super) fn are_local(&self) -> bool {
        !self.0.is_empty() && self.0.iter().all(is_loopback)
    }

    pub(super) fn has_encrypted(&self) -> bool {
        self.0.iter().any(is_encrypted)
    }

    /// Whether all may get the secrets of a file that names these servers. `has_its_ca`: only the file's authority is trusted.
    pub(super) fn are_trusted_by(&self, named: &Servers, has_its_ca: bool) -> bool {
        self.0.iter().all(|server| {
            named.0.iter().any(|it| it.origin() == server.origin())
                || (has_its_ca && is_encrypted(server))
        })
    }

    /// A server on another machine that has no TLS, although an authority is configured for `named`, or else for all servers.
    pub(super) fn find_unencrypted(&self, named: Option<&Servers>) -> Option<String> {
        let has_authority = |server: &&Url| {
            named.is_none_or(|named| named.0.iter().any(|it| is_same_but_for_scheme(it, server)))
        };
        let mut plain = self.0.iter().filter(|it| !is_encrypted(it) && !is_loopback(it));
        plain.find(has_authority).map(|server| server.origin().ascii_serialization())
    }
}

fn is_encrypted(server: &Url) -> bool {
    server.scheme() == "https"
}

fn is_loopback(server: &Url) -> bool {
    server.host().is_some_and(|host| match host {
        Host::Domain(name) => name == "localhost",
        Host::Ipv4(address) => address.is_loopback(),
        Host::Ipv6(address) => address.is_loopback(),
    })
}

fn is_same_but_for_scheme(one: &Url, other: &Url) -> bool {
    // `port` is `None` for the default port of either scheme.
    let has_same_port =
        one.port() == other.port() || one.port_or_known_default() == other.port_or_known_default();
    one.host() == other.host() && has_same_port
}
