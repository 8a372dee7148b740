//! Operations on resources for callers that keep the session and the token themselves.

use tenure_api::{
    BeginRequest, ClaimRequest, Claimed, CommitRequest, FailRequest, ResourceView, Resources,
    ResourcesQuery, WorkSettled,
};
use tenure_core::resource::Name;
use tenure_core::{RowKey, TableName};

use super::Raw;
use crate::error::{Error, Refusal};
use crate::internal::call::Call;
use crate::internal::calls::{
    BeginWork, ClaimWorks, CommitWork, FailWork, GetResource, ListResources,
};
use crate::internal::random;
use crate::internal::retry::rule::RetryRule;
use crate::resources::begin::begin_until;
use crate::resources::{BeginError, WorkError};

/// Operations of a session that another program keeps alive, such as `tenure lock` around a script. Each request contains
/// its session. The library ends none of these operations.
impl Raw<'_> {
    /// Begins an operation. A request without an id gets one, so that it is executed once.
    pub async fn begin_work(
        &self,
        kind: &str,
        id: &str,
        mut body: BeginRequest,
    ) -> Result<ResourceView, BeginError> {
        let name = self.resource_name(kind, id)?;
        body.request_id.get_or_insert_with(|| random::request_id(&*self.client.runtime));
        let until = self.client.now() + body.wait.unwrap_or_default().get();
        let call = BeginWork { name, body };
        let begun = self
            .client
            .start(|client| async move { begin_until(&client, call, until).await })
            .await??;
        Ok(self.without_prefix(begun))
    }

    /// Ends a successful operation.
    pub async fn commit_work(
        &self,
        kind: &str,
        id: &str,
        body: CommitRequest,
    ) -> Result<WorkSettled, WorkError> {
        self.call_with_id(CommitWork {
            name: self.resource_name(kind, id).map_err(Error::from)?,
            body,
        })
        .await
    }

    /// Ends a failed operation.
    pub async fn fail_work(
        &self,
        kind: &str,
        id: &str,
        body: FailRequest,
    ) -> Result<WorkSettled, WorkError> {
        self.call_with_id(FailWork {
            name: self.resource_name(kind, id).map_err(Error::from)?,
            body,
        })
        .await
    }

    /// Takes over operations whose sessions have ended. A request without an id gets one.
    pub async fn claim_works(
        &self,
        kind: &str,
        mut body: ClaimRequest,
    ) -> Result<Claimed, WorkError> {
        let kind = self.kind(kind).map_err(Error::from)?;
        body.request_id.get_or_insert_with(|| random::request_id(&*self.client.runtime));
        let mut claimed = self.call_with_id(ClaimWorks { kind, body }).await?;
        claimed.resources =
            claimed.resources.into_iter().map(|view| self.without_prefix(view)).collect();
        Ok(claimed)
    }

    /// One resource and its present owner.
    pub async fn resource(&self, kind: &str, id: &str) -> Result<ResourceView, Error> {
        let found = self.client.call(GetResource(self.resource_name(kind, id)?)).await?;
        Ok(self.without_prefix(found))
    }

    /// A page of resources and their present owners.
    pub async fn resources(&self, kind: &str, query: ResourcesQuery) -> Result<Resources, Error> {
        let call = ListResources { kind: self.kind(kind)?, query };
        let mut page = self.client.call(call).await?;
        page.resources = page.resources.into_iter().map(|view| self.without_prefix(view)).collect();
        Ok(page)
    }

    async fn call_with_id<C: Call>(&self, call: C) -> Result<C::Answer, WorkError> {
        Ok(self.client.retry(call, RetryRule::DuringOutage).await?)
    }

    fn kind(&self, kind: &str) -> Result<TableName, Refusal> {
        self.client.namespace.full_table(kind)
    }

    fn resource_name(&self, kind: &str, id: &str) -> Result<Name, Refusal> {
        let bad = |why| Refusal::text("id", &why);
        Name::new(self.kind(kind)?, RowKey::new(id).map_err(bad)?).map_err(bad)
    }

    fn without_prefix(&self, mut view: ResourceView) -> ResourceView {
        let namespace = &self.client.namespace;
        view.kind = namespace.short_table(view.kind);
        view
    }
}
