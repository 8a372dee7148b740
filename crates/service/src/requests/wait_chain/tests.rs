//! What wait chains cost a database.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tenure_api::{Code, Seconds};
use tenure_core::LockName;
use tenure_database::{Database, Options, Scope};
use tenure_runtime::TokioRuntime;
use tenure_store::{Interceptor, Memory, Request, intercept};

use crate::requests::tests::{acquire, operator};
use crate::{IncidentRecorder, Service};

const HOUR: Duration = Duration::from_secs(3600);

/// Counts the requests for the database's latest cursor.
#[derive(Default)]
struct CatchUps(AtomicUsize);

impl Interceptor for CatchUps {
    fn inspect(&self, request: Request<'_>) {
        if matches!(request, Request::List(prefix) if prefix.as_str().is_empty()) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn request_for_a_chain_catches_up_and_samples_for_incidents_do_not() {
    let catch_ups = Arc::new(CatchUps::default());
    let options = Options {
        store: intercept(Arc::new(Memory::new()), catch_ups.clone()),
        format_version: None,
        scope: Scope::All,
        runtime: Arc::new(TokioRuntime::current()),
        observer: None,
    };
    let service = Service::in_process(Arc::new(Database::open(options).await.unwrap()));
    let (ops, recorder) = (operator(), IncidentRecorder::new(HOUR, HOUR));
    service.acquire(&ops, acquire("a")).await.unwrap();
    catch_ups.0.store(0, Ordering::Relaxed);

    let mut waiter = acquire("a");
    waiter.wait = Some(Seconds::from_secs(10));
    tokio::select! {
        result = service.acquire(&ops, waiter) => assert_eq!(result.unwrap_err().code, Code::TimedOut),
        () = recorder.run(&service) => unreachable!("it works until it is dropped"),
    }
    assert_eq!(catch_ups.0.load(Ordering::Relaxed), 0);

    service.wait_chain(&ops, &LockName::new("a").unwrap()).await.unwrap();
    assert_eq!(catch_ups.0.load(Ordering::Relaxed), 1);
}
