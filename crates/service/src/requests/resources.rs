//! Resources: work on them begins, ends, and is taken over from dead owners. The rules are in `tenure-core`; what is here
//! waits for a busy resource.

use std::time::Duration;

use futures::future::BoxFuture;
use tenure_api::{
    BadReason, BeginRequest, ClaimRequest, Claimed, Code, CommitRequest, FailRequest, KeptAlive,
    RenewWorkRequest, ResourceKind, ResourceKinds, ResourceView, Resources, ResourcesQuery,
    StatusName, TablesQuery, WorkRenewed, WorkSettled, today,
};
use tenure_core::resource::{Begin, Claim, Name, Progress, Refusal, Resource, Settle, request_key};
use tenure_core::{Answer, Command, RowKey, SessionHandle, TableName, TableView, limits};

use super::fields::{HOLD_MAX, at_most, page_limit, visible_prefixes_in};
use super::queue::key_revoked;
use crate::resources::growth_by_begin;
use crate::service::unexpected;
use crate::{Actor, Error, Identity, ResourcesPage, Service, resource_changed};

/// Longest time between two attempts on a busy resource, should the feed report nothing. Each is shorter by up to a half,
/// so that waiting requests do not retry at the same time.
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(2);

impl Service {
    /// A page of the kinds of which the key may cover resources.
    pub fn resource_kinds<'a>(
        &'a self,
        identity: &'a Identity,
        query: TablesQuery,
    ) -> BoxFuture<'a, Result<ResourceKinds, Error>> {
        Box::pin(async move {
            let limit = page_limit(query.limit)?;
            let visible = |table: TableView| {
                let kind = table
                    .table
                    .kind_of_resources()
                    .filter(|kind| Some(kind) > query.after.as_ref())?;
                let all = format!("{kind}/");
                visible_prefixes_in(identity, &all, "").ok()?;
                Some(
                    ResourceKind::builder()
                        .kind(kind)
                        .resources(identity.covers(&all).then_some(table.rows))
                        .build(),
                )
            };
            let mut kinds: Vec<_> =
                self.backend.internal_tables().await?.into_iter().filter_map(visible).collect();
            kinds.sort_by(|a, b| a.kind.cmp(&b.kind));
            let next = kinds.get(limit).map(|_| kinds[limit - 1].kind.clone());
            kinds.truncate(limit);
            Ok(ResourceKinds::builder().kinds(kinds).next(next).build())
        })
    }

    /// Begins to work on a resource, after a wait if another session works on it.
    pub fn begin_work<'a>(
        &'a self,
        identity: &'a Identity,
        name: &'a Name,
        request: BeginRequest,
    ) -> BoxFuture<'a, Result<ResourceView, Error>> {
        Box::pin(async move {
            let actor = actor(identity, request.session)?;
            let key = request.request_id.as_ref().map(|id| request_key(&identity.name, id));
            let begin = request.begin(actor.session.id, key, today());
            let begin = begin.map_err(|refusal| Error::refusal(refusal, identity))?;
            let wait = at_most("wait", request.wait, limits::WAIT_MAX)?.unwrap_or_default();
            let hold = at_most("hold", request.hold, HOLD_MAX)?;
            let hold = hold.unwrap_or_else(|| self.host.hold());
            let begun = match wait {
                Duration::ZERO => self.try_begin(identity, &actor, name, &begin).await,
                _ => self.begin_within(identity, &actor, name, &begin, wait, hold).await,
            };
            let resource = begun.map_err(|error| error.with_request_id(request.request_id))?;
            Ok(view(name, resource, false))
        })
    }

    async fn try_begin(
        &self,
        identity: &Identity,
        actor: &Actor,
        name: &Name,
        begin: &Begin,
    ) -> Result<Resource, Error> {
        let _reserved =
            self.admit_row(name.row(), |machine| growth_by_begin(machine, name, begin)).await?;
        let begun = self.backend.begin_work(actor, name, begin).await?;
        begun.map_err(|refusal| self.resource_refused(refusal, identity))
    }

    /// Retries whenever the resource changes, until the wait passes or the response cannot be delayed any more.
    async fn begin_within(
        &self,
        identity: &Identity,
        actor: &Actor,
        name: &Name,
        begin: &Begin,
        wait: Duration,
        hold: Duration,
    ) -> Result<Resource, Error> {
        let _delayed = self.delay_response(identity, wait)?;
        let began = self.runtime.now();
        let until = began + wait.min(hold);
        loop {
            // From before the attempt, so that no later change is missed. A program that observes no database must ask
            // for that position: from the last one that it knows it would get the same change again and again.
            let cursor = self.backend.latest_cursor().await?;
            let mut changes = self.backend.changes(Some(cursor));
            let busy = match self.try_begin(identity, actor, name, begin).await {
                Err(error) if error.code == Code::Owned => error,
                settled => return settled,
            };
            let now = self.runtime.now();
            let still_owned = |waited| busy.of_wait_for_owner(waited, wait.saturating_sub(waited));
            if now >= until {
                return Err(still_owned(now.since(began)));
            }
            let [jitter] = self.random_bytes();
            let pause = RETRY_INTERVAL_MAX.mul_f64(0.5 + f64::from(jitter) / 510.0);
            tokio::select! {
                biased;
                () = self.host.key_revoked(identity) => return Err(key_revoked()),
                () = self.host.drain_begun() => return Err(Error::draining(None)),
                () = resource_changed(&mut changes, name) => {}
                () = self.waiter_must_move() => {
                    return Err(still_owned(self.runtime.now().since(began)));
                }
                () = self.runtime.sleep_until(until.min(now + pause)) => {}
            }
        }
    }

    /// Ends an operation that is done.
    pub fn commit_work<'a>(
        &'a self,
        identity: &'a Identity,
        name: &'a Name,
        request: CommitRequest,
    ) -> BoxFuture<'a, Result<WorkSettled, Error>> {
        Box::pin(async move {
            let actor = actor(identity, request.session)?;
            let settle = request.settle(actor.session.id);
            self.settle_work(identity, &actor, name, settle).await
        })
    }

    /// Ends an operation that failed.
    pub fn fail_work<'a>(
        &'a self,
        identity: &'a Identity,
        name: &'a Name,
        request: FailRequest,
    ) -> BoxFuture<'a, Result<WorkSettled, Error>> {
        Box::pin(async move {
            let actor = actor(identity, request.session)?;
            let settle = request.settle(actor.session.id);
            self.settle_work(identity, &actor, name, settle).await
        })
    }

    async fn settle_work(
        &self,
        identity: &Identity,
        actor: &Actor,
        name: &Name,
        settle: Result<Settle, tenure_core::Refusal>,
    ) -> Result<WorkSettled, Error> {
        let settle = settle.map_err(|refusal| Error::refusal(refusal, identity))?;
        let settled = self.backend.settle_work(actor, name, &settle).await?;
        settled.map(WorkSettled::from).map_err(|refusal| self.resource_refused(refusal, identity))
    }

    /// Notes the progress of an operation, and keeps its owner's session alive.
    pub fn renew_work<'a>(
        &'a self,
        identity: &'a Identity,
        name: &'a Name,
        request: RenewWorkRequest,
    ) -> BoxFuture<'a, Result<WorkRenewed, Error>> {
        Box::pin(async move {
            let actor = actor(identity, request.session)?;
            let session = actor.session.id;
            let progress = Progress { session, token: request.token, note: request.note };
            let noted = self.backend.note_progress(&actor, name, &progress).await?;
            noted.map_err(|refusal| self.resource_refused(refusal, identity))?;
            let keep_alive = Command::KeepAlive { session: actor.session };
            match self.submit(identity, keep_alive).await? {
                Answer::KeptAlive(kept) => {
                    Ok(WorkRenewed::builder().valid_for(KeptAlive::from(kept).valid_for).build())
                }
                other => Err(unexpected(&other)),
            }
        })
    }

    /// Takes over the operations of dead owners.
    pub fn claim_works<'a>(
        &'a self,
        identity: &'a Identity,
        kind: &'a TableName,
        request: ClaimRequest,
    ) -> BoxFuture<'a, Result<Claimed, Error>> {
        Box::pin(async move {
            let actor = actor(identity, request.session)?;
            let id = request.request_id;
            let key = id.as_ref().map(|id| request_key(&identity.name, id));
            let prefixes = visible_prefixes_in(identity, &format!("{kind}/"), "")?;
            let page = ResourcesPage {
                kind,
                prefixes: &prefixes,
                after: request.after.as_ref().map_or("", RowKey::as_str),
                limit: page_limit(request.limit)?,
                status: None,
                owner: None,
                is_orphaned: None,
            };
            let claim = Claim { session: actor.session.id, request: key, since: today() };
            let claimed = self.backend.claim_works(&actor, &page, &claim).await;
            let claimed = claimed.map_err(|error| Error::from(error).with_request_id(id))?;
            let claimed = claimed.map_err(|refusal| self.resource_refused(refusal, identity))?;
            Ok(Claimed::builder()
                .resources(views(kind, claimed.resources))
                .next(claimed.next)
                .build())
        })
    }

    /// One resource.
    pub fn resource<'a>(&'a self, name: &'a Name) -> BoxFuture<'a, Result<ResourceView, Error>> {
        Box::pin(async move {
            let found = self.backend.resource(name).await?;
            let found = found.ok_or_else(|| Error::not_found("resource"))?;
            Ok(view(name, found.resource, found.is_orphaned))
        })
    }

    /// A page of the resources that the key covers.
    pub fn resources<'a>(
        &'a self,
        identity: &'a Identity,
        kind: &'a TableName,
        query: ResourcesQuery,
    ) -> BoxFuture<'a, Result<Resources, Error>> {
        Box::pin(async move {
            let prefix = query.prefix.as_ref().map_or("", |prefix| prefix.as_str());
            let prefixes = visible_prefixes_in(identity, &format!("{kind}/"), prefix)?;
            let no_status = || {
                let detail = "`status` must be BUILD, ACTIVE, UPDATING, DELETING or ERROR";
                Error::field("status", BadReason::Range, detail)
            };
            let status = query.status.map(|name| StatusName::status(name).ok_or_else(no_status));
            let page = ResourcesPage {
                kind,
                prefixes: &prefixes,
                after: query.after.as_ref().map_or("", RowKey::as_str),
                limit: page_limit(query.limit)?,
                status: status.transpose()?,
                owner: query.owner,
                is_orphaned: query.orphaned,
            };
            // Taken before the read: a stream from here may repeat what the page shows, but misses nothing.
            let cursor = self.backend.cursor().to_string();
            let found = self.backend.resources(&page).await?;
            Ok(Resources::builder()
                .resources(views(kind, found.resources))
                .next(found.next)
                .cursor(cursor)
                .build())
        })
    }

    fn resource_refused(&self, refusal: Refusal, identity: &Identity) -> Error {
        match refusal {
            Refusal::Other(refusal) => self.refused(refusal, identity),
            refusal => Error::resource_refusal(refusal, identity, today()),
        }
    }
}

/// The key with the session that owns the operation, or is to own it.
fn actor(identity: &Identity, session: Option<SessionHandle>) -> Result<Actor, Error> {
    let session = session.ok_or_else(|| Error::missing("session"))?;
    Ok(Actor { caller: identity.caller(), session })
}

fn view(name: &Name, resource: Resource, is_orphaned: bool) -> ResourceView {
    ResourceView::of(name.kind().clone(), name.id().clone(), resource, is_orphaned, today())
}

fn views(kind: &TableName, found: Vec<crate::ResourceView>) -> Vec<ResourceView> {
    let now = today();
    let view = |seen: crate::ResourceView| {
        ResourceView::of(kind.clone(), seen.id, seen.resource, seen.is_orphaned, now)
    };
    found.into_iter().map(view).collect()
}
