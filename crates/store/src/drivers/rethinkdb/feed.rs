//! One changefeed for all watches of a store. Its writes enter the [`History`] when they are known to be committed.
//!
//! A changefeed cannot be resumed. After any failure its watches end with a resync, and the next list starts a new one.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::{self, BoxStream};
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::timeout;

use super::client::{Client, Results};
use super::confirmation::{Confirmation, confirm};
use super::document::{DocumentVersion, ReportedWrite, random_id, reported_writes};
use super::error::ReqlError;
use super::history::History;
use crate::{Change, Cursor, Prefix, WatchError};

/// Writes that one majority read confirms.
const CONFIRMED_AT_ONCE_MAX: usize = 10_000;
/// A majority read can miss a write that is not acknowledged yet. But it waits for all earlier writes before it
/// returns, so the second read does not.
const READS_MAX: usize = 2;

pub(super) struct SharedChangefeed {
    client: Arc<Client>,
    /// The history of the latest changefeed. Its sender is dropped when the changefeed ends.
    history: Mutex<Option<watch::Receiver<History>>>,
}

impl SharedChangefeed {
    pub(super) fn new(client: Arc<Client>) -> Self {
        SharedChangefeed { client, history: Mutex::new(None) }
    }

    /// A cursor after which every write follows that a later read lacks. Starts a changefeed if none is running.
    pub(super) async fn cursor(&self) -> Result<Cursor, ReqlError> {
        let is_running = |history: &watch::Receiver<History>| history.has_changed().is_ok();
        let running = self.history.lock().clone().filter(is_running);
        if let Some(history) = running {
            return Ok(history.borrow().cursor());
        }
        let started = ChangefeedReader::spawn(self.client.clone()).await?;
        // If a concurrent call was faster, its changefeed stays.
        let mut history = self.history.lock();
        history.take_if(|history| !is_running(history));
        Ok(history.get_or_insert(started).borrow().cursor())
    }

    pub(super) fn watch(
        &self,
        prefix: Prefix,
        from: &Cursor,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        let history = self.history.lock().clone();
        let position = history.as_ref().and_then(|history| history.borrow().position_of(from));
        let start = history.zip(position).map(|(history, position)| (history, prefix, position));
        let changes = stream::unfold(start, |state| async {
            let (mut history, prefix, mut position) = state?;
            loop {
                let next = history.borrow_and_update().next_change(&prefix, &mut position).ok()?;
                if let Some(change) = next {
                    return Some((Ok(change), Some((history, prefix, position))));
                }
                history.changed().await.ok()?;
            }
        });
        changes.chain(stream::iter([Err(WatchError::Resync)])).boxed()
    }
}

/// Copies the writes of a changefeed into a history.
struct ChangefeedReader {
    client: Arc<Client>,
    changefeed: Results,
    unconfirmed: Vec<ReportedWrite>,
}

impl ChangefeedReader {
    /// Starts a changefeed, and reads it until it fails or its history has no receiver.
    async fn spawn(client: Arc<Client>) -> Result<watch::Receiver<History>, ReqlError> {
        let changefeed = client.start_changefeed(&client.queries.row_changes()).await?;
        // Otherwise a write that is under way could be too early for the changefeed and too late for a list.
        client.run::<serde_json::Value>(&client.queries.sync()).await?;
        let (history, receiver) = watch::channel(History::new(random_id()?));
        let reader = ChangefeedReader { client, changefeed, unconfirmed: Vec::new() };
        tokio::spawn(async move {
            tokio::select! {
                Err(error) = reader.run(&history) => tracing::info!(event = "changefeed_ended", why = %error),
                () = history.closed() => {}
            }
        });
        Ok(receiver)
    }

    async fn run(mut self, history: &watch::Sender<History>) -> Result<Infallible, ReqlError> {
        loop {
            while self.unconfirmed.is_empty() {
                self.read_changefeed().await?;
            }
            let count = self.unconfirmed.len().min(CONFIRMED_AT_ONCE_MAX);
            let late = |_| {
                ReqlError::Failed(
                    "writes were not confirmed in time by RethinkDB: check its load and its \
                     replicas"
                        .into(),
                )
            };
            timeout(self.client.timeout, self.await_commit(count)).await.map_err(late)??;
            for write in self.unconfirmed.drain(..count) {
                let key = write.new.key()?;
                history.send_modify(|history| history.push(key, write));
            }
        }
    }

    /// Returns when the first `count` writes are known to be committed.
    async fn await_commit(&mut self, count: usize) -> Result<(), ReqlError> {
        for _ in 0..READS_MAX {
            let read = self.read_versions(count).await?;
            loop {
                match confirm(&self.unconfirmed, count, &read) {
                    Confirmation::Committed => return Ok(()),
                    Confirmation::FeedIsBehind => self.read_changefeed().await?,
                    Confirmation::Unconfirmed => break,
                }
            }
        }
        Err(ReqlError::Failed(
            "RethinkDB reported a change that it has not committed: check its replicas".into(),
        ))
    }

    async fn read_changefeed(&mut self) -> Result<(), ReqlError> {
        self.unconfirmed.extend(reported_writes(self.changefeed.wait_for_batch().await?)?);
        Ok(())
    }

    async fn read_versions(&self, count: usize) -> Result<Vec<DocumentVersion>, ReqlError> {
        let ids: BTreeSet<String> =
            self.unconfirmed[..count].iter().map(|write| write.new.id.clone()).collect();
        let mut results = self.client.start(&self.client.queries.versions(ids), &json!({})).await?;
        let mut versions = Vec::new();
        while !results.is_complete() {
            versions.extend(results.next_batch::<DocumentVersion>().await?);
        }
        Ok(versions)
    }
}
