//! The format of the configuration file. All keys are optional; an unknown one stops the start.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use serde::Deserialize;
use serde::de::{Deserializer, Error, Unexpected};

use super::parse_duration;

/// The first line of each section of [`File`].
pub(super) const SECTIONS: [&str; 10] = [
    "[server]",
    "[tls]",
    "[backend]",
    "[limits]",
    "[[keys]]",
    "[doubledutch]",
    "[log]",
    "[cluster]",
    "[redis]",
    "[zmq]",
];

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct File {
    pub(super) server: ServerSection,
    pub(super) tls: TlsSection,
    pub(super) backend: BackendSection,
    pub(super) limits: LimitsSection,
    pub(super) keys: Vec<KeySection>,
    pub(super) doubledutch: DoubleDutchSection,
    pub(super) log: LogSection,
    pub(super) cluster: ClusterSection,
    pub(super) redis: RedisSection,
    pub(super) zmq: ZmqSection,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct ServerSection {
    #[serde(deserialize_with = "one_or_many")]
    pub(super) listen: Option<Vec<String>>,
    pub(super) admin_listen: Option<String>,
    pub(super) name: Option<String>,
    pub(super) insecure: Option<bool>,
    #[serde(deserialize_with = "one_or_many")]
    pub(super) cors_origins: Option<Vec<String>>,
    pub(super) dashboard: Option<bool>,
    pub(super) hold: Option<Span>,
    pub(super) idle_timeout: Option<Span>,
    pub(super) header_timeout: Option<Span>,
    pub(super) drain: Option<Span>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct TlsSection {
    pub(super) cert: Option<PathBuf>,
    pub(super) key: Option<PathBuf>,
    pub(super) client_ca: Option<PathBuf>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct BackendSection {
    pub(super) data: Option<PathBuf>,
    pub(super) durability: Option<String>,
    pub(super) store: Option<String>,
    pub(super) epoch: Option<u64>,
    pub(super) format_version: Option<u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct ClusterSection {
    pub(super) node_id: Option<u64>,
    pub(super) peer_listen: Option<String>,
    pub(super) peers: BTreeMap<String, String>,
    pub(super) peer_secret_file: Option<PathBuf>,
    pub(super) accepted_peer_secret_file: Option<PathBuf>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct RedisSection {
    #[serde(deserialize_with = "one_or_many")]
    pub(super) listen: Option<Vec<String>>,
    pub(super) sentinel: Option<String>,
    pub(super) advertise: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct ZmqSection {
    pub(super) bind: Option<String>,
    #[serde(deserialize_with = "one_or_many")]
    pub(super) tables: Option<Vec<String>>,
    pub(super) topics: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct LimitsSection {
    pub(super) connections: Option<usize>,
    pub(super) connections_per_address: Option<usize>,
    pub(super) session_waits: Option<usize>,
    pub(super) waiters: Option<usize>,
    pub(super) sessions: Option<usize>,
    pub(super) shares: Option<bool>,
    pub(super) changes_kept: Option<Span>,
    pub(super) incidents_kept: Option<Span>,
    pub(super) long_wait: Option<Span>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct KeySection {
    pub(super) name: String,
    pub(super) sha256: Option<String>,
    pub(super) certificate: Option<String>,
    #[serde(deserialize_with = "texts")]
    pub(super) roles: Vec<String>,
    #[serde(default, deserialize_with = "texts")]
    pub(super) prefixes: Vec<String>,
    pub(super) max_ttl: Option<Span>,
    pub(super) held: Option<u32>,
    pub(super) waiting: Option<u32>,
    pub(super) sessions: Option<u32>,
    pub(super) requests_per_second: Option<u32>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct DoubleDutchSection {
    pub(super) enabled: Option<bool>,
    pub(super) status_tokens: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(super) struct LogSection {
    pub(super) level: Option<String>,
    pub(super) format: Option<String>,
    pub(super) slow: Option<Span>,
    pub(super) access: Option<bool>,
}

/// A list of strings, or one string alone.
fn texts<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a string in quotes, or a list of such strings")]
    enum Written {
        One(String),
        Many(Vec<String>),
    }
    Ok(match Written::deserialize(deserializer)? {
        Written::One(text) => vec![text],
        Written::Many(texts) => texts,
    })
}

fn one_or_many<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Vec<String>>, D::Error> {
    texts(from).map(Some)
}

/// A duration: a number of seconds, or a string with units.
#[derive(Clone, Copy, Debug)]
pub(super) struct Span(pub(super) Duration);

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Written {
            Whole(u64),
            Fraction(f64),
            Text(String),
        }
        let text = match Written::deserialize(deserializer)? {
            Written::Whole(seconds) => seconds.to_string(),
            Written::Fraction(seconds) => seconds.to_string(),
            Written::Text(text) => text,
        };
        parse_duration(&text).map(Span).ok_or_else(|| {
            D::Error::invalid_value(
                Unexpected::Str(&text),
                &"a duration such as \"25s\" or \"500ms\"",
            )
        })
    }
}
