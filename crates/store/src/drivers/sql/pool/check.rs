//! Gives a late call a connection that works. None is closed before its replacement is ready.

use std::sync::atomic::Ordering;

use futures::future::join_all;
use sqlx::Connection;
use tokio::time::{sleep, timeout};

use super::{Connect, Open, Pool, REOPEN_DELAY};
use crate::drivers::silence;

impl<C: Connect> Pool<C> {
    /// Replaces the idle connections that are silent by a new one. No request gets one until it has answered its ping.
    pub(crate) async fn check<S: Connection + 'static>(
        &self,
        unwrap: fn(&mut C::Connection) -> &mut S,
    ) {
        self.extend_if_full();
        let clears = self.idle.clears.load(Ordering::Relaxed);
        let unchecked = std::mem::take(&mut *self.idle.connections.lock());
        let pings = unchecked.into_iter().map(|(_, mut open)| {
            let idle = self.idle.clone();
            async move {
                if unwrap(&mut open.connection).ping().await.is_ok() {
                    idle.add_unless_cleared(open, clears);
                }
            }
        });
        // In a task, so that they go on if the database refuses the new connection.
        let mut pings = tokio::spawn(timeout(self.timeout, join_all(pings)));
        let target = self.connect.target();
        let Some(connection) = silence::detect(&mut pings, self.connection()).await else { return };
        pings.abort();
        // Their connections are closed by then.
        let _ = pings.await;
        if let Ok(_vacancy) = self.vacancies.clone().try_acquire_owned() {
            let open = Open { connection, target, _vacancy, _count: self.idle.open_count.clone() };
            self.idle.add_unless_cleared(open, clears);
        }
    }

    /// Connections that are busy or being opened take no ping, and may all be silent. So a full pool allows one more,
    /// until their time limit.
    pub(super) fn extend_if_full(&self) {
        if self.has_room() {
            return;
        }
        let Ok(extension) = self.extension.clone().try_acquire_owned() else { return };
        self.permits.add_permits(1);
        self.vacancies.add_permits(1);
        let permits = self.permits.clone();
        let vacancies = self.vacancies.clone();
        let idle = self.idle.clone();
        let time_limit = self.timeout;
        tokio::spawn(async move {
            let _extension = extension;
            sleep(time_limit).await;
            permits.acquire().await.expect("the pool's semaphore is never closed").forget();
            loop {
                if vacancies.available_permits() == 0 {
                    idle.connections.lock().pop();
                }
                // None may be idle, because the last one is being opened or checked.
                match vacancies.try_acquire() {
                    Ok(vacancy) => return vacancy.forget(),
                    Err(_) => sleep(REOPEN_DELAY).await,
                }
            }
        });
    }

    /// Whether a further request would get an idle connection, or could open one. A connection that is being opened may
    /// belong to no request, so a free permit is not enough.
    fn has_room(&self) -> bool {
        let has_idle = !self.idle.connections.lock().is_empty();
        self.permits.available_permits() > 0 && (has_idle || self.vacancies.available_permits() > 0)
    }
}
