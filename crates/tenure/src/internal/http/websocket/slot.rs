//! When a WebSocket is opened, and when calls have to do without one.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_runtime::Moment;
use tokio::sync::Notify;

use super::{NotOpened, WebSocket};
use crate::internal::call_kind::CallKind;
use crate::internal::http::pools::Pools;

/// How long calls are plain requests after a WebSocket was refused or did not work.
const UNSUPPORTED_DELAY: Duration = Duration::from_secs(60);
/// How long a server that could not be reached is not asked again. Plain requests still try to reach it.
const UNREACHABLE_DELAY: Duration = Duration::from_secs(1);
/// How long calls wait for the WebSocket that is being opened. It is below the time after which a call is late.
const OPENING_MAX: Duration = Duration::from_millis(700);

/// The WebSocket to one server, if there is one.
#[derive(Default)]
pub(in crate::internal::http) struct WebSocketSlot(Arc<(Mutex<Status>, Notify)>);

#[derive(Default)]
enum Status {
    /// There was no call.
    #[default]
    Unused,
    /// There is none, and none is opened before then.
    Closed {
        until: Moment,
    },
    /// Calls wait until then. After that it may still open, for later calls.
    Opening {
        until: Moment,
    },
    Open(Arc<WebSocket>),
}

impl WebSocketSlot {
    /// The WebSocket for a call, which is opened if necessary. `None`: the call has to do without it.
    pub(in crate::internal::http) async fn get(
        &self,
        pools: &Arc<Pools>,
        kind: CallKind,
    ) -> Option<Arc<WebSocket>> {
        let ((status, opened), runtime) = (&*self.0, &pools.settings.runtime);
        loop {
            let has_opened = opened.notified();
            let until = match &mut *status.lock() {
                Status::Open(socket) if socket.is_open() => return Some(socket.clone()),
                // Many programs make only one call, so the first one needs no second connection.
                status @ Status::Unused => {
                    *status = Status::Closed { until: Moment::default() };
                    return None;
                }
                Status::Closed { until } if runtime.now() < *until => return None,
                status @ (Status::Open(_) | Status::Closed { .. }) => {
                    *status = Status::Opening { until: runtime.now() + OPENING_MAX };
                    self.open(pools.clone());
                    continue;
                }
                Status::Opening { .. } if kind == CallKind::Renewal => return None,
                Status::Opening { until } => *until,
            };
            Box::pin(runtime.until(until, has_opened)).await?;
        }
    }

    fn open(&self, pools: Arc<Pools>) {
        let (shared, runtime) = (self.0.clone(), pools.settings.runtime.clone());
        runtime.clone().spawn(Box::pin(async move {
            let status = match WebSocket::open(&pools).await {
                Ok(socket) => Status::Open(Arc::new(socket)),
                Err(NotOpened::Unsupported) => {
                    Status::Closed { until: runtime.now() + UNSUPPORTED_DELAY }
                }
                Err(NotOpened::Unreachable) => {
                    Status::Closed { until: runtime.now() + UNREACHABLE_DELAY }
                }
            };
            *shared.0.lock() = status;
            shared.1.notify_waiters();
        }));
    }
}
