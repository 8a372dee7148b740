//! The configuration of the ZeroMQ socket.

use std::net::SocketAddr;

use tenure_core::TableName;
use tenure_store::redaction::shown_value;

use crate::config::error::{ConfigError, value};
use crate::config::{ZmqConfig, file};

/// The socket, if the file has an address for it. `insecure` allows addresses other than loopback.
pub(super) fn resolve(
    file: &file::ZmqSection,
    insecure: bool,
) -> Result<Option<ZmqConfig>, ConfigError> {
    let tables = file.tables.clone().unwrap_or_default();
    for table in &tables {
        // The beginning of a name is one, too, except for an empty one.
        let name = table.strip_suffix('*').unwrap_or(table);
        if table != "*" && TableName::new(name).is_err() {
            return Err(value(
                "zmq.tables",
                format!(
                    "`{table}` is not the name of a table: use only letters, digits, `.`, `_` and `-`"
                ),
            ));
        }
    }
    let Some(text) = file.bind.as_ref().filter(|text| !text.is_empty()) else { return Ok(None) };
    let bind = address(text).ok_or_else(|| {
        value(
            "zmq.bind",
            format!("`{}` is not an address: use tcp://127.0.0.1:8866", shown_value(text)),
        )
    })?;
    if !insecure && !bind.ip().to_canonical().is_loopback() {
        let why = format!(
            "every program that reaches {text} could read the rows, because ZeroMQ has no keys: use 127.0.0.1, or, in \
             a private network, --insecure"
        );
        return Err(value("zmq.bind", why));
    }
    Ok(Some(ZmqConfig { bind, tables, topics: file.topics.unwrap_or(true) }))
}

/// `tcp://HOST:PORT`, in which `*` stands for all addresses, as in ZeroMQ.
fn address(text: &str) -> Option<SocketAddr> {
    let (host, port) = text.strip_prefix("tcp://")?.rsplit_once(':')?;
    let host = match host {
        "*" => "0.0.0.0",
        "localhost" => "127.0.0.1",
        host => host,
    };
    format!("{host}:{port}").parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn section(bind: &str, tables: &[&str]) -> file::ZmqSection {
        let tables = tables.iter().map(ToString::to_string).collect();
        file::ZmqSection { bind: Some(bind.to_owned()), tables: Some(tables), topics: None }
    }

    fn bound(bind: &str, insecure: bool) -> Result<String, String> {
        let resolved = resolve(&section(bind, &[]), insecure).map_err(|error| error.to_string())?;
        Ok(resolved.map_or("off".to_owned(), |config| config.bind.to_string()))
    }

    #[test]
    fn addresses_are_those_of_zeromq() {
        assert_eq!(bound("", false).unwrap(), "off");
        assert_eq!(bound("tcp://localhost:8866", false).unwrap(), "127.0.0.1:8866");
        assert_eq!(bound("tcp://[::1]:8866", false).unwrap(), "[::1]:8866");
        assert_eq!(bound("tcp://*:8866", true).unwrap(), "0.0.0.0:8866");
        for wrong in
            ["127.0.0.1:8866", "ipc:///run/x", "tcp://127.0.0.1", "tcp://db:8866", "tcp://"]
        {
            let complaint = bound(wrong, false).unwrap_err();
            assert!(
                complaint.starts_with("zmq.bind: ") && complaint.contains(wrong),
                "{complaint}"
            );
        }
        assert!(bound("tcp://*:8866", false).unwrap_err().contains("--insecure"));
    }

    #[test]
    fn tables_are_names_or_beginnings_of_names() {
        let resolved = |tables: &[&str]| resolve(&section("tcp://127.0.0.1:0", tables), false);
        let config = resolved(&["lport", "df_*"]).unwrap().unwrap();
        assert!(config.has_table("lport") && config.has_table("df_x") && config.has_table("df_"));
        assert!(!config.has_table("lport2") && !config.has_table("df"));
        assert!(resolved(&["*"]).unwrap().unwrap().has_table("any"));
        assert!(resolved(&[]).unwrap().unwrap().has_table("any"));
        for wrong in ["", "a/b", "a**", "a b"] {
            let complaint = resolved(&[wrong]).unwrap_err().to_string();
            assert!(complaint.starts_with("zmq.tables: "), "{complaint}");
        }
    }
}
