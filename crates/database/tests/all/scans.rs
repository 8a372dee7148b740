//! How often all records are read.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::join_all;
use tenure_database::Scope;
use tenure_store::{Interceptor, Request, StoreError, intercept};

use crate::fixture::{coordinator, lease, store};

#[derive(Default)]
struct ListCounter(AtomicUsize);

impl Interceptor for ListCounter {
    async fn execute<T: Send, F: Future<Output = Result<T, StoreError>> + Send>(
        &self,
        request: Request<'_>,
        send: impl Fn() -> F + Send,
    ) -> Result<T, StoreError> {
        self.0.fetch_add(usize::from(matches!(request, Request::List(_))), Ordering::Relaxed);
        send().await
    }
}

#[tokio::test(start_paused = true)]
async fn unknown_leases_at_the_same_time_share_a_scan() {
    let lists = Arc::new(ListCounter::default());
    let database = coordinator(&intercept(store(), lists.clone()), Scope::Own).await;
    let hashes: Vec<_> = (0..256).map(|_| lease().hash()).collect();
    lists.0.store(0, Ordering::Relaxed);
    let found = join_all(hashes.iter().map(|hash| database.names_of_lease(hash))).await;
    assert!(found.into_iter().all(|names| names.unwrap().is_empty()));
    // The first scan may have missed what was written just before the other requests.
    assert_eq!(lists.0.load(Ordering::Relaxed), 2);
}
