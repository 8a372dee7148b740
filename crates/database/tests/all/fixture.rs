//! Functions that all tests use.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::{
    Acquire, Answer, Caller, Claim, Command, Granted, KeyName, Lease, LeaseRecord, Life, LockName,
    OpenSession, Queued, Refusal, Release, RequestId, RequestName, SessionHandle, SessionSecret,
    Settled, Target, Want,
};
use tenure_database::{Database, Options, Outcome, Reply, Scope};
use tenure_runtime::SystemRuntime;
use tenure_store::{Memory, Store};

pub(crate) const TTL: Duration = Duration::from_millis(600);

pub(crate) fn store() -> Arc<dyn Store> {
    Arc::new(Memory::new())
}

pub(crate) async fn coordinator(store: &Arc<dyn Store>, scope: Scope) -> Database {
    let runtime = Arc::new(SystemRuntime::current());
    let options = Options { store: store.clone(), scope, runtime, observer: None };
    Database::open(options).await.expect("the store is empty or ours")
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
    match tokio::time::timeout(Duration::from_secs(20), outcome).await.expect("it is settled") {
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
