//! Failure tests for PostgreSQL and MariaDB.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use tenure_store::vet::Proxy;
use tenure_store::{
    Expected, Found, OpenError, Page, Revision, Store, StoreError, StoreUrl, WatchError, Written,
};

use crate::operations::{
    self, all, create, current_cursor, in_time, key, read, text, wait_until, write_until_resolved,
};

/// Delay before a retry.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// For tests that wait for a timeout. It also limits the login, which takes seconds while other tests hash passwords.
pub(crate) const SHORT_TIMEOUT: &str = "?timeout=6";

/// A test server.
pub(crate) trait Database: Send + Sync + 'static {
    /// The scheme of its URLs.
    const DRIVER: &'static str;
    /// The name of the table with the version.
    const META: &'static str;
    fn port(&self) -> u16;
    fn login(&self) -> String;
    fn new_database(&self) -> String;
    fn run(&self, database: &str, statement: &str) -> String;
    fn kill(&self);
    fn start_again(&self);
}

pub(crate) fn url<D: Database>(server: &D, port: u16, database: &str, options: &str) -> StoreUrl {
    let login = server.login();
    format!("{}://{login}@127.0.0.1:{port}/{database}{options}", D::DRIVER).parse().unwrap()
}

pub(crate) async fn open<D: Database>(
    server: &D,
    port: u16,
    database: &str,
    options: &str,
) -> Arc<dyn Store> {
    tenure_store::open(&url(server, port, database, options)).await.unwrap()
}

/// A new database with tables. Creating them may take longer than the short time limit of a test.
pub(crate) async fn new_database_with_tables<D: Database>(server: &D) -> String {
    let database = server.new_database();
    drop(open(server, server.port(), &database, "").await);
    database
}

/// `is_loss`: the driver cannot tell the crash from a failover.
pub(crate) async fn check_crash<D: Database>(server: &D, is_loss: bool) {
    let database = new_database_with_tables(server).await;
    let store = open(server, server.port(), &database, SHORT_TIMEOUT).await;
    let mut watch = store.watch(all(), current_cursor(&*store).await);
    let kept = create(&*store, "kept").await;
    let reported = in_time(watch.next()).await.unwrap().unwrap();
    assert_eq!(reported.revision, kept);

    server.kill();
    assert!(matches!(store.get(&key("kept")).await, Err(StoreError::Unavailable(_))));
    let first = store.write_if(&key("first"), Some("v".into()), Expected::Absent).await;
    assert!(matches!(first, Err(StoreError::Unavailable(_) | StoreError::Unknown(_))), "{first:?}");
    // The driver has no connection left by now, so nothing can have been sent.
    let second = store.write_if(&key("second"), Some("v".into()), Expected::Absent).await;
    assert!(matches!(second, Err(StoreError::Unavailable(_))), "{second:?}");

    server.start_again();
    write_until_resolved(&*store, "after", Expected::Absent).await;
    assert_eq!(text(&*store, "kept").await, "first");
    assert!(matches!(read(&*store, "second").await, Found::Absent { .. }));
    assert_eq!(store.last_loss() > Some(0), is_loss);
    if is_loss {
        return assert_eq!(
            in_time(watch.next()).await,
            Some(Err(tenure_store::WatchError::Resync))
        );
    }
    in_time(async { while in_time(watch.next()).await.unwrap().unwrap().key != key("after") {} })
        .await;
}

pub(crate) async fn check_disconnect<D: Database>(server: &D) {
    let (database, proxy) =
        (new_database_with_tables(server).await, Proxy::to(server.port()).await.unwrap());
    let store = open(server, proxy.port(), &database, SHORT_TIMEOUT).await;
    let direct = open(server, server.port(), &database, "").await;
    let topic = tenure_store::Topic::new("t").unwrap();
    let mut watch = store.watch(all(), current_cursor(&*store).await);
    let mut listener = store.subscribe(vec![topic.clone()]);
    in_time(listener.next()).await.unwrap();
    create(&*store, "before").await;
    assert_eq!(in_time(watch.next()).await.unwrap().unwrap().key, key("before"));

    proxy.down();
    create(&*direct, "meanwhile").await;
    assert!(matches!(store.get(&key("before")).await, Err(StoreError::Unavailable(_))));
    proxy.up();

    assert_eq!(in_time(watch.next()).await.unwrap().unwrap().key, key("meanwhile"));
    write_until_resolved(&*store, "after", Expected::Absent).await;
    assert_eq!(in_time(watch.next()).await.unwrap().unwrap().key, key("after"));
    // The listener receives messages again, after an event for those that it may have missed.
    let publishing = async {
        loop {
            direct.publish(&topic, "news".into()).await.unwrap();
            // Real time: the interval of a publisher that runs until a message arrives.
            tokio::time::sleep(RETRY_DELAY).await;
        }
    };
    let received = async {
        while !matches!(listener.next().await, Some(tenure_store::Event::Message { .. })) {}
    };
    in_time(async {
        tokio::select! {
            () = publishing => {}
            () = received => {}
        }
    })
    .await;
}

pub(crate) async fn check_lost_response<D: Database>(server: &D) {
    let (database, proxy) =
        (new_database_with_tables(server).await, Proxy::to(server.port()).await.unwrap());
    let store = open(server, proxy.port(), &database, SHORT_TIMEOUT).await;
    let old = create(&*store, "k").await;
    proxy.hold_answers();
    let lost = store.write_if(&key("k"), Some("lost".into()), Expected::Revision(old)).await;
    assert!(matches!(lost, Err(StoreError::Unknown(_))), "{lost:?}");
    proxy.let_go();
    // Another write over the same revision resolves it: only one of the two can have happened.
    let settled = write_until_resolved(&*store, "k", Expected::Revision(old)).await;
    let there = text(&*store, "k").await;
    let expected = if settled == Written::Conflict { "lost" } else { "settled" };
    assert_eq!(there, expected);
}

pub(crate) async fn check_late_write<D: Database>(server: &D) {
    let (database, proxy) =
        (new_database_with_tables(server).await, Proxy::to(server.port()).await.unwrap());
    let store = open(server, proxy.port(), &database, SHORT_TIMEOUT).await;
    let other = open(server, proxy.port(), &database, SHORT_TIMEOUT).await;
    let direct = open(server, server.port(), &database, "").await;
    // Each of the late writes needs a connection that has prepared the statement.
    let settled = write_twice(&*store, "settled").await;
    let left = write_twice(&*other, "left").await;
    let one = key("settled");
    let two = key("left");
    proxy.hold_requests();
    let (first, second) = tokio::join!(
        store.write_if(&one, Some("late".into()), Expected::Revision(settled)),
        other.write_if(&two, Some("late".into()), Expected::Revision(left)),
    );
    assert!(matches!(first, Err(StoreError::Unknown(_))), "{first:?}");
    assert!(matches!(second, Err(StoreError::Unknown(_))), "{second:?}");
    // The read returns the old value, which proves nothing.
    assert_eq!(text(&*direct, "left").await, "first");
    let over = Expected::Revision(settled);
    let written = direct.write_if(&one, Some("in time".into()), over).await.unwrap();
    let Written::At(newest) = written else { panic!("there was no other writer") };
    proxy.let_go();
    wait_until(async || text(&*direct, "left").await == "late").await;
    let over = Expected::Revision(newest);
    let written = direct.write_if(&one, Some("still".into()), over).await.unwrap();
    assert!(matches!(written, Written::At(_)), "a delayed write changed a resolved key");
}

/// Creates a key and replaces its value by the same one: drivers can have a statement for each.
async fn write_twice(store: &dyn Store, name: &str) -> Revision {
    let over = Expected::Revision(create(store, name).await);
    match store.write_if(&key(name), Some("first".into()), over).await {
        Ok(Written::At(revision)) => revision,
        other => panic!("{other:?}"),
    }
}

pub(crate) async fn check_silent_server<D: Database>(server: &D) {
    let (database, proxy) =
        (new_database_with_tables(server).await, Proxy::to(server.port()).await.unwrap());
    let store = open(server, proxy.port(), &database, SHORT_TIMEOUT).await;
    proxy.hold_answers();
    assert!(matches!(in_time(store.get(&key("k"))).await, Err(StoreError::Unavailable(_))));
    let opened =
        in_time(tenure_store::open(&url(server, proxy.port(), &database, SHORT_TIMEOUT))).await;
    assert!(matches!(opened, Err(OpenError::Unavailable { .. })));
    proxy.let_go();
    write_until_resolved(&*store, "after", Expected::Absent).await;
}

pub(crate) async fn check_wrong_password<D: Database>(server: &D) {
    let port = server.port();
    let user = server.login();
    let user = user.split(':').next().unwrap();
    let url: StoreUrl =
        format!("{}://{user}:wrong@127.0.0.1:{port}/{}", D::DRIVER, server.new_database())
            .parse()
            .unwrap();
    let Err(error) = tenure_store::open(&url).await else { panic!("let in") };
    assert!(matches!(error, OpenError::Credentials { .. }), "{error}");
    assert!(!error.to_string().contains("wrong@"), "{error}");
    let login = server.login();
    for (login, path) in
        [(&*login, "app;Pwd=hush"), (&*login, "app%20pass=hush"), ("me%3Ahush", "app")]
    {
        let url = format!("{}://{login}@127.0.0.1:{port}/{path}", D::DRIVER).parse().unwrap();
        let Err(error) = tenure_store::open(&url).await else { panic!("let in") };
        assert!(!error.to_string().contains("hush"), "{error}");
    }
}

pub(crate) async fn check_missing_database<D: Database>(server: &D) {
    let url = url(server, server.port(), "fresh_but_not_there", "");
    let Err(error) = tenure_store::open(&url).await else { panic!("opened") };
    assert!(matches!(error, OpenError::Unfit { .. }), "{error}");
}

pub(crate) async fn check_other_version<D: Database>(server: &D) {
    let database = server.new_database();
    drop(open(server, server.port(), &database, "").await);
    let change = format!("UPDATE {} SET value = '77' WHERE name = 'version'", D::META);
    server.run(&database, &change);
    let opened = tenure_store::open(&url(server, server.port(), &database, "")).await;
    let Err(OpenError::Unfit { why, .. }) = opened else { panic!("opened") };
    assert!(why.contains("77"), "{why}");
    let version =
        server.run(&database, &format!("SELECT value FROM {} WHERE name = 'version'", D::META));
    assert_eq!(version.trim(), "77");
}

pub(crate) async fn check_concurrent_open<D: Database>(server: &D) {
    let database = server.new_database();
    let opened = (0..8).map(|_| open(server, server.port(), &database, ""));
    let stores = futures::future::join_all(opened).await;
    for (number, store) in stores.iter().enumerate() {
        create(&**store, &format!("k{number}")).await;
    }
    let page = Page { after: None, limit: 100 };
    assert_eq!(stores[0].list(&all(), page).await.unwrap().rows.len(), stores.len());
}

pub(crate) async fn check_trimmed_cursor<D: Database>(server: &D) {
    let database = server.new_database();
    let store = open(server, server.port(), &database, "?changes=16").await;
    let early = current_cursor(&*store).await;
    for number in 0..100 {
        create(&*store, &format!("k{number}")).await;
    }
    let late = current_cursor(&*store).await;
    // The first trim runs some seconds after the store was opened.
    wait_until(async || {
        store.watch(all(), early.clone()).next().await == Some(Err(WatchError::Resync))
    })
    .await;
    let mut watch = store.watch(all(), late);
    create(&*store, "new").await;
    assert_eq!(in_time(watch.next()).await.unwrap().unwrap().key, key("new"));
}

pub(crate) async fn check_restored_backup<D: Database>(server: &D, feed: &str) {
    let database = server.new_database();
    let store = open(server, server.port(), &database, "").await;
    for number in 0..50 {
        create(&*store, &format!("k{number}")).await;
    }
    let mut watch = store.watch(all(), current_cursor(&*store).await);
    create(&*store, "seen").await;
    in_time(watch.next()).await.unwrap().unwrap();
    server.run(&database, &format!("UPDATE {feed} SET n = 0, low = 0"));
    assert_eq!(in_time(watch.next()).await, Some(Err(WatchError::Resync)));
}

/// A self-signed certificate for the loopback addresses and its key, readable for every user.
pub(crate) fn certificate() -> tempfile::TempDir {
    use std::os::unix::fs::PermissionsExt;
    let directory = tempfile::TempDir::new().unwrap();
    let all_read = std::fs::Permissions::from_mode(0o755);
    std::fs::set_permissions(directory.path(), all_read).unwrap();
    let (certificate, key) = operations::certificate();
    std::fs::write(directory.path().join("cert.pem"), certificate).unwrap();
    std::fs::write(directory.path().join("key.pem"), key).unwrap();
    directory
}

/// `server` uses this certificate; `plain` does not support TLS.
pub(crate) async fn check_tls<D: Database>(server: &D, plain: &D, certificate: &Path) {
    let trusting = format!("?ca={}", certificate.join("cert.pem").display());
    let store = open(server, server.port(), &server.new_database(), &trusting).await;
    create(&*store, "k").await;
    let mut watch = store.watch(all(), current_cursor(&*store).await);
    create(&*store, "l").await;
    assert_eq!(in_time(watch.next()).await.unwrap().unwrap().key, key("l"));
    for (server, options) in [(server, "?tls=on"), (plain, "?tls=on"), (plain, &*trusting)] {
        let opened =
            tenure_store::open(&url(server, server.port(), &server.new_database(), options)).await;
        assert!(opened.is_err(), "opened with {options}");
    }
    let (encrypted, unencrypted) = (server.new_database(), plain.new_database());
    let authority = format!("?sslmode=verify-full&ssl-{}", &trusting[1..]);
    for (options, is_accepted) in
        [("?sslmode=require", true), (&authority, true), ("?ssl-mode=VERIFY_IDENTITY", false)]
    {
        let opened = tenure_store::open(&url(server, server.port(), &encrypted, options)).await;
        assert_eq!(opened.is_ok(), is_accepted, "{options}: {:?}", opened.err());
        let opened = tenure_store::open(&url(plain, plain.port(), &unencrypted, options)).await;
        assert!(opened.is_err(), "opened with {options}");
    }
}

/// Creates a key with a floor that was read before a failover: the new primary may have issued lower revisions since.
pub(crate) async fn check_outdated_floor<D: Database>(server: &D, other: &str) {
    let database = server.new_database();
    let store = open(server, server.port(), &database, "").await;
    create(&*store, "k").await;
    let Found::Absent { floor } = read(&*store, "new").await else { panic!("the key is new") };
    server
        .run(&database, &format!("UPDATE {} SET value = '0 0 0' WHERE name = '{other}'", D::META));
    let next = open(server, server.port(), &database, "").await;
    let late = next.write_above(&key("new"), "v".into(), Expected::Absent, floor).await;
    assert_eq!(late, Ok(Written::Conflict));
    let Found::Absent { floor: current_cursor } = read(&*next, "new").await else {
        panic!("the key was created")
    };
    assert!(current_cursor > floor, "{current_cursor} after {floor}");
    let created = next.write_above(&key("new"), "v".into(), Expected::Absent, current_cursor).await;
    assert!(
        matches!(created, Ok(Written::At(revision)) if revision.order() > current_cursor),
        "{created:?}"
    );
}
