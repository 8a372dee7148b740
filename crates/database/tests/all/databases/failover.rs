//! A replica takes over that lacks the last writes. Locks are restored, and no token or id is given twice.

use std::time::Duration;

use tenure_core::{
    Answer, Cancel, Command, Refusal, RequestId, Settled, SubmitError, TableName, TakeIds, Token,
    Unready,
};
use tenure_database::Database;
use tenure_store::{Found, Key};
use tenure_test_databases::loopback;
use tenure_test_databases::mariadb::MariaDb;
use tenure_test_databases::postgres::Postgres;
use tenure_test_databases::proxy::{Flow, Proxy};
use tenure_test_databases::redis::Redis;

use super::servers::{open_store, real_coordinator};
use crate::fixture::{
    LONG, caller, expect_soon, lasting, name, named, queue, release, take, wait_until,
};
use crate::tables::create_row;

const REQUEST: &str = "request-of-the-test-1";

async fn use_lock(coordinator: &Database) -> Token {
    let granted = take(coordinator, lasting("job", Duration::ZERO)).await;
    release(coordinator, &granted).await;
    granted.token()
}

async fn cancel(coordinator: &Database) -> Result<Answer, SubmitError> {
    let (names, request) = (vec![name("cancelled")], RequestId::new(REQUEST).unwrap());
    let cancel =
        Cancel { caller: caller(), names, session: None, request, attributes: Default::default() };
    coordinator.submit(Command::Cancel(Box::new(cancel))).await.map(|reply| reply.answer)
}

async fn take_id(coordinator: &Database) -> u64 {
    let table = TableName::new("t").unwrap();
    let take = TakeIds { caller: caller(), table, count: 1, request: None };
    match coordinator.submit(Command::TakeIds(take.into())).await.unwrap().answer {
        Answer::Ids(ids) => ids.first,
        other => panic!("{other:?}"),
    }
}

/// Uses a lock before and after the replica is detached, and after the failover: with a coordinator that lives through it,
/// and with one that is new. `url` has the port of the primary, and then that of the replica.
async fn check_tokens_rise(
    url: impl Fn(u16) -> String,
    [primary, replica]: [u16; 2],
    detach_replica: impl AsyncFnOnce(),
    promote: impl FnOnce(),
) {
    let proxy = Proxy::start(loopback(primary), Flow::forward_all);
    let old = real_coordinator(&open_store(&url(proxy.address.port())).await).await;
    use_lock(&old).await;
    release(&old, &take(&old, lasting("idle", Duration::ZERO)).await).await;
    create_row(&old, "kept").await;
    assert_eq!(take_id(&old).await, 1);
    detach_replica().await;
    assert_eq!(take_id(&old).await, 2);
    create_row(&old, "lost").await;
    use_lock(&old).await;
    let lost = use_lock(&old).await;
    let held = take(&old, lasting("held", Duration::ZERO)).await;
    take(&old, named(lasting("cancelled", Duration::ZERO), REQUEST)).await;
    let waiter = named(lasting("held", LONG), REQUEST);
    let _lost_wait = queue(&old, waiter.clone()).await;
    promote();
    let store = open_store(&url(replica)).await;
    let idle = async || match store.get(&Key::new("locks/idle").unwrap()).await.unwrap() {
        Found::Row(row) => row.revision,
        other => panic!("{other:?}"),
    };
    let (idle_before, new) = (idle().await, real_coordinator(&store).await);
    let early = new.submit(Command::Acquire(Box::new(lasting("held", Duration::ZERO)))).await;
    assert_eq!(early.err(), Some(SubmitError::Unavailable(Unready::Recovering)));
    assert_eq!(cancel(&new).await, Err(SubmitError::Unknown));
    let (_, repeated_wait) = queue(&new, waiter).await;
    proxy.lead_to(Some(loopback(replica)));
    let request = Command::Acquire(Box::new(lasting("job", Duration::ZERO)));
    let mut granted = None;
    wait_until(async || {
        if let Ok(Answer::Granted(grant)) = old.submit(request.clone()).await.map(|it| it.answer) {
            granted = Some(grant);
        }
        granted.is_some()
    })
    .await;
    let granted = granted.unwrap();
    assert!(granted.token() > lost, "{} after {lost}", granted.token());
    release(&old, &granted).await;
    wait_until(async || old.tables(None, 1).await.is_ok_and(|it| it.tables[0].rows == 1)).await;
    new.await_end_of_pause().await;
    assert_eq!(new.lock(&name("held")).await.unwrap().holders[0].holder.token, held.token());
    assert_eq!(new.lock(&name("held")).await.unwrap().queue_length, 1);
    assert_eq!(expect_soon(repeated_wait).await, Ok(Settled::Refused(Refusal::Superseded.into())));
    assert!(matches!(cancel(&new).await, Ok(Answer::Released(it)) if it.released));
    assert!(use_lock(&new).await > granted.token());
    assert_eq!([take_id(&new).await, take_id(&new).await], [2_000_002, 2_000_003]);
    assert_eq!(idle().await, idle_before, "a failover does not rewrite every record");
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_rise_over_postgres() {
    let primary = Postgres::start(&[]).unwrap();
    let database = primary.fresh_database().unwrap();
    let replica = primary.replica().unwrap();
    let set = |server: &Postgres, setting: &str| {
        server.sql("postgres", &format!("ALTER SYSTEM SET {setting} = ''")).unwrap();
        server.sql("postgres", "SELECT pg_reload_conf()").unwrap();
    };
    let detach = async || {
        set(&primary, "synchronous_standby_names");
        set(&replica, "primary_conninfo");
        let replicas = || primary.sql("postgres", "SELECT count(*) FROM pg_stat_replication");
        wait_until(async || replicas().unwrap().trim() == "0").await;
    };
    let url = |port| format!("postgres://{}@127.0.0.1:{port}/{database}", primary.login());
    let promote = || replica.promote().unwrap();
    check_tokens_rise(url, [primary.port, replica.port], detach, promote).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_rise_over_mariadb() {
    let primary = MariaDb::start(&["--server-id=1", "--log-bin", "--sync-binlog=1"]).unwrap();
    let replica = primary.replica().unwrap();
    let database = primary.fresh_database().unwrap();
    let detach = async || {
        let position = primary.sql("", "SELECT @@gtid_binlog_pos").unwrap();
        let stop = format!("SELECT MASTER_GTID_WAIT('{}', 30); STOP SLAVE", position.trim());
        replica.sql("", &stop).unwrap();
    };
    let url = |port| format!("mysql://{}@127.0.0.1:{port}/{database}", primary.login());
    let promote = || drop(replica.sql("", "SET GLOBAL read_only = 0").unwrap());
    check_tokens_rise(url, [primary.port, replica.port], detach, promote).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tokens_rise_over_redis() {
    let primary = Redis::start(&[]).unwrap();
    let replica = Redis::start(&[("replicaof", &format!("127.0.0.1 {}", primary.port))]).unwrap();
    let detach = async || {
        primary.await_replica().unwrap();
        replica.ask(&["REPLICAOF", "NO", "ONE"]).unwrap();
    };
    let url = |port| format!("redis://127.0.0.1:{port}");
    check_tokens_rise(url, [primary.port, replica.port], detach, || ()).await;
}
