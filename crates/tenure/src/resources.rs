//! Resources: objects in another system, with a status that all programs see and one owner at a time.

pub(crate) mod begin;
mod controller;
mod error;
mod orphans;
mod work;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use tenure_api::{Code, ResourceView, ResourcesQuery, StatusName};
use tenure_core::resource::Name;
use tenure_core::{Revision, RowKey, SessionId, TableName};

pub use begin::Op;
pub use controller::{Backend, BackendError, ControlError, Controller, Policy};
pub use error::{BeginError, WorkError};
pub use orphans::Orphans;
pub use work::Work;

use crate::changes::Changes;
pub use crate::error::Busy;
use crate::error::{Error, Refusal};
use crate::internal::ClientHandle;
use crate::internal::calls::{GetResource, ListResources};
use crate::table::Row;

/// Resources of one kind, with values of one type, stored as JSON; see [`Tenure::resources`](crate::Tenure::resources).
///
/// Each creation, change and deletion is a [`Work`] with one owner. It begins before the other system is called and
/// ends after that has answered, so each unfinished object has a status that shows it.
///
/// ```
/// # use tenure::{BeginError, Op, Tenure};
/// # async fn build(_name: &str, _token: tenure::Token) -> Result<(), String> { Ok(()) }
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let tenure = Tenure::connect("memory:").await?;
/// let networks = tenure.resources::<String>("network");
/// let work = networks.begin(Op::create("n1", "blue".into())).await?;       // other programs see BUILD
/// let second = networks.begin(Op::update("n1", "red".into())).await;
/// assert!(matches!(second, Err(BeginError::Owned(_))));
/// match build(work.value(), work.token()).await {                          // refuses a token below the highest it saw
///     Ok(()) => work.commit().await?,                                      // ACTIVE
///     Err(why) => work.fail(&why).await?,                                  // ERROR, with the reason
/// };
/// # Ok(())
/// # }
/// ```
pub struct Resources<V> {
    client: Arc<ClientHandle>,
    kind: String,
    wait: Duration,
    _values: PhantomData<fn() -> V>,
}

impl<V> Clone for Resources<V> {
    fn clone(&self) -> Self {
        let Resources { client, kind, wait, _values } = self;
        Resources { client: client.clone(), kind: kind.clone(), wait: *wait, _values: PhantomData }
    }
}

impl<V> fmt::Debug for Resources<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resources").field("kind", &self.kind).finish_non_exhaustive()
    }
}

/// A resource.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Found<V> {
    /// Its id.
    pub id: RowKey,
    /// Its status.
    pub status: StatusName,
    /// Its value; during a creation or update, the new one.
    pub value: V,
    /// The old value during an update, and after one that failed.
    pub previous: Option<V>,
    /// The revision of its last change, for [`Op::at`].
    pub revision: Revision,
    /// Why the last operation has failed.
    pub reason: Option<String>,
    /// The session that works on it now.
    pub owner: Option<SessionId>,
    /// Whether that session has ended. The work can be taken over with [`Resources::orphans`].
    pub is_orphaned: bool,
}

impl<V: Row> Resources<V> {
    pub(crate) fn new(client: Arc<ClientHandle>, kind: String) -> Self {
        Resources { client, kind, wait: Duration::ZERO, _values: PhantomData }
    }

    /// Sets how long [`begin`](Resources::begin) waits for a busy resource. The default is not to wait. Waiters are not
    /// served in order.
    pub fn wait(self, at_most: Duration) -> Self {
        Resources { wait: at_most, ..self }
    }

    /// A resource; `None`: there is none with this id.
    pub async fn get(&self, id: &str) -> Result<Option<Found<V>>, Error> {
        match self.client.call(GetResource(self.name(id)?)).await {
            Ok(view) => self.found(view).map(Some),
            Err(Error::Refused(refusal)) if refusal.code == Code::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// All resources of the kind, ordered by id.
    pub async fn list(&self) -> Result<Vec<Found<V>>, Error> {
        let (mut all, mut query) = (Vec::new(), ResourcesQuery::default());
        loop {
            let call = ListResources { kind: self.full_kind()?, query: query.clone() };
            let page = self.client.call(call).await?;
            for view in page.resources {
                all.push(self.found(view)?);
            }
            match page.next {
                Some(next) => query.after = Some(next),
                None => return Ok(all),
            }
        }
    }

    /// The changes of these resources: each status in order.
    pub fn changes(&self) -> Changes {
        Changes::new(self.client.clone()).kind(self.kind.clone())
    }

    fn full_kind(&self) -> Result<TableName, Refusal> {
        self.client.namespace.full_table(&self.kind)
    }

    fn name(&self, id: &str) -> Result<Name, Refusal> {
        let bad = |why| Refusal::text("id", &why);
        Name::new(self.full_kind()?, RowKey::new(id).map_err(bad)?).map_err(bad)
    }

    fn read(&self, id: &RowKey, json: &tenure_api::Json) -> Result<V, Error> {
        let strange = |why| Error::NotUnderstood { why: format!("{} {id}: {why}", self.kind) };
        serde_json::from_str(json.as_str()).map_err(strange)
    }

    fn found(&self, view: ResourceView) -> Result<Found<V>, Error> {
        Ok(Found {
            value: self.read(&view.id, &view.value)?,
            previous: view.previous.map(|json| self.read(&view.id, &json)).transpose()?,
            id: view.id,
            status: view.status,
            revision: Revision(view.revision),
            reason: view.reason.map(|reason| reason.to_string()),
            owner: view.owner,
            is_orphaned: view.orphaned,
        })
    }
}
