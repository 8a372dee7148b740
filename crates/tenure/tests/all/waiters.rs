//! Waiters that rely on the session's wait.

use std::time::Duration;

use futures::future::try_join_all;
use tenure::{AcquireError, Grant, Permits, Request, Tenure, Weight};
use tokio::task::JoinHandle;

use crate::world::{KEY, SOON, Server, soon, wait_until};

/// Many hand-overs at once keep the tests short. The tokens still show their order.
const PERMITS: u32 = 100;

fn permit(tenure: &Tenure) -> Request<'_> {
    tenure.semaphore("a", Permits::new(PERMITS).unwrap())
}

async fn hold_all_permits(tenure: &Tenure) -> Grant {
    permit(tenure).weight(Weight::new(PERMITS).unwrap()).acquire().await.unwrap()
}

/// Each task returns its token.
fn start_waiters(tenure: &Tenure, count: usize) -> Vec<JoinHandle<tenure::Token>> {
    let wait = async |tenure: Tenure| permit(&tenure).acquire().await.unwrap().token();
    (0..count).map(|_| tokio::spawn(wait(tenure.clone()))).collect()
}

async fn wait_for_queue(tenure: &Tenure, name: &str, length: usize) {
    wait_until(async || tenure.why(name).await.unwrap().queue_length == length).await;
}

#[tokio::test]
async fn ten_thousand_waiters_are_silent_and_served_in_order_on_few_connections() {
    const WAITERS: usize = 10_000;
    let server = Server::start("memory");
    server.proxy.refuse_websockets();
    let (tenure, other) = (server.client().await, server.direct_client().await);
    let holder = hold_all_permits(&other).await;
    let waiters = start_waiters(&tenure, WAITERS);
    wait_for_queue(&other, "a", WAITERS).await;
    // It is sent when all callers before it have their responses.
    permit(&tenure).wait(Duration::from_nanos(1)).acquire().await.unwrap_err();
    let acquires = server.proxy.acquires();
    // Real time: longer than the server holds a plain request.
    tokio::time::sleep(Duration::from_secs(6)).await;
    assert_eq!(server.proxy.acquires(), acquires);
    assert!(server.proxy.connections() <= 32, "{}", server.proxy.connections());
    holder.release().await.unwrap();
    let mut tokens = Vec::new();
    for waiter in waiters {
        tokens.push(soon(waiter).await.unwrap());
    }
    assert!(tokens.is_sorted());
}

#[tokio::test]
async fn waiters_keep_their_order_when_responses_are_lost() {
    for server in [Server::start("memory"), Server::start_over("memory:")] {
        let (tenure, other) = (server.client().await, server.direct_client().await);
        let holder = hold_all_permits(&other).await;
        server.proxy.lose_answers_to("/acquire", 2);
        let waiters = start_waiters(&tenure, 20);
        wait_for_queue(&other, "a", 20).await;
        server.proxy.lose_answers_to("/wait", 2);
        holder.release().await.unwrap();
        assert!(soon(try_join_all(waiters)).await.unwrap().is_sorted());
    }
}

#[tokio::test]
async fn waits_for_several_locks_end_under_the_prefix_of_the_url() {
    for server in [Server::start("memory"), Server::start_over("memory:")] {
        let connect = Tenure::at(&format!("{}?prefix=staging/", server.url())).api_key(KEY);
        let tenure = connect.wait_allowance(SOON).connect().await.unwrap();
        let holder = tenure.lock("b").acquire().await.unwrap();
        let refused = tenure.locks(["a", "b"]).wait(Duration::from_millis(300)).acquire().await;
        let Err(AcquireError::TimedOut(held)) = refused else { panic!("{refused:?}") };
        assert_eq!(held.holders[0].token, holder.token());
        let (grant, ()) = tokio::join!(soon(tenure.locks(["a", "b"]).acquire()), async {
            wait_for_queue(&tenure, "b", 1).await;
            drop(holder);
        });
        assert!(grant.unwrap().tokens().keys().map(|name| name.as_str()).eq(["a", "b"]));
    }
}

#[tokio::test]
async fn pool_call_that_still_tries_its_members_delays_no_other_call() {
    let server = Server::start("memory");
    server.proxy.refuse_websockets();
    let tenure = server.client().await;
    // Only a request that does not wait has this path.
    server.proxy.lose_answers_to("/v1/acquire", usize::MAX);
    let other_call = async {
        wait_until(async || server.proxy.answers_to_lose() < usize::MAX).await;
        tenure.lock("gpu/1").wait(Duration::from_secs(5)).acquire().await
    };
    tokio::select! {
        pool = tenure.any_lock(["gpu/0", "gpu/1"]).acquire() => panic!("it has ended: {pool:?}"),
        other = other_call => other.unwrap().release().await.unwrap(),
    }
}
