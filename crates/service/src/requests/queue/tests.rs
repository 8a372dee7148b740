//! A request that waits while the database is slow.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tenure_api::Seconds;
use tenure_database::{Database, Options, Scope};
use tenure_runtime::TokioRuntime;
use tenure_store::{Interceptor, Memory, Request, StoreError, intercept};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::Service;
use crate::requests::tests::{acquire, operator, release};

const READ_DELAY: Duration = Duration::from_secs(2);

/// Delays the next read, once it is switched on.
#[derive(Default)]
struct SlowRead {
    is_next: AtomicBool,
    has_begun: Notify,
}

impl Interceptor for SlowRead {
    async fn execute<T: Send, F: Future<Output = Result<T, StoreError>> + Send>(
        &self,
        request: Request<'_>,
        send: impl Fn() -> F + Send,
    ) -> Result<T, StoreError> {
        if matches!(request, Request::Get(_)) && self.is_next.swap(false, Ordering::Relaxed) {
            self.has_begun.notify_one();
            // Paused clock.
            tokio::time::sleep(READ_DELAY).await;
        }
        send().await
    }
}

#[tokio::test(start_paused = true)]
async fn grant_is_not_delayed_by_the_read_of_its_queue_position() {
    let read = Arc::new(SlowRead::default());
    let options = Options {
        store: intercept(Arc::new(Memory::new()), read.clone()),
        format_version: None,
        scope: Scope::All,
        runtime: Arc::new(TokioRuntime::current()),
        observer: None,
    };
    let service = Service::in_process(Arc::new(Database::open(options).await.unwrap()));
    let ops = operator();
    let held = service.acquire(&ops, acquire("a")).await.unwrap();
    let mut request = acquire("a");
    (request.wait, request.hold) =
        (Some(Seconds::from_secs(60)), Some(Seconds(Duration::from_millis(100))));
    let waiter = async {
        let granted = service.acquire(&ops, request).await;
        granted.map(|_| Instant::now())
    };
    let holder = async {
        // Paused clock.
        tokio::time::sleep(Duration::from_millis(50)).await;
        read.is_next.store(true, Ordering::Relaxed);
        read.has_begun.notified().await;
        service.release(&ops, release(held.lease)).await.unwrap();
        Instant::now()
    };
    let (granted_at, released_at) = tokio::join!(waiter, holder);
    assert_eq!(granted_at.unwrap(), released_at);
}
