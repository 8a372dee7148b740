//! The feed of changes: consumers, dispatchers and local copies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use tenure::api::{ChangeEvent, RowActionName};
use tenure::{
    Changes, Code, Consumer, Entry, Error, Event, Expected, Revision, Table, TableCopy, WriteError,
};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::world::{World, soon};

/// Rows that all writers share.
const KEYS: u64 = 3;

/// The next change: the action, the key, the value and the previous value.
async fn change_of(event: impl Future<Output = Option<Result<Event, Error>>>) -> ChangeEvent {
    match soon(event).await.expect("the feed goes on").unwrap() {
        Event::Change { change, .. } => change,
        missing => panic!("nothing is missing: {missing:?}"),
    }
}

pub(crate) async fn changes_contain_the_previous_value_if_requested(world: World) {
    let changes = world.another().await.changes().table("t");
    let mut asking = changes.clone().previous().stream().await.unwrap();
    let mut others = changes.stream().await.unwrap();
    let table = world.tenure.table::<String>("t");
    table.create("a", &"short".to_owned()).await.unwrap();
    table.set("a", &"x".repeat(10_000)).await.unwrap();
    table.delete("a", Expected::Any).await.unwrap();
    for expected in [(Some(None), false), (Some(Some(r#""short""#)), false), (None, true)] {
        let change = change_of(asking.next()).await;
        let ChangeEvent::Row { previous, previous_left_out, .. } = &change else {
            panic!("of a row: {change:?}")
        };
        let previous = previous.as_ref().map(|value| value.as_ref().map(|json| json.as_str()));
        assert_eq!((previous, *previous_left_out), expected);
        let change = change_of(others.next()).await;
        assert!(matches!(change, ChangeEvent::Row { previous: None, .. }), "{change:?}");
    }
}

pub(crate) async fn a_row_that_changes_its_topic_is_deleted_from_the_old_one(world: World) {
    let (first, second) =
        (world.tenure.changes().topic("one"), world.tenure.changes().topic("two"));
    let mut first = first.stream().await.unwrap();
    let mut second = second.stream().await.unwrap();
    let table = world.another().await.table::<u64>("t");
    table.clone().topic("one").create("a", &1).await.unwrap();
    table.clone().topic("two").set("a", &2).await.unwrap();
    table.set("a", &3).await.unwrap();
    let action = |change| match change {
        ChangeEvent::Row { action, topic, .. } => (action, topic.unwrap().as_str().to_owned()),
        other => panic!("of a row: {other:?}"),
    };
    let one = [action(change_of(first.next()).await), action(change_of(first.next()).await)];
    let two = [action(change_of(second.next()).await), action(change_of(second.next()).await)];
    assert_eq!(one, [(RowActionName::Create, "one".into()), (RowActionName::Delete, "two".into())]);
    assert_eq!(two, [(RowActionName::Create, "two".into()), (RowActionName::Set, "two".into())]);
}

/// The new value of a row.
fn value_of(change: &ChangeEvent) -> u64 {
    let ChangeEvent::Row { value: Some(value), .. } = change else {
        panic!("of a row: {change:?}")
    };
    value.read().unwrap()
}

async fn consumer(changes: Changes) -> Consumer {
    changes.consumer("billing").await.unwrap()
}

pub(crate) async fn a_consumer_continues_at_its_last_commit(world: World) {
    let table = world.tenure.table::<u64>("t");
    let mut first = consumer(table.changes()).await;
    table.create("a", &1).await.unwrap();
    for value in 2..=3 {
        table.set("a", &value).await.unwrap();
    }
    assert_eq!(value_of(&change_of(first.next()).await), 1);
    first.commit();
    assert_eq!(value_of(&change_of(first.next()).await), 2);
    first.close().await.unwrap();
    let again = world.another().await.table::<u64>("t").changes();
    let mut second = consumer(again.clone()).await;
    assert_eq!(value_of(&change_of(second.next()).await), 2, "it was not committed");
    assert_eq!(value_of(&change_of(second.next()).await), 3);
    second.commit();
    second.close().await.unwrap();
    let mut third = consumer(again).await;
    table.set("a", &4).await.unwrap();
    assert_eq!(value_of(&change_of(third.next()).await), 4);
    let tables = world.tenure.tables().list().await.unwrap();
    assert_eq!(tables.len(), 1, "positions are not stored in a table of the user");
}

pub(crate) async fn a_consumer_in_another_process_continues_after_a_resync(world: World) {
    let table = world.tenure.table::<u64>("t");
    consumer(table.changes()).await.close().await.unwrap();
    table.create("a", &1).await.unwrap();
    let mut moved = consumer(world.another().await.table::<u64>("t").changes()).await;
    let first = soon(moved.next()).await;
    assert!(matches!(first, Some(Ok(Event::Resync { .. }))), "{first:?}");
    table.set("a", &2).await.unwrap();
    assert_eq!(value_of(&change_of(moved.next()).await), 2);
}

pub(crate) async fn a_replaced_consumer_gets_an_error(world: World) {
    let table = world.tenure.table::<u64>("t");
    let mut old = consumer(table.changes()).await;
    let mut new = consumer(world.another().await.table::<u64>("t").changes()).await;
    table.create("a", &1).await.unwrap();
    change_of(old.next()).await;
    old.commit();
    let ended = soon(old.next()).await;
    assert!(
        matches!(&ended, Some(Err(Error::Refused(refusal))) if refusal.code == Code::Conflict),
        "{ended:?}"
    );
    assert!(soon(old.next()).await.is_none());
    assert_eq!(value_of(&change_of(new.next()).await), 1);
}

/// The successful writes: the revisions of each row.
type Written = BTreeMap<String, BTreeSet<u64>>;

/// Creates, replaces and deletes rows that other writers change, too. Returns the writes that were certainly made.
pub(crate) async fn write_much(table: Table<u64>, writer: u64, writes: u64) -> Written {
    let mut written = Written::new();
    for number in 0..writes {
        let key = format!("k{}", (writer + number) % KEYS);
        let done = match number % 5 {
            4 => table.delete(&key, Expected::Any).await,
            _ => match table.set(&key, &number).await {
                Err(WriteError::Absent) => table.create(&key, &number).await,
                done => done,
            },
        };
        match done {
            Ok(Revision(revision)) => {
                written.entry(key).or_default().insert(revision);
            }
            Err(WriteError::Other(error)) if !matches!(error, Error::Unknown { .. }) => {
                panic!("{error}")
            }
            Err(_) => {}
        }
    }
    written
}

pub(crate) async fn a_dispatcher_misses_nothing_over_restarts(world: World) {
    let changes = world.tenure.table::<u64>("t").changes();
    // Stores a position from before the first write.
    consumer(changes.clone()).await.close().await.unwrap();
    let mut writers = Vec::new();
    for writer in 0..3 {
        let table = world.another().await.table::<u64>("t");
        writers.push(tokio::spawn(write_much(table, writer, 40)));
    }
    let handled = watch::Sender::new(Written::new());
    let mut written = Written::new();
    for writer in writers {
        let more = count(&handled.borrow()) + 7;
        dispatch_until(&changes, &handled, |handled| count(handled) >= more).await;
        for (key, revisions) in soon(writer).await.unwrap() {
            written.entry(key).or_default().extend(revisions);
        }
    }
    let has_all = |handled: &Written| {
        written
            .iter()
            .all(|(key, all)| handled.get(key).is_some_and(|handled| all.is_subset(handled)))
    };
    dispatch_until(&changes, &handled, has_all).await;
}

fn count(written: &Written) -> usize {
    written.values().map(BTreeSet::len).sum()
}

/// Handles changes until there are enough. The dispatcher is dropped then, whatever it is doing.
async fn dispatch_until(
    changes: &Changes,
    handled: &watch::Sender<Written>,
    enough: impl FnMut(&Written) -> bool,
) {
    let at_work = Mutex::new(BTreeMap::new());
    let handle = async |event: Event| {
        let Event::Change { change, .. } = event else { panic!("nothing is missing") };
        let ChangeEvent::Row { key, revision, .. } = change else { panic!("of a row") };
        let key = key.to_string();
        let before = at_work.lock().unwrap().insert(key.clone(), revision);
        assert!(before.is_none_or(|before| before < revision), "{key}: {before:?}, {revision}");
        tokio::task::yield_now().await;
        assert_eq!(at_work.lock().unwrap()[&key], revision, "one at a time of each row");
        handled.send_modify(|handled| {
            handled.entry(key).or_default().insert(revision);
        });
        Ok::<(), Error>(())
    };
    let mut news = handled.subscribe();
    tokio::select! {
        ended = consumer(changes.clone()).await.dispatch(4, handle) => panic!("it ended: {ended:?}"),
        enough = soon(news.wait_for(enough)) => drop(enough.unwrap()),
    }
}

/// The rows that the handlers of a copy know.
type KnownRows = BTreeMap<String, Entry<u64>>;

/// A copy that checks each call of its handlers against the earlier ones.
pub(crate) struct Follower {
    pub(crate) copy: TableCopy<u64>,
    known: watch::Receiver<KnownRows>,
    running: JoinHandle<Result<(), Error>>,
}

impl Follower {
    pub(crate) fn of(table: &Table<u64>) -> Self {
        let (sender, known) = watch::channel(KnownRows::new());
        let (updates, deletions) = (sender.clone(), sender);
        let sync = table.sync().on_update(move |row, before| {
            let was = updates.borrow().get(row.key.as_str()).cloned();
            assert_eq!(was.as_ref(), before);
            assert!(was.is_none_or(|was| was.revision < row.revision), "{row:?}");
            updates.send_modify(|known| drop(known.insert(row.key.to_string(), row.clone())));
        });
        let sync = sync.on_delete(move |row| {
            assert_eq!(deletions.borrow().get(row.key.as_str()), Some(row));
            deletions.send_modify(|known| drop(known.remove(row.key.as_str())));
        });
        Follower { copy: sync.copy(), known, running: tokio::spawn(sync.run()) }
    }

    /// Waits until the handlers know exactly the rows of the table.
    pub(crate) async fn is_equal(&mut self, table: &Table<u64>) {
        let rows = table.rows().all().await.unwrap();
        let rows: KnownRows = rows.into_iter().map(|row| (row.key.to_string(), row)).collect();
        // The copy may have rows that were created and deleted during a gap.
        let has_all = || self.copy.iter().map(|row| (*row).clone()).eq(rows.values().cloned());
        let known = soon(self.known.wait_for(|known| *known == rows && has_all())).await;
        drop(known.expect("its handlers were called correctly"));
        assert!(!self.running.is_finished());
    }
}

pub(crate) async fn a_copy_follows_concurrent_writers(world: World) {
    let table = world.tenure.table::<u64>("t");
    table.create("before", &1).await.unwrap();
    let mut follower = Follower::of(&world.another().await.table("t"));
    soon(follower.copy.complete()).await.unwrap();
    assert_eq!(follower.copy.get("before").unwrap().value, 1);
    let mut late = None;
    for round in 0..2 {
        let mut writers = Vec::new();
        for writer in 0..3 {
            let table = world.another().await.table::<u64>("t");
            writers.push(tokio::spawn(write_much(table, writer + round, 20)));
        }
        // A copy that starts in the middle.
        late.get_or_insert_with(|| Follower::of(&table));
        for writer in writers {
            soon(writer).await.unwrap();
        }
        follower.is_equal(&table).await;
    }
    late.unwrap().is_equal(&table).await;
}
