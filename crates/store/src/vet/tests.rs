//! A run detects broken stores, and cleans up.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use parking_lot::Mutex;

use super::*;
use crate::{
    Capabilities, Change, Cursor, Event, Expected, Found, Key, Listed, Memory, Page, Prefix,
    Revision, StoreError, Topic, WatchError, Written,
};

/// A defect of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Bug {
    None,
    /// It checks the condition and writes in two steps.
    TwoWinners,
    /// The revisions of a key start again after a deletion.
    RevisionsStartAgain,
    /// Each seventh change is not reported.
    LosesEvents,
    /// Lists omit keys that end with a 7.
    HidesRows,
    /// Lists never return.
    Hangs,
    /// It panics if a message is too large.
    Panics,
}

struct BuggyStore {
    memory: Memory,
    bug: Bug,
    /// For each key, the difference between stored and reported revisions.
    bases: Arc<Mutex<HashMap<Key, u64>>>,
    /// The floors of created keys.
    floors: Arc<Mutex<Vec<u64>>>,
}

impl BuggyStore {
    fn base(&self, key: &Key) -> u64 {
        self.bases.lock().get(key).copied().unwrap_or_default()
    }

    async fn look_and_write(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        let found = self.memory.get(key).await?;
        let fits = match (&found, expected) {
            (Found::Absent { .. }, Expected::Absent) => true,
            (Found::Row(row), Expected::Revision(revision)) => row.revision == revision,
            _ => false,
        };
        if !fits {
            return Ok(Written::Conflict);
        }
        tokio::task::yield_now().await;
        loop {
            let now = match self.memory.get(key).await? {
                Found::Row(row) => Expected::Revision(row.revision),
                Found::Absent { .. } => Expected::Absent,
            };
            let written = self.memory.write_if(key, value.clone(), now).await?;
            if written != Written::Conflict {
                return Ok(written);
            }
        }
    }

    async fn write_from_the_start(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        let base = self.base(key);
        let expected = match expected {
            Expected::Revision(revision) => {
                Expected::Revision(Revision::new(revision.order() + base))
            }
            Expected::Absent => Expected::Absent,
        };
        let is_deletion = value.is_none();
        Ok(match self.memory.write_if(key, value, expected).await? {
            Written::At(revision) => {
                if is_deletion {
                    self.bases.lock().insert(key.clone(), revision.order());
                }
                Written::At(Revision::new(revision.order() - base))
            }
            Written::Conflict => Written::Conflict,
        })
    }
}

#[async_trait]
impl Store for BuggyStore {
    fn capabilities(&self) -> Capabilities {
        self.memory.capabilities()
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        let base = self.base(key);
        Ok(match self.memory.get(key).await? {
            Found::Row(mut row) => {
                row.revision = Revision::new(row.revision.order() - base);
                Found::Row(row)
            }
            Found::Absent { floor } => Found::Absent { floor: floor - base },
        })
    }

    async fn write_if(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        // A real database takes some time, too.
        tokio::task::yield_now().await;
        match self.bug {
            Bug::TwoWinners => self.look_and_write(key, value, expected).await,
            Bug::RevisionsStartAgain => self.write_from_the_start(key, value, expected).await,
            _ => self.memory.write_if(key, value, expected).await,
        }
    }

    async fn write_above(
        &self,
        key: &Key,
        value: Bytes,
        expected: Expected,
        floor: u64,
    ) -> Result<Written, StoreError> {
        self.floors.lock().push(floor);
        self.write_if(key, Some(value), expected).await
    }

    async fn list(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError> {
        let mut listed = self.memory.list(prefix, page).await?;
        match self.bug {
            Bug::HidesRows => listed.rows.retain(|(key, _)| !key.as_str().ends_with('7')),
            Bug::Hangs => std::future::pending().await,
            _ => {}
        }
        Ok(listed)
    }

    fn watch(
        &self,
        prefix: Prefix,
        from: Cursor,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        let watch = self.memory.watch(prefix, from);
        if self.bug != Bug::LosesEvents {
            return watch;
        }
        let sent = AtomicUsize::new(0);
        let is_told = move |_: &Result<Change, WatchError>| {
            let number = sent.fetch_add(1, Ordering::Relaxed);
            async move { number % 7 != 6 }
        };
        watch.filter(is_told).boxed()
    }

    async fn publish(&self, topic: &Topic, message: Bytes) -> Result<(), StoreError> {
        assert!(self.bug != Bug::Panics || message.len() <= crate::MESSAGE_BYTES_MAX);
        self.memory.publish(topic, message).await
    }

    fn subscribe(&self, topics: Vec<Topic>) -> BoxStream<'static, Event> {
        self.memory.subscribe(topics)
    }
}

/// A defective store, and the memory behind it.
fn buggy_store(bug: Bug) -> (Subject, Memory) {
    let (memory, bases) = (Memory::new(), Arc::default());
    let behind = memory.clone();
    let open = move |_| -> BoxFuture<'static, Result<Arc<dyn Store>, OpenError>> {
        let store = BuggyStore {
            memory: memory.clone(),
            bug,
            bases: Arc::clone(&bases),
            floors: Arc::default(),
        };
        Box::pin(async move { Ok(Arc::new(store) as Arc<dyn Store>) })
    };
    let url = "memory:planted".parse().unwrap();
    (Subject::opened_by(url, Arc::new(open)), behind)
}

fn options() -> Options {
    Options { faults: Fault::ALL.into(), faults_max: Duration::from_secs(6), restart_within: None }
}

async fn vet(bug: Bug) -> Report {
    let (subject, memory) = buggy_store(bug);
    let report = run(subject, &options(), &|_| {}, std::future::pending()).await.unwrap();
    let all =
        memory.list(&Prefix::new("").unwrap(), Page { after: None, limit: 10 }).await.unwrap();
    assert_eq!(all.rows, [], "rows are left behind");
    report
}

/// The promises that do not hold, in the order of the suite.
fn broken(report: &Report) -> Vec<&'static str> {
    let findings = report.promises.iter().chain(&report.faults);
    let broken = findings.filter(|finding| matches!(finding.verdict, Verdict::Broken(_)));
    broken.map(|finding| finding.name).collect()
}

#[tokio::test(start_paused = true)]
async fn a_correct_store_passes() {
    let report = vet(Bug::None).await;
    assert_eq!(broken(&report), [""; 0]);
    assert!(report.holds(), "{report:#?}");
    assert_eq!(report.promises.len(), PROMISES.len());
    assert_eq!(report.faults.len(), TRIALS.len());
    let has_no_wire = |finding: &&Finding| matches!(finding.verdict, Verdict::DoesNotApply(_));
    assert_eq!(report.faults.iter().filter(has_no_wire).count(), TRIALS.len() - 2);
}

#[tokio::test(start_paused = true)]
async fn two_winners_of_a_race_are_detected() {
    let report = vet(Bug::TwoWinners).await;
    assert!(!report.holds());
    let broken = broken(&report);
    for name in ["exactly_one_of_many_creators_wins", "exactly_one_racer_wins_each_round"] {
        assert!(broken.contains(&name), "{broken:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn reused_revisions_are_detected() {
    let broken = broken(&vet(Bug::RevisionsStartAgain).await);
    for name in
        ["revisions_rise_across_deletion_and_creation", "an_old_revision_never_matches_again"]
    {
        assert!(broken.contains(&name), "{broken:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn lost_events_are_detected() {
    let broken = broken(&vet(Bug::LosesEvents).await);
    assert!(broken.contains(&"every_write_is_reported_once_and_in_order"), "{broken:?}");
}

#[tokio::test(start_paused = true)]
async fn rows_missing_from_lists_are_cleaned_up() {
    let broken = broken(&vet(Bug::HidesRows).await);
    assert!(broken.contains(&"pages_have_no_gap_and_no_overlap"), "{broken:?}");
}

#[tokio::test(start_paused = true)]
async fn a_panicking_driver_is_a_finding_and_rows_are_cleaned_up() {
    let broken = broken(&vet(Bug::Panics).await);
    assert_eq!(broken, ["a_message_that_is_too_large_is_refused"]);
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_store_is_abandoned_and_leftovers_are_reported() {
    let (subject, _memory) = buggy_store(Bug::Hangs);
    let report = run(subject, &options(), &|_| {}, std::future::pending()).await.unwrap();
    assert!(broken(&report).contains(&"a_list_without_matches_is_empty"));
    assert_eq!(report.left_behind.as_deref(), Some("it took too long"));
    assert!(report.took <= options().takes_at_most() + Duration::from_secs(1), "{:?}", report.took);
    assert!(!report.holds());
}

#[tokio::test]
async fn an_interrupted_run_cleans_up() {
    let (subject, memory) = buggy_store(Bug::None);
    let (judged, mut seen) = tokio::sync::mpsc::unbounded_channel();
    let tell = move |news: ProgressEvent<'_>| {
        if let ProgressEvent::Judged(_) = news {
            let _ = judged.send(());
        }
    };
    let stop = async move {
        for _ in 0..5 {
            seen.recv().await;
        }
    };
    let report = run(subject, &options(), &tell, stop).await.unwrap();
    assert!(report.was_interrupted && !report.holds());
    assert!((5..PROMISES.len()).contains(&report.promises.len()), "{}", report.promises.len());
    let all =
        memory.list(&Prefix::new("").unwrap(), Page { after: None, limit: 10 }).await.unwrap();
    assert_eq!(all.rows, []);
}

#[tokio::test]
async fn the_namespace_forwards_the_floor_of_a_new_key() {
    let floors = Arc::default();
    let store = BuggyStore {
        memory: Memory::new(),
        bug: Bug::None,
        bases: Arc::default(),
        floors: Arc::clone(&floors),
    };
    let namespace = Namespace::new(1);
    let key = Key::new(&format!("{}k", namespace.prefix())).unwrap();
    let written = namespace
        .restrict(Arc::new(store))
        .write_above(&key, Bytes::new(), Expected::Absent, 7)
        .await;
    assert!(matches!(written, Ok(Written::At(_))), "{written:?}");
    assert_eq!(*floors.lock(), [7]);
}
