//! The start of a client and of its tasks.

use std::sync::Arc;

use tenure_runtime::Runtime;
use tokio::sync::{Mutex, watch};

use super::{Client, ClientOptions};
use crate::internal::Namespace;
use crate::internal::acquire::backlog::Batches;
use crate::internal::cleanup::{self, Cleanup};
use crate::internal::inline::InlineCalls;
use crate::internal::pool::turns::Turns;
use crate::internal::random::UniqueNames;
use crate::internal::router::Router;
use crate::internal::weak_list::WeakList;

impl Client {
    /// Makes a client, and starts its tasks.
    pub(crate) fn start(
        runtime: Arc<dyn Runtime>,
        router: Arc<Router>,
        namespace: Namespace,
        options: ClientOptions,
    ) -> Arc<Self> {
        let (cleanup, tasks) = Cleanup::new();
        let client = Arc::new(Client {
            names: UniqueNames::new(runtime.random()),
            runtime,
            namespace,
            options,
            cleanup,
            #[cfg(feature = "blocking")]
            blocking_handles: Default::default(),
            inline_calls: InlineCalls::default(),
            work: Arc::default(),
            batches: Batches::default(),
            pool_turns: Turns::default(),
            #[cfg(feature = "testing")]
            faults: Default::default(),
            router,
            session: Mutex::default(),
            sessions: WeakList::default(),
            run_sessions: Default::default(),
            session_failure: parking_lot::Mutex::default(),
            close_result: watch::Sender::default(),
            is_closed: watch::Sender::default(),
        });
        let own = client.clone();
        client.runtime.spawn(Box::pin(async move {
            let mut is_closed = own.is_closed.subscribe();
            tokio::select! {
                biased;
                _ = is_closed.changed() => {}
                () = own.router.probe_when_due() => {}
                () = own.inline_calls.move_when_due(&*own.runtime) => {}
                () = cleanup::run(&own, tasks) => {}
            }
        }));
        client
    }
}
