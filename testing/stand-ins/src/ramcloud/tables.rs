//! Executes requests on tables in memory. It shares no code with the driver, so that it does not have the same bugs.

use std::collections::HashMap;

use bytes::{Buf, BufMut, Bytes};
use prost::Message;

use super::frames::{MESSAGE_BYTES_MAX, sized};

// The first bytes of a request: its operation and its service.
pub(super) const CREATE_TABLE: &[u8] = &[10, 0, 2, 0];
const GET_TABLE_ID: &[u8] = &[11, 0, 2, 0];
pub(super) const DROP_TABLE: &[u8] = &[12, 0, 2, 0];
pub(super) const GET_TABLE_CONFIG: &[u8] = &[18, 0, 2, 0];
pub(super) const ENUMERATE: &[u8] = &[22, 0, 0, 0];
pub(super) const MULTI_OP: &[u8] = &[25, 0, 0, 0];

const READ: u32 = 1;
const REMOVE: u32 = 2;
const WRITE: u32 = 3;

pub(super) const OK: u32 = 0;
const UNKNOWN_TABLET: u32 = 1;
const NO_TABLE: u32 = 2;
const NO_OBJECT: u32 = 3;
const OBJECT_EXISTS: u32 = 4;
const WRONG_VERSION: u32 = 5;
pub(super) const RETRY: u32 = 17;

#[derive(Message)]
pub(super) struct TableConfig {
    #[prost(message, repeated, tag = "1")]
    pub(super) tablets: Vec<Tablet>,
}

/// The fields that the driver reads.
#[derive(Message)]
pub(super) struct Tablet {
    #[prost(uint32, tag = "4")]
    state: u32,
    #[prost(string, tag = "6")]
    pub(super) locator: String,
}

pub(super) struct StoredObject {
    version: u64,
    /// The number of keys (1), the length of the name, the name and the value.
    contents: Bytes,
}

pub(super) struct Tables {
    pub(super) locator: String,
    pub(super) next_table: u64,
    /// The version of the next new object: above those of all removed ones.
    pub(super) next_version: u64,
    ids: HashMap<Bytes, u64>,
    /// By table and name.
    pub(super) objects: HashMap<(u64, Bytes), StoredObject>,
}

impl Tables {
    pub(super) fn new(locator: String) -> Self {
        Tables {
            locator,
            next_table: 1,
            next_version: 1,
            ids: HashMap::new(),
            objects: HashMap::new(),
        }
    }

    /// Returns `None` if the request is invalid or not supported.
    pub(super) fn execute(&mut self, mut request: Bytes) -> Option<Bytes> {
        let (status, body) = match &take(&mut request, 4)?[..] {
            CREATE_TABLE => (OK, self.create_table(request)?.to_le_bytes().to_vec()),
            GET_TABLE_ID => match self.ids.get(&take_sized(&mut request)?) {
                Some(id) => (OK, id.to_le_bytes().to_vec()),
                None => (NO_TABLE, vec![0; 8]),
            },
            DROP_TABLE => {
                let id = self.ids.remove(&take_sized(&mut request)?);
                self.objects.retain(|(table, _), _| Some(*table) != id);
                (OK, Vec::new())
            }
            GET_TABLE_CONFIG => {
                let exists = self.has_table(request.try_get_u64_le().ok()?);
                let tablet = exists.then(|| Tablet { state: 0, locator: self.locator.clone() });
                (OK, sized(&TableConfig { tablets: Vec::from_iter(tablet) }.encode_to_vec()))
            }
            ENUMERATE => self.enumerate(request)?,
            MULTI_OP => (OK, self.execute_parts(request)?),
            _ => return None,
        };
        Some([&status.to_le_bytes()[..], &body].concat().into())
    }

    pub(super) fn is_write_of_new_object(&self, multi_op: &Bytes) -> bool {
        multi_op.get(8..12) == Some(&WRITE.to_le_bytes())
            && RequestPart::take(WRITE, &mut multi_op.slice(12..))
                .is_some_and(|part| !self.objects.contains_key(&(part.table, part.name)))
    }

    fn has_table(&self, table: u64) -> bool {
        self.ids.values().any(|id| *id == table)
    }

    fn create_table(&mut self, mut request: Bytes) -> Option<u64> {
        let name_bytes = request.try_get_u32_le().ok()?;
        request.try_get_u32_le().ok().filter(|tablets| *tablets == 1)?;
        let name = take(&mut request, name_bytes as usize)?;
        let id = *self.ids.entry(name).or_insert(self.next_table);
        self.next_table = self.next_table.max(id + 1);
        Some(id)
    }

    /// Returns all names at once, and none for the next request.
    fn enumerate(&self, mut request: Bytes) -> Option<(u32, Vec<u8>)> {
        let table = request.try_get_u64_le().ok()?;
        request.try_get_u8().ok().filter(|names_only| *names_only == 1)?;
        request.try_get_u64_le().ok().filter(|first_hash| *first_hash == 0)?;
        let is_first = take_sized(&mut request)?.is_empty();
        let mut rows = Vec::new();
        for ((_, name), object) in
            self.objects.iter().filter(|((id, _), _)| is_first && *id == table)
        {
            let checksum_and_time = 0;
            let header = [checksum_and_time, object.version, table].map(u64::to_le_bytes).concat();
            rows.extend(sized(&[&header, &object.contents[..3 + name.len()]].concat()));
        }
        let iterator = vec![1; usize::from(!rows.is_empty())];
        let lengths = [rows.len() as u32, iterator.len() as u32].map(u32::to_le_bytes).concat();
        let status = if self.has_table(table) { OK } else { UNKNOWN_TABLET };
        let next_hash = vec![0; 8];
        Some((status, [next_hash, lengths, rows, iterator].concat()))
    }

    fn execute_parts(&mut self, mut request: Bytes) -> Option<Vec<u8>> {
        let (wanted, kind) = (request.try_get_u32_le().ok()?, request.try_get_u32_le().ok()?);
        let (mut count, mut parts) = (0_u32, Vec::new());
        while count < wanted {
            let part = self.execute_part(kind, RequestPart::take(kind, &mut request)?);
            if 8 + parts.len() + part.len() > MESSAGE_BYTES_MAX {
                break;
            }
            parts.extend(part);
            count += 1;
        }
        Some([&count.to_le_bytes()[..], &parts].concat())
    }

    fn execute_part(&mut self, kind: u32, part: RequestPart) -> Vec<u8> {
        let id = (part.table, part.name.clone());
        let present = self.objects.get(&id).map(|object| object.version);
        let status =
            if self.has_table(part.table) { part.check(kind, present) } else { UNKNOWN_TABLET };
        let (mut version, mut read) = (present.unwrap_or(0), Vec::new());
        match (kind, status) {
            (READ, OK) => read = sized(&self.objects[&id].contents),
            (READ, _) => read = sized(&[]),
            (WRITE, OK) => {
                version = present.map_or(self.next_version, |version| version + 1);
                self.next_version += u64::from(present.is_none());
                self.objects.insert(id, StoredObject { version, contents: part.contents });
            }
            (REMOVE, OK) => {
                self.next_version = self.next_version.max(version + 1);
                self.objects.remove(&id);
            }
            _ => {}
        }
        let mut response = status.to_le_bytes().to_vec();
        response.put_u64_le(version);
        response.extend(read);
        response
    }
}

/// The operation on one object.
struct RequestPart {
    table: u64,
    version: u64,
    rejects: [bool; 4],
    name: Bytes,
    contents: Bytes,
}

impl RequestPart {
    fn take(kind: u32, request: &mut Bytes) -> Option<Self> {
        let table = request.try_get_u64_le().ok()?;
        let bytes = match kind {
            READ | REMOVE => request.try_get_u16_le().ok()?.into(),
            WRITE => request.try_get_u32_le().ok()?,
            _ => return None,
        };
        let version = request.try_get_u64_le().ok()?;
        let rejects = request.try_get_u32_le().ok()?.to_le_bytes().map(|flag| flag != 0);
        let contents = take(request, bytes as usize)?;
        let mut name = contents.clone();
        if kind == WRITE {
            name.try_get_u8().ok().filter(|keys| *keys == 1)?;
            let name_bytes = name.try_get_u16_le().ok()?;
            name = take(&mut name, name_bytes.into())?;
        }
        Some(RequestPart { table, version, rejects, name, contents })
    }

    /// The status for an object of this version.
    fn check(&self, kind: u32, present: Option<u64>) -> u32 {
        let [absent, existing, not_newer, different] = self.rejects;
        match present {
            None if absent || kind == READ => NO_OBJECT,
            Some(_) if existing => OBJECT_EXISTS,
            Some(version) if not_newer && version <= self.version => WRONG_VERSION,
            Some(version) if different && version != self.version => WRONG_VERSION,
            _ => OK,
        }
    }
}

pub(super) fn take(from: &mut Bytes, bytes: usize) -> Option<Bytes> {
    (bytes <= from.len()).then(|| from.split_to(bytes))
}

pub(super) fn take_sized(from: &mut Bytes) -> Option<Bytes> {
    let bytes = from.try_get_u32_le().ok()?;
    take(from, bytes as usize)
}
