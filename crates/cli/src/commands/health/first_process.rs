//! Finds the server that is the first process of a container. A health check has the same environment and files as
//! that server, so the server's command line leads to the same configuration.

use std::ffi::OsString;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use tenure_server::Listen;

use crate::commands::{Command, CommandLine, doubledutch, serve};
use crate::flag_variables;

/// The URL of the first process, if it is a server with a TCP address.
pub(super) fn url() -> Option<String> {
    let line = std::fs::read_to_string("/proc/1/cmdline").ok()?;
    let words: Vec<String> = line.split_terminator('\0').map(str::to_owned).collect();
    url_of(&words)
}

fn url_of(words: &[String]) -> Option<String> {
    // With `init: true` the first process is one that starts the server: `/sbin/docker-init -- /server 8000`.
    let dashes = words.iter().position(|word| word == "--");
    let words = &words[dashes.map_or(0, |dashes| dashes + 1)..];
    let (program, arguments) = words.split_first()?;
    match (program.rsplit('/').next()?, arguments.first()?.as_str()) {
        ("server", _) => url_of_doubledutch(arguments),
        (_, "doubledutch") => url_of_doubledutch(&arguments[1..]),
        ("tenure", first) if doubledutch::is_first_argument(first) => url_of_doubledutch(arguments),
        ("tenure", _) => url_of_serve(words),
        _ => None,
    }
}

fn url_of_doubledutch(arguments: &[String]) -> Option<String> {
    let line = tenure_server::doubledutch::CommandLine::parse(arguments).ok()?;
    let scheme = if line.plain { "http" } else { "https" };
    Some(format!("{scheme}://127.0.0.1:{}", line.port))
}

fn url_of_serve(words: &[String]) -> Option<String> {
    let words: Vec<OsString> = words.iter().map(OsString::from).collect();
    let line: CommandLine = flag_variables::parse_words(&words).ok()?;
    let Command::Serve(arguments) = line.command else { return None };
    let config = serve::load_config(*arguments, &line.global).ok()?;
    let mut listeners = config.listen.iter().chain(&config.admin_listen);
    let mut address = listeners.find_map(|listen| match listen {
        Listen::Tcp(address) => Some(*address),
        Listen::Unix(_) => None,
    })?;
    match address.ip() {
        IpAddr::V4(Ipv4Addr::UNSPECIFIED) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        IpAddr::V6(Ipv6Addr::UNSPECIFIED) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
        _ => {}
    }
    let scheme = if config.tls.is_some() { "https" } else { "http" };
    Some(format!("{scheme}://{address}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(line: &str) -> Option<String> {
        let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
        url_of(&words)
    }

    #[test]
    fn address_of_doubledutch_is_read_from_its_command_line() {
        assert_eq!(address("/server 8000").as_deref(), Some("https://127.0.0.1:8000"));
        assert_eq!(address("/tenure 8000").as_deref(), Some("https://127.0.0.1:8000"));
        assert_eq!(address("/tenure doubledutch 80 h 0").as_deref(), Some("http://127.0.0.1:80"));
        let below_init = address("/sbin/docker-init -- /server 8000");
        assert_eq!(below_init.as_deref(), Some("https://127.0.0.1:8000"));
    }

    #[test]
    fn address_of_serve_is_its_first_with_tcp() {
        let serve = |flags| address(&format!("/tenure serve --config /dev/null {flags}")).unwrap();
        assert_eq!(serve("--listen unix:/a,0.0.0.0:81 --insecure"), "http://127.0.0.1:81");
        assert_eq!(serve("--listen [::]:82 --tls-cert a --tls-key b"), "https://[::1]:82");
        assert_eq!(serve("--listen 127.0.0.5:83"), "http://127.0.0.5:83");
    }

    #[test]
    fn other_programs_have_no_address() {
        for line in ["/sbin/init splash", "/server", "sleep 8000", "hugo serve", "/tenure ls"] {
            assert_eq!(address(line), None, "{line}");
        }
    }
}
