//! Resources: rows that sessions work on. Each operation reads the row, applies the rule, and writes on the condition
//! that the row has not changed. So it works over a log and over every database. Nothing here waits for a busy
//! resource: callers retry.

mod listing;

use tenure_core::resource::{
    Begin, Claim, Decision, Name, Operation, Progress, Refusal, Resource, Settle, Settled,
};
use tenure_core::{
    Answer, Caller, Change, Command, Condition, Machine, Put, Refusal as RowRefusal, Revision,
    RowValue, RowView, SessionEnd, SessionHandle, SessionId, SubmitError, TableUsage, Topic,
    Unready, WriteRow,
};

pub use listing::{ResourceView, ResourcesPage, ResourcesView};

use crate::backend::Backend;
use crate::feed::{Event, Subscription};
use listing::Scan;

/// Attempts of an operation that conflicts with other writes.
const TRIES_MAX: usize = 32;

/// The result of an operation, or the rule's refusal, or an error of the backend.
type Ruling<T> = Result<Result<T, Refusal>, SubmitError>;

/// The caller of an operation: the key, and the session that owns the operation or is to own it.
#[derive(Clone, Debug)]
pub struct Actor {
    /// The key.
    pub caller: Caller,
    /// The session.
    pub session: SessionHandle,
}

impl dyn Backend {
    /// Begins to work on a resource. Returns the resource with its operation.
    pub async fn begin_work(&self, actor: &Actor, name: &Name, begin: &Begin) -> Ruling<Resource> {
        #[cfg(feature = "injected-bugs")]
        let begin = &*self.with_bug(begin);
        let rule = |found: Option<&Resource>, is_orphaned| begin.rule(found, is_orphaned);
        Ok(self.apply(actor, name, rule).await?.map(there))
    }

    /// Ends an operation. A repeated request gets the first response, also if its session has ended meanwhile.
    pub async fn settle_work(
        &self,
        actor: &Actor,
        name: &Name,
        settle: &Settle,
    ) -> Ruling<Settled> {
        let rule = |found: Option<&Resource>, _| settle.rule(found);
        Ok(match self.apply(actor, name, rule).await?.map_err(lost_with_session) {
            Ok(Decision::AlreadySettled(settled)) => Ok(settled),
            Ok(ruled) => {
                let Resource { status, revision, .. } = there(ruled);
                Ok(Settled { status: Some(status), revision })
            }
            // The owner of an unknown session cannot be verified.
            Err(Refusal::Lost(Some(end))) if end != SessionEnd::Unknown => {
                let settled = self.settled_before(actor, name, settle).await?;
                settled.ok_or(Refusal::Lost(Some(end)))
            }
            Err(refusal) => Err(refusal),
        })
    }

    /// The end of an operation before its session ended.
    async fn settled_before(
        &self,
        actor: &Actor,
        name: &Name,
        settle: &Settle,
    ) -> Result<Option<Settled>, SubmitError> {
        for _ in 0..TRIES_MAX {
            let found = self.read_resource(name).await?;
            let settled = found.as_ref().and_then(|found| settle.settled(found));
            let revision = found.map(|found| found.revision);
            if self.is_still(actor, name, revision).await? {
                return Ok(settled);
            }
        }
        Err(SubmitError::Unavailable(Unready::Overloaded))
    }

    /// Notes the progress of an operation, if it still belongs to the actor.
    pub async fn note_progress(
        &self,
        actor: &Actor,
        name: &Name,
        progress: &Progress,
    ) -> Ruling<Resource> {
        let rule = |found: Option<&Resource>, _| progress.rule(found);
        Ok(self.apply(actor, name, rule).await?.map_err(lost_with_session).map(there))
    }

    /// Takes over operations of dead owners, and returns those that the same request took over before. A page may be shorter
    /// than its limit although more operations follow.
    pub async fn claim_works(
        &self,
        actor: &Actor,
        page: &ResourcesPage<'_>,
        claim: &Claim,
    ) -> Ruling<ResourcesView> {
        if let Err(end) = self.verify_session(&actor.session).await? {
            return Ok(Err(RowRefusal::SessionEnded(end).into()));
        }
        let mut claimed = ResourcesView::default();
        match self.claim_page(actor, page, claim, &mut claimed).await {
            // Works that were taken over must be returned: the page ends here.
            Ok(Err(_)) | Err(SubmitError::Unavailable(_)) if !claimed.resources.is_empty() => {
                claimed.next = claimed.resources.last().map(|last| last.id.clone());
                Ok(Ok(claimed))
            }
            done => Ok(done?.map(|()| claimed)),
        }
    }

    async fn claim_page(
        &self,
        actor: &Actor,
        page: &ResourcesPage<'_>,
        claim: &Claim,
        claimed: &mut ResourcesView,
    ) -> Ruling<()> {
        let (mut scan, mut may_be_repeated) = (Scan::new(page), claim.request.is_some());
        while claimed.resources.len() < page.limit
            && let Some(row) = scan.next(self).await?
        {
            let seen = read(&row)?;
            let Some(ruled) = claim.rule(&seen, scan.is_orphaned(self, &seen).await?) else {
                continue;
            };
            // A retried claim first returns what the first attempt claimed, and only then claims anything new.
            if matches!(ruled, Decision::Write(_)) && std::mem::take(&mut may_be_repeated) {
                let before = self.claimed_before(actor, page, claim).await?;
                if !before.resources.is_empty() {
                    *claimed = before;
                    return Ok(Ok(()));
                }
            }
            let name = Name::new(scan.kind().clone(), row.key.clone());
            let name = name.map_err(|_| damaged(&row))?;
            let rule = |found: Option<&Resource>, is_orphaned| {
                found.and_then(|found| claim.rule(found, is_orphaned)).ok_or(Refusal::Absent)
            };
            match self.apply(actor, &name, rule).await? {
                Ok(ruled) => {
                    let (id, resource) = (row.key, there(ruled));
                    claimed.resources.push(ResourceView { id, resource, is_orphaned: false });
                }
                // Another claimer was faster.
                Err(Refusal::Absent) => {}
                Err(refusal) => return Ok(Err(refusal)),
            }
        }
        claimed.next = scan.place;
        Ok(Ok(()))
    }

    /// All that the same request has taken over before.
    async fn claimed_before(
        &self,
        actor: &Actor,
        page: &ResourcesPage<'_>,
        claim: &Claim,
    ) -> Result<ResourcesView, SubmitError> {
        let own = ResourcesPage { owner: Some(claim.session), ..page.clone() };
        let (mut scan, mut before) = (Scan::new(&own), ResourcesView::default());
        while let Some(row) = scan.next(self).await? {
            let resource = read(&row)?;
            // Nothing is taken from a live owner, so only earlier claims of this request match.
            if claim.rule(&resource, false).is_some() {
                let name = Name::new(scan.kind().clone(), row.key.clone());
                let name = name.map_err(|_| damaged(&row))?;
                if !self.is_still(actor, &name, Some(resource.revision)).await? {
                    return Err(SubmitError::Unknown);
                }
                before.next = Some(row.key.clone());
                before.resources.push(ResourceView { id: row.key, resource, is_orphaned: false });
            }
        }
        Ok(before)
    }

    /// One resource; `None`: there is none.
    pub async fn resource(&self, name: &Name) -> Result<Option<ResourceView>, SubmitError> {
        let Some(resource) = self.read_resource(name).await? else { return Ok(None) };
        let is_orphaned = self.is_orphaned(&resource).await?;
        Ok(Some(ResourceView { id: name.id().clone(), resource, is_orphaned }))
    }

    /// Reads the resource, applies the rule and writes the result; repeats that after a conflict.
    async fn apply(
        &self,
        actor: &Actor,
        name: &Name,
        rule: impl Fn(Option<&Resource>, bool) -> Result<Decision, Refusal>,
    ) -> Ruling<Decision> {
        for _ in 0..TRIES_MAX {
            let found = self.read_resource(name).await?;
            // After the read: a session that is alive now was alive at the read, so no work was taken from it before.
            if let Err(end) = self.verify_session(&actor.session).await? {
                return Ok(Err(RowRefusal::SessionEnded(end).into()));
            }
            let is_orphaned = match &found {
                Some(found) => self.is_orphaned(found).await?,
                None => false,
            };
            let ruled = rule(found.as_ref(), is_orphaned);
            let revision = found.as_ref().map(|found| found.revision);
            let put = match &ruled {
                Ok(Decision::Write(next)) => put(next, actor.session.id),
                Ok(Decision::Delete) => Put::Nothing,
                _ if !self.is_still(actor, name, revision).await? => continue,
                // Only a live owner is known to have deleted the resource itself.
                Ok(_) if found.is_none() => return Ok(self.ensure_alive(actor).await?.and(ruled)),
                _ => return Ok(ruled),
            };
            // A claim replaces the request of the begin: a late repetition by the dead owner would begin the work again.
            if begins_a_work(found.as_ref(), &ruled)
                && let Err(refusal) = self.ensure_alive(actor).await?
            {
                return Ok(Err(refusal));
            }
            let condition = revision.map_or(Condition::Absent, Condition::At);
            match (self.write(actor, name, condition, put).await?, ruled) {
                (Ok(revision), Ok(Decision::Write(next))) => {
                    return Ok(Ok(Decision::Unchanged(Box::new(next.at(revision)))));
                }
                (Ok(_), _) => {
                    let work = found.and_then(|found| found.work);
                    let token = work.expect("what is deleted was worked on").token;
                    return Ok(Ok(Decision::AlreadySettled(Settled::gone(token))));
                }
                (Err(refusal), _) if is_conflict(&refusal) => {}
                (Err(refusal), _) => return Ok(Err(refusal.into())),
            }
        }
        // Every attempt conflicted: nothing was written.
        Err(SubmitError::Unavailable(Unready::Overloaded))
    }

    async fn read_resource(&self, name: &Name) -> Result<Option<Resource>, SubmitError> {
        self.row(name.row()).await?.as_ref().map(read).transpose()
    }

    async fn write(
        &self,
        actor: &Actor,
        name: &Name,
        condition: Condition,
        put: Put,
    ) -> Result<Result<Revision, RowRefusal>, SubmitError> {
        let (caller, name) = (actor.caller.clone(), name.row().clone());
        // The resource itself stores the request.
        let write = WriteRow { caller, name, condition, put, request: None };
        match self.submit(Command::WriteRow(Box::new(write))).await?.answer {
            Answer::Written(written) => Ok(Ok(written.revision)),
            Answer::Refused(refusal) => Ok(Err(*refusal)),
            other => unreachable!("a write of a row was answered with {other:?}"),
        }
    }

    /// Whether a row is still as it was read, for results without a write. A log never reads old data. A database may:
    /// it gets a write that is always refused, and the refusal has the current revision, once that is durable.
    async fn is_still(
        &self,
        actor: &Actor,
        name: &Name,
        read: Option<Revision>,
    ) -> Result<bool, SubmitError> {
        if self.status().store.is_none() {
            return Ok(true);
        }
        let never = Condition::At(Revision(0));
        Ok(match self.write(actor, name, never, Put::Nothing).await? {
            Err(RowRefusal::RowConflict { revision }) => read == Some(revision),
            Err(RowRefusal::RowAbsent) => read.is_none(),
            other => unreachable!("no row has revision 0: {other:?}"),
        })
    }

    /// Verifies that the actor's session is alive now. Over a database this process may have old data about the
    /// session, so a keep-alive is written.
    async fn ensure_alive(&self, actor: &Actor) -> Ruling<()> {
        if self.status().store.is_none() {
            return Ok(Ok(()));
        }
        #[cfg(feature = "injected-bugs")]
        if self.has_bug(tenure_database::InjectedBug::TakesDeadForLiving) {
            return Ok(Ok(()));
        }
        let keep_alive = Command::KeepAlive { session: actor.session };
        Ok(match self.submit(keep_alive).await?.answer {
            Answer::Refused(refusal) => Err((*refusal).into()),
            _ => Ok(()),
        })
    }

    /// Whether the owner of the work on a resource is dead.
    async fn is_orphaned(&self, resource: &Resource) -> Result<bool, SubmitError> {
        match &resource.work {
            Some(work) => self.is_over(work.session).await,
            None => Ok(false),
        }
    }
}

/// Resolves when the feed reports a change of the resource, or ends. Cancel-safe.
pub async fn resource_changed(changes: &mut Subscription, name: &Name) {
    while let Event::Changes(changes) = changes.next().await {
        let is_it = |change: &Change| matches!(change, Change::Row(row) if row.name == *name.row());
        if changes.iter().any(|(_, change)| is_it(change)) {
            return;
        }
    }
}

/// What a begin counts towards its key's share. A retry and a deletion count nothing.
pub(crate) fn growth_by_begin(machine: &Machine, name: &Name, begin: &Begin) -> TableUsage {
    let found = machine.row(name.row()).and_then(|row| read(&row).ok());
    match begin.rule(found.as_ref(), false) {
        Ok(Decision::Write(next)) if begin.operation != Operation::Delete => {
            machine.growth_to(name.row(), json_of(&next).len())
        }
        _ => TableUsage::default(),
    }
}

/// The topic of a resource's row is the last session that worked on it: after a deletion nothing else names that session.
fn about(session: SessionId) -> Topic {
    Topic::new(session.to_string()).expect("a session's id is a topic")
}

fn begins_a_work(found: Option<&Resource>, ruled: &Result<Decision, Refusal>) -> bool {
    let is_free = found.is_none_or(|found| found.work.is_none());
    is_free && matches!(ruled, Ok(Decision::Write(next)) if next.work.is_some())
}

fn put(resource: &Resource, session: SessionId) -> Put {
    // Two values, two notes and some ended operations fit: see `VALUE_BYTES_MAX`.
    let value = RowValue::new(json_of(resource)).expect("a resource fits into a row");
    Put::Value { value, topic: Some(about(session)), session: None }
}

fn json_of(resource: &Resource) -> String {
    serde_json::to_string(resource).expect("a resource is JSON")
}

fn read(row: &RowView) -> Result<Resource, SubmitError> {
    let resource: Result<Resource, _> = serde_json::from_str(row.value.as_str());
    resource.map(|resource| resource.at(row.revision)).map_err(|_| damaged(row))
}

/// A row that no version of this program wrote is not changed.
fn damaged(row: &RowView) -> SubmitError {
    tracing::error!(
        event = "record_unreadable",
        resource = %row.key,
        "cannot decode this resource: another program or a newer Tenure may have written it"
    );
    SubmitError::Unavailable(Unready::StoreDown)
}

fn there(ruled: Decision) -> Resource {
    match ruled {
        Decision::Unchanged(resource) | Decision::Write(resource) => *resource,
        other => unreachable!("only an end of an operation ends in {other:?}"),
    }
}

/// A session that has ended has lost its operations.
fn lost_with_session(refusal: Refusal) -> Refusal {
    match refusal {
        Refusal::Other(RowRefusal::SessionEnded(end)) => Refusal::Lost(Some(end)),
        other => other,
    }
}

fn is_conflict(refusal: &RowRefusal) -> bool {
    matches!(
        refusal,
        RowRefusal::RowExists { .. } | RowRefusal::RowAbsent | RowRefusal::RowConflict { .. }
    )
}
