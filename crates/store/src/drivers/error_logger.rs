//! Logs the errors of a store with the reason that the database gives. The callers only report that it is
//! unavailable.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::StoreError;
use crate::intercept::{Interceptor, Request};
use crate::url::StoreUrl;

/// How often a persisting error is logged again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(60);
/// Minimum time between two log lines, for errors that alternate.
const CHANGE_INTERVAL: Duration = Duration::from_secs(5);

/// Logs why requests fail. Reads and writes are separate, since one may work while the other does not.
pub(super) struct ErrorLogger {
    url: String,
    reads: RequestErrors,
    writes: RequestErrors,
}

impl ErrorLogger {
    pub(super) fn new(url: &StoreUrl) -> Self {
        let (reads, writes) = (RequestErrors::of("reading"), RequestErrors::of("writing"));
        ErrorLogger { url: url.to_string(), reads, writes }
    }

    fn report(&self, request: Request<'_>, error: &StoreError) {
        match (request, error) {
            // A refused write is logged with its key by the caller.
            (Request::Write { .. } | Request::Publish(_), StoreError::Refused(_)) => {}
            (Request::Write { .. } | Request::Publish(_), _) => {
                self.writes.report(&self.url, error)
            }
            _ => self.reads.report(&self.url, error),
        }
    }
}

impl Interceptor for ErrorLogger {
    fn allows_batches(&self) -> bool {
        true
    }

    async fn execute<T: Send, F: Future<Output = Result<T, StoreError>> + Send>(
        &self,
        request: Request<'_>,
        send: impl Fn() -> F + Send,
    ) -> Result<T, StoreError> {
        send().await.inspect_err(|error| self.report(request, error))
    }
}

/// Errors of reads or of writes.
struct RequestErrors {
    doing: &'static str,
    /// The last logged error, and its time.
    logged: Mutex<Option<(Instant, String)>>,
}

impl RequestErrors {
    fn of(doing: &'static str) -> Self {
        RequestErrors { doing, logged: Mutex::new(None) }
    }

    fn report(&self, store: &str, error: &StoreError) {
        let why = error.to_string();
        let mut logged = self.logged.lock();
        if should_log(logged.as_ref().map(|(at, last)| (at.elapsed(), last.as_str())), &why) {
            tracing::warn!(event = "store_failing", store, doing = self.doing, why);
            *logged = Some((Instant::now(), why));
        }
    }
}

/// Whether to log this error, given the last logged one and its age.
fn should_log(last: Option<(Duration, &str)>, why: &str) -> bool {
    last.is_none_or(|(ago, last)| ago >= REPEAT_INTERVAL || (last != why && ago >= CHANGE_INTERVAL))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_logged_at_once_and_then_every_minute() {
        let seconds = Duration::from_secs;
        assert!(should_log(None, "full"));
        assert!(!should_log(Some((seconds(59), "full")), "full"));
        assert!(should_log(Some((seconds(60), "full")), "full"));
        assert!(!should_log(Some((seconds(4), "silent")), "full"));
        assert!(should_log(Some((seconds(5), "silent")), "full"));
    }
}
