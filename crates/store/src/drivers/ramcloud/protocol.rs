//! Encodes RAMCloud's requests and parses its responses. Numbers are little-endian.
//!
//! Objects are written with `MULTI_OP`, which needs no client lease, unlike `WRITE` and `REMOVE`.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;

use super::error::RequestError;

const MASTER: u16 = 0;
const COORDINATOR: u16 = 2;

const CREATE_TABLE: u16 = 10;
const GET_TABLE_ID: u16 = 11;
const GET_TABLE_CONFIG: u16 = 18;
const ENUMERATE: u16 = 22;
const MULTI_OP: u16 = 25;

const MULTI_READ: u32 = 1;
const MULTI_REMOVE: u32 = 2;
const MULTI_WRITE: u32 = 3;

const OK: u32 = 0;
const UNKNOWN_TABLET: u32 = 1;
const NO_TABLE: u32 = 2;
const NO_OBJECT: u32 = 3;
const OBJECT_EXISTS: u32 = 4;
const WRONG_VERSION: u32 = 5;
const RETRY: u32 = 17;
const NO_SERVICE: u32 = 18;

/// Checksum, time, version and table of an enumerated object.
const OBJECT_HEADER_BYTES: usize = 24;

#[derive(Clone, Copy)]
pub(super) struct TableId(u64);

/// The master's number for a write of an object. It is never used again for that name, even after a removal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ObjectVersion(pub(super) u64);

pub(super) struct Object {
    pub(super) version: ObjectVersion,
    pub(super) value: Bytes,
}

/// When the master executes an operation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    Always,
    Absent,
    At(ObjectVersion),
    After(ObjectVersion),
}

#[derive(Message)]
struct TableConfig {
    #[prost(message, repeated, tag = "1")]
    tablets: Vec<Tablet>,
}

#[derive(Message)]
struct Tablet {
    #[prost(bool, tag = "4")]
    is_recovering: bool,
    #[prost(string, tag = "6")]
    locator: String,
}

/// Also returns the id of a table that exists.
pub(super) fn create_table(name: &str) -> Vec<u8> {
    let tablets = 1_u32.to_le_bytes();
    request(CREATE_TABLE, COORDINATOR, &[&length(name.len() + 1), &tablets, name.as_bytes(), &[0]])
}

pub(super) fn get_table_id(name: &str) -> Vec<u8> {
    request(GET_TABLE_ID, COORDINATOR, &[&length(name.len() + 1), name.as_bytes(), &[0]])
}

pub(super) fn get_table_config(table: TableId) -> Vec<u8> {
    request(GET_TABLE_CONFIG, COORDINATOR, &[&table.0.to_le_bytes()])
}

/// Requests names without values. The iterator is empty, or that of the previous response.
pub(super) fn enumerate(table: TableId, iterator: &[u8]) -> Vec<u8> {
    let (table, names_only, first_hash) = (table.0.to_le_bytes(), [1], [0; 8]);
    request(
        ENUMERATE,
        MASTER,
        &[&table, &names_only, &first_hash, &length(iterator.len()), iterator],
    )
}

pub(super) fn read(table: TableId, objects: &[(String, Condition)]) -> Vec<u8> {
    let mut request = multi_op(MULTI_READ, objects.len());
    for (name, condition) in objects {
        put_part(&mut request, table, name, *condition);
    }
    request
}

pub(super) fn remove(table: TableId, name: &str, condition: Condition) -> Vec<u8> {
    let mut request = multi_op(MULTI_REMOVE, 1);
    put_part(&mut request, table, name, condition);
    request
}

pub(super) fn write(table: TableId, name: &str, value: &[u8], condition: Condition) -> Vec<u8> {
    let key_count = [1];
    let object = [&key_count[..], &name_length(name), name.as_bytes(), value].concat();
    let mut request = multi_op(MULTI_WRITE, 1);
    request.put_u64_le(table.0);
    request.put_slice(&length(object.len()));
    put_condition(&mut request, condition);
    request.put_slice(&object);
    request
}

pub(super) fn parse_table_id(response: Bytes) -> Result<TableId, RequestError> {
    Ok(TableId(parse_body(response)?.try_get_u64_le()?))
}

/// The address of the table's master, as `host:port`.
pub(super) fn parse_table_config(response: Bytes) -> Result<String, RequestError> {
    let config = TableConfig::decode(take_sized(&mut parse_body(response)?)?);
    match &config.map_err(|_| RequestError::invalid_response())?.tablets[..] {
        [] => Err(RequestError::table_lost()),
        [tablet] if tablet.is_recovering || tablet.locator.is_empty() => {
            let why = "the table's master has failed, and the table is not recovered yet (after an \
                outage of all servers it may be lost: then name another table in the URL)";
            Err(RequestError::NotReady(why.into()))
        }
        [Tablet { locator, .. }] => tcp_address(locator).ok_or_else(|| {
            RequestError::Unusable(format!(
                "the master listens on {locator:?}: start it with `--local tcp:host=HOST,port=PORT`"
            ))
        }),
        tablets => Err(RequestError::Unusable(format!(
            "the table has {} tablets, but must have one: name another table in the URL",
            tablets.len()
        ))),
    }
}

/// Names, and the iterator for the next request. The last response has no names.
pub(super) fn parse_enumeration(response: Bytes) -> Result<(Vec<Bytes>, Bytes), RequestError> {
    let mut body = parse_body(response)?;
    if body.try_get_u64_le()? != 0 {
        return Err(RequestError::Unusable(
            "the table was split into several tablets, but must have one: name another table \
             in the URL"
                .into(),
        ));
    }
    let (objects_bytes, iterator_bytes) = (body.try_get_u32_le()?, body.try_get_u32_le()?);
    let mut objects = take(&mut body, objects_bytes as usize)?;
    let mut names = Vec::new();
    while !objects.is_empty() {
        let mut object = take_sized(&mut objects)?;
        take(&mut object, OBJECT_HEADER_BYTES)?;
        names.push(take_name(&mut object)?);
    }
    Ok((names, take(&mut body, iterator_bytes as usize)?))
}

/// `None` for each object that is absent or fails its condition.
pub(super) fn parse_read(response: Bytes) -> Result<Vec<Option<Object>>, RequestError> {
    let mut body = parse_body(response)?;
    let mut objects = Vec::new();
    for _ in 0..body.try_get_u32_le()? {
        let (version, mut value) = (take_outcome(&mut body)?, take_sized(&mut body)?);
        if version.is_some() {
            take_name(&mut value)?;
        }
        objects.push(version.map(|version| Object { version, value }));
    }
    Ok(objects)
}

/// The version that was written or removed; `None` if the condition did not hold.
pub(super) fn parse_write(response: Bytes) -> Result<Option<ObjectVersion>, RequestError> {
    let mut body = parse_body(response)?;
    match body.try_get_u32_le()? {
        1 => take_outcome(&mut body),
        _ => Err(RequestError::invalid_response()),
    }
}

pub(super) fn length(count: usize) -> [u8; 4] {
    u32::try_from(count).expect("sizes are checked before").to_le_bytes()
}

/// Takes a [`length`] and as many bytes.
pub(super) fn take_sized(from: &mut Bytes) -> Result<Bytes, RequestError> {
    let bytes = from.try_get_u32_le()?;
    take(from, bytes as usize)
}

/// Finds the address in a locator such as `basic+udp:host=a,port=1;tcp:host=a,port=2`.
fn tcp_address(locator: &str) -> Option<String> {
    let mut transports = locator.split(';').filter_map(|transport| transport.split_once(':'));
    let (_, options) = transports.find(|(name, _)| matches!(name.trim(), "tcp" | "kernelTcp"))?;
    let option = |wanted: &str| {
        let mut options = options.split(',').filter_map(|option| option.split_once('='));
        let (_, value) = options.find(|(name, _)| name.trim() == wanted)?;
        Some(value.trim().trim_matches('"'))
    };
    Some(format!("{}:{}", option("host")?, option("port")?))
}

fn request(opcode: u16, service: u16, fields: &[&[u8]]) -> Vec<u8> {
    [&opcode.to_le_bytes()[..], &service.to_le_bytes(), &fields.concat()].concat()
}

fn multi_op(kind: u32, parts: usize) -> Vec<u8> {
    request(MULTI_OP, MASTER, &[&length(parts), &kind.to_le_bytes()])
}

fn name_length(name: &str) -> [u8; 2] {
    u16::try_from(name.len()).expect("keys are short").to_le_bytes()
}

fn put_part(request: &mut Vec<u8>, table: TableId, name: &str, condition: Condition) {
    request.put_u64_le(table.0);
    request.put_slice(&name_length(name));
    put_condition(request, condition);
    request.put_slice(name.as_bytes());
}

fn put_condition(request: &mut Vec<u8>, condition: Condition) {
    // The flags reject an object that is absent, exists, is not newer, has another version.
    let (version, flags) = match condition {
        Condition::Always => (0, [0, 0, 0, 0]),
        Condition::Absent => (0, [0, 1, 0, 0]),
        Condition::After(version) => (version.0, [0, 0, 1, 0]),
        // The master compares versions only if the object exists.
        Condition::At(version) => (version.0, [1, 0, 0, 1]),
    };
    request.put_u64_le(version);
    request.put_slice(&flags);
}

fn parse_body(mut response: Bytes) -> Result<Bytes, RequestError> {
    match response.try_get_u32_le()? {
        OK => Ok(response),
        status => Err(error_of(status)),
    }
}

fn take_outcome(from: &mut Bytes) -> Result<Option<ObjectVersion>, RequestError> {
    match (from.try_get_u32_le()?, from.try_get_u64_le()?) {
        (OK, version) => Ok(Some(ObjectVersion(version))),
        (NO_OBJECT | OBJECT_EXISTS | WRONG_VERSION, _) => Ok(None),
        (status, _) => Err(error_of(status)),
    }
}

fn take_name(object: &mut Bytes) -> Result<Bytes, RequestError> {
    match (object.try_get_u8()?, object.try_get_u16_le()?) {
        (1, name_bytes) => take(object, name_bytes.into()),
        _ => Err(RequestError::foreign_table()),
    }
}

fn take(from: &mut Bytes, bytes: usize) -> Result<Bytes, RequestError> {
    (bytes <= from.len()).then(|| from.split_to(bytes)).ok_or_else(RequestError::invalid_response)
}

fn error_of(status: u32) -> RequestError {
    match status {
        UNKNOWN_TABLET => RequestError::NotReady(
            "the RAMCloud server is not the table's master any more; try again".into(),
        ),
        RETRY => RequestError::NotReady(
            "the RAMCloud cluster is starting, busy or out of memory; try again".into(),
        ),
        NO_TABLE => RequestError::table_lost(),
        NO_SERVICE => RequestError::WrongService,
        other => RequestError::Unanswered(format!(
            "RAMCloud reports the status {other}, which Tenure does not expect: see RAMCloud's \
             log"
        )),
    }
}
