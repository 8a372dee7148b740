//! Databases as single servers with usual settings: the packages they need, and the URL of a running server.

use std::any::Any;

use crate::process::ServerError;

/// A kind of database.
pub struct Database {
    /// The scheme of its URLs.
    pub name: &'static str,
    /// Debian packages.
    pub packages: &'static [&'static str],
    pub(crate) is_installed: fn() -> bool,
    pub(crate) start: fn() -> Result<Running, ServerError>,
}

/// A server that runs until this is dropped or the process ends.
pub struct Running {
    /// Its URL, including a login if necessary.
    pub url: String,
    _server: Box<dyn Any + Send>,
}

impl Database {
    /// The Debian packages that it needs, unless it is installed.
    pub fn missing_packages(&self) -> &'static [&'static str] {
        if (self.is_installed)() { &[] } else { self.packages }
    }

    /// Starts a server, and waits until it accepts clients.
    pub fn start(&self) -> Result<Running, ServerError> {
        (self.start)()
    }
}

impl Running {
    pub(crate) fn new(url: String, server: impl Any + Send) -> Self {
        Running { url, _server: Box::new(server) }
    }
}

/// The URL with the option that turns off the pause after a loss of writes, and the refusal of a NATS that does not sync.
pub fn accepting_lost_writes(url: &str) -> String {
    format!("{url}{}lost_writes=accept", if url.contains('?') { '&' } else { '?' })
}
