//! Functions that all tests use.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::{
    Acquire, Answer, Caller, Claim, Command, Granted, KeyName, Lease, LeaseRecord, Life, LockName,
    Occupancy, OpenSession, Queued, Refusal, Release, RequestId, RequestName, SessionHandle,
    SessionSecret, Settled, SubmitError, Target, Want,
};
use tenure_database::{Database, OpenError, Options, Outcome, Reply, Scope};
use tenure_runtime::{Runtime, TokioRuntime};
use tenure_store::{Interceptor, Memory, Request, Store, StoreError, intercept};

/// The TTL of [`acquire`]. Too short for the real clock.
pub(crate) const TTL: Duration = Duration::from_millis(600);
/// The TTL of [`lasting`]: longer than any test.
pub(crate) const LONG: Duration = Duration::from_secs(3_600);
/// How long each request to [`store`] takes. A coordinator compares the time of a read with the arrival of a command, so
/// time must pass between them, as it does with every database.
pub(crate) const LATENCY: Duration = Duration::from_millis(1);
/// The one limit for events that must happen. Far more than a busy machine needs.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(120);
/// The interval between two checks of a condition.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

struct Latency(Duration);

impl Interceptor for Latency {
    async fn execute<T: Send, F: Future<Output = Result<T, StoreError>> + Send>(
        &self,
        _: Request<'_>,
        send: impl Fn() -> F + Send,
    ) -> Result<T, StoreError> {
        // Paused clock.
        tokio::time::sleep(self.0).await;
        send().await
    }
}

/// A store in memory, for tests on the paused clock.
pub(crate) fn store() -> Arc<dyn Store> {
    store_with_latency(LATENCY)
}

pub(crate) fn store_with_latency(latency: Duration) -> Arc<dyn Store> {
    intercept(Arc::new(Memory::new()), Arc::new(Latency(latency)))
}

/// A coordinator on the clock of tokio.
pub(crate) async fn coordinator(store: &Arc<dyn Store>, scope: Scope) -> Database {
    let opened = try_coordinator(store, scope, Arc::new(TokioRuntime::current())).await;
    opened.expect("the store is empty or ours")
}

pub(crate) async fn try_coordinator(
    store: &Arc<dyn Store>,
    scope: Scope,
    runtime: Arc<dyn Runtime>,
) -> Result<Database, OpenError> {
    Database::open(Options {
        store: store.clone(),
        scope,
        runtime,
        observer: None,
        format_version: None,
    })
    .await
}

/// Waits for an event that must happen.
pub(crate) async fn expect_soon<T>(future: impl Future<Output = T>) -> T {
    tokio::time::timeout(WAIT_MAX, future).await.expect("the event happens in time")
}

/// Waits until a condition holds.
pub(crate) async fn wait_until(mut condition: impl AsyncFnMut() -> bool) {
    expect_soon(async {
        while !condition().await {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    })
    .await;
}

pub(crate) fn random() -> [u8; 32] {
    std::array::from_fn(|_| getrandom::u32().expect("there are random numbers") as u8)
}

pub(crate) fn lease() -> Lease {
    Lease::from_random(random())
}

pub(crate) fn name(text: &str) -> LockName {
    LockName::new(text).expect("is a name")
}

pub(crate) fn caller() -> Caller {
    Caller::new(KeyName::new("local").expect("is a name"))
}

pub(crate) fn acquire(lock: &str, wait: Duration) -> Acquire {
    let lease = LeaseRecord::Plain(lease());
    Acquire { wait, lease, ..Acquire::exclusive(lock, TTL) }
}

pub(crate) fn lasting(lock: &str, wait: Duration) -> Acquire {
    Acquire { life: Life::Own(LONG), ..acquire(lock, wait) }
}

pub(crate) fn named(acquire: Acquire, id: &str) -> Acquire {
    let id = RequestId::new(id).expect("is an id");
    Acquire { request: RequestName::Client(id), ..acquire }
}

pub(crate) fn in_session(acquire: Acquire, handle: SessionHandle) -> Acquire {
    Acquire { life: Life::Session(handle), ..acquire }
}

pub(crate) fn of_many(names: &[&str], acquire: Acquire) -> Acquire {
    let want = |text: &&str| Want { name: name(text), claim: Claim::Exclusive };
    Acquire { wants: names.iter().map(want).collect(), ..acquire }
}

pub(crate) async fn submit_acquire(coordinator: &Database, acquire: Acquire) -> Reply {
    coordinator.submit(Command::Acquire(Box::new(acquire))).await.expect("the store answers")
}

pub(crate) async fn take(coordinator: &Database, acquire: Acquire) -> Granted {
    match submit_acquire(coordinator, acquire).await.answer {
        Answer::Granted(granted) => *granted,
        other => panic!("not granted: {other:?}"),
    }
}

pub(crate) async fn refused(coordinator: &Database, acquire: Acquire) -> Refusal {
    match submit_acquire(coordinator, acquire).await.answer {
        Answer::Refused(refusal) => *refusal,
        other => panic!("not refused: {other:?}"),
    }
}

pub(crate) async fn queue(coordinator: &Database, acquire: Acquire) -> (Queued, Outcome) {
    match submit_acquire(coordinator, acquire).await {
        Reply { answer: Answer::Queued(queued), outcome: Some(outcome) } => (queued, outcome),
        other => panic!("not queued: {other:?}"),
    }
}

pub(crate) async fn granted(outcome: Outcome) -> Granted {
    match expect_soon(outcome).await {
        Ok(Settled::Granted(granted)) => *granted,
        other => panic!("not granted: {other:?}"),
    }
}

pub(crate) async fn release(coordinator: &Database, granted: &Granted) -> Answer {
    let release = Release {
        caller: caller(),
        name: Some(granted.locks[0].name.clone()),
        target: Target::Lease(granted.lease.expect("it is known").hash()),
        names: vec![],
        request: None,
        receipt: None,
    };
    let reply = coordinator.submit(Command::Release(Box::new(release))).await;
    reply.expect("the store answers").answer
}

pub(crate) async fn open(coordinator: &Database, ttl: Duration) -> SessionHandle {
    let open = OpenSession {
        caller: caller(),
        ttl,
        note: None,
        request: RequestName::Unnamed,
        secret: SessionSecret::from_random(random()),
    };
    match coordinator
        .submit(Command::OpenSession(Box::new(open)))
        .await
        .expect("the store answers")
        .answer
    {
        Answer::Opened(opened) => opened.session,
        other => panic!("not opened: {other:?}"),
    }
}

pub(crate) async fn occupancy(
    coordinator: &Database,
    name: &LockName,
) -> Result<Occupancy, SubmitError> {
    Ok(coordinator.occupancies(std::slice::from_ref(name)).await?.remove(0))
}
