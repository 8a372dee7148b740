//! The session with the cluster: TLS, login and time limits. The client library never retries a statement.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use scylla::client::PoolSize;
use scylla::client::execution_profile::ExecutionProfile;
use scylla::client::session::Session;
use scylla::client::session_builder::SessionBuilder;
use scylla::policies::retry::FallthroughRetryPolicy;
use scylla::statement::{Consistency, SerialConsistency};

use super::error::of_session;
use crate::drivers::{options, tls_config};
use crate::{LIBRARY_SILENCE_MAX, OpenError, StoreUrl};

/// The default port of the protocol.
const PORT: u16 = 9042;
/// Connections to each node.
const CONNECTIONS_MAX: NonZeroUsize = NonZeroUsize::new(2).expect("it is not zero");
/// Interval between keepalive requests on each connection. The client library cannot be told to replace a connection, so
/// these find a silent one. A node answers them without a write.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// Connects to the first node that answers, and then to all nodes that it names.
pub(super) async fn connect(url: &StoreUrl, timeout: Duration) -> Result<Session, OpenError> {
    let mut builder = SessionBuilder::new()
        .known_nodes(url.addresses(PORT))
        .default_execution_profile_handle(profile(timeout).into_handle())
        // A lost node delays the start twice: as a host of the URL, and as a member of the cluster.
        .connection_timeout(timeout / 3)
        .hostname_resolution_timeout(Some(timeout))
        .metadata_request_clientside_timeout(timeout)
        .pool_size(PoolSize::PerHost(CONNECTIONS_MAX))
        .keepalive_interval(KEEPALIVE_INTERVAL)
        .keepalive_timeout((LIBRARY_SILENCE_MAX - KEEPALIVE_INTERVAL).max(timeout / 3))
        .fetch_schema_metadata(false);
    if let Some(user) = &url.user {
        builder = builder.user(user, url.password.as_deref().unwrap_or_default());
    }
    if let Some(tls) = options::tls(url)? {
        builder = builder.tls_context(Some(Arc::new(tls_config::client_config(&tls)?)));
    }
    builder.build().await.map_err(|error| of_session(url, &error))
}

/// `SERIAL`, not `LOCAL_SERIAL`: the latter is linearizable only within one datacenter. The client library retries
/// nothing: a conditional write that timed out may have happened, and only this driver can resolve that.
fn profile(timeout: Duration) -> ExecutionProfile {
    ExecutionProfile::builder()
        .consistency(Consistency::Quorum)
        .serial_consistency(Some(SerialConsistency::Serial))
        .retry_policy(Arc::new(FallthroughRetryPolicy::new()))
        .speculative_execution_policy(None)
        .request_timeout(Some(timeout))
        .build()
}
