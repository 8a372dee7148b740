//! Logs in on a thread of its own.
//!
//! While sqlx hashes a password for SCRAM, it yields about 800 times. In a task, it would wait for all other ready tasks
//! each time, and a busy server would get no connection in time.

use sqlx::postgres::PgConnectOptions;
use sqlx::{ConnectOptions, PgConnection};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

pub(super) async fn log_in(options: PgConnectOptions) -> sqlx::Result<PgConnection> {
    let login = on_own_thread(async move { options.connect().await });
    login.await.unwrap_or(Err(sqlx::Error::WorkerCrashed))
}

/// Dropping the receiver cancels the work. It must use no timer, which would panic if the runtime ends meanwhile.
fn on_own_thread<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> oneshot::Receiver<T> {
    let (mut sender, receiver) = oneshot::channel();
    tokio::task::spawn_blocking(|| {
        Handle::current().block_on(async move {
            tokio::select! {
                done = work => drop(sender.send(done)),
                () = sender.closed() => {}
            }
        });
    });
    receiver
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{self, RecvTimeoutError};
    use std::time::Duration;

    use super::on_own_thread;

    #[tokio::test]
    async fn work_goes_on_while_the_runtime_is_busy_until_it_is_cancelled() {
        let (sender, progress) = mpsc::channel();
        let work = on_own_thread(async move {
            tokio::task::yield_now().await;
            sender.send(()).unwrap();
            std::future::pending::<()>().await;
        });
        // This blocks the only thread of the runtime.
        let next = || progress.recv_timeout(Duration::from_secs(60));
        assert_eq!(next(), Ok(()));
        drop(work);
        assert_eq!(next(), Err(RecvTimeoutError::Disconnected));
    }
}
