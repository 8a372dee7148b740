//! Requests to a database with a time limit.

use std::time::Duration;

use tenure_api::brief;
use tenure_guard::NotInstalled;
use tokio::time::timeout;

use super::block_on;
use crate::arguments::Global;
use crate::failure::{Exit, Failure};

/// Time limit for the connection and the response, unless `--connect-timeout` is given.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs a request with that time limit.
pub(super) fn with_timeout<T>(
    global: &Global,
    request: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let within = global.connect_timeout.unwrap_or(ANSWER_TIMEOUT);
    let why = format!(
        "no response from the database within {} (check --url, or raise --connect-timeout; the command is safe to repeat)",
        brief(within)
    );
    let silent = |_| Failure::new(Exit::Unavailable, &why);
    block_on(async { timeout(within, request).await.map_err(silent)? })
}

impl From<NotInstalled> for Failure {
    fn from(error: NotInstalled) -> Self {
        let exit = match error {
            NotInstalled::Url(_) => Exit::Usage,
            NotInstalled::Refused(_) => Exit::Refused,
            NotInstalled::Unavailable(_) => Exit::Unavailable,
        };
        Failure::new(exit, error.to_string())
    }
}
