//! The schemes and options of the databases' own clients, and what they mean here.

use crate::encryption::Encryption::{self, Preferred, Required, Verified, VerifiedAuthority};

/// The schemes that demand TLS.
pub(crate) const TLS_SCHEMES: [&str; 3] = ["rediss", "valkeys", "tls"];

/// The name of the driver for a URL's scheme, such as `postgres` for `postgresql+psycopg`. Other schemes are returned unchanged.
pub fn driver_of_scheme(scheme: &str) -> &str {
    // SQLAlchemy names its client library after a `+`. Other programs ask for TLS there.
    let database = match scheme.split_once('+') {
        Some((database, library)) if !is_about_security(library) => database,
        _ => scheme,
    };
    match (database, scheme) {
        ("postgres" | "postgresql", _) => "postgres",
        ("mysql" | "mysql2" | "mariadb", _) => "mysql",
        (_, "rediss" | "valkey" | "valkeys") => "redis",
        (_, "tls") => "nats",
        _ => scheme,
    }
}

/// Whether an unknown name may be a demand that must not be ignored.
pub(crate) fn is_about_security(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    ["ssl", "tls", "gssenc", "require", "verify", "binding"].iter().any(|word| name.contains(word))
}

/// Whether an option of any database's own client names a file.
pub(crate) fn is_file_alias(name: &str, value: &str) -> bool {
    matches!(tls_meaning(&folded(name), value), Some(Meaning::Option(_)))
}

/// What an option of another client means.
pub(crate) enum Meaning {
    /// An option of the driver, or one that replaces a part of the URL.
    Option(&'static str),
    /// A value of `tls`.
    Mode,
    /// At least this encryption.
    Demand(Encryption),
    /// It tunes that client, or asks for what the driver does anyway.
    Ignored,
}

/// `None` for the driver's own options but `tls`, and for those that it cannot follow.
pub(crate) fn meaning(driver: &str, name: &str, value: &str) -> Option<Meaning> {
    let (name, value) = (&folded(name), &value.to_ascii_lowercase());
    let own = match driver {
        "postgres" => postgres_meaning(name, value).or_else(|| sql_meaning(name, value)),
        "mysql" => mysql_meaning(name, value).or_else(|| sql_meaning(name, value)),
        "redis" => redis_meaning(name, value),
        _ => return (name == "tls").then_some(Meaning::Mode),
    };
    own.or_else(|| tls_meaning(name, value))
}

/// Clients write `ssl-mode`, `ssl_mode` or `sslMode`.
pub(crate) fn folded(name: &str) -> String {
    name.to_ascii_lowercase().replace(['-', '_'], "")
}

fn tls_meaning(name: &str, value: &str) -> Option<Meaning> {
    Some(match (name, value) {
        ("ssl" | "usessl" | "requiressl", "false" | "0") => Meaning::Ignored,
        ("sslrootcert", "system") | ("ssl", "1") => Meaning::Demand(Verified),
        ("tls" | "ssl" | "sslmode", _) => Meaning::Mode,
        ("sslrootcert" | "sslca" | "sslcacerts", _) => Meaning::Option("ca"),
        ("sslcert" | "sslcertfile", _) => Meaning::Option("cert"),
        ("sslkey" | "sslkeyfile", _) => Meaning::Option("key"),
        _ => return None,
    })
}

fn sql_meaning(name: &str, value: &str) -> Option<Meaning> {
    Some(match (name, value) {
        ("user", _) => Meaning::Option("user"),
        ("password", _) => Meaning::Option("password"),
        ("sslaccept", "strict") => Meaning::Demand(Verified),
        ("usessl" | "requiressl", "true" | "1") | ("sslaccept", "accept_invalid_certs") => {
            Meaning::Demand(Required)
        }
        ("connecttimeout" | "connectionlimit" | "pooltimeout" | "statementcachecapacity", _) => {
            Meaning::Ignored
        }
        _ => return None,
    })
}

fn postgres_meaning(name: &str, value: &str) -> Option<Meaning> {
    Some(match (name, value) {
        ("dbname", _) => Meaning::Option("path"),
        // The client library has no channel binding. Verification prevents the same attack.
        ("channelbinding", "require") => Meaning::Demand(Verified),
        ("sslnegotiation", "direct") => Meaning::Demand(Required),
        ("channelbinding" | "gssencmode", "prefer" | "disable")
        | ("targetsessionattrs", "any" | "read-write" | "primary")
        | ("sslminprotocolversion", "tlsv1" | "tlsv1.1" | "tlsv1.2")
        | ("sslnegotiation", "postgres")
        | ("schema", "public")
        | ("keepalives" | "keepalivesidle" | "keepalivesinterval" | "keepalivescount", _)
        | ("tcpusertimeout" | "clientencoding" | "fallbackapplicationname", _)
        | ("loadbalancehosts" | "sslsni" | "sslcompression" | "pgbouncer" | "supa", _) => {
            Meaning::Ignored
        }
        _ => return None,
    })
}

fn mysql_meaning(name: &str, value: &str) -> Option<Meaning> {
    Some(match (name, value) {
        ("socket" | "unixsocket", _) => Meaning::Option("host"),
        ("sslverifyidentity" | "sslverifyservercert" | "sslcheckhostname", "true" | "1")
        | ("ssl", r#"{"rejectunauthorized":true}"#) => Meaning::Demand(Verified),
        ("sslverifycert" | "verifyservercertificate", "true" | "1") => {
            Meaning::Demand(VerifiedAuthority)
        }
        ("ssl", r#"{"rejectunauthorized":false}"#) => Meaning::Demand(Required),
        ("sslverifycert" | "verifyservercertificate", "false" | "0") => Meaning::Demand(Preferred),
        ("sslverifyidentity" | "sslverifyservercert" | "sslcheckhostname", "false" | "0")
        | ("charset" | "collation" | "reconnect" | "parsetime" | "readtimeout", _)
        | ("writetimeout" | "allowpublickeyretrieval" | "getserverpublickey", _) => {
            Meaning::Ignored
        }
        _ => return None,
    })
}

fn redis_meaning(name: &str, value: &str) -> Option<Meaning> {
    Some(match (name, value) {
        ("db", _) => Meaning::Option("path"),
        ("username", _) => Meaning::Option("user"),
        ("password", _) => Meaning::Option("password"),
        ("sslcertreqs", "required" | "cert_required") => Meaning::Demand(Verified),
        // With TLS, the driver always verifies.
        ("sslcertreqs" | "sslcheckhostname" | "protocol" | "healthcheckinterval", _)
        | ("sockettimeout" | "socketconnecttimeout" | "socketkeepalive", _) => Meaning::Ignored,
        _ => return None,
    })
}
