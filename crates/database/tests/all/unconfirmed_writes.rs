//! The database shows writes that its standby lacks.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use tenure_core::{
    Answer, Command, Condition, Put, Renew, RequestId, RowKey, RowName, RowValue, SessionHandle,
    SubmitError, TableName, TakeIds, Target, WriteRow,
};
use tenure_database::{Database, Scope};
use tenure_store::{
    Capabilities, Change, Cursor, Event, Expected, Found, Key, Listed, Page, Prefix, Revision,
    Store, StoreError, Topic, WatchError, Written,
};

use crate::fixture::*;

/// While its standby is down, it executes writes and acknowledges none.
struct Primary {
    store: Arc<dyn Store>,
    has_standby: AtomicBool,
    acknowledged: AtomicU64,
}

#[async_trait]
impl Store for Primary {
    async fn write_if(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        let written = self.store.write_if(key, value, expected).await?;
        if let Written::At(revision) = written {
            if !self.has_standby.load(Relaxed) {
                return Err(StoreError::Unknown("the wait was interrupted".into()));
            }
            self.acknowledged.fetch_max(revision.order(), Relaxed);
        }
        Ok(written)
    }

    fn is_confirmed(&self, _: &Key, revision: Revision) -> bool {
        revision.order() <= self.acknowledged.load(Relaxed)
    }

    async fn confirm(&self, _: &Key, _: Revision) -> Result<bool, StoreError> {
        let down = StoreError::Unavailable("the standby is down".into());
        self.has_standby.load(Relaxed).then_some(true).ok_or(down)
    }

    fn capabilities(&self) -> Capabilities {
        self.store.capabilities()
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        self.store.get(key).await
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

/// Two coordinators, and a session for which neither needs to write a keep-alive.
struct Deployment {
    primary: Arc<Primary>,
    first: Database,
    second: Database,
    session: SessionHandle,
}

impl Deployment {
    async fn new() -> Self {
        let primary =
            Arc::new(Primary { store: store(), has_standby: true.into(), acknowledged: 0.into() });
        let store: Arc<dyn Store> = primary.clone();
        let first = coordinator(&store, Scope::All).await;
        let second = coordinator(&store, Scope::All).await;
        let session = open(&first, LONG).await;
        second.submit(Command::KeepAlive { session }).await.unwrap();
        Deployment { primary, first, second, session }
    }

    /// Stops the standby. Then neither the request nor its repetitions succeed.
    async fn assert_unknown(&self, command: &Command) {
        self.primary.has_standby.store(false, Relaxed);
        for coordinator in [&self.first, &self.second] {
            let reply = coordinator.submit(command.clone()).await;
            assert!(matches!(reply, Err(SubmitError::Unknown)), "{reply:?}");
        }
        assert!(self.first.submit(command.clone()).await.is_err());
    }

    async fn answer_with_standby(&self, command: Command) -> Answer {
        self.primary.has_standby.store(true, Relaxed);
        self.second.submit(command).await.unwrap().answer
    }
}

const REQUEST: &str = "request-of-the-test-1";

#[tokio::test(start_paused = true)]
async fn grant_waits_for_the_standby() {
    for has_session in [false, true] {
        let all = Deployment::new().await;
        let request = named(lasting("a", Duration::ZERO), REQUEST);
        let request = if has_session { in_session(request, all.session) } else { request };
        let command = Command::Acquire(request.into());
        all.assert_unknown(&command).await;
        let token = all.second.lock(&name("a")).await.unwrap().latest_token.unwrap();
        assert!(all.second.check(&name("a"), token).await.is_err());
        let answer = all.answer_with_standby(command).await;
        assert!(matches!(answer, Answer::Granted(granted) if granted.token() == token));
    }
}

#[tokio::test(start_paused = true)]
async fn hand_over_to_a_waiter_of_another_coordinator_waits_for_the_standby() {
    let all = Deployment::new().await;
    let held = take(&all.first, lasting("a", Duration::ZERO)).await;
    let (_, mut outcome) = queue(&all.second, in_session(lasting("a", LONG), all.session)).await;
    all.primary.has_standby.store(false, Relaxed);
    let both = futures::future::select(Box::pin(release(&all.first, &held)), &mut outcome);
    assert!(tokio::time::timeout(Duration::from_secs(4), both).await.is_err());
    all.primary.has_standby.store(true, Relaxed);
    granted(outcome).await;
}

#[tokio::test(start_paused = true)]
async fn renewal_and_keep_alive_wait_for_the_standby() {
    let all = Deployment::new().await;
    let held = take(&all.first, lasting("a", Duration::ZERO)).await;
    let target = Target::Lease(held.lease.unwrap().hash());
    let renew = Renew {
        caller: caller(),
        name: Some(name("a")),
        target,
        ttl: None,
        note: None,
        attributes: Default::default(),
    };
    all.assert_unknown(&Command::Renew(renew.into())).await;
    all.assert_unknown(&Command::KeepAlive { session: all.session }).await;
}

#[tokio::test(start_paused = true)]
async fn row_write_waits_for_the_standby() {
    let all = Deployment::new().await;
    let write = WriteRow {
        caller: caller(),
        name: RowName::new(TableName::new("t").unwrap(), RowKey::new("a").unwrap()).unwrap(),
        condition: Condition::Absent,
        put: Put::Value { value: RowValue::new("1").unwrap(), topic: None, session: None },
        request: Some(RequestId::new(REQUEST).unwrap()),
    };
    let command = Command::WriteRow(write.clone().into());
    all.assert_unknown(&command).await;
    // As an operation on a resource asks for the current revision.
    let condition = Condition::At(tenure_core::Revision(0));
    let probe = WriteRow { condition, put: Put::Nothing, request: None, ..write };
    assert!(all.second.submit(Command::WriteRow(probe.into())).await.is_err());
    assert!(matches!(all.answer_with_standby(command).await, Answer::Written(_)));
}

#[tokio::test(start_paused = true)]
async fn ids_wait_for_the_standby() {
    let all = Deployment::new().await;
    let (table, request) = (TableName::new("t").unwrap(), Some(RequestId::new(REQUEST).unwrap()));
    let command = Command::TakeIds(TakeIds { caller: caller(), table, count: 1, request }.into());
    all.assert_unknown(&command).await;
    assert!(matches!(all.answer_with_standby(command).await, Answer::Ids(ids) if ids.first == 1));
}
