//! Runs the library on a runtime and a network that a test controls, such as those of `testing/sim`. No program should
//! use this.

use std::sync::Arc;

use tenure_runtime::Runtime;
use tenure_service::Service;

use crate::internal::connection::Connection;
use crate::internal::embedded::Embedded;
pub use crate::internal::injected_bug::InjectedBug;
use crate::internal::router::Router;
use crate::internal::simulated::SimulatedConnection;
pub use crate::internal::simulated::{Link, LinkError, ServerTask};
use crate::internal::{Namespace, url};
use crate::{Connect, ConnectError, Grant, Note, Once, RETRY_DEFAULT, Tenure};

/// The servers of a URL.
pub trait Network: Send + Sync + 'static {
    /// How many there are; 1 behind a load balancer.
    fn servers(&self) -> usize;

    /// A new connection, which many calls share. It connects with its first exchange, and again after it broke. It is
    /// dropped when the client leaves it.
    fn connect(&self, server: usize) -> Box<dyn Link>;
}

/// Connects over a simulated network. The URL of `settings` is ignored.
pub async fn connect(
    mut settings: Connect,
    runtime: Arc<dyn Runtime>,
    network: Arc<dyn Network>,
    bug: Option<InjectedBug>,
) -> Result<Tenure, ConnectError> {
    let (servers, clock) = (network.servers(), runtime.clone());
    let kept: Option<Vec<Arc<dyn Link>>> = (bug == Some(InjectedBug::KeepsItsConnection))
        .then(|| (0..servers).map(|server| network.connect(server).into()).collect());
    let connector = move |server: usize, _number| {
        let link = match &kept {
            Some(links) => links[server].clone(),
            None => network.connect(server).into(),
        };
        Connection::Simulated(SimulatedConnection { link, runtime: clock.clone() })
    };
    let router = Router::new(runtime.clone(), connector(0, 0), servers, Some(Box::new(connector)));
    settings.injected_bug = bug;
    settings.start(runtime, None, router, Namespace::new(url::no_prefix()), RETRY_DEFAULT).await
}

/// Connects to a backend in this process, on any runtime. The URL of `settings` is ignored.
pub async fn embed(
    settings: Connect,
    runtime: Arc<dyn Runtime>,
    service: Service,
) -> Result<Tenure, ConnectError> {
    let router =
        Router::new(runtime.clone(), Connection::Embedded(Embedded::over(service)), 1, None);
    settings.start(runtime, None, router, Namespace::new(url::no_prefix()), RETRY_DEFAULT).await
}

/// Whether comparisons state that this grant is held. That ends when a server says that it was released.
pub fn is_compared(grant: &Grant) -> bool {
    let entry = &grant.held.entry;
    entry.lease.read(|lease, _| lease.has_number(entry.id))
}

/// Starts a job as if on the machine with this name and in UTC, and not on the real one.
pub fn on_host<'a>(mut once: Once<'a>, host: &str) -> Once<'a> {
    once.body.host = Some(Note::cleaned(host));
    once.body.utc_offsets = Some([0, 0]);
    once.host_time_zone = Some("UTC".to_owned());
    once
}
