//! ZooKeeper: a node for each key, and a feed of numbered nodes. Both are written in one `multi` request.
//!
//! The server has no history: a watch only reports that something has changed. And a node that is deleted and created
//! again restarts its versions at 0, so that an old revision could match again. So a deleted key remains as an empty
//! node until its entry in the feed is removed. Every write checks the generation of the tree, which increases when
//! that happens.

mod cleanup;
mod feed;
mod layout;
mod rows;
mod server_versions;
mod session;
mod setup;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use zookeeper_client::Acls;

use self::feed::FeedReader;
use self::layout::TreeLayout;
use self::rows::{WriteBase, order, versioned};
use self::session::Session;
use crate::limits::check_size;
use crate::{
    CallLimits, Capabilities, Change, Cursor, DriverInfo, Event, Expected, Found, Key, Listed,
    MESSAGE_BYTES_MAX, Page, Position, Prefix, Reads, Store, StoreError, Survives, Topic,
    WatchError, Written,
};

pub(super) use self::setup::open;

/// Largest value: a `multi` request is limited to a packet of 1 MiB.
const VALUE_BYTES_MAX: usize = 1_000_000;
/// The last usable version of a node: the server interprets −1 as "any version". The node is recreated instead.
const VERSION_LAST: i32 = -2;

/// Facts about the driver.
pub(super) const INFO: DriverInfo = DriverInfo {
    driver: "zookeeper",
    database: "Apache ZooKeeper",
    examples: &["zookeeper://user:password@host:2181,host:2181/tenure"],
    port: Some(2181),
    options: &["timeout", "tls", "ca", "cert", "key"],
    oldest: "3.6",
    tested: "3.8.0",
    native_publish: false,
    reads: Reads::MayBeStale,
    value_bytes_max: 1_000_000,
    refused: "ZooKeeper before 3.6; a path that contains other nodes, or below `/zookeeper`; a \
        tree of another version",
    efficiency_only: "an ensemble with versions that lose writes",
    ..DriverInfo::DEFAULTS
};

/// A store in a ZooKeeper tree. Clones share it.
#[derive(Clone)]
pub(super) struct ZooKeeper(Arc<Tree>);

struct Tree {
    session: Session,
    /// A separate session for reading the feed. A server answers the requests of a session in order, so writes would
    /// have to wait for these reads.
    feed_session: Session,
    layout: TreeLayout,
    /// The random id of the tree. Cursors of other trees are invalid.
    name: String,
    /// Permissions of the nodes that this store creates.
    acls: Acls<'static>,
    survives: Survives,
    warnings: Vec<String>,
    generation: Mutex<Generation>,
    deleted: Mutex<HashMap<Key, WriteBase>>,
    /// [`VERSION_LAST`], which tests lower.
    version_last: i32,
    /// Bytes that this process has written into the present segment.
    segment_bytes: AtomicUsize,
    rotating: AtomicBool,
}

/// The version of the generation node, and the number of the present segment, which it contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Generation {
    version: i32,
    segment: u32,
}

#[async_trait]
impl Store for ZooKeeper {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            driver: "zookeeper",
            native_watch: true,
            native_publish: false,
            total_order: true,
            reads: Reads::MayBeStale,
            survives: self.0.survives,
            value_bytes_max: VALUE_BYTES_MAX,
            warnings: self.0.warnings.clone(),
            calls: CallLimits::default(),
        }
    }

    async fn check_connections(&self) -> bool {
        futures::join!(self.0.session.check(), self.0.feed_session.check());
        false
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        let read = self.0.read(key).await?;
        let Some((row, stat)) = read.node else {
            return Ok(Found::Absent { floor: read.directory });
        };
        let floor = order(stat.mzxid);
        if row.is_empty() {
            self.0.remember(key, true, read.generation.version, &stat);
        }
        let row = versioned(row, &stat, read.generation.version);
        Ok(row.map_or(Found::Absent { floor }, Found::Row))
    }

    async fn write_if(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        check_size(value.as_ref(), VALUE_BYTES_MAX)?;
        let written = self.0.write(key, value.as_ref(), expected).await?;
        let Some((revision, number)) = written else { return Ok(Written::Conflict) };
        self.rotate_if_full(number);
        Ok(Written::At(revision))
    }

    async fn list(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError> {
        self.0.list(prefix, page).await
    }

    fn position(&self, cursor: &Cursor) -> Position {
        match layout::FeedPosition::of(cursor, &self.0.name) {
            Some(at) => Position::new(
                &self.0.name,
                vec![u64::from(at.segment) << 32 | u64::from(at.number)],
            ),
            None => Position::opaque(cursor),
        }
    }

    fn watch(
        &self,
        prefix: Prefix,
        from: Cursor,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        FeedReader::at_cursor(self.0.clone(), &from).changes(prefix)
    }

    async fn publish(&self, topic: &Topic, message: Bytes) -> Result<(), StoreError> {
        check_size(Some(&message), MESSAGE_BYTES_MAX)?;
        let number = self.0.publish(topic, message).await?;
        self.rotate_if_full(number);
        Ok(())
    }

    fn subscribe(&self, topics: Vec<Topic>) -> BoxStream<'static, Event> {
        feed::messages(self.0.clone(), topics)
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;

    use super::*;

    #[tokio::test]
    async fn a_node_is_recreated_before_its_version_wraps() {
        let server = tenure_test_databases::zookeeper::ZooKeeper::start(1).unwrap();
        let url = format!("zookeeper://{}", server.addresses()).parse().unwrap();
        let mut tree = Arc::into_inner(open(&url).await.unwrap().0).unwrap();
        tree.version_last = 4;
        let store = ZooKeeper(Arc::new(tree));
        let key = Key::new("k").unwrap();
        let from = store.0.head().await.unwrap().1.cursor(&store.0.name);
        let (mut expected, mut revisions) = (Expected::Absent, Vec::new());
        for number in 0..20 {
            let value = (number % 7 != 6).then(|| Bytes::from(number.to_string()));
            let written = store.write_if(&key, value.clone(), expected).await.unwrap();
            let Written::At(revision) = written else { panic!("{number} conflicts") };
            for old in &revisions {
                let late = store.write_if(&key, value.clone(), Expected::Revision(*old)).await;
                assert_eq!(late, Ok(Written::Conflict), "{old:?} fits again in {number}");
            }
            revisions.push(revision);
            expected = value.map_or(Expected::Absent, |_| Expected::Revision(revision));
        }
        let told: Vec<_> = store.watch(Prefix::new("").unwrap(), from).take(20).collect().await;
        let told: Vec<_> = told.into_iter().map(|change| change.unwrap().revision).collect();
        assert_eq!(told, revisions);
    }
}
