//! A database that returns stale reads, as ZooKeeper and NATS may, or loses a response.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use tenure_core::{Answer, Command, Condition, Put, Refusal, RequestId, WriteRow};
use tenure_database::Scope;
use tenure_store::{
    Capabilities, Change, Cursor, Event, Expected, Found, Key, Listed, Page, Prefix, Reads, Store,
    StoreError, Topic, WatchError, Written,
};
use tokio::sync::Notify;

use super::{answer, put, refusal, row, write, written};
use crate::fixture::*;

/// A driver of its own, not an interceptor, because it invents responses.
struct FaultyStore {
    store: Arc<dyn Store>,
    /// The first read after a write returns the state before it.
    stale_reads: bool,
    before: Mutex<HashMap<Key, Found>>,
    /// Loses the response to the next write, once `resume` is notified.
    loses_response: AtomicBool,
    /// Loses the next write itself.
    loses_write: AtomicBool,
    resume: Notify,
}

impl FaultyStore {
    fn new(store: &Arc<dyn Store>, stale_reads: bool) -> Arc<Self> {
        Arc::new(FaultyStore {
            store: store.clone(),
            stale_reads,
            before: Mutex::default(),
            loses_response: AtomicBool::new(false),
            loses_write: AtomicBool::new(false),
            resume: Notify::new(),
        })
    }
}

#[async_trait]
impl Store for FaultyStore {
    fn capabilities(&self) -> Capabilities {
        let reads = if self.stale_reads { Reads::MayBeStale } else { Reads::Fresh };
        Capabilities { reads, ..self.store.capabilities() }
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        let old = self.before.lock().remove(key);
        match old {
            Some(found) => Ok(found),
            None => self.store.get(key).await,
        }
    }

    async fn write_if(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        if self.loses_write.swap(false, Ordering::Relaxed) {
            self.resume.notified().await;
            return Err(StoreError::Unknown("the write is lost".into()));
        }
        let before = self.store.get(key).await?;
        let written = self.store.write_if(key, value, expected).await?;
        if self.stale_reads && matches!(written, Written::At(_)) {
            self.before.lock().insert(key.clone(), before);
        }
        if self.loses_response.swap(false, Ordering::Relaxed) {
            self.resume.notified().await;
            return Err(StoreError::Unknown("the answer is lost".into()));
        }
        Ok(written)
    }

    async fn list(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError> {
        self.store.list(prefix, page).await
    }

    fn watch(
        &self,
        prefix: Prefix,
        from: Cursor,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        self.store.watch(prefix, from)
    }

    async fn publish(&self, topic: &Topic, message: Bytes) -> Result<(), StoreError> {
        self.store.publish(topic, message).await
    }

    fn subscribe(&self, topics: Vec<Topic>) -> BoxStream<'static, Event> {
        self.store.subscribe(topics)
    }
}

#[tokio::test(start_paused = true)]
async fn request_is_never_rejected_by_a_stale_read() {
    let store: Arc<dyn Store> = FaultyStore::new(&store(), true);
    let coordinator = coordinator(&store, Scope::Own).await;
    let name = row("t", "a");
    let mut last = written(&coordinator, write(&name, Condition::Absent, put("0"))).await;
    for round in 0..5 {
        // A read returns no row, or the previous one. The writes succeed nevertheless.
        let next = written(&coordinator, write(&name, Condition::Present, put("1"))).await;
        assert!(next > last, "{round}");
        last = written(&coordinator, write(&name, Condition::At(next), put("2"))).await;
        let stale = answer(&coordinator, write(&name, Condition::At(next), put("3"))).await;
        assert_eq!(refusal(stale), Refusal::RowConflict { revision: last });
        let exists = answer(&coordinator, write(&name, Condition::Absent, put("3"))).await;
        assert_eq!(refusal(exists), Refusal::RowExists { revision: last });
        let gone = write(&name, Condition::At(last), Put::Nothing);
        assert!(written(&coordinator, gone).await > last);
        let absent = answer(&coordinator, write(&name, Condition::Present, put("3"))).await;
        assert_eq!(refusal(absent), Refusal::RowAbsent);
        last = written(&coordinator, write(&name, Condition::Absent, put("0"))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn row_write_without_a_response_is_executed_once() {
    let store = store();
    let faulty = FaultyStore::new(&store, false);
    let faulty_store: Arc<dyn Store> = faulty.clone();
    let (one, other) =
        (coordinator(&faulty_store, Scope::Own).await, coordinator(&store, Scope::Own).await);
    let (name, request) = (row("t", "a"), RequestId::new("request-1").ok());
    let create = WriteRow { request, ..write(&name, Condition::Absent, put("1")) };
    faulty.loses_response.store(true, Ordering::Relaxed);
    let asked = {
        let (one, create) = (one.clone(), Command::WriteRow(Box::new(create.clone())));
        tokio::spawn(async move { one.submit(create).await.map(|reply| reply.answer) })
    };
    wait_until(async || other.row(&name).await.unwrap().is_some()).await;
    let first = other.row(&name).await.unwrap().unwrap().revision;
    // Another coordinator writes before the first writer gets a response.
    let next = written(&other, write(&name, Condition::At(first), put("2"))).await;
    faulty.resume.notify_one();
    let Ok(Answer::Written(written_row)) = asked.await.unwrap() else { panic!("it was executed") };
    assert_eq!((written_row.revision, written_row.created), (first, true));
    let again = answer(&one, create).await;
    assert_eq!(refusal(again), Refusal::RowExists { revision: next }, "another write came since");
    assert_eq!(other.row(&name).await.unwrap().unwrap().value.as_str(), "2", "nothing is lost");
}

#[tokio::test(start_paused = true)]
async fn lost_write_is_not_mistaken_for_a_concurrent_one() {
    let faulty = FaultyStore::new(&store(), false);
    let faulty_store: Arc<dyn Store> = faulty.clone();
    let coordinator = coordinator(&faulty_store, Scope::Own).await;
    let name = row("t", "a");
    let first = written(&coordinator, write(&name, Condition::Absent, put("1"))).await;
    let swap = |value: &str| {
        let (coordinator, write) =
            (coordinator.clone(), write(&name, Condition::At(first), put(value)));
        tokio::spawn(async move { answer(&coordinator, write).await })
    };
    faulty.loses_write.store(true, Ordering::Relaxed);
    let lost = swap("2");
    wait_until(async || !faulty.loses_write.load(Ordering::Relaxed)).await;
    let other = swap("3");
    // Until it has written, or waits for the first write.
    tokio::time::sleep(10 * LATENCY).await;
    faulty.resume.notify_one();
    let answers = [lost.await.unwrap(), other.await.unwrap()];
    let won = answers.iter().filter(|answer| matches!(answer, Answer::Written(_))).count();
    assert_eq!(won, 1, "{answers:?}");
}
