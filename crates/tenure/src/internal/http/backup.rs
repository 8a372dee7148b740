//! Reads a backup. It may be larger than any other response, and its duration depends on the size of the state.

use std::time::Duration;

use futures::{StreamExt, stream};

use super::{HttpCall, HttpConnection, with_sources};
use crate::internal::{Events, Failure};

/// The longest time to make a backup, and then between two parts of it.
const SILENCE_MAX: Duration = Duration::from_secs(120);

impl HttpConnection {
    /// The bytes of a backup. A broken connection is a failure, because the response has its length.
    pub(crate) async fn backup(&self) -> Result<Events<Vec<u8>>, Failure> {
        let opened = self.open_plain(&HttpCall::get("/v1/cluster/backup"), SILENCE_MAX).await;
        let state =
            (opened.map_err(Failure::of_repeatable)?, self.pools().settings.runtime.clone());
        let parts = stream::try_unfold(state, |(mut response, runtime)| async move {
            let why = match runtime.until(runtime.now() + SILENCE_MAX, response.chunk()).await {
                Some(Ok(part)) => return Ok(part.map(|part| (part.into(), (response, runtime)))),
                Some(Err(error)) => with_sources(&error),
                None => "the server stopped sending".to_owned(),
            };
            Err(Failure::unavailable(format!("the backup is incomplete: {why}")))
        });
        Ok(parts.boxed())
    }
}
