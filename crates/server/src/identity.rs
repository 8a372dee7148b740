//! The other end of a connection.

use std::net::IpAddr;
use std::sync::Arc;

pub use tenure_service::{Forbidden, Identity, Limited, Needs, NotIdentified, Unauthenticated};

use crate::certificate_name::CertificateName;

/// The other end of a connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// Its address; `None` on a Unix socket.
    pub address: Option<IpAddr>,
    /// The names in its verified client certificate, by precedence.
    pub certificate: Option<Arc<[CertificateName]>>,
    /// Whether it connected to `admin_listen`.
    pub admin: bool,
    /// Whether operator routes, `/metrics` and the dashboard are served to it: there is no `admin_listen`, or it connected there.
    pub allows_operators: bool,
    /// Whether the connection is encrypted.
    pub tls: bool,
}

impl Peer {
    /// The other end of a connection that this server did not accept, as in a test of the routes.
    pub(crate) const UNKNOWN: Peer =
        Peer { address: None, certificate: None, admin: false, allows_operators: true, tls: false };
}
