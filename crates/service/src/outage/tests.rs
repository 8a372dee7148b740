//! Two servers over one store in memory, one of which loses its connection to it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::FutureExt;
use tenure_api::{AcquireRequest, BeginRequest, Code, OpenSessionRequest, ReleaseRequest, Seconds};
use tenure_core::resource::Name;
use tenure_core::{
    KeyName, Lease, LeaseRecord, LockName, Prefix, RequestId, Role, RowKey, TableName,
};
use tenure_database::{Database, Options, Scope};
use tenure_runtime::TokioRuntime;
use tenure_store::{Interceptor, Memory, Request, Store, StoreError, intercept};
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::{Host, Identity};

const SECOND: Duration = Duration::from_secs(1);

/// The connection of one server to the store.
#[derive(Default)]
struct Link {
    is_down: AtomicBool,
    /// As if the shard with the records of the health check were down.
    lacks_meta: AtomicBool,
    has_listed: AtomicBool,
}

impl Interceptor for Link {
    async fn execute<T: Send, F: Future<Output = Result<T, StoreError>> + Send>(
        &self,
        request: Request<'_>,
        send: impl Fn() -> F + Send,
    ) -> Result<T, StoreError> {
        let reads_meta = matches!(request, Request::Get(key) if !key.as_str().contains('/'));
        if self.is_down.load(Ordering::Relaxed)
            || reads_meta && self.lacks_meta.load(Ordering::Relaxed)
        {
            return Err(StoreError::Unavailable("the link is down".to_owned()));
        }
        self.has_listed.fetch_or(matches!(request, Request::List(_)), Ordering::Relaxed);
        send().await
    }
}

struct Reconnecting;

impl Host for Reconnecting {
    fn clients_reconnect(&self) -> bool {
        true
    }
}

struct Server {
    service: Service,
    link: Arc<Link>,
}

impl Server {
    async fn pair() -> [Self; 2] {
        let store: Arc<dyn Store> = Arc::new(Memory::new());
        [Self::over(store.clone()).await, Self::over(store).await]
    }

    async fn over(store: Arc<dyn Store>) -> Self {
        let link = Arc::new(Link::default());
        let options = Options {
            store: intercept(store, link.clone()),
            format_version: None,
            scope: Scope::All,
            runtime: Arc::new(TokioRuntime::current()),
            observer: None,
        };
        let backend = Arc::new(Database::open(options).await.unwrap());
        Server { service: Service::new(backend, Arc::new(Reconnecting)), link }
    }

    /// Takes the store away, and fails as many requests as the server needs to notice it.
    async fn lose_store(&self) {
        self.link.is_down.store(true, Ordering::Relaxed);
        for _ in 0..3 {
            self.service.backend.lock(&LockName::new("other").unwrap()).await.unwrap_err();
        }
        assert_eq!(self.service.outage(), Some(Unready::StoreDown));
    }
}

fn key() -> Identity {
    Identity {
        name: KeyName::new("k").unwrap(),
        roles: vec![Role::Operator],
        prefixes: tenure_core::Prefixes::default(),
        ttl_max: None,
        quota: None,
        sha256: None,
        operators_elsewhere: false,
    }
}

fn acquire(id: &str) -> AcquireRequest {
    let mut request = AcquireRequest::default();
    request.name = Some(LockName::new("a").unwrap());
    (request.ttl, request.wait) = (Some(Seconds::from_secs(600)), Some(Seconds::from_secs(600)));
    request.request_id = Some(RequestId::new(id).unwrap());
    request
}

#[tokio::test(start_paused = true)]
async fn a_waiter_is_sent_away_at_once_and_has_its_place_at_another_server() {
    let ([failing, other], key) = (Server::pair().await, key());
    let held = other.service.acquire(&key, acquire("the-holder")).await.unwrap();
    let mut first = failing.service.acquire(&key, acquire("the-first"));
    assert!(timeout(SECOND, &mut first).await.is_err());
    let mut second = other.service.acquire(&key, acquire("the-second"));
    assert!(timeout(SECOND, &mut second).await.is_err());

    failing.lose_store().await;
    let waiting = first.now_or_never().expect("the response is there").unwrap_err();
    assert_eq!((waiting.code, waiting.position), (Code::Waiting, Some(1)));
    assert_eq!(waiting.request_id, acquire("the-first").request_id);

    let mut again = other.service.acquire(&key, acquire("the-first"));
    assert!(timeout(SECOND, &mut again).await.is_err());
    // The first server now reports that its client has left, which must not end the request.
    failing.link.is_down.store(false, Ordering::Relaxed);
    sleep(30 * SECOND).await;
    let mut release = ReleaseRequest::default();
    release.lease = held.lease;
    other.service.release(&key, release).await.unwrap();
    timeout(SECOND, again).await.expect("it is still the first").unwrap();
}

#[tokio::test(start_paused = true)]
async fn waiters_that_cannot_return_stay() {
    let ([failing, other], key) = (Server::pair().await, key());
    other.service.acquire(&key, acquire("the-holder")).await.unwrap();
    let lease = LeaseRecord::Plain(failing.service.new_lease());
    let embedded = Service::in_process(failing.service.backend.clone());
    let mut any_response = futures::future::select(
        failing.service.acquire_with_lease(&key, acquire("with-a-lease"), lease),
        embedded.acquire(&key, acquire("in-process")),
    );
    assert!(timeout(SECOND, &mut any_response).await.is_err());
    failing.lose_store().await;
    assert!(timeout(5 * SECOND, any_response).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_wait_for_a_resource_ends_at_once() {
    let ([failing, other], key) = (Server::pair().await, key());
    let name = Name::new(TableName::new("net").unwrap(), RowKey::new("a").unwrap()).unwrap();
    let begin = async |op| {
        let session = other.service.open_session(&key, OpenSessionRequest::default()).await;
        let request = serde_json::json!({"op": op, "wait": 600});
        let mut request: BeginRequest = serde_json::from_str(&request.to_string()).unwrap();
        request.session = Some(session.unwrap().session);
        request
    };
    other.service.begin_work(&key, &name, begin("create").await).await.unwrap();
    let mut waiting = failing.service.begin_work(&key, &name, begin("update").await);
    assert!(timeout(SECOND / 2, &mut waiting).await.is_err());
    failing.lose_store().await;
    let waiting = waiting.now_or_never().expect("the response is there").unwrap_err();
    assert_eq!(waiting.code, Code::Waiting);
}

#[tokio::test(start_paused = true)]
async fn a_wait_that_begins_during_an_outage_is_not_repeated_without_a_pause() {
    let [failing, _] = Server::pair().await;
    failing.lose_store().await;
    let began = Instant::now();
    failing.service.waiter_must_move().await;
    assert_eq!(began.elapsed(), REPEAT_DELAY);
}

#[tokio::test(start_paused = true)]
async fn streams_outlast_an_outage_of_the_database() {
    let [failing, _] = Server::pair().await;
    failing.lose_store().await;
    assert_eq!(failing.service.refuse_stream(), Ok(()));
    assert!(timeout(60 * SECOND, failing.service.cut_off()).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn named_release_of_a_key_with_prefixes_does_not_search_for_its_lease() {
    let [server, _] = Server::pair().await;
    let key = Identity { prefixes: Prefix::new("a").into_iter().collect(), ..key() };
    let mut release = ReleaseRequest::default();
    (release.name, release.lease) = (LockName::new("a").ok(), Some(Lease::from_random([1; 32])));
    server.link.has_listed.store(false, Ordering::Relaxed);
    assert_eq!(server.service.release(&key, release).await.unwrap_err().code, Code::Lost);
    assert!(!server.link.has_listed.load(Ordering::Relaxed));
}

#[tokio::test(start_paused = true)]
async fn long_outage_is_reported_at_once() {
    let [server, _] = Server::pair().await;
    server.lose_store().await;
    sleep(10 * SECOND).await;
    let began = Instant::now();
    let refused = server.service.acquire(&key(), acquire("the-first")).await.unwrap_err();
    assert_eq!(refused.reason.as_deref(), Some("store_down"));
    assert!(began.elapsed() < SECOND, "{:?}", began.elapsed());
}

#[tokio::test(start_paused = true)]
async fn failing_health_check_refuses_no_request_that_can_succeed() {
    let [server, _] = Server::pair().await;
    server.link.lacks_meta.store(true, Ordering::Relaxed);
    sleep(30 * SECOND).await;
    assert_eq!(server.service.outage(), Some(Unready::StoreDown));
    server.service.acquire(&key(), acquire("the-first")).await.unwrap();
}
