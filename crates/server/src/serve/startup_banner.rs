//! The text that a server prints when it has started.

use std::io::{self, IsTerminal, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use tenure_log::Durability;
use tenure_store::StoreUrl;
use tenure_store::redaction::without_passwords;

use super::Service;
use super::secret::{self, Secret};
use crate::config::{Config, PORT};
use crate::listen::Purpose;

/// Prints the addresses, where the data and the API key are, and a command to try.
pub(super) fn print(config: &Config, service: &Service) {
    let text = without_passwords(&text(config, service));
    // The server also runs with a closed standard output.
    let _ = io::stdout().write_all(text.as_bytes());
    let _ = io::stdout().flush();
}

fn text(config: &Config, service: &Service) -> String {
    let mut text = String::new();
    let scheme = if service.is_encrypted() { "https" } else { "http" };
    let version = env!("CARGO_PKG_VERSION");
    for listener in service.listeners() {
        let (what, scheme) = match listener.purpose {
            Purpose::Public => ("serving at", scheme),
            Purpose::Admin => ("operators at", scheme),
            Purpose::Redis => {
                ("Redis locks at", if service.is_encrypted() { "rediss" } else { "redis" })
            }
        };
        let address = match listener.address {
            Some(address) => format!("{scheme}://{address}"),
            None => listener.name.clone(),
        };
        text += &format!("tenure {version} {what} {address}\n");
    }
    text += &match (&config.store, config.settings.durability) {
        (Some(url), _) => database_text(url, service),
        (None, Durability::Disk) => {
            format!("data in {}{}\n", config.data.display(), novelty(service))
        }
        (None, Durability::Memory) => {
            "data in memory only: it is gone when this process ends\n".to_owned()
        }
    };
    if let Some(warning) = new_data_warning(config).filter(|_| service.is_new()) {
        text += &format!("warning: {warning}\n");
    }
    if let Some(address) = service.zmq_address() {
        text += &format!("changes of rows at tcp://{address}\n");
    }
    for warning in [secret::warnings(config), service.certificate_warnings()].concat() {
        text += &format!("warning: {warning}\n");
    }
    if let Some(Secret { text: key, file: Some(file), new }) = service.secret() {
        // Other output is usually stored, as in the log of a container.
        text += &match *new && io::stdout().is_terminal() {
            true => format!("API key {key} (made now, kept in {})\n", file.display()),
            false => format!("API key in {}\n", file.display()),
        };
    }
    if !config.settings.doubledutch.enabled {
        if let Some(address) = dashboard_address(config, service) {
            text += &format!("dashboard at {scheme}://{address}/\n");
        }
        let variables = client_environment(config, service, scheme);
        text += &format!(
            "try it, in any terminal:\n  export {}\n  tenure lock demo -- echo \"only one of us at a time\"\n",
            variables.join(" ")
        );
    }
    text
}

/// The warning for a new data directory that the operator may have got by starting in another working directory.
pub(super) fn new_data_warning(config: &Config) -> Option<String> {
    // The user of a program that starts a server of its own cannot set its flags.
    (config.store.is_none() && config.is_data_relative && !config.exit_with_stdin).then(|| {
        format!(
            "starting with no locks in {}, which depends on the working directory; to keep the locks of \
             an earlier start, set --data or TENURE_DATA to the full path of its data",
            without_passwords(&config.data.to_string_lossy())
        )
    })
}

fn novelty(service: &Service) -> &'static str {
    if service.is_new() { " (new and empty)" } else { "" }
}

/// The address at which a browser gets the dashboard.
fn dashboard_address(config: &Config, service: &Service) -> Option<String> {
    let purpose = if config.admin_listen.is_some() { Purpose::Admin } else { Purpose::Public };
    let address = service
        .listeners()
        .iter()
        .find_map(|listener| listener.address.filter(|_| listener.purpose == purpose))
        .filter(|_| config.settings.dashboard)?;
    Some(certified_address(connectable_address(address), &service.certified_names()))
}

/// The database and its warnings.
fn database_text(url: &StoreUrl, service: &Service) -> String {
    let status = service.app().backend.status();
    let mut text = format!("locks in {url}{}\n", novelty(service));
    for warning in &status.warnings {
        text += &format!("warning: {warning}\n");
    }
    if status.efficiency_only {
        text += "efficiency only: after a failure of this database two may hold one lock\n";
    }
    text
}

/// The environment variables with which the command line finds this server and its API key from any directory, as
/// words for a shell.
fn client_environment(config: &Config, service: &Service, scheme: &str) -> Vec<String> {
    let mut variables = Vec::new();
    let public = service
        .listeners()
        .iter()
        .find_map(|listener| listener.address.filter(|_| listener.purpose == Purpose::Public));
    let names = service.certified_names();
    let public = public.map(connectable_address);
    if let Some(address) = public.filter(|at| is_not_default(at) || scheme != "http") {
        variables.push(format!("TENURE_URL={scheme}://{}", certified_address(address, &names)));
    }
    if let Some(tls) = config.tls.as_ref().filter(|_| service.is_self_signed()) {
        variables.push(format!("TENURE_CA={}", shell_path(&tls.cert)));
    }
    variables.push(match service.secret() {
        Some(Secret { file: Some(file), .. }) => {
            format!("TENURE_API_KEY_FILE={}", shell_path(file))
        }
        _ => "TENURE_API_KEY=…".to_owned(),
    });
    variables
}

/// The absolute path, quoted for a shell.
fn shell_path(path: &Path) -> String {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    crate::shell_word(&path.display().to_string())
}

/// The address with a name from the certificate.
fn certified_address(address: SocketAddr, names: &[String]) -> String {
    let is_named = names.iter().any(|name| *name == address.ip().to_string());
    // A wildcard is not the name of a host.
    let name = names.iter().find(|name| !name.contains('*')).filter(|_| !is_named);
    match name {
        Some(name) if name.contains(':') => format!("[{name}]:{}", address.port()),
        Some(name) => format!("{name}:{}", address.port()),
        None => address.to_string(),
    }
}

/// Replaces an unspecified address such as 0.0.0.0, to which clients cannot connect, by loopback.
fn connectable_address(address: SocketAddr) -> SocketAddr {
    let here = match address.ip() {
        ip if !ip.is_unspecified() => ip,
        IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
    };
    SocketAddr::new(here, address.port())
}

/// Whether this is not the default address of the command line.
fn is_not_default(address: &SocketAddr) -> bool {
    *address != SocketAddr::from(([127, 0, 0, 1], PORT))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_has_a_name_from_the_certificate() {
        let address = "127.0.0.1:7420".parse().unwrap();
        let called = |names: &[&str]| {
            certified_address(address, &names.iter().map(ToString::to_string).collect::<Vec<_>>())
        };
        assert_eq!(called(&[]), "127.0.0.1:7420");
        assert_eq!(called(&["locks.example.org", "127.0.0.1"]), "127.0.0.1:7420");
        assert_eq!(called(&["*.example.org", "localhost"]), "localhost:7420");
        assert_eq!(called(&["::1"]), "[::1]:7420");
    }

    #[test]
    fn paths_are_absolute_and_quoted() {
        assert_eq!(shell_path(Path::new("/a b/it's")), r"'/a b/it'\''s'");
        let here = std::env::current_dir().unwrap().join("data/api-key");
        assert!(shell_path(Path::new("./data/api-key")).contains(here.to_str().unwrap()));
    }

    #[test]
    fn unspecified_addresses_become_loopback() {
        for (listens, reached) in [
            ("0.0.0.0:7420", "127.0.0.1:7420"),
            ("[::]:80", "[::1]:80"),
            ("10.0.0.5:7420", "10.0.0.5:7420"),
        ] {
            let connectable_address = connectable_address(listens.parse().unwrap());
            assert_eq!(connectable_address, reached.parse().unwrap(), "{listens}");
        }
    }
}
