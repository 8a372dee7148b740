//! Acquires and releases of different locks that are ready together, on the paused clock.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

use futures::future::{BoxFuture, join_all, try_join_all};
use tenure::simulation::{self, Link, LinkError, Network, ServerTask};
use tenure::{Grant, Tenure};
use tenure_service::Service;

use crate::paused;

const LOCKS: usize = 300;

#[derive(Clone)]
struct Server {
    service: Service,
    calls: Arc<AtomicUsize>,
    loses_next_response: Arc<AtomicBool>,
}

impl Network for Server {
    fn servers(&self) -> usize {
        1
    }

    fn connect(&self, _: usize) -> Box<dyn Link> {
        Box::new(self.clone())
    }
}

impl Link for Server {
    fn exchange(&self, work: ServerTask) -> BoxFuture<'static, Result<(), LinkError>> {
        self.calls.fetch_add(1, Relaxed);
        let (work, is_lost) =
            (work(self.service.clone()), self.loses_next_response.swap(false, Relaxed));
        Box::pin(async move {
            work.await;
            if is_lost { Err(LinkError::Broken) } else { Ok(()) }
        })
    }
}

async fn hold_locks() -> (Server, Tenure, Vec<Grant>) {
    let (calls, loses_next_response) = Default::default();
    let server = Server { service: paused::service().await, calls, loses_next_response };
    let network = Arc::new(server.clone());
    let tenure =
        simulation::connect(Tenure::at(""), paused::runtime(), network, None).await.unwrap();
    // Opens the session.
    tenure.lock("first").acquire().await.unwrap().release().await.unwrap();
    let requests = (0..LOCKS).map(|lock| tenure.lock(&*lock.to_string()).acquire());
    let grants = try_join_all(requests).await.unwrap();
    (server, tenure, grants)
}

async fn release_all(grants: Vec<Grant>) {
    join_all(grants.into_iter().map(Grant::release)).await.into_iter().for_each(Result::unwrap);
}

#[tokio::test(start_paused = true)]
async fn callers_share_calls_and_get_their_own_grants() {
    let (server, _tenure, grants) = hold_locks().await;
    for (lock, grant) in grants.iter().enumerate() {
        assert_eq!(grant.name().as_str(), lock.to_string());
    }
    release_all(grants).await;
    let calls = server.calls.load(Relaxed);
    assert!(calls < 20, "{calls}");
}

#[tokio::test(start_paused = true)]
async fn shared_release_without_a_response_is_repeated_alone_and_reports_no_loss() {
    let (server, tenure, grants) = hold_locks().await;
    server.loses_next_response.store(true, Relaxed);
    server.calls.store(0, Relaxed);
    release_all(grants).await;
    let calls = server.calls.load(Relaxed);
    assert!((20..LOCKS).contains(&calls), "{calls}");
    for lock in 0..LOCKS {
        assert!(tenure.why(&*lock.to_string()).await.unwrap().holders.is_empty());
    }
}
