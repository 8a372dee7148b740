//! What happens to a call of the database that is late, so that a silent connection costs no holder its lock.
//!
//! A late call is not given up, because the database may only be slow. Instead the driver checks its connections. If calls
//! share one, and it is silent, the driver replaces it, and the call fails as if it had been closed. A connection of a pool
//! cannot be checked while it carries the call. There, a *copy* of the call is sent on another connection, and the first
//! result counts (a hedged request).
//!
//! A conditional write and its copy expect the same revision, so at most one of them is executed. But each can be the
//! reason why the other conflicts. So beside a copy, only success is certain, and anything else is an unknown outcome,
//! which `conditional_write.rs` settles. A copy that finds its row locked, as it does during a slow commit, has no effect
//! and proves nothing, so the call goes on waiting.
//!
//! One check or copy runs at a time, whatever the number of late calls. It needs no slot of the scheduler.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_core::budget::{LATE, LATE_IF_SLOW};
use tenure_runtime::Runtime;
use tenure_store::{Expected, KeyWrite, Store, StoreError, Written};
use tokio::sync::Mutex;

use super::run_detached;

/// Makes one attempt of a call.
type Attempt<'a, T> = dyn Fn() -> BoxFuture<'static, Result<T, StoreError>> + Sync + 'a;
/// A result for each write of a call. `None`: it was skipped.
type WriteResults = Vec<Option<Written>>;

pub(crate) struct Hedger {
    pub(super) store: Arc<dyn Store>,
    runtime: Arc<dyn Runtime>,
    /// Held during a check and the copy that follows it.
    turn: Arc<Mutex<()>>,
    /// Whether the last call that got its own response was late.
    is_slow: AtomicBool,
}

/// The first result of a call and its copies.
struct FirstResult<T> {
    result: Result<T, StoreError>,
    /// Whether another attempt may have been executed, or may still be.
    has_rival: bool,
}

impl Hedger {
    pub(crate) fn new(store: Arc<dyn Store>, runtime: Arc<dyn Runtime>) -> Self {
        Hedger { store, runtime, turn: Arc::default(), is_slow: AtomicBool::new(false) }
    }

    /// Runs a call that changes nothing.
    pub(crate) async fn read<R, T, F>(
        &self,
        request: R,
        read: fn(Arc<dyn Store>, R) -> F,
    ) -> Result<T, StoreError>
    where
        R: Clone + Sync,
        T: Send + 'static,
        F: Future<Output = Result<T, StoreError>> + Send + 'static,
    {
        let attempt =
            || -> BoxFuture<'static, _> { Box::pin(read(self.store.clone(), request.clone())) };
        self.first_result(self.late(), &attempt, Result::is_ok).await.result
    }

    /// Writes different keys in one call of `write`.
    pub(super) async fn write<F>(
        &self,
        writes: Arc<[KeyWrite]>,
        write: fn(Arc<dyn Store>, Arc<[KeyWrite]>) -> F,
    ) -> Result<WriteResults, StoreError>
    where
        F: Future<Output = Result<WriteResults, StoreError>> + Send + 'static,
    {
        // An absent row cannot be skipped, so the copy of a slow creation would wait for it and delay others.
        let creates = writes.iter().any(|write| write.expected == Expected::Absent);
        let late = if creates { LATE_IF_SLOW } else { self.late() };
        let attempt =
            || -> BoxFuture<'static, _> { Box::pin(write(self.store.clone(), writes.clone())) };
        let FirstResult { result, has_rival } = self.first_result(late, &attempt, ends_write).await;
        if has_rival && !result.as_ref().is_ok_and(|results| results.iter().all(is_executed)) {
            return Err(StoreError::Unknown("the write was late, and was sent twice".into()));
        }
        result
    }

    fn late(&self) -> Duration {
        if self.is_slow.load(Relaxed) { LATE_IF_SLOW } else { LATE }
    }

    /// `ends_call` tells whether the result of a copy counts. If not, that copy must have had no effect.
    async fn first_result<T: Send + 'static>(
        &self,
        late: Duration,
        attempt: &Attempt<'_, T>,
        ends_call: fn(&Result<T, StoreError>) -> bool,
    ) -> FirstResult<T> {
        let began = self.runtime.now();
        let mut has_rival = false;
        let original = attempt();
        let copies = async {
            self.runtime.sleep(late).await;
            loop {
                match Box::pin(self.send_copy(attempt, &mut has_rival)).await {
                    Some(result) if ends_call(&result) => return result,
                    _ => has_rival = false,
                }
                self.runtime.sleep(LATE).await;
            }
        };
        let result = tokio::select! {
            biased;
            result = original => {
                self.is_slow.store(result.is_ok() && self.runtime.now().since(began) >= LATE, Relaxed);
                result
            }
            result = copies => {
                tracing::warn!(
                    event = "store_silent",
                    "a request to the database got no response, but its copy on another connection did"
                );
                result
            }
        };
        FirstResult { result, has_rival }
    }

    /// `None`: the driver needs no copy. Both steps go on if the call ends meanwhile, because the driver would close their
    /// connections.
    async fn send_copy<T: Send + 'static>(
        &self,
        attempt: &Attempt<'_, T>,
        is_sent: &mut bool,
    ) -> Option<Result<T, StoreError>> {
        let turn = self.turn.clone().lock_owned().await;
        let store = self.store.clone();
        let check = async move { store.check_connections().await.then_some(turn) };
        let turn = run_detached(&*self.runtime, check).await.ok()??;
        let copy = attempt();
        *is_sent = true;
        let copy = async move {
            let _turn = turn;
            copy.await
        };
        Some(run_detached(&*self.runtime, copy).await.flatten())
    }
}

/// Whether the copy of a write may have had an effect, or shows that the database no longer works on the original.
fn ends_write(result: &Result<WriteResults, StoreError>) -> bool {
    match result {
        Ok(results) => results.iter().any(is_executed) || results.iter().all(Option::is_some),
        Err(error) => error.is_unknown(),
    }
}

fn is_executed(result: &Option<Written>) -> bool {
    matches!(result, Some(Written::At(_)))
}
