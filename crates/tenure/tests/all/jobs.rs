//! Starts of scheduled jobs that have to wait for their lock, or get no session of their own.

use std::time::{Duration, SystemTime};

use tenure::api::JobOutcome;
use tenure::{Attempt, Once, RunOutcome, State, Tenure, Turn};
use tokio::time::Instant;

use crate::paused;
use crate::world::{Server, World, soon, wait_until};

const MINUTE: Duration = Duration::from_secs(60);

fn job(tenure: &Tenure) -> Once<'_> {
    tenure.scheduled("leap", "0 0 29 2 *").time_zone("UTC")
}

async fn await_waiters(tenure: &Tenure, count: usize) {
    wait_until(async || tenure.why("leap").await.unwrap().queue_length == count).await;
}

#[tokio::test(start_paused = true)]
async fn grant_that_comes_many_ttls_after_its_start_is_valid() {
    let (tenure, _) = paused::connect(|settings| settings).await;
    let holder = tenure.lock("leap").acquire().await.unwrap();
    assert_eq!(holder.scheduled_at(), None);
    let release = async {
        tokio::time::sleep(MINUTE).await;
        holder.release().await.unwrap();
    };
    let (began, mut responses) = (Instant::now(), 0);
    let start = job(&tenure).ttl(Duration::from_secs(3)).try_acquire_observed(|_| responses += 1);
    let grant = tokio::join!(start, release).0.unwrap().granted().unwrap();
    assert!(
        responses < 10 && began.elapsed().as_secs() == 60,
        "{responses} in {:?}",
        began.elapsed()
    );
    tokio::time::sleep(MINUTE).await;
    assert!(matches!(grant.state(), State::Held { .. }));
    let time = grant.scheduled_at().unwrap().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    assert_eq!(time.as_secs() % 86_400, 0);
}

#[tokio::test]
async fn start_leaves_the_queue_at_its_limit_when_dropped_and_when_closed() {
    for world in [World::server().await, World::server_over_a_store().await] {
        let (tenure, other) = (&world.tenure, world.another().await);
        let _holder = tenure.lock("leap").acquire().await.unwrap();
        let limited = soon(job(&other).wait(Duration::from_millis(300)).try_acquire()).await;
        assert!(matches!(limited, Ok(Attempt::Held(_))), "{limited:?}");
        await_waiters(tenure, 0).await;
        tokio::select! {
            ended = job(&other).try_acquire() => panic!("{ended:?}"),
            () = await_waiters(tenure, 1) => {}
        }
        await_waiters(tenure, 0).await;
        let close = async {
            await_waiters(tenure, 1).await;
            other.clone().close().await.unwrap();
        };
        tokio::join!(job(&other).try_acquire(), close).0.unwrap_err();
        await_waiters(tenure, 0).await;
    }
}

#[tokio::test]
async fn error_is_stored_by_the_name_of_its_type_unless_its_text_is_wanted() {
    let World { tenure, .. } = &World::server().await;
    let fail = async |_: &tenure::Grant| Err::<(), _>(std::io::Error::other("a secret"));
    let _ran = tenure.once("type", MINUTE).try_run(fail).await.unwrap();
    let _ran = tenure.once("text", MINUTE).try_run_with_detail(fail).await.unwrap();
    for (name, detail) in [("type", std::any::type_name::<std::io::Error>()), ("text", "a secret")]
    {
        let run = tenure.admin().job(name).await.unwrap().runs.remove(0);
        assert_eq!((run.outcome, run.detail.as_deref()), (JobOutcome::Failed, Some(detail)));
    }
}

#[tokio::test]
async fn run_whose_grant_is_dropped_is_no_success() {
    let World { tenure, .. } = &World::server().await;
    let begin = async |name| tenure.once(name, MINUTE).try_acquire().await.unwrap().granted();
    drop(begin("dropped").await);
    begin("released").await.unwrap().release().await.unwrap();
    let outcome = async |name| tenure.admin().job(name).await.unwrap().runs[0].outcome;
    wait_until(async || outcome("dropped").await != JobOutcome::Running).await;
    assert_eq!(outcome("dropped").await, JobOutcome::Stopped);
    assert_eq!(outcome("released").await, JobOutcome::Finished);
}

#[tokio::test]
async fn one_session_suffices_for_runs_and_locks_in_any_order() {
    let server = Server::start("memory");
    for order in ["before", "inside", "after"] {
        let key = serde_json::json!({"name": order, "roles": ["lock"], "sessions": 1});
        let key = server.client().await.admin().add_key(serde_json::from_value(key).unwrap()).await;
        let tenure = server.connect().api_key(key.unwrap().key).connect().await.unwrap();
        let mut grants = Vec::new();
        let mut lock = async |moment| {
            if moment == order && grants.is_empty() {
                grants.push(soon(tenure.lock(order).acquire()).await.unwrap());
            }
        };
        lock("before").await;
        for number in 0..3 {
            let once = tenure.once(format!("{order}-{number}"), MINUTE);
            assert!(matches!(
                once.run(async |_| lock("inside").await).await.unwrap(),
                Turn::Ran(())
            ));
        }
        lock("after").await;
        grants.remove(0).release().await.unwrap();
    }
}

#[tokio::test]
async fn start_at_the_limit_of_sessions_polls_until_the_end_of_its_wait() {
    let server = Server::start("memory");
    let other = server.client().await;
    let key = serde_json::json!({"name": "one", "roles": ["lock"], "sessions": 1});
    let key = other.admin().add_key(serde_json::from_value(key).unwrap()).await.unwrap();
    let tenure = server.connect().api_key(key.key).connect().await.unwrap();
    let _in_its_session = tenure.lock("other").acquire().await.unwrap();
    let elsewhere = tenure::simulation::on_host(other.once("job", MINUTE), "elsewhere");
    let run = elsewhere.retries(1).try_acquire().await.unwrap().granted().unwrap();
    let mut warning = None;
    // It waits because it could become a retry.
    let limited = tenure.once("job", MINUTE).retries(1).wait(Duration::from_millis(300));
    let skipped = soon(limited.try_acquire_observed(|response| warning = response.warning)).await;
    assert!(matches!(skipped, Ok(Attempt::Held(_))), "{skipped:?}");
    assert!(warning.unwrap().contains("until the end of `wait`"));
    assert_eq!(other.why("job").await.unwrap().queue_length, 0);
    run.finish(RunOutcome::Failed { exit_status: None, detail: None }).await.unwrap();
    let retry = tenure.once("job", MINUTE).retries(1).run(async |_| {}).await;
    assert!(matches!(retry, Ok(Turn::Ran(()))), "{retry:?}");
}
