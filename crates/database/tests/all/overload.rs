//! Floods of one kind of work, over a database that serves few calls at once.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::join_all;
use tenure_core::{
    Acquire, Answer, Caller, Command, Granted, KeyName, Release, Renew, RowKey, RowName,
    SubmitError, TableName, Target, Unready,
};
use tenure_database::{Database, Scope};
use tenure_store::{Store, Topic};
use tokio::task::JoinHandle;
use tokio::time::{interval, sleep, timeout};

use crate::fixture::*;
use crate::pooled_store::PooledStore;

/// The pool then serves 100 calls a second.
const CALL_TIME: Duration = Duration::from_millis(50);
const SECOND: Duration = Duration::from_secs(1);
const OVERLOADED: SubmitError = SubmitError::Unavailable(Unready::Overloaded);

async fn server() -> Database {
    let store: Arc<dyn Store> = PooledStore::new(CALL_TIME);
    coordinator(&store, Scope::All).await
}

/// Submits all commands at once. The tasks return their errors.
async fn flood(
    server: &Database,
    commands: impl Iterator<Item = Command>,
) -> Vec<JoinHandle<Option<SubmitError>>> {
    let submit = |command| {
        let server = server.clone();
        tokio::spawn(async move { server.submit(command).await.err() })
    };
    let tasks = commands.map(submit).collect();
    // Paused clock.
    sleep(LATENCY).await;
    tasks
}

async fn promptly(server: &Database, command: Command) -> Answer {
    timeout(SECOND / 2, server.submit(command)).await.expect("it goes first").unwrap().answer
}

fn acquire_of(lock: &str) -> Command {
    Command::Acquire(Box::new(lasting(lock, Duration::ZERO)))
}

fn new_names() -> impl Iterator<Item = Command> {
    (0..1_000).map(|number| acquire_of(&format!("order/{number}")))
}

pub(crate) fn renewal_of(grant: &Granted) -> Command {
    let (target, attributes) = (Target::Lease(grant.lease.unwrap().hash()), Default::default());
    Command::Renew(Box::new(Renew {
        caller: caller(),
        name: None,
        target,
        ttl: None,
        note: None,
        attributes,
    }))
}

fn reached(server: &Database) -> Vec<&'static str> {
    server.take_reached_limits().iter().map(|limit| limit.name).collect()
}

#[tokio::test(start_paused = true)]
async fn backlog_of_one_key_is_refused_and_delays_no_other_work() {
    let server = server().await;
    let session = open(&server, LONG).await;
    let backlog = flood(&server, new_names()).await;
    assert!(matches!(
        promptly(&server, Command::KeepAlive { session }).await,
        Answer::KeptAlive(_)
    ));
    let caller = Caller::new(KeyName::new("other").unwrap());
    // The worker of this lock waits at the end of the backlog.
    let other = Acquire { caller, ..lasting("order/999", LONG) };
    assert!(matches!(
        promptly(&server, Command::Acquire(Box::new(other))).await,
        Answer::Queued(_)
    ));
    timeout(SECOND, server.keys()).await.unwrap().unwrap();
    let errors: Vec<_> = join_all(backlog).await.into_iter().filter_map(Result::unwrap).collect();
    assert!(errors.iter().all(|error| *error == OVERLOADED), "{errors:?}");
    assert!((700..850).contains(&errors.len()), "each read is followed by its write");
    assert_eq!(reached(&server), ["database_calls"]);
    assert!(server.status().ready);
}

#[tokio::test(start_paused = true)]
async fn flood_at_a_lock_does_not_delay_its_holder() {
    let server = server().await;
    let grant = take(&server, lasting("a", Duration::ZERO)).await;
    flood(&server, new_names().chain((0..12_000).map(|_| acquire_of("a")))).await;
    assert!(matches!(promptly(&server, renewal_of(&grant)).await, Answer::Renewed(_)));
    assert!(matches!(timeout(SECOND, release(&server, &grant)).await, Ok(Answer::Released(_))));
    assert_eq!(reached(&server), ["lock_commands"]);
}

#[tokio::test(start_paused = true)]
async fn flood_at_another_server_does_not_keep_a_holder_from_renewing() {
    let store: Arc<dyn Store> = PooledStore::new(CALL_TIME);
    let (server, other) =
        (coordinator(&store, Scope::All).await, coordinator(&store, Scope::All).await);
    let grant = take(&server, lasting("a", Duration::ZERO)).await;
    tokio::spawn(async move {
        // Each joins the queue and leaves it, so the record is written without a pause.
        let mut ticks = interval(CALL_TIME / 2);
        for _ in 0..1_000 {
            ticks.tick().await;
            let (other, waiter) = (other.clone(), Command::Acquire(Box::new(lasting("a", SECOND))));
            tokio::spawn(async move { other.submit(waiter).await.is_ok() });
        }
    });
    for _ in 0..5 {
        // Paused clock.
        sleep(SECOND).await;
        let renewed = timeout(SECOND, server.submit(renewal_of(&grant))).await;
        assert!(matches!(renewed.expect("it gets a turn").unwrap().answer, Answer::Renewed(_)));
    }
}

#[tokio::test(start_paused = true)]
async fn reads_of_one_key_do_not_delay_those_of_another() {
    let server = server().await;
    let read = |key: &str, number: usize| {
        let name = name(&format!("{key}/{number}"));
        let server = server.for_key(KeyName::new(key).ok());
        tokio::spawn(async move { server.lock(&name).await.is_ok() })
    };
    (0..1_000).for_each(|number| drop(read("a", number)));
    assert!(timeout(SECOND, read("b", 0)).await.unwrap().unwrap());
}

#[tokio::test(start_paused = true)]
async fn flood_of_unknown_leases_stops_nothing() {
    let server = server().await;
    let (session, grant) = (open(&server, LONG).await, take(&server, lasting("a", LONG)).await);
    let unknown = |number| {
        let name = (number % 2 == 0).then(|| name(&format!("order/{number}")));
        let target = Target::Lease(lease().hash());
        Command::Release(Box::new(Release {
            caller: caller(),
            name,
            target,
            names: vec![],
            request: None,
            receipt: None,
        }))
    };
    flood(&server, (0..2_000).map(unknown)).await;
    for command in [Command::KeepAlive { session }, renewal_of(&grant), acquire_of("b")] {
        assert!(!matches!(promptly(&server, command).await, Answer::Refused(_)));
    }
}

#[tokio::test(start_paused = true)]
async fn keep_alives_of_one_session_share_writes() {
    let server = server().await;
    let session = open(&server, LONG).await;
    flood(&server, (0..1_000).map(|_| Command::KeepAlive { session })).await;
    assert!(matches!(
        promptly(&server, Command::KeepAlive { session }).await,
        Answer::KeptAlive(_)
    ));
}

#[tokio::test(start_paused = true)]
async fn sessions_that_expire_at_once_do_not_end_another() {
    let store: Arc<dyn Store> = PooledStore::new(CALL_TIME);
    let program = coordinator(&store, Scope::Own).await;
    for number in 0..1_000 {
        let session = open(&program, 5 * SECOND).await;
        take(&program, in_session(lasting(&format!("order/{number}"), LONG), session)).await;
    }
    let server = coordinator(&store, Scope::All).await;
    let session = open(&server, SECOND).await;
    wait_until(async || {
        let answer = promptly(&server, Command::KeepAlive { session }).await;
        assert!(matches!(answer, Answer::KeptAlive(_)), "{answer:?}");
        let stats = server.stats().await.unwrap();
        (stats.sessions, stats.held) == (1, 0)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn floods_do_not_stop_the_reads_before_a_redis_renewal() {
    let server = server().await;
    take(&server, lasting("own/255", Duration::ZERO)).await;
    for number in 0..1_000 {
        let (server, name) = (server.clone(), name(&format!("other/{number}")));
        tokio::spawn(async move { server.lock(&name).await.is_ok() });
    }
    flood(&server, new_names()).await;
    let roster = RowName::new(TableName::of_redis_port(), RowKey::new("r").unwrap()).unwrap();
    assert_eq!(timeout(SECOND / 2, server.row(&roster)).await, Ok(Ok(None)));
    let names = Vec::from_iter((0..256).map(|number| name(&format!("own/{number}"))));
    assert_eq!(server.occupancies(&names).await.map(|read| read.len()), Ok(256));
}

#[tokio::test(start_paused = true)]
async fn callers_that_leave_interrupt_no_call() {
    let store = PooledStore::new(CALL_TIME);
    let server = coordinator(&(store.clone() as Arc<dyn Store>), Scope::Own).await;
    let (session, topic) = (open(&server, LONG).await, Topic::new("news").unwrap());
    assert!(timeout(CALL_TIME / 2, server.submit(Command::KeepAlive { session })).await.is_err());
    assert!(timeout(CALL_TIME / 2, server.lock(&name("a"))).await.is_err());
    assert!(timeout(CALL_TIME / 2, server.publish(&topic, "1".into())).await.is_err());
    sleep(CALL_TIME).await;
    assert_eq!(store.unfinished.load(Relaxed), 0);
}
