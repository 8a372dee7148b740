//! The parts of ZMTP 3.0, the protocol of ZeroMQ 4, that a publisher needs.

use std::io;

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// More frames of the same message follow.
const MORE: u8 = 1;
/// The length has eight bytes instead of one.
const LONG: u8 = 2;
const COMMAND: u8 = 4;
/// Longest frame that a subscriber may send: its properties, or a topic.
const FRAME_BYTES_MAX: u64 = 4096;
pub(super) const GREETING_BYTES: usize = 64;
const MECHANISM: &[u8] = b"NULL";

/// Signature, version 3.0, the mechanism without keys, and zeros.
pub(super) fn greeting() -> [u8; GREETING_BYTES] {
    let mut greeting = [0; GREETING_BYTES];
    (greeting[0], greeting[9], greeting[10]) = (0xff, 0x7f, 3);
    greeting[12..12 + MECHANISM.len()].copy_from_slice(MECHANISM);
    greeting
}

/// Checks the greeting of a subscriber. Later versions accept ours.
pub(super) fn check_greeting(greeting: &[u8; GREETING_BYTES]) -> io::Result<()> {
    if greeting[0] != 0xff || greeting[9] != 0x7f {
        return Err(violation("the client does not speak ZeroMQ"));
    }
    if greeting[10] < 3 {
        return Err(violation("the subscriber must use ZeroMQ 4 or newer"));
    }
    match greeting[12..32].strip_prefix(MECHANISM) {
        Some(rest) if rest.iter().all(|byte| *byte == 0) => Ok(()),
        _ => {
            Err(violation("the subscriber wants encryption or a password, which are not supported"))
        }
    }
}

/// The command after the greeting.
pub(super) fn ready() -> Bytes {
    let mut body = BytesMut::new();
    body.put_slice(b"\x05READY\x0bSocket-Type");
    body.put_u32(3);
    body.put_slice(b"PUB");
    let mut command = BytesMut::new();
    put_frame(&mut command, COMMAND, &body);
    command.freeze()
}

/// A message of two frames.
pub(super) fn message(first: &[u8], second: &[u8]) -> Bytes {
    // Two heads of nine bytes at most.
    let mut message = BytesMut::with_capacity(first.len() + second.len() + 18);
    put_frame(&mut message, MORE, first);
    put_frame(&mut message, 0, second);
    message.freeze()
}

fn put_frame(to: &mut BytesMut, flags: u8, body: &[u8]) {
    match u8::try_from(body.len()) {
        Ok(bytes) => to.put_slice(&[flags, bytes]),
        Err(_) => {
            to.put_u8(flags | LONG);
            to.put_u64(body.len() as u64);
        }
    }
    to.put_slice(body);
}

/// What a subscriber sends.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Request {
    /// It is ready, with this type of socket.
    Ready {
        socket: Bytes,
    },
    Subscribe(Bytes),
    Unsubscribe(Bytes),
    /// It checks the connection and expects this response.
    Ping {
        pong: Bytes,
    },
    /// Nothing that matters to a publisher.
    Other,
}

/// Removes the next request from the received bytes, if it is complete.
pub(super) fn next_request(received: &mut BytesMut) -> io::Result<Option<Request>> {
    let mut head = &received[..];
    let Ok(flags) = head.try_get_u8() else { return Ok(None) };
    let length = match flags & LONG {
        0 => head.try_get_u8().map(u64::from),
        _ => head.try_get_u64(),
    };
    let Ok(length) = length else { return Ok(None) };
    if length > FRAME_BYTES_MAX {
        return Err(violation("the subscriber has sent a frame that is too long"));
    }
    let (head_bytes, length) = (received.len() - head.len(), length as usize);
    if head.len() < length {
        return Ok(None);
    }
    received.advance(head_bytes);
    let body = received.split_to(length).freeze();
    Ok(Some(if flags & COMMAND == 0 { subscription(&body) } else { command(&body) }))
}

fn subscription(body: &Bytes) -> Request {
    match body.first() {
        Some(1) => Request::Subscribe(body.slice(1..)),
        Some(0) => Request::Unsubscribe(body.slice(1..)),
        _ => Request::Other,
    }
}

fn command(body: &Bytes) -> Request {
    if let Some(properties) = body.strip_prefix(b"\x05READY") {
        let socket = property(properties, b"Socket-Type").unwrap_or_default();
        return Request::Ready { socket: Bytes::copy_from_slice(socket) };
    }
    // After the name: a time in two bytes, and what the response repeats.
    let context = body.strip_prefix(b"\x04PING").and_then(|rest| rest.get(2..));
    context.map_or(Request::Other, |context| {
        let mut pong = BytesMut::new();
        put_frame(&mut pong, COMMAND, &[b"\x04PONG", context].concat());
        Request::Ping { pong: pong.freeze() }
    })
}

/// The value of a property; each is a name with a length of one byte, and a value with a length of four.
fn property<'a>(mut properties: &'a [u8], wanted: &[u8]) -> Option<&'a [u8]> {
    loop {
        let name_bytes = usize::from(properties.try_get_u8().ok()?);
        let (name, rest) = properties.split_at_checked(name_bytes)?;
        properties = rest;
        let value_bytes = usize::try_from(properties.try_get_u32().ok()?).ok()?;
        let (value, rest) = properties.split_at_checked(value_bytes)?;
        if name.eq_ignore_ascii_case(wanted) {
            return Some(value);
        }
        properties = rest;
    }
}

pub(super) fn violation(why: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn greetings_of_other_protocols_are_rejected() {
        let changed = |place: usize, byte: u8| {
            let mut greeting = greeting();
            greeting[place] = byte;
            check_greeting(&greeting).map_err(|error| error.to_string())
        };
        assert_eq!(changed(11, 1), Ok(()), "a later version");
        assert!(changed(0, b'G').unwrap_err().contains("not speak ZeroMQ"));
        assert!(changed(10, 1).unwrap_err().contains("4 or newer"));
        assert!(changed(12, b'P').unwrap_err().contains("encryption"));
        assert!(changed(16, b'S').unwrap_err().contains("encryption"));
    }

    #[test]
    fn requests_are_read_when_they_are_complete() {
        let mut sent = BytesMut::new();
        put_frame(
            &mut sent,
            COMMAND,
            b"\x05READY\x08Identity\0\0\0\x01x\x0bsocket-type\0\0\0\x03SUB",
        );
        put_frame(&mut sent, 0, b"\x01D");
        put_frame(&mut sent, 0, &[&[0][..], &[b't'; 300]].concat());
        put_frame(&mut sent, COMMAND, b"\x04PING\0\x09abc");
        put_frame(&mut sent, 0, b"");
        let (mut received, mut requests) = (BytesMut::new(), Vec::new());
        for byte in sent {
            received.put_u8(byte);
            requests.extend(next_request(&mut received).unwrap());
        }
        let expected = [
            Request::Ready { socket: Bytes::from_static(b"SUB") },
            Request::Subscribe(Bytes::from_static(b"D")),
            Request::Unsubscribe(Bytes::from(vec![b't'; 300])),
            Request::Ping { pong: Bytes::from_static(b"\x04\x08\x04PONGabc") },
            Request::Other,
        ];
        assert_eq!(requests, expected);
    }

    #[test]
    fn invalid_frames_are_rejected_or_ignored() {
        let read = |bytes: &[u8]| next_request(&mut BytesMut::from(bytes));
        assert!(read(b"\x02\xff\xff\xff\xff\xff\xff\xff\xff").is_err());
        for command in [&b"\x05READY\xff"[..], b"\x05READY\x01a\xff\xff\xff\xff", b"\x05READY\x0b"]
        {
            let mut sent = BytesMut::new();
            put_frame(&mut sent, COMMAND, command);
            let socket = Bytes::new();
            assert_eq!(next_request(&mut sent).unwrap(), Some(Request::Ready { socket }));
        }
    }

    #[test]
    fn fuzzed_frames_are_read_alike_in_one_part_and_byte_by_byte() {
        let valid = b"\x04\x19\x05READY\x0bSocket-Type\0\0\0\x03SUB\0\x02\x01D\x06\0\0\0\0\0\0\0\x07\x04PING\0\x01\0\x02\0D";
        let read = |bytes: &[u8], part_bytes: usize| {
            let (mut received, mut requests) = (BytesMut::new(), Vec::new());
            for part in bytes.chunks(part_bytes) {
                received.extend_from_slice(part);
                while let Some(request) = next_request(&mut received).transpose() {
                    let Ok(request) = request else { return (requests, false) };
                    requests.push(request);
                }
            }
            (requests, true)
        };
        for (mut fuzzer, _seed) in crate::fuzz::Fuzzer::all() {
            let bytes = fuzzer.mutate(valid);
            assert_eq!(read(&bytes, usize::MAX), read(&bytes, 1));
        }
    }
}
