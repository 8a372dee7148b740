//! Replies, and their bytes in RESP2 and RESP3.

use std::borrow::Cow;
use std::io::Write;

use bytes::Bytes;

/// The version of the protocol on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Resp2,
    Resp3,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Reply {
    Nil,
    /// In RESP2 it differs from the nil of a string.
    NilArray,
    Integer(i64),
    Status(Cow<'static, str>),
    Error(String),
    Bulk(Bytes),
    Array(Vec<Reply>),
    /// In RESP2 an array of names and values.
    Map(Vec<(&'static str, Reply)>),
    /// A map whose names are data.
    Pairs(Vec<[Reply; 2]>),
    /// Messages about subscriptions, one after the other. In RESP2 each is an array.
    Pushes(Vec<Vec<Reply>>),
}

impl Reply {
    pub(crate) const OK: Reply = Reply::Status(Cow::Borrowed("OK"));

    pub(crate) fn text(text: impl Into<String>) -> Self {
        Reply::Bulk(text.into().into())
    }

    pub(crate) fn bytes(bytes: &[u8]) -> Self {
        Reply::Bulk(Bytes::copy_from_slice(bytes))
    }

    pub(crate) fn flag(is_true: bool) -> Self {
        Reply::Integer(is_true.into())
    }

    pub(crate) fn count(count: usize) -> Self {
        Reply::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }

    pub(crate) fn encode(&self, protocol: Protocol, output: &mut Vec<u8>) {
        let is_resp3 = protocol == Protocol::Resp3;
        match self {
            Reply::Nil | Reply::NilArray if is_resp3 => output.extend_from_slice(b"_\r\n"),
            Reply::Nil => output.extend_from_slice(b"$-1\r\n"),
            Reply::NilArray => output.extend_from_slice(b"*-1\r\n"),
            Reply::Integer(number) => write_number(b':', number, output),
            Reply::Status(text) => write_line(b'+', text, output),
            Reply::Error(text) => write_line(b'-', text, output),
            Reply::Bulk(bytes) => write_bulk(bytes, output),
            Reply::Array(items) => write_items(b'*', items, protocol, output),
            Reply::Map(fields) => {
                write_map_length(fields.len(), protocol, output);
                for (name, value) in fields {
                    write_bulk(name.as_bytes(), output);
                    value.encode(protocol, output);
                }
            }
            Reply::Pairs(pairs) => {
                write_map_length(pairs.len(), protocol, output);
                pairs.iter().flatten().for_each(|item| item.encode(protocol, output));
            }
            Reply::Pushes(messages) => {
                for items in messages {
                    write_items(if is_resp3 { b'>' } else { b'*' }, items, protocol, output);
                }
            }
        }
    }
}

fn write_number(mark: u8, number: impl std::fmt::Display, output: &mut Vec<u8>) {
    output.push(mark);
    write!(output, "{number}\r\n").expect("a vector takes all bytes");
}

fn write_map_length(pairs: usize, protocol: Protocol, output: &mut Vec<u8>) {
    match protocol {
        Protocol::Resp2 => write_number(b'*', 2 * pairs, output),
        Protocol::Resp3 => write_number(b'%', pairs, output),
    }
}

/// A script can put line ends into a status or an error.
fn write_line(mark: u8, text: &str, output: &mut Vec<u8>) {
    output.push(mark);
    output.extend(text.bytes().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
    output.extend_from_slice(b"\r\n");
}

fn write_bulk(bytes: &[u8], output: &mut Vec<u8>) {
    write_number(b'$', bytes.len(), output);
    output.extend_from_slice(bytes);
    output.extend_from_slice(b"\r\n");
}

fn write_items(mark: u8, items: &[Reply], protocol: Protocol, output: &mut Vec<u8>) {
    write_number(mark, items.len(), output);
    items.iter().for_each(|item| item.encode(protocol, output));
}
