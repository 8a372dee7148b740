//! Jobs at the limits of waiting requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use serde_json::json;
use tenure_api::{Grant, JobStart, OpenSessionRequest, Seconds, StartJobRequest};
use tenure_core::{LockName, SessionHandle};
use tenure_log::{Log, Options};

use super::UNHELD_RETRY_DELAY;
use crate::requests::tests::{acquire, operator, release};
use crate::{Host, Service};

const PAUSE: Option<Seconds> = Some(Seconds(UNHELD_RETRY_DELAY));

struct WaitersMax(AtomicUsize);

impl Host for WaitersMax {
    fn waiters_max(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}

/// A job whose lock another client holds.
struct BlockedJob {
    service: Service,
    limit: Arc<WaitersMax>,
    held: Grant,
    session: SessionHandle,
}

impl BlockedJob {
    async fn with_waiters_max(max: usize) -> Self {
        let limit = Arc::new(WaitersMax(max.into()));
        let log = Log::open(Options::memory()).await.unwrap();
        let service = Service::new(Arc::new(log), limit.clone());
        let held = service.acquire(&operator(), acquire("job")).await.unwrap();
        let opened = service.open_session(&operator(), OpenSessionRequest::default()).await;
        BlockedJob { service, limit, held, session: opened.unwrap().session }
    }

    async fn start(&self, id: &str, previous: Option<&JobStart>) -> JobStart {
        let fields = json!({"every": 3600, "wait": 600, "hold": 0.01, "request_id": id});
        let mut request: StartJobRequest = serde_json::from_str(&fields.to_string()).unwrap();
        request.session = Some(self.session);
        request.continuation = previous.and_then(|it| it.continuation.clone());
        self.service.start_job(&operator(), name(), request).await.unwrap()
    }

    async fn release(&self) {
        self.service.release(&operator(), release(self.held.lease)).await.unwrap();
    }
}

fn name() -> LockName {
    LockName::new("job").unwrap()
}

#[tokio::test]
async fn start_polls_at_the_limit_of_waiters() {
    let job = BlockedJob::with_waiters_max(0).await;
    let first = job.start("request-1", None).await;
    let second = job.start("request-2", Some(&first)).await;
    assert_eq!((first.retry_after, second.retry_after), (PAUSE, PAUSE));
    job.release().await;
    assert!(job.start("request-3", Some(&second)).await.started);
}

#[tokio::test]
async fn start_keeps_its_place_at_the_limit_of_waiters() {
    let job = BlockedJob::with_waiters_max(1).await;
    let first = job.start("request-1", None).await;
    assert_eq!(first.retry_after, Some(Seconds::from_secs(0)));
    job.limit.0.store(0, Ordering::Relaxed);
    let second = job.start("request-2", Some(&first)).await;
    assert_eq!((second.retry_after, &second.continuation), (PAUSE, &first.continuation));
    job.release().await;
    job.service.acquire(&operator(), acquire("job")).await.expect_err("the place has the lock");
    assert!(job.start("request-3", Some(&second)).await.started);
}

#[tokio::test]
async fn scheduler_waits_at_the_limit_of_waiters() {
    let job = BlockedJob::with_waiters_max(0).await;
    let mut request = json!({"schedule": "0 0 1 1 *", "hold": 0.01});
    for _ in 0..2 {
        let poll = serde_json::from_str(&request.to_string()).unwrap();
        let response = job.service.wait_for_job(&operator(), name(), poll).await.unwrap();
        request["after"] = json!(response.cursor);
    }
}
