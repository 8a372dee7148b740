//! RethinkDB: a document for each key, which one `replace` compares and writes.
//!
//! A deleted key remains as a tombstone with its revision, until [`cleanup`] has raised the floor of the table above
//! it. The server keeps no history of changes, so each process keeps its own ([`feed`]).

mod cleanup;
mod client;
mod confirmation;
mod connection;
mod creation;
mod document;
mod error;
mod feed;
mod history;
mod login;
mod queries;
mod rows;
mod setup;
mod topics;

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;

use self::client::Client;
use self::error::ReqlError;
use self::feed::SharedChangefeed;
use crate::limits::check_size;
use crate::{
    CallLimits, Capabilities, Change, Cursor, DriverInfo, Event, Expected, Found, Key, Listed,
    MESSAGE_BYTES_MAX, OpenError, Page, Position, Prefix, Store, StoreError, StoreUrl, Survives,
    Topic, WatchError, Written,
};

/// Facts about the driver.
pub(super) const INFO: DriverInfo = DriverInfo {
    driver: "rethinkdb",
    database: "RethinkDB",
    examples: &["rethinkdb://user:password@host1,host2:28015/database"],
    port: Some(client::PORT),
    options: &["timeout", "tls", "ca", "cert", "key"],
    oldest: "2.3",
    tested: "only a stand-in, no real server",
    native_publish: false,
    total_order: false,
    refused: "RethinkDB before 2.3; a table with `durability: soft`, `write_acks: single` or \
        another primary key than `id`; a table with other documents, or of another version",
    efficiency_only: "never",
    ..DriverInfo::DEFAULTS
};

/// A store in a RethinkDB table.
pub(super) struct RethinkDb {
    client: Arc<Client>,
    feed: SharedChangefeed,
    survives: Survives,
}

/// Connects, creates the database and the table if they are missing, and checks the table.
pub(super) async fn open(url: &StoreUrl) -> Result<RethinkDb, OpenError> {
    let client = Arc::new(Client::new(url)?);
    let survives = setup::prepare_table(&client).await.map_err(|error| error.of_opening(url))?;
    tokio::spawn(cleanup::run(Arc::downgrade(&client)));
    Ok(RethinkDb { feed: SharedChangefeed::new(client.clone()), client, survives })
}

#[async_trait]
impl Store for RethinkDb {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            driver: INFO.driver,
            native_watch: INFO.native_watch,
            native_publish: INFO.native_publish,
            total_order: INFO.total_order,
            reads: INFO.reads,
            survives: self.survives,
            value_bytes_max: INFO.value_bytes_max,
            warnings: Vec::new(),
            calls: CallLimits::default(),
        }
    }

    async fn check_connections(&self) -> bool {
        self.client.check_connection().await;
        false
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        rows::read(&self.client, key).await
    }

    async fn write_if(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        check_size(value.as_ref(), INFO.value_bytes_max)?;
        rows::write(&self.client, key, value, expected).await
    }

    async fn list(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError> {
        let cursor = self.feed.cursor().await.map_err(ReqlError::of_read)?;
        rows::list(&self.client, prefix, &page, cursor).await.map_err(ReqlError::of_read)
    }

    fn position(&self, cursor: &Cursor) -> Position {
        Position::parse(cursor, '.')
    }

    fn watch(
        &self,
        prefix: Prefix,
        from: Cursor,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        self.feed.watch(prefix, &from)
    }

    async fn publish(&self, topic: &Topic, message: Bytes) -> Result<(), StoreError> {
        check_size(Some(&message), MESSAGE_BYTES_MAX)?;
        topics::publish(&self.client, topic, message).await.map_err(ReqlError::of_write)
    }

    fn subscribe(&self, topics: Vec<Topic>) -> BoxStream<'static, Event> {
        topics::subscribe(self.client.clone(), topics)
    }
}
