//! The first exchange on a connection between nodes: the caller introduces itself, and the other node accepts or rejects it.

use std::io;

use serde::{Deserialize, Serialize};
use tenure_core::FormatVersion;
use tokio::io::AsyncWriteExt;

use super::frame::{frame, read_frame};
use super::transport::Stream;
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

/// Introduces this node to the one that it called. `expected` is what is known of that node. Returns the reply, and the
/// version of the commands that the other node knows.
pub(super) async fn send_handshake(
    stream: &mut Box<dyn Stream>,
    handshake: Handshake,
    expected: &Member,
) -> io::Result<(HandshakeReply, FormatVersion)> {
    let to = handshake.to;
    stream.write_all(&frame(PROTOCOL, &handshake)).await?;
    stream.flush().await?;
    let (protocol, body) = read_frame(stream).await?;
    check_protocol(protocol)?;
    let (reply, commands) = decode_reply(&body)?;
    let reply = reply.map_err(rejected)?;
    if expected.log != 0 && expected.log != reply.node.log {
        return Err(rejected(lost_its_data(to)));
    }
    Ok((reply, commands))
}

/// Reads the caller's handshake. The inner error is for the caller: it speaks another version of the protocol.
pub(super) async fn read_handshake(
    stream: &mut Box<dyn Stream>,
) -> io::Result<io::Result<Handshake>> {
    let (protocol, body) = read_frame(stream).await?;
    Ok(check_protocol(protocol).and_then(|()| decode(&body)))
}

/// Answers a handshake: with this node's data, or with the reason for the rejection.
pub(super) async fn send_reply(
    stream: &mut Box<dyn Stream>,
    reply: Result<HandshakeReply, String>,
) -> io::Result<()> {
    stream.write_all(&frame(PROTOCOL, &(reply, FormatVersion::LATEST))).await?;
    stream.flush().await
}

/// Nodes of the first version send no command version after their reply, and ignore the one that they get.
fn decode_reply(body: &[u8]) -> io::Result<(Result<HandshakeReply, String>, FormatVersion)> {
    let (reply, rest) = postcard::take_from_bytes(body).map_err(invalid)?;
    Ok((reply, if rest.is_empty() { FormatVersion::FIRST } else { decode(rest)? }))
}

/// Why a node is rejected that has another log than the one it joined with.
pub(super) fn lost_its_data(node: u64) -> String {
    format!(
        "node {node} does not have the data that it joined with, and may have lost votes or committed entries: remove node \
         {node} from the cluster and add it under a new id"
    )
}

/// Why a removed node is rejected. The caller recognises this text, so it is part of the protocol.
pub(super) fn not_a_member(node: u64) -> String {
    format!("node {node} was removed: it is not a member of this cluster")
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
        "the other node uses version {version} of the protocol between nodes, this one {PROTOCOL}"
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
        let other = Member { peer: String::new(), log: 22, cluster: 11 };
        let handshake = Handshake {
            from: OWN,
            caller_member: None,
            to: 2,
            log: 0,
            is_probe: false,
            rules: RULES,
        };
        let greeting = send_handshake(&mut ours, handshake, &other);
        let refused = tokio::join!(greeting, newer).0.unwrap_err().to_string();
        assert!(refused.contains("version 2") && refused.contains("this one 1"), "{refused}");
    }

    #[test]
    fn first_version_and_newer_nodes_can_connect() {
        let reply = Ok::<_, String>(HandshakeReply { node: OWN, known_position: None });
        let first = postcard::to_stdvec(&reply).unwrap();
        let newer = postcard::to_stdvec(&(&reply, FormatVersion::LATEST)).unwrap();
        assert_eq!(decode_reply(&first).unwrap().1, FormatVersion::FIRST);
        assert_eq!(decode_reply(&newer).unwrap().1, FormatVersion::LATEST);
        let read: Result<HandshakeReply, String> = decode(&newer).unwrap();
        assert_eq!(read.unwrap().node, OWN, "as a node of the first version reads it");
    }
}
