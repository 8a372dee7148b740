//! The stop notice of a grant, and the time limits of grants and calls.

use std::future::pending;
use std::time::Duration;

use tenure::{AcquireError, LossReason, RunError, Stop, Whose, blocking};
use tokio::time::{Instant, sleep};

use crate::paused;
use crate::world::{SOON, soon};

const SECOND: Duration = Duration::from_secs(1);

#[tokio::test(start_paused = true)]
async fn a_loss_comes_a_grace_early_and_names_its_cause() {
    for (grace, lost_after) in [(None, 10), (Some(SECOND), 13), (Some(SECOND * 60), 7)] {
        let (tenure, script) =
            paused::connect(|it| if let Some(grace) = grace { it.grace(grace) } else { it }).await;
        let grant = tenure.lock("a").acquire().await.unwrap();
        let began = Instant::now();
        script.cut();
        let stop = grant.stopped().await.to_string();
        assert_eq!(began.elapsed().as_secs(), lost_after, "{grace:?}");
        assert!(stop.ends_with("in time: the test script has cut the network"), "{stop}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_notice_reaches_inner_grants_at_any_depth() {
    let (tenure, script) = paused::connect(|it| it).await;
    let outer = tenure.lock("outer").acquire().await.unwrap();
    let middle = outer.protect(tenure.lock("middle").acquire()).await.unwrap().unwrap();
    let inner = tenure.lock("inner").under(middle.lease()).acquire().await.unwrap();
    let unrelated = tenure.lock("unrelated").acquire().await.unwrap();
    middle.release().await.unwrap();
    assert_eq!(inner.stop_notice(), None);
    script.recall("outer", SOON, "deploy").await.unwrap();
    let stop = soon(inner.stopped()).await;
    assert!(matches!(&stop, Stop::Outer { name, .. } if name == outer.name()), "{stop}");
    script.lose("outer").await.unwrap();
    assert_eq!(soon(inner.protect(pending::<()>())).await.unwrap_err().name, *outer.name());
    assert_eq!((inner.stop_notice(), unrelated.stop_notice()), (Some(stop), None));
    inner.release().await.unwrap();
}

#[test]
fn a_thread_learns_of_the_loss_of_an_outer_lock() {
    let tenure = blocking::Tenure::connect("memory:").unwrap();
    let result = tenure.lock("outer").run(|_| {
        let (inner, admin) = (tenure.lock("inner").acquire().unwrap(), tenure.as_async().admin());
        let runtime = tokio::runtime::Runtime::new().unwrap();
        runtime.block_on(admin.break_grant("outer", Whose::Anyone, "a test")).unwrap();
        assert!(matches!(inner.wait_until_stopped(), Stop::Outer { .. }));
        inner.check().unwrap_err();
    });
    assert!(matches!(result, Err(RunError::Lost(_))));
}

#[tokio::test(start_paused = true)]
async fn at_most_ends_a_leaked_grant() {
    let (tenure, _) = paused::connect(|it| it.grace(SECOND * 2)).await;
    let grant = tenure.lock("a").at_most(SECOND * 30).acquire().await.unwrap();
    let (lost, began) = (grant.lost(), Instant::now());
    std::mem::forget(grant);
    assert_eq!(soon(lost).await.reason, LossReason::AtMost);
    let _next = soon(tenure.lock("a").acquire()).await.unwrap();
    assert_eq!(began.elapsed().as_secs_f64().round(), 32.0);
}

#[tokio::test(start_paused = true)]
async fn a_leader_campaigns_again_after_an_outage_a_loss_and_a_recall() {
    let (tenure, script) = paused::connect(|it| it.retry(SECOND)).await;
    let (began, mut terms) = tokio::sync::mpsc::unbounded_channel();
    let election = tenure.election("a");
    script.cut();
    let leading = tokio::spawn(async move {
        let term = async move |grant: &tenure::Grant| {
            began.send(()).unwrap();
            grant.stopped().await
        };
        election.lead("me", term).await
    });
    sleep(SOON).await;
    script.reach();
    soon(terms.recv()).await.unwrap();
    script.lose("a").await.unwrap();
    soon(terms.recv()).await.unwrap();
    script.recall("a", SOON, "deploy").await.unwrap();
    soon(terms.recv()).await.unwrap();
    tenure.close().await.unwrap();
    assert_eq!(leading.await.unwrap(), Ok(Stop::Closed));
}

#[tokio::test(start_paused = true)]
async fn a_wait_bounds_the_call_if_the_backend_is_silent() {
    let (tenure, script) = paused::connect(|it| it).await;
    for silent_call in ["session", "acquire"] {
        script.delay_next(1, SOON);
        let began = Instant::now();
        let error = tenure.lock("a").wait(SECOND * 2).acquire().await.unwrap_err();
        assert!(matches!(error, AcquireError::Other(_)), "{silent_call}: {error}");
        assert_eq!(began.elapsed().as_secs(), 3, "{silent_call}");
        tenure.lock("a").run(async |_| ()).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_grant_tells_how_long_it_waited() {
    let (tenure, _) = paused::connect(|it| it).await;
    let first = tenure.lock("a").acquire().await.unwrap();
    let release = async {
        sleep(SECOND * 7).await;
        assert!(first.waited() < SECOND);
        first.release().await.unwrap();
    };
    let (second, ()) = tokio::join!(tenure.lock("a").acquire(), release);
    assert_eq!(second.unwrap().waited().as_secs(), 7);
}
