//! Starts engines: the real backends on simulated nodes.

mod cluster;
mod database;
mod entry_history;
pub(crate) mod record;

use std::sync::Arc;

use futures::future::BoxFuture;
use tenure_core::FormatVersion;
use tenure_service::Backend;

pub use cluster::{CLUSTER_BUGS, Clusters, Founder};
pub use database::{
    Databases, LOCK_BUGS, NESTING_BUGS, RECOVERY_BUGS, REDIS_KEY_BUGS, RESOURCE_BUGS, TABLE_BUGS,
};
pub use record::{
    ChangeRecord, HolderRecord, Inspected, LockRecord, RecordDecoder, RowContent, RowRecord,
    WaiterRecord,
};
pub use tenure_database::InjectedBug;
pub use tenure_log::InjectedBug as ClusterBug;

use crate::check::Checker;
use crate::store::SimStore;
use crate::world::{Node, World};

/// Starts engines.
pub trait EngineFactory: RecordDecoder {
    /// Starts an engine on a node. Returns `None` if the database did not allow it.
    fn open(
        &self,
        node: Node,
        store: SimStore,
        scope: Scope,
    ) -> BoxFuture<'static, Option<Arc<dyn Backend>>>;

    /// Engines that start from now on have this format version, unless their data has a higher one.
    fn set_format(&self, format: FormatVersion);

    /// A run begins on this thread.
    fn enter(&self, _world: &World, _checker: &Checker) {}

    /// The run is over.
    fn leave(&self) {}

    /// The cluster that the engines belong to; `None` if they only share a database.
    fn cluster(&self) -> Option<&Clusters> {
        None
    }
}

/// What an engine is responsible for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Everything, like a server.
    All,
    /// Only what its own clients use, like a program without a server.
    Own,
}
