//! Opening a database in this process.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_database::{Database, Options, Scope};
use tenure_runtime::Runtime;
use tenure_service::Service;
use tenure_store::StoreUrl;

use super::Embedded;
use crate::error::ConnectError;
use crate::internal::retry::Backoff;

impl Embedded {
    /// Opens the locks in a database. This program observes only those that it uses itself. A database that cannot be
    /// reached is retried for `at_most`.
    pub(crate) fn database(
        runtime: Arc<dyn Runtime>,
        url: &str,
        at_most: Duration,
    ) -> BoxFuture<'_, Result<Self, ConnectError>> {
        Box::pin(async move {
            let url: StoreUrl = url.parse()?;
            let (give_up, mut backoff) = (runtime.now() + at_most, Backoff::default());
            let mut last_error = format!(
                "{url} did not answer within {} s: check that the database runs at that address",
                at_most.as_secs_f64()
            );
            loop {
                let opened = runtime.until(give_up, open(&url, runtime.clone())).await;
                let opened = opened.unwrap_or(Err(ConnectError::Unreachable(last_error)));
                let next = runtime.now() + backoff.next(Duration::ZERO, runtime.random());
                // A URL without hosts is a file, which does not come back by itself like a server.
                let may_come = !url.hosts.is_empty() && next < give_up;
                match opened {
                    Err(ConnectError::Unreachable(why)) if may_come => {
                        last_error = why;
                        runtime.sleep_until(next).await;
                    }
                    opened => {
                        return Ok(Embedded::over(Service::in_process(Arc::new(opened?))));
                    }
                }
            }
        })
    }

    pub(crate) fn paused_database(&self) -> Option<&Database> {
        self.service.backend().downcast_ref().filter(|it: &&Database| it.is_paused())
    }
}

async fn open(url: &StoreUrl, runtime: Arc<dyn Runtime>) -> Result<Database, ConnectError> {
    let options = Options {
        store: tenure_store::open(url).await?,
        format_version: None,
        scope: Scope::Own,
        runtime,
        observer: None,
    };
    Ok(Database::open(options).await?)
}

impl From<tenure_store::BadUrl> for ConnectError {
    fn from(error: tenure_store::BadUrl) -> Self {
        ConnectError::BadStoreUrl(error.to_string())
    }
}

impl From<tenure_store::OpenError> for ConnectError {
    fn from(error: tenure_store::OpenError) -> Self {
        use tenure_store::OpenError;
        let said = error.to_string();
        match error {
            OpenError::Url(error) => error.into(),
            OpenError::Unavailable { .. } => ConnectError::Unreachable(said),
            OpenError::Credentials { .. } => ConnectError::Credentials(said),
            OpenError::Unfit { .. } => ConnectError::Unfit(said),
        }
    }
}

impl From<tenure_database::OpenError> for ConnectError {
    fn from(error: tenure_database::OpenError) -> Self {
        use tenure_database::OpenError;
        let said = error.to_string();
        match error {
            OpenError::Store(_) => ConnectError::Unreachable(said),
            OpenError::Foreign { .. } | OpenError::NewerFormat { .. } | OpenError::OlderFormat => {
                ConnectError::Damaged(said)
            }
        }
    }
}
