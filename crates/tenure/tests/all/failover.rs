//! How soon a client leaves nodes that fail, on the paused clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tenure::simulation::{self, Link, LinkError, Network, ServerTask};
use tenure::{State, Tenure};
use tenure_service::Service;
use tokio::time::{Instant, sleep};

use crate::paused;

const SECOND: Duration = Duration::from_secs(1);

/// What is wrong with a node.
#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Silent,
    /// It accepts connections and closes them, as a proxy without a backend does.
    Closing,
    /// Each request needs three seconds to reach it.
    Slow,
    Refusing,
}

/// Nodes with the same locks.
struct Nodes {
    service: Service,
    count: usize,
    /// Whether they have one address, which leads each new connection to the next node.
    is_balanced: bool,
    connections: AtomicUsize,
    /// Those of the first nodes.
    faults: Arc<Mutex<Vec<Option<Fault>>>>,
}

struct NodeLink {
    node: usize,
    service: Service,
    faults: Arc<Mutex<Vec<Option<Fault>>>>,
}

impl Network for Nodes {
    fn servers(&self) -> usize {
        if self.is_balanced { 1 } else { self.count }
    }

    fn connect(&self, server: usize) -> Box<dyn Link> {
        let number = self.connections.fetch_add(1, Ordering::Relaxed);
        let node = if self.is_balanced { number % self.count } else { server };
        Box::new(NodeLink { node, service: self.service.clone(), faults: self.faults.clone() })
    }
}

impl Link for NodeLink {
    fn exchange(&self, work: ServerTask) -> BoxFuture<'static, Result<(), LinkError>> {
        let (node, service, faults) = (self.node, self.service.clone(), self.faults.clone());
        Box::pin(async move {
            let fault = || faults.lock().get(node).copied().flatten();
            match fault() {
                Some(Fault::Silent) => std::future::pending().await,
                Some(Fault::Closing) => return Err(LinkError::Broken),
                Some(Fault::Refusing) => return Err(LinkError::Refused),
                // Paused clock.
                Some(Fault::Slow) => sleep(SECOND * 3).await,
                None => {}
            }
            work(service).await;
            if fault() == Some(Fault::Silent) { std::future::pending().await } else { Ok(()) }
        })
    }
}

/// A client of five nodes, and one that is not affected by their faults.
async fn clients(is_balanced: bool) -> (Arc<Nodes>, Tenure, Tenure) {
    let (service, connections, faults) =
        (paused::service().await, AtomicUsize::new(0), Arc::default());
    let other =
        simulation::embed(Tenure::at(""), paused::runtime(), service.clone()).await.unwrap();
    let nodes = Arc::new(Nodes { service, count: 5, is_balanced, connections, faults });
    let tenure = simulation::connect(Tenure::at(""), paused::runtime(), nodes.clone(), None).await;
    (nodes, tenure.unwrap(), other)
}

#[tokio::test(start_paused = true)]
async fn a_renewal_passes_each_silent_node_within_a_second() {
    for is_balanced in [false, true] {
        for ttl in [None, Some(SECOND * 15)] {
            let (nodes, tenure, _other) = clients(is_balanced).await;
            let request = tenure.lock("a");
            let grant = if let Some(ttl) = ttl { request.ttl(ttl) } else { request }
                .acquire()
                .await
                .unwrap();
            let began = Instant::now();
            *nodes.faults.lock() = vec![Some(Fault::Silent); 2];
            assert!(matches!(grant.renewed().await, State::Held { .. }));
            assert_eq!(began.elapsed().as_secs_f64().round(), 5.0 + 2.0, "{is_balanced} {ttl:?}");
            // The late wait of a session has caused a probe, which makes connections, too.
            sleep(SECOND * 5).await;
            let connections =
                if ttl.is_some() { 3 } else { nodes.connections.load(Ordering::Relaxed) };
            sleep(SECOND * 30).await;
            grant.release().await.unwrap();
            assert_eq!(
                nodes.connections.load(Ordering::Relaxed),
                connections,
                "it stays at the third node"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_waiter_at_a_silent_node_learns_of_its_grant_within_seconds() {
    for is_balanced in [false, true] {
        let (nodes, tenure, other) = clients(is_balanced).await;
        let holder = other.lock("a").acquire().await.unwrap();
        // It has no session, and so no keep-alive that could notice the silence.
        let waiter = tokio::spawn(async move { tenure.lock("a").ttl(SECOND * 60).acquire().await });
        sleep(SECOND * 10).await;
        *nodes.faults.lock() = vec![Some(Fault::Silent)];
        let (began, token) = (Instant::now(), holder.token());
        holder.release().await.unwrap();
        let grant = waiter.await.unwrap().unwrap();
        assert!(grant.token() > token);
        assert!(began.elapsed() < SECOND * 5, "{:?}", began.elapsed());
        assert_eq!(other.why("a").await.unwrap().history[0].token, Some(token));
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_request_passes_two_silent_nodes_within_its_wait() {
    let (nodes, tenure, _other) = clients(false).await;
    *nodes.faults.lock() = vec![Some(Fault::Silent); 2];
    let began = Instant::now();
    let _grant = tenure.lock("a").wait(SECOND * 5).acquire().await.unwrap();
    assert!(began.elapsed() < SECOND * 4, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_client_keeps_a_connection_that_works() {
    let (nodes, tenure, other) = clients(true).await;
    let _holder = other.lock("a").acquire().await.unwrap();
    tenure.lock("a").wait(SECOND * 100).acquire().await.unwrap_err();
    assert_eq!(nodes.connections.load(Ordering::Relaxed), 1);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_fails_at_once_with_an_unknown_outcome_is_left_without_a_renewal() {
    for is_balanced in [false, true] {
        let (nodes, tenure, _other) = clients(is_balanced).await;
        let grant = tenure.lock("a").ttl(SECOND * 600).acquire().await.unwrap();
        *nodes.faults.lock() = vec![Some(Fault::Closing); 2];
        let began = Instant::now();
        grant.release().await.unwrap();
        // Probes move the client within four seconds, and the release is repeated up to two seconds after that.
        assert!(began.elapsed() < SECOND * 8, "{:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_write_is_not_given_up_because_it_delays_a_probe() {
    let (nodes, tenure, _other) = clients(true).await;
    *nodes.faults.lock() = vec![Some(Fault::Slow)];
    let began = Instant::now();
    tenure.table("t").create("large", &"x".repeat(100_000)).await.unwrap();
    assert_eq!(began.elapsed().as_secs(), 3, "its first attempt was answered");
    assert_eq!(nodes.connections.load(Ordering::Relaxed), 2, "other calls have moved");
}

#[tokio::test(start_paused = true)]
async fn a_waiter_does_not_stay_at_a_node_that_is_not_probed() {
    let (nodes, tenure, other) = clients(false).await;
    let holder = other.lock("a").acquire().await.unwrap();
    *nodes.faults.lock() = vec![Some(Fault::Refusing)];
    let waiter = tokio::spawn(async move { tenure.lock("a").ttl(SECOND * 60).acquire().await });
    sleep(SECOND / 2).await;
    // The request waits at the second node, and the first one answers the probes.
    *nodes.faults.lock() = vec![None, Some(Fault::Silent)];
    let began = Instant::now();
    holder.release().await.unwrap();
    let _grant = waiter.await.unwrap().unwrap();
    assert!(began.elapsed() < SECOND * 5, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_request_moves_and_its_grant_is_renewed_while_its_caller_is_not_polled() {
    let (nodes, tenure, other) = clients(false).await;
    *nodes.faults.lock() = vec![Some(Fault::Silent)];
    let mut acquiring = Box::pin(tenure.lock("a").ttl(SECOND * 15).acquire());
    assert!(futures::poll!(&mut acquiring).is_pending());
    sleep(SECOND * 100).await;
    assert_eq!(other.why("a").await.unwrap().holders.len(), 1);
    assert!(matches!(acquiring.await.unwrap().state(), State::Held { .. }));
}
