//! The framing of messages on a stream: length, call number, content.

use std::io;

use serde::Serialize;
use tokio::io::{AsyncRead, AsyncReadExt};

/// The largest message. Log entries and chunks of snapshots have a few megabytes at most.
const FRAME_BYTES_MAX: usize = 64 << 20;
const HEAD_BYTES: usize = 12;

/// Encodes a message with its header.
pub(super) fn frame(call: u64, message: &impl Serialize) -> Vec<u8> {
    let mut bytes =
        postcard::to_extend(message, vec![0; HEAD_BYTES]).expect("plain data can be encoded");
    let length = bytes.len() - HEAD_BYTES;
    assert!(length <= FRAME_BYTES_MAX, "messages between nodes are bounded");
    bytes[..4].copy_from_slice(&u32::try_from(length).expect("64 MiB").to_le_bytes());
    bytes[4..HEAD_BYTES].copy_from_slice(&call.to_le_bytes());
    bytes
}

/// Reads the next message and its call number.
pub(super) async fn read_frame(
    reader: &mut (impl AsyncRead + Unpin),
) -> io::Result<(u64, Vec<u8>)> {
    let mut head = [0; HEAD_BYTES];
    reader.read_exact(&mut head).await?;
    let (length, call) = head.split_at(4);
    let length = u32::from_le_bytes(length.try_into().expect("4 bytes")) as usize;
    if length > FRAME_BYTES_MAX {
        let why = format!(
            "a message of {length} bytes is too large: the other side is not a Tenure node"
        );
        return Err(io::Error::new(io::ErrorKind::InvalidData, why));
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).await?;
    Ok((u64::from_le_bytes(call.try_into().expect("8 bytes")), body))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn consecutive_messages_can_be_decoded() {
        let bytes = [frame(7, &"first"), frame(8, &"second")].concat();
        let mut reader = bytes.as_slice();
        let (call, body) = read_frame(&mut reader).await.unwrap();
        assert_eq!((call, postcard::from_bytes::<&str>(&body)), (7, Ok("first")));
        assert_eq!(read_frame(&mut reader).await.unwrap().0, 8);
        let ended = read_frame(&mut reader).await.unwrap_err();
        assert_eq!(ended.kind(), io::ErrorKind::UnexpectedEof);
    }

    #[tokio::test]
    async fn oversized_message_is_rejected_before_its_buffer_is_allocated() {
        let bytes = [0xff; HEAD_BYTES];
        let refused = read_frame(&mut bytes.as_slice()).await.unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::InvalidData);
    }
}
