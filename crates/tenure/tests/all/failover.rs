//! How soon a client leaves silent nodes, on the paused clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use tenure::simulation::{self, Link, LinkError, Network, ServerTask};
use tenure::{State, Tenure};
use tenure_service::Service;
use tokio::time::{Instant, sleep};

use crate::paused;

const SECOND: Duration = Duration::from_secs(1);

/// Nodes with the same locks, of which the first ones can fall silent.
struct Nodes {
    service: Service,
    count: usize,
    /// Whether they have one address, which leads each new connection to the next node.
    is_balanced: bool,
    connections: AtomicUsize,
    silent: Arc<AtomicUsize>,
}

struct NodeLink {
    node: usize,
    service: Service,
    silent: Arc<AtomicUsize>,
}

impl Network for Nodes {
    fn servers(&self) -> usize {
        if self.is_balanced { 1 } else { self.count }
    }

    fn connect(&self, server: usize) -> Box<dyn Link> {
        let number = self.connections.fetch_add(1, Ordering::Relaxed);
        let node = if self.is_balanced { number % self.count } else { server };
        Box::new(NodeLink { node, service: self.service.clone(), silent: self.silent.clone() })
    }
}

impl Link for NodeLink {
    fn exchange(&self, work: ServerTask) -> BoxFuture<'static, Result<(), LinkError>> {
        let (node, service, silent) = (self.node, self.service.clone(), self.silent.clone());
        Box::pin(async move {
            let is_silent = || node < silent.load(Ordering::Relaxed);
            if !is_silent() {
                work(service).await;
            }
            if is_silent() { std::future::pending().await } else { Ok(()) }
        })
    }
}

/// A client of five nodes, and one that is not affected by their silence.
async fn clients(is_balanced: bool) -> (Arc<Nodes>, Tenure, Tenure) {
    let (service, connections, silent) =
        (paused::service().await, AtomicUsize::new(0), Arc::default());
    let other =
        simulation::embed(Tenure::at(""), paused::runtime(), service.clone()).await.unwrap();
    let nodes = Arc::new(Nodes { service, count: 5, is_balanced, connections, silent });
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
            nodes.silent.store(2, Ordering::Relaxed);
            assert!(matches!(grant.renewed().await, State::Held { .. }));
            assert_eq!(began.elapsed().as_secs_f64().round(), 5.0 + 2.0, "{is_balanced} {ttl:?}");
            grant.release().await.unwrap();
            assert_eq!(nodes.connections.load(Ordering::Relaxed), 3, "it stays at the third node");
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
        nodes.silent.store(1, Ordering::Relaxed);
        let (began, token) = (Instant::now(), holder.token());
        holder.release().await.unwrap();
        assert!(waiter.await.unwrap().unwrap().token() > token);
        assert!(began.elapsed() < SECOND * 5, "{:?}", began.elapsed());
        assert_eq!(other.why("a").await.unwrap().history[0].token, Some(token));
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_request_passes_two_silent_nodes_within_its_wait() {
    let (nodes, tenure, _other) = clients(false).await;
    nodes.silent.store(2, Ordering::Relaxed);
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
