//! Closing releases no lock under running work.

use std::time::Duration;

use tenure::{Error, Op, SessionEnd, State, Stop, Tenure, simulation};
use tokio::time::{Instant, sleep};

use crate::paused;

const TTL: Duration = Duration::from_secs(15);
const SECOND: Duration = Duration::from_secs(1);

/// Two programs with one backend, which stops when one of them is closed.
async fn programs() -> (Tenure, Tenure) {
    let service = paused::service().await;
    let connect = || simulation::embed(Tenure::at(""), paused::runtime(), service.clone());
    (connect().await.unwrap(), connect().await.unwrap())
}

async fn is_free(tenure: &Tenure, name: &str) -> bool {
    tenure.lock(name).wait(SECOND).acquire().await.is_ok()
}

#[tokio::test(start_paused = true)]
async fn closing_renews_grants_until_they_are_released() {
    let (tenure, other) = programs().await;
    let grants = [tenure.lock("a").acquire().await, tenure.lock("b").ttl(TTL).acquire().await];
    let closing = tokio::spawn(tenure.clone().close_within(TTL * 4));
    let refused = tenure.lock("a").acquire().await.unwrap_err();
    assert_eq!(refused, Error::SessionEnded(SessionEnd::Closed).into());
    sleep(TTL * 2).await;
    for grant in grants.map(Result::unwrap) {
        assert_eq!(grant.stop_notice(), Some(Stop::Closed));
        assert!(!is_free(&other, grant.name().as_str()).await);
        grant.release().await.unwrap();
    }
    closing.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn closing_leaves_locks_to_the_ttl_at_its_limit() {
    let (tenure, other) = programs().await;
    let kept = tenure.lock("kept").acquire().await.unwrap();
    let late = tenure.lock("late").acquire().await.unwrap();
    let began = Instant::now();
    let error = tenure.close_within(SECOND).await.unwrap_err();
    assert_eq!(began.elapsed().as_secs(), 1);
    assert!(matches!(error, Error::StillHeld { names, .. } if names == ["kept", "late"]));
    assert!(matches!(kept.state(), State::Lost(_)));
    drop(late);
    assert!(is_free(&other, "late").await && !is_free(&other, "kept").await);
    other.lock("kept").wait(TTL * 2).run(async |_| ()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn closing_inside_a_block_does_not_wait_for_it() {
    let (tenure, other) = programs().await;
    let block = tenure.lock("a").run(async |_| {
        tenure.clone().close().await.unwrap();
        sleep(TTL * 2).await;
        assert!(!is_free(&other, "a").await);
    });
    block.await.unwrap();
    assert_eq!(tenure.close().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn closing_waits_for_an_operation_on_a_resource() {
    let (tenure, _) = paused::connect(|it| it).await;
    let work = tenure.resources::<u64>("network").begin(Op::create("n1", 1)).await.unwrap();
    let closing = tokio::spawn(tenure.close());
    sleep(SECOND * 5).await;
    work.commit().await.unwrap();
    closing.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_dropped_session_lasts_as_long_as_its_grants() {
    let (tenure, _) = paused::connect(|it| it).await;
    let session = tenure.session(TTL).await.unwrap();
    let grant = tenure.lock("a").in_session(&session).acquire().await.unwrap();
    let ended = session.ended();
    drop(session);
    sleep(TTL * 2).await;
    grant.release().await.unwrap();
    assert_eq!(ended.await, SessionEnd::Closed);
}
