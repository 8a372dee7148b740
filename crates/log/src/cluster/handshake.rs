//! The first exchange on a connection between nodes: the caller introduces itself, and the other node accepts or rejects it.

use std::io;

use serde::{Deserialize, Serialize};
use tenure_core::FormatVersion;
use tokio::io::AsyncWriteExt;

use super::frame::{frame, read_frame};
use super::transport::Stream;
use crate::versions::NodeVersion;
use crate::wal::position::LogPosition;
use crate::wal::record::{EntryId, Member};

/// The version of the protocol between nodes. Sent as the call number of the handshake.
const PROTOCOL: u64 = 1;

/// A node as it introduces itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeInfo {
    /// The node id.
    pub(crate) node: u64,
    /// The random id of its log.
    pub(crate) log: u64,
    /// The random id of its process.
    pub(crate) incarnation: u64,
    /// The cluster id. `None`: the node is new.
    pub(crate) cluster: Option<u64>,
    /// The log entry that its list of members is from.
    pub(crate) members_from: Option<EntryId>,
    /// Whether it serves clients. A cluster member without a majority does not.
    pub(crate) is_serving: bool,
}

/// What the caller sends.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Handshake {
    pub(super) from: NodeInfo,
    /// The caller's own entry in its list of members.
    pub(super) caller_member: Option<Member>,
    /// The id of the node that the caller wants to reach.
    pub(super) to: u64,
    /// The log id by which the caller knows that node. 0 if it does not know it yet.
    pub(super) log: u64,
    /// The caller only wants to know which node answers, and ends the connection after the reply. Any node with the shared
    /// secret may probe: a removed node that joins again has to check the leader that calls it.
    pub(super) is_probe: bool,
    /// The version of the lock rules by which the caller applies the log.
    pub(super) rules: u64,
}

/// The reply to an accepted caller.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct HandshakeReply {
    pub(super) node: NodeInfo,
    /// If this node leads: how far it knows the caller's log to have reached.
    pub(super) known_position: Option<LogPosition>,
}

/// Why a caller is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub(super) struct Rejection {
    pub(super) kind: RejectionKind,
    pub(super) why: String,
}

/// The rejections on which a caller acts. Encoded by position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum RejectionKind {
    Other,
    Removed,
    TooOld,
}

impl Rejection {
    pub(super) fn removed(node: u64) -> Self {
        let why = format!("node {node} was removed: it is not a member of this cluster");
        Rejection { kind: RejectionKind::Removed, why }
    }

    pub(super) fn too_old(node: u64, known: FormatVersion, needed: FormatVersion) -> Self {
        let why = format!(
            "the cluster needs format version {needed}, and node {node} knows only up to {known}: install a newer version of \
             Tenure on node {node}"
        );
        Rejection { kind: RejectionKind::TooOld, why }
    }
}

impl From<String> for Rejection {
    fn from(why: String) -> Self {
        Rejection { kind: RejectionKind::Other, why }
    }
}

impl From<io::Error> for Rejection {
    fn from(error: io::Error) -> Self {
        error.to_string().into()
    }
}

impl From<Rejection> for io::Error {
    fn from(rejection: Rejection) -> Self {
        rejected(rejection.why)
    }
}

/// The decision of the called node, and its version.
pub(super) type Response = (Result<HandshakeReply, Rejection>, NodeVersion);

/// Introduces this node to the one that it called.
pub(super) async fn send_handshake(
    stream: &mut Box<dyn Stream>,
    handshake: Handshake,
) -> io::Result<Response> {
    stream.write_all(&frame(PROTOCOL, &handshake)).await?;
    stream.flush().await?;
    let (protocol, body) = read_frame(stream).await?;
    check_protocol(protocol)?;
    decode_response(&body)
}

/// Reads the caller's handshake. The inner error is for the caller: it speaks another version of the protocol.
pub(super) async fn read_handshake(
    stream: &mut Box<dyn Stream>,
) -> io::Result<io::Result<Handshake>> {
    let (protocol, body) = read_frame(stream).await?;
    Ok(check_protocol(protocol).and_then(|()| decode(&body)))
}

/// Answers a handshake.
pub(super) async fn send_response(
    stream: &mut Box<dyn Stream>,
    response: Response,
) -> io::Result<()> {
    stream.write_all(&frame(PROTOCOL, &encodable(response))).await?;
    stream.flush().await
}

/// The parts are encoded by position. The second repeats a field of the third, and 0.7.0 expects it.
fn encodable((reply, version): Response) -> impl Serialize {
    let kind = reply.as_ref().err().map_or(RejectionKind::Other, |rejection| rejection.kind);
    (reply.map_err(|rejection| rejection.why), version.format_allowed, version, kind)
}

fn decode_response(body: &[u8]) -> io::Result<Response> {
    let ((reply, _, version), rest): ((Result<_, String>, FormatVersion, _), _) =
        postcard::take_from_bytes(body).map_err(invalid)?;
    // A later program may have more kinds.
    let kind = decode(rest).unwrap_or(RejectionKind::Other);
    Ok((reply.map_err(|why| Rejection { kind, why }), version))
}

/// Why a node is rejected that has another log than the member with its id, whose address is `peer`.
pub(super) fn other_data(info: &NodeInfo, peer: &str) -> String {
    let node = info.node;
    match info.cluster {
        None => format!(
            "node {node} does not have the data that it joined with: if that data is lost, run `tenure cluster add {node}={peer}`"
        ),
        // No remedy, because the list of members may be what is out of date.
        Some(_) => format!(
            "node {node} has other data than the member list expects: either its data or the list is from before \
             node {node} was replaced"
        ),
    }
}

/// The error for a rejected connection.
pub(super) fn rejected(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::PermissionDenied, why)
}

fn check_protocol(version: u64) -> io::Result<()> {
    if version == PROTOCOL {
        return Ok(());
    }
    Err(rejected(format!(
        "the other node uses version {version} of the protocol between nodes, this one {PROTOCOL}: install the same \
         version of Tenure on both"
    )))
}

fn decode<'a, T: Deserialize<'a>>(body: &'a [u8]) -> io::Result<T> {
    postcard::from_bytes(body).map_err(invalid)
}

fn invalid(error: postcard::Error) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, error)
}

#[cfg(test)]
mod tests {
    use tenure_core::RULES;

    use super::*;
    use crate::versions::{Program, Versions};

    const OWN: NodeInfo = NodeInfo {
        node: 1,
        log: 11,
        incarnation: 1,
        cluster: Some(11),
        members_from: None,
        is_serving: true,
    };

    #[tokio::test]
    async fn node_with_another_protocol_version_is_rejected() {
        let (ours, mut theirs) = tokio::io::duplex(4096);
        let newer = async {
            read_frame(&mut theirs).await.unwrap();
            theirs.write_all(&frame(PROTOCOL + 1, &"a message of a later version")).await.unwrap();
        };
        let mut ours: Box<dyn Stream> = Box::new(ours);
        let handshake = Handshake {
            from: OWN,
            caller_member: None,
            to: 2,
            log: 0,
            is_probe: false,
            rules: RULES,
        };
        let greeting = send_handshake(&mut ours, handshake);
        let refused = tokio::join!(greeting, newer).0.unwrap_err().to_string();
        assert!(refused.contains("version 2") && refused.contains("this one 1"), "{refused}");
    }

    #[test]
    fn response_has_its_version_and_the_kind_of_its_rejection() {
        let version = Versions::new(Program::default(), None).own(FormatVersion::OLDEST_WRITTEN);
        let sent = encodable((Err(Rejection::removed(2)), version.clone()));
        let (reply, read) = decode_response(&postcard::to_stdvec(&sent).unwrap()).unwrap();
        assert_eq!((reply.unwrap_err(), read), (Rejection::removed(2), version));
    }
}
