//! Logs the progress of a long start: until the log has been read, the process shows no other sign of life.

use std::path::Path;
use std::pin::pin;
use std::time::{Duration, Instant};

use tokio::time::timeout;

use crate::error::OpenError;

/// Time between two log lines.
const LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Logs when reading the log begins, continues and ends.
pub(super) async fn log_progress<T>(
    dir: &Path,
    read: impl Future<Output = Result<T, OpenError>>,
) -> Result<T, OpenError> {
    let began = Instant::now();
    let dir = dir.to_string_lossy();
    // A directory can be named after the URL of a database, with its password.
    let dir = dir.split_inclusive(":/").next().unwrap_or_default();
    tracing::info!(event = "log_reading", %dir);
    let mut read = pin!(read);
    loop {
        let done = timeout(LOG_INTERVAL, read.as_mut()).await;
        let took = began.elapsed().as_secs_f64();
        match done {
            Ok(Ok(done)) => {
                tracing::info!(event = "log_read", %dir, took);
                return Ok(done);
            }
            // The caller reports the error.
            Ok(Err(error)) => return Err(error),
            Err(_) => tracing::info!(event = "log_reading", %dir, took),
        }
    }
}
