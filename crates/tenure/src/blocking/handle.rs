//! Lets a program that returns from `main` wait for the releases of its dropped grants.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::waiting::wait_for;
use crate::internal::Client;
use crate::internal::thread::Running;

/// Longest wait of the last handle. A release needs only to be sent by then.
const FLUSH_MAX: Duration = Duration::from_secs(1);

/// One of the connections and grants of a client in the module `blocking`. The last one waits for the cleanup.
pub(super) struct Handle(Arc<Client>);

impl Handle {
    pub(super) fn new(client: &Arc<Client>) -> Self {
        client.blocking_handles.fetch_add(1, Ordering::Relaxed);
        Handle(client.clone())
    }
}

impl Clone for Handle {
    fn clone(&self) -> Self {
        Handle::new(&self.0)
    }
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Handle")
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        if self.0.blocking_handles.fetch_sub(1, Ordering::AcqRel) == 1 {
            let client = self.0.clone();
            let flush = async move { client.flush(client.now() + FLUSH_MAX).await };
            // What is not released by then expires.
            let _unread = wait_for(Running::start(&*self.0.runtime, flush));
        }
    }
}
