//! Versions of the servers. The session protocol does not contain them, but the command `srvr` does, which every
//! server answers unless it is disabled.

use std::io::ErrorKind;
use std::ops::Range;
use std::time::Duration;

use futures::future::join_all;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::super::version::Version;

/// The oldest version that reports the results of grouped reads.
const VERSION_MIN: Version = Version(3, 6, 0);
/// Versions whose ensembles can lose acknowledged writes, according to the commits that fix this: a server that
/// catches up may miss transactions (fixed in 3.8.5 and 3.9.2), or keep a gap and pass it on when it becomes the
/// leader (3.9.3 only).
const LOSE_WRITES: [Range<Version>; 3] = [
    Version(0, 0, 0)..Version(3, 8, 5),
    Version(3, 9, 0)..Version(3, 9, 2),
    Version(3, 9, 3)..Version(3, 9, 4),
];
/// Time limit of one answer. Without an answer the version stays unknown.
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// The longest answer that is read.
const ANSWER_BYTES_MAX: u64 = 4_096;

/// The answer of one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ServerReply {
    Version(String),
    /// The server accepted the connection and closed it without an answer.
    Closed,
    /// The server did not answer, or the command is disabled.
    Unknown,
}

/// Asks all servers concurrently; addresses are `host:port`.
pub(super) async fn query_versions(addresses: &[String]) -> Vec<ServerReply> {
    let query_one = |address| async move {
        let asked = tokio::time::timeout(ANSWER_MAX, query(address)).await;
        asked.unwrap_or(ServerReply::Unknown)
    };
    join_all(addresses.iter().map(query_one)).await
}

async fn query(address: &String) -> ServerReply {
    let mut stream = match TcpStream::connect(address).await {
        Ok(stream) => stream,
        // The server may have closed the connection before this process learns that it was made.
        Err(error)
            if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) =>
        {
            return ServerReply::Closed;
        }
        Err(_) => return ServerReply::Unknown,
    };
    let mut answer = Vec::new();
    // A server may close the connection before, during or after the request.
    let _ = stream.write_all(b"srvr").await;
    let _ = stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await;
    read(&String::from_utf8_lossy(&answer))
}

fn read(answer: &str) -> ServerReply {
    if answer.is_empty() {
        return ServerReply::Closed;
    }
    let version = answer.lines().find_map(|line| line.strip_prefix("Zookeeper version: "));
    let version = version.and_then(|version| version.split(['-', ',', ' ']).next());
    version.map_or(ServerReply::Unknown, |version| ServerReply::Version(version.to_owned()))
}

/// Why servers with these answers cannot be used.
pub(super) fn unsupported(replies: &[ServerReply]) -> Option<String> {
    let Version(major, minor, _) = VERSION_MIN;
    versions(replies).find(|(_, version)| *version < VERSION_MIN).map(|(text, _)| {
        format!("one of its servers is ZooKeeper {text}: {major}.{minor} or newer is needed")
    })
}

/// Warnings for an ensemble with these answers.
pub(super) fn version_warnings(replies: &[ServerReply]) -> Vec<String> {
    let weak = versions(replies).filter(|(_, version)| version.is_in(&LOSE_WRITES));
    let mut weak: Vec<String> = weak
        .map(|(text, _)| {
            format!(
                "an ensemble with ZooKeeper {text} can lose acknowledged writes when servers \
                restart, so that two clients hold the same lock: upgrade all servers to 3.8.5, \
                3.9.4 or newer"
            )
        })
        .collect();
    weak.sort_unstable();
    weak.dedup();
    weak
}

fn versions(replies: &[ServerReply]) -> impl Iterator<Item = (&str, Version)> {
    replies.iter().filter_map(|replies| match replies {
        ServerReply::Version(text) => Some((text.as_str(), Version::read(text)?)),
        ServerReply::Closed | ServerReply::Unknown => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(versions: &[&str]) -> Vec<ServerReply> {
        versions.iter().map(|version| ServerReply::Version((*version).to_owned())).collect()
    }

    #[test]
    fn replies_to_srvr_are_parsed() {
        let version = |text: &str| ServerReply::Version(text.to_owned());
        let answer = "Zookeeper version: 3.8.0-${mvngit.commit.id}, built on 2022\nMode: leader\n";
        assert_eq!(read(answer), version("3.8.0"));
        assert_eq!(read("Zookeeper version: 3.9.4, built on 2025"), version("3.9.4"));
        assert_eq!(
            read("srvr is not executed because it is not in the whitelist.\n"),
            ServerReply::Unknown
        );
        assert_eq!(read(""), ServerReply::Closed);
    }

    #[test]
    fn versions_that_lose_writes_cause_a_warning() {
        for bad in ["3.6.2", "3.7.2", "3.8.0", "3.8.4", "3.9.0", "3.9.1", "3.9.3"] {
            assert!(version_warnings(&of(&["3.9.5", bad, bad])).concat().contains(bad), "{bad}");
        }
        for good in ["3.8.5", "3.8.6", "3.9.2", "3.9.4", "3.10.0", "4.0.0"] {
            assert_eq!(version_warnings(&of(&[good])), [""; 0]);
        }
    }

    #[test]
    fn versions_before_3_6_are_unsupported() {
        assert!(unsupported(&of(&["3.8.0", "3.5.9"])).unwrap().contains("3.5.9"));
        assert_eq!(
            unsupported(&[ServerReply::Unknown, ServerReply::Closed, of(&["3.6.0"])[0].clone()]),
            None
        );
    }
}
