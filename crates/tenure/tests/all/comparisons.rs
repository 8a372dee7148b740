//! Comparisons find lost writes, and disturb nothing else. All tests run on the paused clock.

use std::sync::Arc;

use tenure::{Grant, LossReason, SESSION_TTL_DEFAULT, Tenure, simulation};
use tenure_store::{Expected, Found, Key, Memory, Store, Versioned};

use crate::paused::{runtime, service_over};

/// A client, and the store below its backend.
async fn connect() -> (Tenure, Arc<Memory>) {
    let store = Arc::new(Memory::new());
    let service = service_over(store.clone()).await;
    (simulation::embed(Tenure::at(""), runtime(), service).await.unwrap(), store)
}

async fn pass_ttls(count: u32) {
    // Paused clock.
    tokio::time::sleep(SESSION_TTL_DEFAULT * count).await;
}

async fn read(store: &Memory, lock: &str) -> (Key, Versioned) {
    let key = Key::new(&format!("locks/{lock}")).unwrap();
    let Found::Row(row) = store.get(&key).await.unwrap() else { panic!("{lock} has no record") };
    (key, row)
}

/// Puts an earlier record of a lock back, or deletes it.
async fn replace(store: &Memory, lock: &str, earlier: Option<Versioned>) {
    let (key, row) = read(store, lock).await;
    let value = earlier.map(|earlier| earlier.value);
    store.write_if(&key, value, Expected::Revision(row.revision)).await.unwrap();
}

async fn is_held(tenure: &Tenure, name: &str) -> bool {
    !tenure.why(name).await.unwrap().holders.is_empty()
}

async fn assert_kept(tenure: &Tenure, grant: &Grant) {
    assert!(is_held(tenure, grant.name().as_str()).await, "{grant:?} was freed");
    assert_eq!(grant.stop_notice(), None);
}

#[tokio::test(start_paused = true)]
async fn lost_grant_and_lost_release_are_found_among_700_locks() {
    let (tenure, store) = connect().await;
    let released = tenure.lock("released").acquire().await.unwrap();
    let lost = tenure.lock("lost").acquire().await.unwrap();
    let mut others = Vec::new();
    for number in 0..700 {
        others.push(tenure.lock(format!("other/{number}")).acquire().await.unwrap());
    }
    let (_, held) = read(&store, "released").await;
    released.release().await.unwrap();
    replace(&store, "released", Some(held)).await;
    replace(&store, "lost", None).await;
    assert!(is_held(&tenure, "released").await);

    let loss = tokio::select! {
        loss = lost.lost() => loss,
        () = pass_ttls(2) => panic!("the holder was not told"),
    };
    assert_eq!(loss.reason, LossReason::Unknown);
    pass_ttls(1).await;
    assert!(!is_held(&tenure, "released").await);
    for grant in &others {
        assert_kept(&tenure, grant).await;
    }
}

#[tokio::test(start_paused = true)]
async fn inner_level_keeps_its_lock_after_the_release_of_the_first() {
    let (tenure, _) = connect().await;
    let owner = tenure.owner("worker");
    let first = tenure.lock("a").owner(&owner).acquire().await.unwrap();
    let second = tenure.lock("a").owner(&owner).reentrant().acquire().await.unwrap();
    first.release().await.unwrap();
    pass_ttls(3).await;
    assert_kept(&tenure, &second).await;
}

#[tokio::test(start_paused = true)]
async fn lease_that_its_caller_keeps_is_not_released() {
    let (tenure, _) = connect().await;
    let _lease = tenure.lock("a").acquire().await.unwrap().into_lease();
    pass_ttls(3).await;
    assert!(is_held(&tenure, "a").await);
}

#[tokio::test(start_paused = true)]
async fn member_of_a_pool_stays_held_after_a_wait_under_another_lock() {
    let (tenure, _) = connect().await;
    let outer = tenure.lock("a").acquire().await.unwrap();
    let busy = tenure.lock("b").acquire().await.unwrap();
    let release_later = async {
        pass_ttls(2).await;
        busy.release().await.unwrap();
    };
    let pool = tenure.any_lock(["a", "b"]).under(outer.lease()).acquire();
    let member = tokio::join!(pool, release_later).0.unwrap();
    pass_ttls(3).await;
    assert_kept(&tenure, &member).await;
}

#[tokio::test(start_paused = true)]
async fn release_by_another_program_is_no_loss_after_the_lock_has_forgotten_it() {
    let (tenure, _) = connect().await;
    let grant = tenure.lock("a").acquire().await.unwrap();
    tenure.raw().release(grant.lease()).await.unwrap();
    for _ in 0..40 {
        let session = tenure.session(SESSION_TTL_DEFAULT).await.unwrap();
        let next = tenure.lock("a").in_session(&session).acquire().await.unwrap();
        next.release().await.unwrap();
    }
    pass_ttls(3).await;
    assert_eq!(grant.stop_notice(), None);
}
