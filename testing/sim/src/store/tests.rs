use tenure_store::Revision;

use super::*;

const LONG: u64 = 1_000_000_000;

fn key(name: &str) -> Key {
    Key::new(name).unwrap()
}

/// Runs one task against a database with these faults.
fn with<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
    seed: u64,
    faults: Faults,
    task: impl FnOnce(SimStore) -> F + Send + 'static,
) -> T {
    let world = World::new(seed, false);
    let store = SimStore::new(world.clone(), faults, |_| {});
    let done: Arc<Mutex<Option<T>>> = Arc::default();
    let kept = done.clone();
    world.spawn(async move { *kept.lock() = Some(task(store).await) });
    world.run(LONG, || done.lock().is_some());
    done.lock().take().expect("the task came to its end")
}

#[test]
fn of_two_writers_one_wins() {
    with(1, Faults::none(), |store| async move {
        let write = |value: &'static str| {
            let store = store.clone();
            async move {
                let value = Some(Bytes::from_static(value.as_bytes()));
                store.write_if(&key("a"), value, Expected::Absent).await.unwrap()
            }
        };
        let (one, two) = futures::join!(write("1"), write("2"));
        assert_eq!([one, two].iter().filter(|w| **w == Written::Conflict).count(), 1);
    });
}

#[test]
fn floor_of_a_deleted_key_is_its_last_revision() {
    let faults = Faults { counts_per_key: true, ..Faults::none() };
    with(1, faults, |store| async move {
        let value = Some(Bytes::from_static(b"1"));
        let Ok(Written::At(first)) = store.write_if(&key("a"), value, Expected::Absent).await
        else {
            panic!("there is no other writer")
        };
        let deleted = store.write_if(&key("a"), None, Expected::Revision(first)).await;
        assert_eq!(deleted, Ok(Written::At(Revision::new(2))));
        assert_eq!(store.get(&key("a")).await, Ok(Found::Absent { floor: 2 }));
    });
}

#[test]
fn lost_write_may_take_effect_after_its_error() {
    let faults = Faults { lost: 1_000, late: Duration::from_secs(60), ..Faults::none() };
    let late = (0..40).filter(|seed| {
        with(*seed, faults.clone(), |store| async move {
            let value = Some(Bytes::from_static(b"1"));
            let written = store.write_if(&key("a"), value, Expected::Absent).await;
            assert!(matches!(written, Err(StoreError::Unknown(_))));
            let before = store.rows().len();
            store.0.world.sleep(Duration::from_secs(70)).await;
            before == 0 && store.rows().len() == 1
        })
    });
    assert!(late.count() > 5);
}

#[test]
fn a_watch_shows_every_change_in_order() {
    with(3, Faults { crawl: 500, ..Faults::none() }, |store| async move {
        let mut changes = store.watch(Prefix::new("").unwrap(), Cursor::new("0".to_owned()));
        for name in ["a", "b", "c"] {
            let value = Some(Bytes::from_static(b"1"));
            store.write_if(&key(name), value, Expected::Absent).await.unwrap();
        }
        for name in ["a", "b", "c"] {
            assert_eq!(changes.next().await.unwrap().unwrap().key, key(name));
        }
    });
}

#[test]
fn stale_read_returns_old_data() {
    let faults = Faults { stale_by: Duration::from_secs(5), ..Faults::none() };
    let stale = (0..40).filter(|seed| {
        with(*seed, faults.clone(), |store| async move {
            let value = Some(Bytes::from_static(b"1"));
            store.write_if(&key("a"), value, Expected::Absent).await.unwrap();
            matches!(store.get(&key("a")).await, Ok(Found::Absent { .. }))
        })
    });
    assert!(stale.count() > 2);
}

#[test]
fn operations_fail_during_an_outage() {
    with(1, Faults::none(), |store| async move {
        store.fail_until(10_000_000);
        assert!(matches!(store.get(&key("a")).await, Err(StoreError::Unavailable(_))));
        store.0.world.sleep(Duration::from_secs(11)).await;
        assert!(store.get(&key("a")).await.is_ok());
    });
}
