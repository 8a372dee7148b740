//! The address of a database: `driver://user:password@host:port,host:port/path?option=value`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use crate::redaction::{HIDDEN, without_passwords};

/// A path with one of these may have the end of a password, or options after the wrong separator.
const MISPLACED: [char; 2] = ['@', '='];

/// Why a database URL is invalid. The message suggests a correction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BadUrl {
    /// The URL begins with a scheme that no driver of this build has.
    Driver {
        /// The text before the colon.
        driver: String,
    },
    /// A part of the URL is invalid.
    Part {
        /// Which part: `the port`, `the password`.
        part: &'static str,
        /// What is wrong with it.
        why: String,
    },
    /// The driver does not have this option.
    Option {
        /// The driver.
        driver: String,
        /// The option.
        option: String,
        /// The options that it has.
        known: &'static [&'static str],
    },
}

impl std::error::Error for BadUrl {}

/// The address of a database. `Display` and `Debug` omit the password.
#[derive(Clone, PartialEq, Eq)]
pub struct StoreUrl {
    /// The name of the driver.
    pub driver: String,
    /// The user name.
    pub user: Option<String>,
    /// The password.
    pub password: Option<String>,
    /// Hosts and their ports. IPv6 addresses have no brackets.
    pub hosts: Vec<(String, Option<u16>)>,
    /// The text after the hosts, without the first slash; without hosts, the path of a file.
    pub path: String,
    /// The options after the `?`. [`StoreUrl::allow_options`] rejects unknown ones.
    pub options: BTreeMap<String, String>,
}

impl StoreUrl {
    /// The value of an option.
    pub fn option(&self, name: &str) -> Option<&str> {
        self.options.get(name).map(String::as_str)
    }

    /// A user without a password, which the clients of NATS and Redis read as a secret.
    pub fn token(&self) -> Option<&str> {
        let is_secret = self.password.is_none() && matches!(&*self.driver, "nats" | "redis");
        self.user.as_deref().filter(|_| is_secret)
    }

    /// Whether a mistake may have put a password into the user or the path, which a database repeats in its errors.
    pub(crate) fn has_hidden_part(&self) -> bool {
        let is_in_user = self.user.as_ref().is_some_and(|user| user.contains(':'));
        is_in_user || !self.hosts.is_empty() && self.path.contains(MISPLACED)
    }

    /// Rejects other options than these.
    pub fn allow_options(&self, known: &'static [&'static str]) -> Result<(), BadUrl> {
        match self.options.keys().find(|option| !known.contains(&option.as_str())) {
            Some(option) => {
                Err(BadUrl::Option { driver: self.driver.clone(), option: option.clone(), known })
            }
            None => Ok(()),
        }
    }

    /// The hosts as `host:port`, with a default port.
    pub fn addresses(&self, default_port: u16) -> Vec<String> {
        let address = |(host, port): &(String, Option<u16>)| {
            format!("{}:{}", bracketed(host), port.unwrap_or(default_port))
        };
        self.hosts.iter().map(address).collect()
    }
}

/// A host as it is written before a port.
fn bracketed(host: &str) -> Cow<'_, str> {
    if host.contains(':') { format!("[{host}]").into() } else { host.into() }
}

impl fmt::Display for StoreUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.hosts.is_empty() {
            return write!(f, "{}:{}", self.driver, without_passwords(&self.path));
        }
        write!(f, "{}://", self.driver)?;
        if let Some(user) = &self.user
            && self.token().is_none()
        {
            write!(f, "{}@", if user.contains(':') { HIDDEN } else { user })?;
        }
        for (index, (host, port)) in self.hosts.iter().enumerate() {
            let comma = if index > 0 { "," } else { "" };
            write!(f, "{comma}{}", bracketed(host).replace('/', "%2F"))?;
            if let Some(port) = port {
                write!(f, ":{port}")?;
            }
        }
        write!(f, "/{}", if self.path.contains(MISPLACED) { HIDDEN } else { &self.path })
    }
}

impl fmt::Debug for StoreUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "StoreUrl({self})")
    }
}
