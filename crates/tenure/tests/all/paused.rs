//! Clients and a backend in memory on the paused clock, where minutes take no time and bounds on time are exact.

use std::sync::Arc;
use std::time::Duration;

use tenure::testing::Script;
use tenure::{Connect, Tenure, simulation};
use tenure_database::{Database, Options, Scope};
use tenure_runtime::{Runtime, TokioRuntime};
use tenure_service::Service;
use tenure_store::{Interceptor, Memory, Request, StoreError, intercept};

/// The database backend needs time to pass between two requests to its store.
struct Latency;

impl Interceptor for Latency {
    async fn execute<T: Send, F: Future<Output = Result<T, StoreError>> + Send>(
        &self,
        _: Request<'_>,
        send: impl Fn() -> F + Send,
    ) -> Result<T, StoreError> {
        // Paused clock.
        tokio::time::sleep(Duration::from_millis(1)).await;
        send().await
    }
}

pub(crate) fn runtime() -> Arc<dyn Runtime> {
    Arc::new(TokioRuntime::current())
}

pub(crate) async fn service() -> Service {
    service_over(Arc::new(Memory::new())).await
}

pub(crate) async fn service_over(memory: Arc<Memory>) -> Service {
    let store = intercept(memory, Arc::new(Latency));
    let options = Options {
        store,
        scope: Scope::All,
        runtime: runtime(),
        observer: None,
        format_version: None,
    };
    Service::in_process(Arc::new(Database::open(options).await.unwrap()))
}

/// A client of a new backend, with the script for its failures.
pub(crate) async fn connect(settings: impl FnOnce(Connect) -> Connect) -> (Tenure, Script) {
    let connecting = simulation::embed(settings(Tenure::at("")), runtime(), service().await);
    let tenure = connecting.await.unwrap();
    (tenure.clone(), Script::of(tenure))
}
