//! One coordinator reads an earlier state of the database, as from a deposed leader.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use tenure_core::{Answer, Command, Granted, KeyName, Occupancy, Renew, TableName, Target};
use tenure_database::{Database, Scope};
use tenure_store::{
    Capabilities, Change, Cursor, Event, Expected, Found, Key, Listed, Page, Prefix, Reads, Store,
    StoreError, Topic, WatchError, Written,
};

use crate::fixture::*;
use crate::foreign_records::put;

/// Serves a number of reads from a copy.
struct StaleStore {
    store: Arc<dyn Store>,
    copies: Mutex<Vec<Listed>>,
}

#[async_trait]
impl Store for StaleStore {
    fn capabilities(&self) -> Capabilities {
        Capabilities { reads: Reads::MayBeStale, ..self.store.capabilities() }
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        let current = self.store.get(key).await;
        let Some(copy) = self.copies.lock().pop() else { return current };
        let row = copy.rows.into_iter().find(|(listed, _)| listed == key);
        Ok(row.map_or(Found::Absent { floor: 0 }, |(_, row)| Found::Row(row)))
    }

    async fn write_if(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        self.store.write_if(key, value, expected).await
    }

    async fn list(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError> {
        let current = self.store.list(prefix, page).await;
        self.copies.lock().pop().map_or(current, Ok)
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

/// A coordinator whose next reads return the present state.
async fn lagging(store: &Arc<dyn Store>) -> Database {
    let stale = Arc::new(StaleStore { store: store.clone(), copies: Mutex::default() });
    let lagging = coordinator(&(stale.clone() as Arc<dyn Store>), Scope::Own).await;
    let copy = store.list(&Prefix::new("").unwrap(), Page { after: None, limit: 100 }).await;
    *stale.copies.lock() = vec![copy.unwrap(); 3];
    lagging
}

/// A coordinator that sees a released grant of `a`, that grant, and the present one of `names`.
async fn after_new_grant(names: &[&str]) -> (Database, Granted, Granted) {
    let store = store();
    let current = coordinator(&store, Scope::Own).await;
    let old = take(&current, lasting("a", Duration::ZERO)).await;
    let lagging = lagging(&store).await;
    release(&current, &old).await;
    (lagging, old, take(&current, of_many(names, lasting("a", Duration::ZERO))).await)
}

#[tokio::test(start_paused = true)]
async fn ended_token_is_not_current() {
    let (lagging, old, new) = after_new_grant(&["a"]).await;
    assert_eq!(lagging.check(&name("a"), old.token()).await, Ok((false, Some(new.token()))));
    assert_eq!(lagging.check(&name("unused"), old.token()).await, Ok((false, None)));
}

#[tokio::test(start_paused = true)]
async fn held_lock_is_not_available() {
    let (lagging, ..) = after_new_grant(&["b"]).await;
    assert!(matches!(occupancy(&lagging, &name("b")).await, Ok(Occupancy::Held(_))));
}

#[tokio::test(start_paused = true)]
async fn free_lock_is_granted() {
    let (lagging, ..) = after_new_grant(&["b"]).await;
    take(&lagging, lasting("a", Duration::ZERO)).await;
}

#[tokio::test(start_paused = true)]
async fn new_grant_is_released() {
    let (lagging, _, new) = after_new_grant(&["a"]).await;
    assert!(matches!(release(&lagging, &new).await, Answer::Released(it) if it.released));
}

#[tokio::test(start_paused = true)]
async fn all_locks_of_a_new_grant_are_renewed() {
    for name in [Some(name("a")), None] {
        let (lagging, _, new) = after_new_grant(&["a", "b"]).await;
        let target = Target::Lease(new.lease.unwrap().hash());
        let renew = Renew {
            caller: caller(),
            name,
            target,
            ttl: None,
            note: None,
            attributes: Default::default(),
        };
        let answer = lagging.submit(Command::Renew(Box::new(renew))).await.unwrap().answer;
        assert!(matches!(&answer, Answer::Renewed(it) if it.locks.len() == 2), "{answer:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn new_key_is_removed() {
    let store = store();
    let lagging = lagging(&store).await;
    put(&store, &Key::new("keys/ci").unwrap(), &[1]).await;
    for is_found in [true, false, false] {
        let remove = Command::RemoveKey { by: caller().key, name: KeyName::new("ci").unwrap() };
        assert_eq!(lagging.submit(remove).await.unwrap().answer == Answer::Done, is_found);
    }
}

#[tokio::test(start_paused = true)]
async fn new_table_is_deleted() {
    let (store, table) = (store(), TableName::new("t").unwrap());
    let (current, lagging) = (coordinator(&store, Scope::Own).await, lagging(&store).await);
    current.submit(Command::MakeTable { table: table.clone() }).await.unwrap();
    lagging.submit(Command::DropTable { table: table.clone() }).await.unwrap();
    assert_eq!(current.table(&table).await, Ok(None));
}
