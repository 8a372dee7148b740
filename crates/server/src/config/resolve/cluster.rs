//! The configuration of a node of a cluster.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use tenure_store::redaction::{shown_file, shown_value};

use crate::config::error::{ConfigError, value};
use crate::config::{ApiKey, ClusterConfig, Overrides, PeerSecret, file};
use crate::keys::read_first_line;

/// Shortest secret, in characters: 128 random bits in hexadecimal digits.
const SECRET_CHARS_MIN: usize = 32;

/// The cluster of flags, environment and file; `None` without peers. A node with a log in `data` reads the current
/// members there, so its file may still name the original ones, without the node itself.
pub(super) fn resolve(
    flags: &Overrides,
    file: &file::ClusterSection,
    data: &Path,
) -> Result<Option<ClusterConfig>, ConfigError> {
    let listen = flags.peer_listen.as_ref().or(file.peer_listen.as_ref());
    let listen = listen.filter(|text| !text.is_empty());
    let peers = peers(flags, file)?;
    if peers.is_empty() {
        return match listen {
            None => Ok(None),
            Some(_) => {
                Err(value("peers", "is missing: --peer-listen also needs --peers 1=HOST:PORT,2=…"))
            }
        };
    }
    let node = flags.node_id.or(file.node_id);
    let node = node.ok_or_else(|| {
        value("node_id", "is missing: set --node-id to the number of this node in --peers")
    })?;
    if !peers.contains_key(&node) && !tenure_log::has_log(data) {
        let why = format!(
            "node {node} itself is missing, and a new node must be in its own --peers: add {node}=HOST:PORT"
        );
        return Err(value("peers", why));
    }
    let listen = listen.ok_or_else(|| {
        value("peer_listen", "is missing: set --peer-listen to the address for the other nodes, such as 10.0.0.5:7521")
    })?;
    let listen: SocketAddr = listen.parse().map_err(|_| {
        value(
            "peer_listen",
            format!(
                "`{}` is not an address: use an IP address and a port, such as 10.0.0.5:7521",
                shown_value(listen)
            ),
        )
    })?;
    let source = flags.peer_secret.clone().or(file.peer_secret_file.clone().map(ApiKey::File));
    let secret_file = match &source {
        Some(ApiKey::File(path)) => Some(path.clone()),
        Some(ApiKey::Given(_)) | None => None,
    };
    let secret = secret("peer_secret_file", source)?;
    if peers.keys().eq([&1]) && !flags.new_cluster && !tenure_log::has_log(data) {
        let why = "names only this node, which has no data: if its cluster exists, list the other nodes, too; \
            to create a cluster, add --new-cluster for this one start";
        return Err(value("peers", why));
    }
    let accepted = flags.accepted_peer_secret_file.as_ref();
    let accepted_secret = accepted.or(file.accepted_peer_secret_file.as_ref()).map(|path| {
        let source = Some(ApiKey::File(path.clone()));
        self::secret("accepted_peer_secret_file", source).map(|secret| (secret, path.clone()))
    });
    let accepted_secret = accepted_secret.transpose()?;
    Ok(Some(ClusterConfig { node, listen, peers, secret, secret_file, accepted_secret }))
}

/// Checks a server without peers and without a database, which serves alone. Returns a warning.
///
/// With a node ID above 1, it was probably meant to join a cluster. Node 1 may begin alone. A server that has data
/// is never refused, because clients may depend on it.
pub(super) fn check_single_node(
    flags: &Overrides,
    file: &file::ClusterSection,
    data: &Path,
) -> Result<Option<String>, ConfigError> {
    let Some(node) = flags.node_id.or(file.node_id).filter(|node| *node > 1) else {
        return Ok(None);
    };
    let advice = format!(
        "without --peers, node {node} is a separate server, and grants locks that are held in its cluster: \
         set --peers 1=HOST:PORT,2=…, or remove --node-id"
    );
    let secret_file = file.peer_secret_file.as_ref().filter(|path| !path.as_os_str().is_empty());
    let has_secret = flags.peer_secret.is_some() || secret_file.is_some();
    if has_secret && !tenure_log::has_log(data) {
        return Err(value("peers", format!("is missing: {advice}")));
    }
    Ok(Some(advice))
}

fn peers(
    flags: &Overrides,
    file: &file::ClusterSection,
) -> Result<BTreeMap<u64, String>, ConfigError> {
    let pairs: Vec<(String, String)> = match &flags.peers {
        Some(texts) => texts
            .iter()
            .map(|text| {
                let (node, address) = text.split_once('=').unwrap_or((text, ""));
                (node.trim().to_owned(), address.trim().to_owned())
            })
            .collect(),
        None => file.peers.clone().into_iter().collect(),
    };
    let mut peers = BTreeMap::new();
    for (node, address) in pairs {
        let number = node.parse().ok().filter(|number| *number > 0);
        let has_port = address.rsplit_once(':').is_some_and(|(host, port)| {
            !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0)
        });
        let Some(number) = number.filter(|_| has_port) else {
            let peer = format!("{node}={address}");
            let why = format!(
                "`{}` is not NUMBER=HOST:PORT, such as 2=10.0.0.6:7521",
                shown_value(&peer)
            );
            return Err(value("peers", why));
        };
        if peers.insert(number, address).is_some() {
            return Err(value(
                "peers",
                format!("node {number} is repeated: give each node its own number"),
            ));
        }
    }
    Ok(peers)
}

fn secret(setting: &'static str, source: Option<ApiKey>) -> Result<PeerSecret, ConfigError> {
    let text = match source {
        Some(ApiKey::Given(text)) => text,
        Some(ApiKey::File(path)) => read_first_line(&path)
            .map_err(|error| ConfigError::unreadable(setting, shown_file(&path), &error))?,
        None => {
            return Err(value(
                setting,
                advice("is missing (--peer-secret-file or TENURE_PEER_SECRET)"),
            ));
        }
    };
    if text.chars().count() < SECRET_CHARS_MIN {
        return Err(value(setting, advice("has a secret that can be guessed")));
    }
    Ok(PeerSecret(text))
}

fn advice(what: &str) -> String {
    format!(
        "{what}: give all nodes the same secret of at least {SECRET_CHARS_MIN} characters; `openssl rand -hex 32` \
         prints a good one"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "0123456789abcdef0123456789abcdef";

    fn flags(node: u64, peers: &str) -> Overrides {
        Overrides {
            node_id: Some(node),
            peer_listen: Some("127.0.0.1:1".to_owned()),
            peers: Some(peers.split(',').map(str::to_owned).collect()),
            peer_secret: Some(ApiKey::Given(SECRET.to_owned())),
            ..Overrides::default()
        }
    }

    fn in_empty_directory(flags: &Overrides) -> Result<Option<ClusterConfig>, ConfigError> {
        let data = tempfile::tempdir().unwrap();
        resolve(flags, &file::ClusterSection::default(), data.path())
    }

    fn complaint(flags: &Overrides) -> String {
        in_empty_directory(flags).unwrap_err().to_string()
    }

    #[test]
    fn a_cluster_needs_peers() {
        let cluster = in_empty_directory(&flags(2, "1=a:1,2=b:2,3=c:3"));
        let cluster = cluster.unwrap().unwrap();
        assert_eq!((cluster.node, cluster.peers.len()), (2, 3));
        let none = in_empty_directory(&Overrides::default());
        assert_eq!(none.unwrap(), None);
    }

    #[test]
    fn errors_name_the_missing_or_invalid_value() {
        assert!(complaint(&flags(4, "1=a:1,2=b:2")).contains("node 4 itself"));
        assert!(complaint(&flags(1, "1=a:1,1=b:2")).contains("repeated"));
        for wrong in ["a:1", "1=a", "0=a:1", "x=a:1", "1=:1"] {
            assert!(complaint(&flags(1, wrong)).contains("NUMBER=HOST:PORT"), "{wrong}");
        }
        let short = Some(ApiKey::Given("short".to_owned()));
        let guessed = Overrides { peer_secret: short, ..flags(1, "1=a:1") };
        assert!(complaint(&guessed).contains("openssl rand"));
        let nobody = Overrides { peers: None, ..flags(1, "") };
        assert!(complaint(&nobody).contains("peers"));
        assert!(complaint(&Overrides { node_id: None, ..flags(1, "1=a:1") }).contains("node_id"));
    }
}
