//! Measures the time of the requests to a store, including failed ones.

use std::time::Instant;

use prometheus_client::metrics::histogram::Histogram;
use tenure_store::{Interceptor, Request, StoreError};

use super::meters::{Label, SecondsFamily};

pub(super) struct StoreTimer {
    reads: Histogram,
    writes: Histogram,
    lists: Histogram,
}

impl StoreTimer {
    pub(super) fn new(seconds: &SecondsFamily<Label>) -> Self {
        let [reads, writes, lists] =
            ["read", "write", "list"].map(|op| seconds.get_or_create_owned(&[("op", op)]));
        StoreTimer { reads, writes, lists }
    }
}

impl Interceptor for StoreTimer {
    fn allows_batches(&self) -> bool {
        true
    }

    async fn execute<T: Send, F: Future<Output = Result<T, StoreError>> + Send>(
        &self,
        request: Request<'_>,
        send: impl Fn() -> F + Send,
    ) -> Result<T, StoreError> {
        let seconds = match request {
            Request::Get(_) => &self.reads,
            Request::Write { .. } => &self.writes,
            Request::List(_) => &self.lists,
            Request::Watch(_) | Request::Publish(_) | Request::Subscribe(_) => return send().await,
        };
        let began = Instant::now();
        let response = send().await;
        seconds.observe(began.elapsed().as_secs_f64());
        response
    }
}
