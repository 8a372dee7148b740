//! What a program drops is released in the background.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;

use futures::future::{BoxFuture, pending, try_join_all};
use tenure::simulation::{self, Link, LinkError, Network, ServerTask};
use tenure::{Request, Tenure, blocking};
use tenure_service::Service;
use tokio::time::sleep;

use crate::paused;
use crate::world::{KEY, Server};

const HOUR: Duration = Duration::from_secs(3600);
/// Far less than the time after which the client gives a call up.
const MOMENT: Duration = Duration::from_millis(50);

/// A server that can leave a call without a response, as it does if the row of its lock is locked.
#[derive(Clone)]
struct StallingServer {
    service: Service,
    calls: Arc<AtomicUsize>,
    stalls_next_call: Arc<AtomicBool>,
}

impl Network for StallingServer {
    fn servers(&self) -> usize {
        1
    }

    fn connect(&self, _: usize) -> Box<dyn Link> {
        Box::new(self.clone())
    }
}

impl Link for StallingServer {
    fn exchange(&self, work: ServerTask) -> BoxFuture<'static, Result<(), LinkError>> {
        self.calls.fetch_add(1, Relaxed);
        if self.stalls_next_call.swap(false, Relaxed) {
            return Box::pin(pending());
        }
        let work = work(self.service.clone());
        Box::pin(async move {
            work.await;
            Ok(())
        })
    }
}

async fn connect() -> (StallingServer, Tenure) {
    let service = paused::service().await;
    let server =
        StallingServer { service, calls: Arc::default(), stalls_next_call: Arc::default() };
    let network = Arc::new(server.clone());
    let tenure = simulation::connect(Tenure::at(""), paused::runtime(), network, None).await;
    (server, tenure.unwrap())
}

async fn is_held(tenure: &Tenure, name: &str) -> bool {
    !tenure.why(name).await.unwrap().holders.is_empty()
}

#[tokio::test(start_paused = true)]
async fn slow_release_delays_no_other_dropped_grant_request_or_run() {
    let (server, tenure) = connect().await;
    let slow = tenure.lock("slow").acquire().await.unwrap();
    let in_session = tenure.lock("in session").acquire().await.unwrap();
    let with_ttl = tenure.lock("with TTL").ttl(HOUR).acquire().await.unwrap();
    let run = tenure.once("job", HOUR).try_acquire().await.unwrap();
    let _holder = tenure.lock("busy").acquire().await.unwrap();
    let waiter = start_waiter(&tenure);
    sleep(MOMENT).await;
    server.stalls_next_call.store(true, Relaxed);
    drop(slow);
    sleep(MOMENT).await;
    drop((in_session, with_ttl, run));
    waiter.abort();
    sleep(MOMENT).await;
    assert!(is_held(&tenure, "slow").await);
    for name in ["in session", "with TTL", "job"] {
        assert!(!is_held(&tenure, name).await, "{name}");
    }
    assert_eq!(tenure.why("busy").await.unwrap().queue_length, 0);
}

#[tokio::test(start_paused = true)]
async fn cancellations_of_a_slow_lock_take_one_connection() {
    let (server, tenure) = connect().await;
    let _holder = tenure.lock("busy").acquire().await.unwrap();
    let waiters = Vec::from_iter((0..20).map(|_| start_waiter(&tenure)));
    sleep(MOMENT).await;
    server.stalls_next_call.store(true, Relaxed);
    server.calls.store(0, Relaxed);
    for waiter in waiters {
        waiter.abort();
        sleep(MOMENT / 10).await;
    }
    assert_eq!(server.calls.load(Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn dropped_grants_share_calls() {
    let (server, tenure) = connect().await;
    let requests = (0..300).map(|number| tenure.lock(number.to_string()));
    let grants = try_join_all(requests.map(Request::acquire)).await.unwrap();
    server.calls.store(0, Relaxed);
    drop(grants);
    sleep(MOMENT * 10).await;
    assert_eq!(server.calls.load(Relaxed), 2);
    assert!(!is_held(&tenure, "0").await && !is_held(&tenure, "299").await);
}

fn start_waiter(tenure: &Tenure) -> tokio::task::JoinHandle<bool> {
    let tenure = tenure.clone();
    tokio::spawn(async move { tenure.lock("busy").acquire().await.is_ok() })
}

#[test]
fn last_blocking_handle_waits_for_the_release_of_a_dropped_grant() {
    let server = Server::start("memory");
    let connect = || blocking::Tenure::connect_to(Tenure::at(&server.direct_url()).api_key(KEY));
    let observer = connect().unwrap();
    for is_grant_last in [false, true] {
        let tenure = connect().unwrap();
        let script = tenure::testing::Script::of(tenure.as_async().clone());
        let grant = tenure.lock("a").acquire().unwrap();
        script.delay_next(1, MOMENT);
        if is_grant_last {
            drop((tenure, grant))
        } else {
            drop((grant, tenure))
        }
        assert!(observer.why("a").unwrap().holders.is_empty());
    }
}
