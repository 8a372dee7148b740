//! etcd: one transaction for each write or batch, and etcd's own revisions and watches.
//!
//! Rows are stored below `PATH/r/`, or `tenure/r/` if the URL has no path. See `docs/design/store.md`.

mod batch;
mod compaction;
mod error;
mod health;
mod list;
mod members;
mod protocol;
mod quota;
mod watch;

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use prost::Message;

use self::compaction::Compactor;
use self::error::EtcdError;
use self::list::RecentPages;
use self::members::Members;
use self::protocol::{
    CREATE, Compare, CompareWith, DeleteRangeRequest, MOD, MemberListRequest, MemberListResponse,
    Op, PutRequest, PutResponse, RANGE, RangeRequest, RangeResponse, RequestOp, ResponseHeader,
    TxnRequest, TxnResponse,
};
use self::watch::{ClusterPosition, EtcdWatch, WatchEvent};
use crate::limits::check_size;
use crate::{
    CallLimits, Capabilities, Change, Cursor, DriverInfo, Event, Expected, Found, Key, KeyWrite,
    Listed, MESSAGE_BYTES_MAX, OpenError, Page, Position, Prefix, Reads, Revision, Store,
    StoreError, StoreUrl, Survives, Topic, VALUE_BYTES_MAX, Versioned, WatchError, Written,
};

/// The default path.
const ROOT: &str = "tenure";
/// The version of the stored format. Data of another version is not modified.
const FORMAT: &[u8] = b"1";
/// Keys that carry messages. Each keeps its last message.
const TOPIC_ROWS: u32 = 64;
/// Members that are necessary to survive the loss of one.
const FAILOVER_MEMBERS: usize = 3;

const PUT: &str = "/etcdserverpb.KV/Put";
const TXN: &str = "/etcdserverpb.KV/Txn";

/// Facts about the driver.
pub(super) const INFO: DriverInfo = DriverInfo {
    driver: "etcd",
    database: "etcd",
    examples: &["etcd://host1,host2,host3:2379"],
    port: Some(2379),
    options: &["ca", "cert", "key", "timeout", "tls"],
    oldest: "3.4",
    tested: "3.4.23, with one member and three",
    native_publish: false,
    refused: "etcd before 3.4; data of another version",
    efficiency_only: "members with versions that lose writes",
    ..DriverInfo::DEFAULTS
};

/// A connection to etcd. Clones share it.
#[derive(Clone)]
pub(super) struct Etcd(Arc<EtcdInner>);

struct EtcdInner {
    members: Members,
    /// The path and a slash: `tenure/`.
    root: Vec<u8>,
    survives: Survives,
    warnings: Vec<String>,
    recent_pages: Mutex<RecentPages>,
    compactor: tokio::sync::Mutex<Compactor>,
}

/// Connects, checks the members, and records the stored format.
pub(super) async fn open(url: &StoreUrl) -> Result<Etcd, OpenError> {
    let shown = url.to_string();
    let failed = |failure: EtcdError| {
        let url = shown.clone();
        match failure {
            EtcdError::Credentials(why) | EtcdError::Refused(why) => {
                OpenError::Credentials { url, why }
            }
            other => OpenError::Unavailable { url, why: other.into_read_error().to_string() },
        }
    };
    let unfit = |why| OpenError::Unfit { url: shown.clone(), why };
    let path = url.path.trim_matches('/');
    let root = format!("{}/", if path.is_empty() { ROOT } else { path }).into_bytes();
    let members = Members::of(url)?;
    let mut inner = EtcdInner {
        members,
        root,
        survives: Survives::Restart,
        warnings: Vec::new(),
        recent_pages: Mutex::default(),
        compactor: Compactor::of(url)?.into(),
    };
    let statuses = inner.statuses().await.map_err(failed)?;
    // Before the first write, which a full cluster refuses.
    health::log_warnings(&shown, &statuses);
    // The fastest member: others may not respond at all.
    inner.members.prefer(statuses[0].0);
    if let Some(why) = statuses.iter().find_map(|(_, status)| health::unsupported(&status.version))
    {
        return Err(unfit(why));
    }
    let weak = statuses.iter().filter_map(|(_, status)| health::version_warning(&status.version));
    inner.warnings = weak.collect();
    inner.warnings.dedup();
    let format = inner.format().await.map_err(failed)?;
    if format != FORMAT {
        let format = String::from_utf8_lossy(&format).into_owned();
        let ours = String::from_utf8_lossy(FORMAT);
        let why = format!(
            "the stored data has format {format}, but this version needs {ours}: use the \
             version of Tenure that wrote it, or another path in the URL"
        );
        return Err(unfit(why));
    }
    if inner.voters().await.map_err(failed)? >= FAILOVER_MEMBERS {
        inner.survives = Survives::Failover;
    }
    let inner = Arc::new(inner);
    health::monitor(shown, &inner);
    Ok(Etcd(inner))
}

impl EtcdInner {
    /// Records the format, unless there is one. It is one transaction, so that several clients can open the store at
    /// once.
    async fn format(&self) -> Result<Bytes, EtcdError> {
        let key = self.path("format");
        let put = PutRequest { key: key.clone(), value: Bytes::from_static(FORMAT) };
        let there = RangeRequest { key: key.clone(), ..RangeRequest::default() };
        let noted = TxnRequest {
            compare: vec![is_absent(key)],
            success: vec![request_op(Op::Put(put))],
            failure: vec![request_op(Op::Range(there))],
        };
        let noted: TxnResponse = self.members.call(TXN, noted).await?;
        let there = noted.responses.into_iter().next().and_then(|response| response.range);
        let there = there.and_then(|range| range.kvs.into_iter().next());
        let ours = Bytes::from_static(FORMAT);
        Ok(if noted.succeeded { ours } else { there.map(|there| there.value).unwrap_or_default() })
    }

    /// The number of voting members; 1 if the user has no permission to ask.
    async fn voters(&self) -> Result<usize, EtcdError> {
        let path = "/etcdserverpb.Cluster/MemberList";
        let listed: Result<MemberListResponse, _> =
            self.members.call(path, MemberListRequest {}).await;
        match listed {
            Ok(listed) => Ok(listed.members.iter().filter(|member| !member.is_learner).count()),
            Err(EtcdError::Refused(_)) => Ok(1),
            Err(failure) => Err(failure),
        }
    }

    fn path(&self, name: &str) -> Vec<u8> {
        [&self.root, name.as_bytes()].concat()
    }

    fn row_key(&self, key: &str) -> Vec<u8> {
        [&self.root, &b"r/"[..], key.as_bytes()].concat()
    }

    /// From the prefix to after the last key with it: UTF-8 has no byte 255.
    fn row_range(&self, prefix: &Prefix) -> (Vec<u8>, Vec<u8>) {
        let first = self.row_key(prefix.as_str());
        let mut end = first.clone();
        end.push(u8::MAX);
        (first, end)
    }

    fn key_of(&self, row: &[u8]) -> Option<Key> {
        let key = row.strip_prefix(&self.root[..])?.strip_prefix(b"r/")?;
        Key::new(std::str::from_utf8(key).ok()?).ok()
    }

    async fn read(&self, key: &Key) -> Result<Found, EtcdError> {
        let range = RangeRequest { key: self.row_key(key.as_str()), ..RangeRequest::default() };
        let found: RangeResponse = self.members.call(RANGE, range).await?;
        Ok(found_in(found.kvs, &require_header(found.header)?))
    }

    /// The position of the cluster, not that of a member that lags behind.
    async fn now(&self) -> Result<ClusterPosition, EtcdError> {
        let range = RangeRequest { key: self.path("format"), ..RangeRequest::default() };
        let found: RangeResponse = self.members.call(RANGE, range).await?;
        Ok(ClusterPosition::of(&require_header(found.header)?))
    }

    async fn write(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, EtcdError> {
        let (compare, write) = self.conditional_op(key, value, expected);
        let success = vec![write];
        let txn = TxnRequest { compare: vec![compare], success, failure: Vec::new() };
        let done: TxnResponse = self.members.call(TXN, txn).await?;
        if !done.succeeded {
            return Ok(Written::Conflict);
        }
        Ok(Written::At(revision(require_header(done.header)?.revision)))
    }

    fn conditional_op(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> (Compare, RequestOp) {
        let key = self.row_key(key.as_str());
        let compare = match expected {
            Expected::Absent => is_absent(key.clone()),
            Expected::Revision(revision) => Compare {
                target: MOD,
                key: key.clone(),
                // Valid revisions are positive and below 2^49. Any other number matches nothing.
                with: Some(CompareWith::ModRevision(
                    i64::try_from(revision.order()).ok().filter(|order| *order > 0).unwrap_or(-1),
                )),
            },
        };
        let write = match (value, expected) {
            (Some(value), _) => Op::Put(PutRequest { key, value }),
            (None, Expected::Revision(_)) => Op::Delete(DeleteRangeRequest { key }),
            // Deleting an absent key creates no revision in etcd, so another key is written.
            (None, Expected::Absent) => {
                Op::Put(PutRequest { key: self.path("nothing"), value: Bytes::new() })
            }
        };
        (compare, request_op(write))
    }

    fn topic_row(&self, topic: &Topic) -> Vec<u8> {
        // FNV-1a. All versions must compute the same hash.
        let hash = topic
            .as_str()
            .bytes()
            .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
        self.path(&format!("t/{:02}", hash % TOPIC_ROWS))
    }
}

/// A message and its topic, as stored in etcd.
#[derive(Clone, PartialEq, Message)]
struct StoredMessage {
    #[prost(string, tag = "1")]
    topic: String,
    #[prost(bytes = "bytes", tag = "2")]
    message: Bytes,
}

fn found_in(kvs: Vec<protocol::KeyValue>, header: &ResponseHeader) -> Found {
    match kvs.into_iter().next() {
        Some(kv) => Found::Row(Versioned { value: kv.value, revision: revision(kv.mod_revision) }),
        None => Found::Absent { floor: header.revision.unsigned_abs() },
    }
}

fn request_op(op: Op) -> RequestOp {
    RequestOp { op: Some(op) }
}

fn is_absent(key: Vec<u8>) -> Compare {
    Compare { target: CREATE, key, with: Some(CompareWith::CreateRevision(0)) }
}

fn revision(mod_revision: i64) -> Revision {
    Revision::new(mod_revision.unsigned_abs())
}

fn require_header(header: Option<ResponseHeader>) -> Result<ResponseHeader, EtcdError> {
    header.ok_or_else(|| {
        EtcdError::OutcomeUnknown(
            "the response of etcd has no header: check that the URL names etcd itself, not a \
             proxy"
                .into(),
        )
    })
}

#[async_trait]
impl Store for Etcd {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            driver: "etcd",
            native_watch: true,
            native_publish: false,
            total_order: true,
            reads: Reads::Fresh,
            survives: self.0.survives,
            value_bytes_max: VALUE_BYTES_MAX,
            warnings: self.0.warnings.clone(),
            calls: CallLimits { batch_keys_max: batch::KEYS_MAX, ..CallLimits::default() },
        }
    }

    async fn check_connections(&self) -> bool {
        self.0.members.check_connections().await;
        // A follower passes a write to its leader only once, and responds to pings even if that leader has died. Without
        // followers, a copy would only add work for a slow disk.
        self.0.survives == Survives::Failover
    }

    async fn compact_history(&self) -> Result<(), StoreError> {
        let mut compactor = self.0.compactor.lock().await;
        compactor
            .run(&self.0.members, &self.0.path("format"))
            .await
            .map_err(EtcdError::into_read_error)
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        self.0.read(key).await.map_err(EtcdError::into_read_error)
    }

    fn partition(&self, _: &Key) -> Option<usize> {
        Some(0)
    }

    async fn write_if(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        check_size(value.as_ref(), VALUE_BYTES_MAX)?;
        self.0.write(key, value, expected).await.map_err(EtcdError::into_write_error)
    }

    async fn get_batch(&self, keys: &[Key]) -> Result<Vec<Option<Found>>, StoreError> {
        self.0.read_batch(keys).await.map_err(EtcdError::into_read_error)
    }

    async fn write_batch(&self, writes: &[KeyWrite]) -> Result<Vec<Option<Written>>, StoreError> {
        self.0.write_batch(writes).await.map_err(EtcdError::into_write_error)
    }

    async fn list(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError> {
        self.0.page(prefix, &page).await.map_err(EtcdError::into_read_error)
    }

    async fn latest_cursor(&self) -> Result<Option<Cursor>, StoreError> {
        Ok(Some(self.0.now().await.map_err(EtcdError::into_read_error)?.into()))
    }

    fn position(&self, cursor: &Cursor) -> Position {
        ClusterPosition::read(cursor).map_or_else(|| Position::opaque(cursor), Position::from)
    }

    fn watch(
        &self,
        prefix: Prefix,
        from: Cursor,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        let Some(position) = ClusterPosition::read(&from) else {
            return stream::once(async { Err(WatchError::Resync) }).boxed();
        };
        let (first, end) = self.0.row_range(&prefix);
        let watch = EtcdWatch::new(self.0.clone(), first, end, Some(position));
        let state = Some((self.0.clone(), watch));
        stream::unfold(state, |state| async {
            let (inner, mut watch) = state?;
            loop {
                let written = match watch.next().await {
                    Ok(WatchEvent::Write(written)) => written,
                    Ok(WatchEvent::Open) => continue,
                    Err(resync) => return Some((Err(resync), None)),
                };
                let Some(key) = inner.key_of(&written.key) else { continue };
                let change = Change {
                    key,
                    value: written.value,
                    revision: revision(written.revision),
                    previous: None,
                    cursor: written.position.into(),
                };
                return Some((Ok(change), Some((inner, watch))));
            }
        })
        .boxed()
    }

    async fn publish(&self, topic: &Topic, message: Bytes) -> Result<(), StoreError> {
        check_size(Some(&message), MESSAGE_BYTES_MAX)?;
        let key = self.0.topic_row(topic);
        let stored = StoredMessage { topic: topic.as_str().into(), message };
        let put = PutRequest { key, value: stored.encode_to_vec().into() };
        let put: Result<PutResponse, _> = self.0.members.call(PUT, put).await;
        put.map(drop).map_err(EtcdError::into_write_error)
    }

    fn subscribe(&self, topics: Vec<Topic>) -> BoxStream<'static, Event> {
        let (first, end) = (self.0.path("t/"), self.0.path("t0"));
        let watch = EtcdWatch::new(self.0.clone(), first.clone(), end.clone(), None);
        let state = (self.0.clone(), watch, topics);
        stream::unfold(state, move |(inner, mut watch, topics)| {
            let (first, end) = (first.clone(), end.clone());
            async move {
                loop {
                    let event = match watch.next().await {
                        Ok(WatchEvent::Open) => Some(Event::Listening),
                        Ok(WatchEvent::Write(written)) => message_event(written.value, &topics),
                        // The messages in between are lost. The subscription continues from now.
                        Err(WatchError::Resync) => {
                            watch = EtcdWatch::new(inner.clone(), first.clone(), end.clone(), None);
                            None
                        }
                    };
                    if let Some(event) = event {
                        return Some((event, (inner, watch, topics)));
                    }
                }
            }
        })
        .boxed()
    }
}

/// The event for a message, if it has one of these topics.
fn message_event(value: Option<Bytes>, topics: &[Topic]) -> Option<Event> {
    let stored = StoredMessage::decode(value?).ok()?;
    let topic = topics.iter().find(|topic| topic.as_str() == stored.topic)?.clone();
    Some(Event::Message { topic, message: stored.message })
}
