//! A call that is refused again and again pauses between its attempts. The tests run on the paused clock.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tenure::api::SessionsQuery;
use tenure::simulation::{self, Link, LinkError, Network, ServerTask};
use tenure::{Op, Tenure};
use tenure_service::Service;
use tokio::time::Instant;

use crate::paused;

/// Later requests of a client are left alone.
const DISTURBED_REQUESTS_MAX: usize = 60;
const SESSION_PAUSE_MIN: Duration = Duration::from_millis(25);
const CONFLICT_PAUSE_MIN: Duration = Duration::from_millis(5);

/// What another client does before each request.
#[derive(Clone, Copy)]
enum Disturbance {
    EndSessions,
    WriteRow,
    StartConsumer,
}

#[derive(Default)]
struct Traffic {
    requests: usize,
    /// When a request last began or ended.
    active_at: Option<Instant>,
    longest_pause: Duration,
}

#[derive(Clone)]
struct Server {
    service: Service,
    other: Tenure,
    disturbance: Disturbance,
    traffic: Arc<Mutex<Traffic>>,
}

impl Server {
    async fn start(disturbance: Disturbance) -> Self {
        let service = paused::service().await;
        let other = simulation::embed(Tenure::at(""), paused::runtime(), service.clone()).await;
        Server { service, other: other.unwrap(), disturbance, traffic: Arc::default() }
    }

    async fn client(&self) -> Tenure {
        let network = Arc::new(self.clone());
        simulation::connect(Tenure::at(""), paused::runtime(), network, None).await.unwrap()
    }

    #[track_caller]
    fn assert_pause(&self, at_least: Duration) {
        let longest = self.traffic.lock().longest_pause;
        assert!(longest >= at_least, "the longest pause was {longest:?}");
    }

    /// Returns the number of the request.
    fn record_request(&self) -> usize {
        let mut traffic = self.traffic.lock();
        if let Some(before) = traffic.active_at.replace(Instant::now()) {
            traffic.longest_pause = traffic.longest_pause.max(before.elapsed());
        }
        traffic.requests += 1;
        traffic.requests
    }

    async fn disturb(&self, request: usize) {
        match self.disturbance {
            Disturbance::EndSessions => {
                let admin = self.other.admin();
                for session in admin.sessions(SessionsQuery::default()).await.unwrap().sessions {
                    admin.end_session(session.id, "a test").await.unwrap();
                }
            }
            Disturbance::WriteRow => {
                self.other.table::<usize>("counts").set("a", &request).await.unwrap();
            }
            Disturbance::StartConsumer => {
                drop(self.other.changes().consumer("billing").await.unwrap());
            }
        }
    }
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
        let (server, request) = (self.clone(), self.record_request());
        Box::pin(async move {
            if request <= DISTURBED_REQUESTS_MAX {
                server.disturb(request).await;
            }
            work(server.service.clone()).await;
            server.traffic.lock().active_at = Some(Instant::now());
            Ok(())
        })
    }
}

#[tokio::test(start_paused = true)]
async fn a_resume_pauses_if_its_sessions_keep_ending() {
    let server = Server::start(Disturbance::EndSessions).await;
    let grant = server.other.lock("a").acquire().await.unwrap();
    let handle = grant.into_handle(Duration::from_secs(60)).await.unwrap();
    let tenure = server.client().await;
    assert!(tenure.resume(handle).await.is_err());
    server.assert_pause(SESSION_PAUSE_MIN);
}

#[tokio::test(start_paused = true)]
async fn a_begin_pauses_if_its_sessions_keep_ending() {
    let server = Server::start(Disturbance::EndSessions).await;
    let networks = server.client().await.resources::<u64>("network");
    assert!(networks.begin(Op::create("n1", 1)).await.is_err());
    server.assert_pause(SESSION_PAUSE_MIN);
}

#[tokio::test(start_paused = true)]
async fn a_claim_pauses_if_its_sessions_keep_ending() {
    let server = Server::start(Disturbance::EndSessions).await;
    let theirs = server.other.resources::<u64>("network");
    let _orphan = theirs.begin(Op::create("n1", 1)).await.unwrap();
    let networks = server.client().await.resources::<u64>("network");
    assert!(networks.orphans().next().await.unwrap().is_err());
    server.assert_pause(SESSION_PAUSE_MIN);
}

#[tokio::test(start_paused = true)]
async fn an_update_pauses_after_conflicts() {
    let server = Server::start(Disturbance::WriteRow).await;
    server.other.table::<usize>("counts").create("a", &0).await.unwrap();
    let counts = server.client().await.table::<usize>("counts");
    counts.update("a", |count| count + 1).await.unwrap();
    server.assert_pause(CONFLICT_PAUSE_MIN);
}

#[tokio::test(start_paused = true)]
async fn the_start_of_a_consumer_pauses_after_conflicts() {
    let server = Server::start(Disturbance::StartConsumer).await;
    let tenure = server.client().await;
    assert!(tenure.changes().consumer("billing").await.is_err());
    server.assert_pause(CONFLICT_PAUSE_MIN);
}
