//! The database engine in a simulated runtime.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tenure_core::{FormatVersion, Row, RowKey, RowName, TableName};
use tenure_database::{Database, InjectedBug, Inspector, Options, Settings};
use tenure_runtime::Runtime;
use tenure_service::Backend;

use super::record::{Inspected, LockRecord, RecordDecoder, RowContent, RowRecord};
use super::{EngineFactory, Scope};
use crate::store::{Commit, SimStore};
use crate::world::Node;

/// Every bug that can be injected into locks.
pub const LOCK_BUGS: [InjectedBug; 13] = [
    InjectedBug::EndsWithoutWaiting,
    InjectedBug::PromisesFromAnswer,
    InjectedBug::TellsUnconfirmed,
    InjectedBug::ForgetsTokens,
    InjectedBug::IgnoresFailovers,
    InjectedBug::EndsUnconditionally,
    InjectedBug::TakesUnknownForFailure,
    InjectedBug::KeepsAliveWithoutRaising,
    InjectedBug::CountsAnewWithEachRevision,
    InjectedBug::AnswersFromCache,
    InjectedBug::AnswersLate,
    InjectedBug::DeletesPagesEarly,
    InjectedBug::SharesFromArrival,
];

/// Every bug that can be injected into the recovery from lost writes.
pub const RECOVERY_BUGS: [InjectedBug; 4] = [
    InjectedBug::RestoresNothing,
    InjectedBug::EndsThePauseAlone,
    InjectedBug::GrantsDuringThePause,
    InjectedBug::TrustsAbsence,
];

/// Every bug that can be injected into tables.
pub const TABLE_BUGS: [InjectedBug; 14] = [
    InjectedBug::SwapsWithoutComparing,
    InjectedBug::WritesOutOfTurn,
    InjectedBug::AnswersFromCache,
    InjectedBug::ForgetsRequests,
    InjectedBug::ForgetsRevisions,
    InjectedBug::TrustsOldReads,
    InjectedBug::TakesUnknownForFailure,
    InjectedBug::GivesIdsUnwritten,
    InjectedBug::LeavesRowsOfSessions,
    InjectedBug::EndsRowsOfFormerSessions,
    InjectedBug::TellsBeforeCommit,
    InjectedBug::DeletesSilently,
    InjectedBug::SkipsAfterReconnect,
    InjectedBug::HidesGaps,
];

/// Every bug that can be injected into resources.
pub const RESOURCE_BUGS: [InjectedBug; 8] = [
    InjectedBug::TakesLivingForDead,
    InjectedBug::TakesDeadForLiving,
    InjectedBug::BeginsAgain,
    InjectedBug::SwapsWithoutComparing,
    InjectedBug::ForgetsRevisions,
    InjectedBug::TakesUnknownForFailure,
    InjectedBug::DeletesSilently,
    InjectedBug::SkipsAfterReconnect,
];

/// Every bug that can be injected into nested locks.
pub const NESTING_BUGS: [InjectedBug; 1] = [InjectedBug::TrustsOldCycles];

/// Every bug that can be injected into Redis keys.
pub const REDIS_KEY_BUGS: [InjectedBug; 3] = [
    InjectedBug::AmendsAnyValue,
    InjectedBug::EndsWithoutWaiting,
    InjectedBug::TakesUnknownForFailure,
];

/// Changes that an engine keeps for readers of the feed: so few that some fall behind.
const CHANGES_KEPT: usize = 12;

/// Starts engines of `tenure-database`, all with the same injected bug or with none.
#[derive(Debug)]
pub struct Databases {
    injected_bug: Option<InjectedBug>,
    /// `None`: the latest.
    format: Mutex<Option<FormatVersion>>,
    inspector: Mutex<Inspector>,
}

impl Databases {
    /// Creates the factory of one run.
    pub fn new(injected_bug: Option<InjectedBug>) -> Self {
        Databases { injected_bug, format: Mutex::default(), inspector: Mutex::default() }
    }
}

impl EngineFactory for Databases {
    fn set_format(&self, format: FormatVersion) {
        *self.format.lock() = Some(format);
    }

    fn open(
        &self,
        node: Node,
        store: SimStore,
        scope: Scope,
    ) -> BoxFuture<'static, Option<Arc<dyn Backend>>> {
        // So that short queues have pages, too.
        let inline_tickets_max = (node.random() % 3) as usize;
        let options = Options {
            store: Arc::new(store),
            format_version: *self.format.lock(),
            scope: match scope {
                Scope::All => tenure_database::Scope::All,
                Scope::Own => tenure_database::Scope::Own,
            },
            runtime: Arc::new(node),
            observer: None,
        };
        let settings = Settings {
            changes_kept: CHANGES_KEPT,
            // So that the short TTLs of the simulation get checkpoints.
            checkpoint_interval_min: std::time::Duration::from_secs(1),
            // So that some of its few locks are cached, and others are not.
            idle_locks_cached: 1,
            inline_tickets_max,
            // So that checks meet writes that are under way.
            page_check_interval: std::time::Duration::from_secs(1),
            is_short_lived: false,
            injected_bug: self.injected_bug,
        };
        async move {
            let database = Database::open_with(options, settings).await.ok()?;
            Some(Arc::new(database) as Arc<dyn Backend>)
        }
        .boxed()
    }
}

impl RecordDecoder for Databases {
    fn inspect(&self, commit: &Commit) -> Option<Inspected> {
        match self.inspector.lock().inspect(&commit.key, commit.value.as_ref()?, commit.revision)? {
            tenure_database::Inspected::Lock { view, changes, pages } => {
                Some(Inspected::Lock(LockRecord::of(&view, &changes), pages))
            }
            tenure_database::Inspected::Session { id, ended } => {
                Some(Inspected::Session { id, ended })
            }
            tenure_database::Inspected::Row { revision, row } => {
                Some(Inspected::Row(RowRecord { revision, row: row.map(content_of) }))
            }
        }
    }

    fn lock_of(&self, key: &str) -> Option<String> {
        key.strip_prefix("locks/").map(str::to_owned)
    }

    fn row_of(&self, key: &str) -> Option<RowName> {
        let (table, key) = key.strip_prefix("rows/")?.split_once('/')?;
        RowName::new(TableName::stored(table).ok()?, RowKey::new(key).ok()?).ok()
    }
}

fn content_of(row: Row) -> RowContent {
    RowContent { value: row.value.as_str().to_owned(), topic: row.topic, session: row.session }
}
