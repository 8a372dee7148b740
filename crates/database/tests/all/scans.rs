//! Small requests read no more than their answers need, also at a coordinator that has not seen the last writes.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use tenure_core::{
    Answer, Command, Condition, Occupancy, Page, Put, Release, Renew, RowKey, RowName, RowValue,
    RowsPage, SubmitError, TableName, Target, Topic, WriteRow,
};
use tenure_database::{Database, Scope};
use tenure_store::{Interceptor, Key, Reads, Request, Store, StoreError, intercept};

use crate::counted_store::{Cost, CountedStore, UNREPORTED, Watches};
use crate::fixture::*;
use crate::foreign_records::put;
use crate::session_sweeps::close;

const LOCKS: usize = 20;
const ROWS: usize = 600;
const CATCH_UP: Cost = Cost { cursors: 1, gets: 0, writes: 0, lists: 0, listed_rows: 0 };

/// Two coordinators over a database with locks and rows. Every tenth row has the topic `rare`.
struct Pair {
    store: Arc<dyn Store>,
    writer: Database,
    /// Its watch stalls at first.
    reader: Database,
    counted: Arc<CountedStore>,
}

impl Pair {
    async fn new(scope: Scope) -> Self {
        Pair::with(scope, |_| ()).await
    }

    async fn with(scope: Scope, adjust: impl FnOnce(&mut CountedStore)) -> Self {
        let store = store();
        let writer = coordinator(&store, Scope::All).await;
        for number in 0..LOCKS {
            take(&writer, lasting(&format!("old/{number}"), Duration::ZERO)).await;
        }
        for number in 0..ROWS {
            let topic = if number % 10 == 0 { "rare" } else { "usual" };
            write_row(&writer, &format!("{number:03}"), Condition::Absent, with_topic(topic)).await;
        }
        let mut counted = CountedStore::new(&store);
        adjust(&mut counted);
        let counted = Arc::new(counted);
        let reader = coordinator(&(counted.clone() as Arc<dyn Store>), scope).await;
        counted.watches.send_replace(Watches::Stall);
        counted.take_cost();
        Pair { store, writer, reader, counted }
    }

    /// Lets the reader's watch continue while a request waits.
    async fn resume_during<T>(&self, next: Watches, request: impl Future<Output = T>) -> (T, Cost) {
        let resume = async {
            // Paused clock.
            tokio::time::sleep(10 * LATENCY).await;
            self.counted.watches.send_replace(next);
        };
        (tokio::join!(request, resume).0, self.counted.take_cost())
    }

    async fn release_unseen_lease(&self, next: Watches) -> Cost {
        let lease = new_lease(&self.writer, "a").await;
        let (released, cost) = self.resume_during(next, release_all(&self.reader, lease)).await;
        assert_eq!(released, Ok(true));
        cost
    }

    /// Reads all pages.
    async fn keys(&self, topic: &str, prefix: &str, limit: usize) -> Vec<String> {
        let (table, topic) = (&table(), Topic::new(topic).ok());
        let (mut keys, mut next) = (Vec::new(), Some(String::new()));
        while let Some(after) = &next {
            let page = RowsPage { table, prefix, topic: topic.as_ref(), after, limit };
            let view = self.reader.rows(&page).await.unwrap();
            keys.extend(view.rows.iter().map(|row| row.key.to_string()));
            next = view.next.map(|key| key.to_string());
        }
        keys
    }
}

pub(crate) async fn new_lease(coordinator: &Database, name: &str) -> Target {
    Target::Lease(take(coordinator, lasting(name, Duration::ZERO)).await.lease.unwrap().hash())
}

/// Releases without a name, and returns whether anything was held.
pub(crate) async fn release_all(
    coordinator: &Database,
    target: Target,
) -> Result<bool, SubmitError> {
    let release = Release {
        caller: caller(),
        name: None,
        target,
        names: vec![],
        request: None,
        receipt: None,
    };
    let reply = coordinator.submit(Command::Release(Box::new(release))).await?;
    Ok(matches!(reply.answer, Answer::Released(it) if it.released))
}

fn table() -> TableName {
    TableName::new("t").unwrap()
}

fn with_topic(topic: &str) -> Put {
    Put::Value { value: RowValue::new("1").unwrap(), topic: Topic::new(topic).ok(), session: None }
}

async fn write_row(coordinator: &Database, key: &str, condition: Condition, put: Put) {
    let name = RowName::new(table(), RowKey::new(key).unwrap()).unwrap();
    let write = WriteRow { caller: caller(), name, condition, put, request: None };
    let reply = coordinator.submit(Command::WriteRow(Box::new(write))).await;
    assert!(matches!(reply.unwrap().answer, Answer::Written(_)));
}

#[tokio::test(start_paused = true)]
async fn unseen_lease_is_released_without_a_list() {
    let cost = Pair::new(Scope::All).await.release_unseen_lease(Watches::Report).await;
    assert_eq!(cost, Cost { writes: 1, ..CATCH_UP });
}

#[tokio::test(start_paused = true)]
async fn only_the_first_renewal_catches_up() {
    let pair = Pair::new(Scope::All).await;
    let target = new_lease(&pair.writer, "a").await;
    for cursors in [1, 0] {
        let attributes = Default::default();
        let renew =
            Renew { caller: caller(), name: None, target, ttl: None, note: None, attributes };
        let renewal = pair.reader.submit(Command::Renew(Box::new(renew)));
        let (reply, cost) = pair.resume_during(Watches::Report, renewal).await;
        assert!(matches!(reply.unwrap().answer, Answer::Renewed(_)));
        assert_eq!(cost, Cost { cursors, writes: 1, ..Cost::default() });
    }
}

#[tokio::test(start_paused = true)]
async fn session_releases_and_ends_without_a_list() {
    let pair = Pair::new(Scope::All).await;
    let session = open(&pair.writer, LONG).await;
    for name in ["a", "b"] {
        take(&pair.writer, in_session(acquire(name, Duration::ZERO), session)).await;
    }
    let release = release_all(&pair.reader, Target::Session(session));
    let (released, cost) = pair.resume_during(Watches::Report, release).await;
    assert_eq!((released, cost.cursors, cost.lists), (Ok(true), 1, 0));
    for lock in ["a", "b"] {
        assert_eq!(occupancy(&pair.writer, &name(lock)).await, Ok(Occupancy::Available));
    }
    close(&pair.reader, session).await;
    assert_eq!(pair.counted.take_cost(), Cost { writes: 1, ..Cost::default() });
}

#[tokio::test(start_paused = true)]
async fn unknown_leases_at_the_same_time_share_their_calls() {
    // The first call may have missed what was written just before the other requests.
    let of_program = Cost { lists: 2, listed_rows: 2 * LOCKS, ..Cost::default() };
    for (scope, cost) in [(Scope::All, Cost { cursors: 2, ..CATCH_UP }), (Scope::Own, of_program)] {
        let pair = Pair::new(scope).await;
        let releases = (0..256).map(|_| release_all(&pair.reader, Target::Lease(lease().hash())));
        // Tokio would otherwise interrupt the task before all requests have arrived.
        assert_eq!(tokio::task::unconstrained(join_all(releases)).await, [Ok(false); 256]);
        assert_eq!(pair.counted.take_cost(), cost);
    }
}

#[tokio::test(start_paused = true)]
async fn number_without_a_change_costs_one_write() {
    for total_order in [true, false] {
        let pair =
            Pair::with(Scope::All, |store| store.capabilities.total_order = total_order).await;
        put(&pair.store, &Key::new(UNREPORTED).unwrap(), &[1]).await;
        for cost in [Cost { gets: 1, writes: 1, ..CATCH_UP }, CATCH_UP] {
            assert_eq!(
                pair.resume_during(Watches::Report, pair.reader.catch_up()).await,
                (Ok(()), cost)
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn stale_cursor_is_not_trusted() {
    for (total_order, cursors) in [(true, 0), (false, 2)] {
        let pair = Pair::with(Scope::All, |store| {
            store.capabilities.reads = Reads::MayBeStale;
            store.capabilities.total_order = total_order;
        });
        let pair = pair.await;
        pair.counted.cursors.lock().push(Some(pair.reader.cursor()));
        let cost = pair.release_unseen_lease(Watches::Report).await;
        assert_eq!(cost, Cost { cursors, gets: 1, writes: 2, ..Cost::default() });
    }
}

#[tokio::test(start_paused = true)]
async fn request_waits_for_the_list_of_a_resync() {
    for reads in [Reads::Fresh, Reads::MayBeStale] {
        let pair = Pair::with(Scope::All, |store| store.capabilities.reads = reads).await;
        let cost = pair.release_unseen_lease(Watches::Resync).await;
        assert!((ROWS..2 * ROWS).contains(&cost.listed_rows), "{cost:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn driver_without_a_latest_cursor_lists_only_locks() {
    let pair = Pair::with(Scope::All, |store| store.cursors.lock().push(None)).await;
    assert_eq!(pair.release_unseen_lease(Watches::Stall).await.listed_rows, LOCKS + 1);
}

#[tokio::test(start_paused = true)]
async fn stalled_watch_causes_no_wrong_answer() {
    let pair = Pair::new(Scope::All).await;
    let released = release_all(&pair.reader, new_lease(&pair.writer, "a").await).await;
    assert!(matches!(released, Err(SubmitError::Unavailable(_))), "{released:?}");
    write_row(&pair.writer, "new", Condition::Absent, with_topic("new")).await;
    assert_eq!(pair.keys("new", "", 10).await, ["new"]);
}

#[tokio::test(start_paused = true)]
async fn only_the_rows_of_a_rare_topic_are_read() {
    for next in [Watches::Report, Watches::Resync] {
        let pair = Pair::new(Scope::All).await;
        write_row(&pair.writer, "000", Condition::Present, Put::Nothing).await;
        write_row(&pair.writer, "010", Condition::Present, with_topic("usual")).await;
        write_row(&pair.writer, "011", Condition::Present, with_topic("rare")).await;
        write_row(&pair.writer, "011a", Condition::Absent, with_topic("rare")).await;
        let (keys, _) = pair.resume_during(next, pair.keys("rare", "", 7)).await;
        assert_eq!(keys[..3], ["011", "011a", "020"]);
        assert_eq!(pair.keys("rare", "", 100).await, keys);
        assert_eq!(pair.counted.take_cost(), Cost { gets: ROWS / 10, ..CATCH_UP });
        assert_eq!(pair.keys("rare", "02", 100).await, ["020"]);
        assert_eq!(pair.counted.take_cost(), Cost { gets: 1, ..CATCH_UP });
    }
}

#[tokio::test(start_paused = true)]
async fn usual_topic_is_listed() {
    let pair = Pair::new(Scope::All).await;
    assert_eq!(pair.keys("usual", "", ROWS).await.len(), ROWS - ROWS / 10);
    assert_eq!(pair.counted.take_cost(), Cost { lists: 3, listed_rows: ROWS, ..Cost::default() });
}

#[tokio::test(start_paused = true)]
async fn table_is_counted_and_created_without_reading_all_rows() {
    let pair = Pair::new(Scope::All).await;
    write_row(&pair.writer, "new", Condition::Absent, with_topic("new")).await;
    let (view, cost) = pair.resume_during(Watches::Report, pair.reader.table(&table())).await;
    assert_eq!((view.unwrap().unwrap().rows, cost), (ROWS + 1, CATCH_UP));
    let made = pair.reader.submit(Command::MakeTable { table: table() }).await.unwrap();
    assert_eq!(made.answer, Answer::TableMade { created: false });
    assert_eq!(pair.counted.take_cost().lists, 1);
}

#[tokio::test(start_paused = true)]
async fn program_lists_only_the_locks_with_a_prefix() {
    let pair = Pair::new(Scope::Own).await;
    assert_eq!(pair.reader.locks(&Page::by_name("old/7", "", 10)).await.unwrap().len(), 1);
    assert_eq!(pair.counted.take_cost().listed_rows, 1);
}

/// A list of everything takes a minute.
struct SlowList;

impl Interceptor for SlowList {
    async fn execute<T: Send, F: Future<Output = Result<T, StoreError>> + Send>(
        &self,
        request: Request<'_>,
        send: impl Fn() -> F + Send,
    ) -> Result<T, StoreError> {
        let result = send().await;
        if matches!(request, Request::List(prefix) if prefix.as_str().is_empty()) {
            // Paused clock.
            tokio::time::sleep(Duration::from_secs(60)).await;
        }
        result
    }
}

#[tokio::test(start_paused = true)]
async fn starting_server_follows_changes_during_its_list() {
    for (watches, lists) in [(Watches::Report, 1), (Watches::Resync, 2)] {
        let store = store();
        let writer = coordinator(&store, Scope::All).await;
        let counted = Arc::new(CountedStore::new(&store));
        counted.watches.send_replace(watches);
        let (slow, began) = (intercept(counted, Arc::new(SlowList)), tokio::time::Instant::now());
        let write = async {
            // Paused clock.
            tokio::time::sleep(Duration::from_secs(1)).await;
            take(&writer, lasting("busy", Duration::ZERO)).await
        };
        let (server, _) = tokio::join!(coordinator(&slow, Scope::All), write);
        assert_eq!(server.observed_holders(&name("busy")).len(), 1);
        assert_eq!(began.elapsed().as_secs() / 60, lists);
    }
}
