//! Requests about resources, sent through the interface that the server uses, too.

use std::sync::Arc;
use std::time::Duration;

use tenure_core::resource::Name;
use tenure_service::{Actor, Backend, ResourcesPage};

use super::operation::{
    OwnWork, ResourceAction, ResourceOperation, ResourceResponse, ResourceResult,
};
use super::{Deployment, caller};
use crate::world::Node;

impl Deployment {
    /// Sends a request about resources to a server.
    pub(crate) async fn run_operation(
        &self,
        from: &Node,
        to: usize,
        patience: Duration,
        operation: &ResourceOperation,
    ) -> ResourceResult {
        let (deployment, operation) = (self.clone(), operation.clone());
        let acting = move |_: Node, backend: Arc<dyn Backend>| async move {
            let id = deployment.checker.operation_submitted(&operation);
            let result = carry_out(&*backend, &operation).await;
            deployment.checker.operation_answered(id, &result);
            result
        };
        self.visit(from, to, patience, acting).await?
    }
}

async fn carry_out(backend: &dyn Backend, operation: &ResourceOperation) -> ResourceResult {
    let actor = Actor { caller: caller(), session: operation.session };
    let response = match &operation.action {
        ResourceAction::Begin(name, begin) => {
            let begun = backend.begin_work(&actor, name, begin).await?;
            begun.map(|resource| ResourceResponse::Owns(own(name, &resource)))
        }
        ResourceAction::Note(name, progress) => {
            let noted = backend.note_progress(&actor, name, progress).await?;
            noted.map(|resource| ResourceResponse::Owns(own(name, &resource)))
        }
        ResourceAction::Settle(name, settle) => {
            backend.settle_work(&actor, name, settle).await?.map(ResourceResponse::Ended)
        }
        ResourceAction::Claim(kind, limit, claim) => {
            let page = ResourcesPage {
                kind,
                prefixes: &[String::new()],
                after: "",
                limit: *limit,
                status: None,
                owner: None,
                is_orphaned: None,
            };
            let claimed = backend.claim_works(&actor, &page, claim).await?;
            claimed.map(|view| {
                let works = view.resources.iter().flat_map(|claimed| {
                    let name = Name::new(kind.clone(), claimed.id.clone()).expect("it has a row");
                    own(&name, &claimed.resource)
                });
                ResourceResponse::Owns(works.collect())
            })
        }
    };
    Ok(response.unwrap_or_else(ResourceResponse::Refused))
}

/// The work on a resource, as its owner gets it.
fn own(name: &Name, resource: &tenure_core::resource::Resource) -> Vec<OwnWork> {
    let work = resource.work.iter();
    let revision = resource.revision;
    work.map(|work| OwnWork { name: name.clone(), token: work.token, revision }).collect()
}
