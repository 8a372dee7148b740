//! The steps of a work on a resource, and when each is permitted.

use super::{
    EndedWork, Operation, PENDING_REVISION, Resource, Status, VALUE_BYTES_MAX, VALUE_TOO_LONG, Work,
};
use crate::answer;
use crate::id::{RequestKey, Revision, SessionId, Token};
use crate::row::RowValue;
use crate::text::{Note, Reason};
use crate::time::WallTime;

/// Begins a work on a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Begin {
    /// What the work does.
    pub operation: Operation,
    /// The live session that will own the work.
    pub session: SessionId,
    /// The new value; `None`: the current one, or `null` for a new resource. Ignored for a deletion.
    pub value: Option<RowValue>,
    /// Begins only if the resource has this revision. A resource that does not exist has none.
    pub if_revision: Option<Revision>,
    /// A note, such as the progress.
    pub note: Option<Note>,
    /// Hash of the request id.
    pub request: Option<RequestKey>,
    /// Wall-clock time.
    pub since: WallTime,
}

/// Claims the work of a dead session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The live session that claims the work.
    pub session: SessionId,
    /// Hash of the request id.
    pub request: Option<RequestKey>,
    /// Wall-clock time.
    pub since: WallTime,
}

/// Ends the caller's own work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settle {
    /// The live session that owns the work.
    pub session: SessionId,
    /// The token of the work.
    pub token: Token,
    /// The result of the work.
    pub outcome: Outcome,
    /// The final value; `None`: the value with which the work began.
    pub value: Option<RowValue>,
}

/// The result of a work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Committed.
    Done,
    /// Failed, with the reason.
    Failed(Reason),
}

/// Updates the note of the caller's own work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The session that owns the work.
    pub session: SessionId,
    /// The token of the work.
    pub token: Token,
    /// The new note; `None`: only checks that the work is still the caller's, and writes nothing.
    pub note: Option<Note>,
}

/// What a permitted step does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Writes this resource, if the row has not changed since it was read.
    Write(Box<Resource>),
    /// Deletes the row, if it has not changed since it was read.
    Delete,
    /// Writes nothing: the step was executed before, and this is its result.
    Unchanged(Box<Resource>),
    /// Writes nothing: the work ended before, with this result.
    AlreadySettled(Settled),
}

/// The result of an ended work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settled {
    /// The status after the work; `None`: deleted.
    pub status: Option<Status>,
    /// The revision of the write that ended it.
    pub revision: Revision,
}

impl Settled {
    /// The result of a deletion. Its revision is not stored anywhere for a retry, so the token is returned
    /// instead, in the first answer, too.
    pub fn gone(token: Token) -> Self {
        Settled { status: None, revision: Revision(token.get()) }
    }
}

/// Why a step is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A session works on the resource.
    #[error("{} {}: {}", .work.session, activity(*status), advice(*is_orphaned))]
    Owned {
        /// The status.
        status: Status,
        /// The work.
        work: Box<Work>,
        /// Whether that session is dead, so that the work can be claimed.
        is_orphaned: bool,
    },
    /// The resource has a status in which this step is not possible, now or later.
    #[error(
        "this operation is not allowed while the status is {status}; possible operations: {}",
        list(allowed)
    )]
    WrongState {
        /// The status.
        status: Status,
        /// The operations that are possible instead, now or after the current work.
        allowed: &'static [Operation],
    },
    /// The resource exists already.
    #[error("the resource exists already")]
    Exists {
        /// Its revision.
        revision: Revision,
    },
    /// The resource does not exist.
    #[error("the resource does not exist")]
    Absent,
    /// The resource has another revision than expected.
    #[error("the resource has another revision: {}; it has changed, so read it again", .revision.0)]
    Conflict {
        /// Its revision.
        revision: Revision,
    },
    /// The caller does not own the work any more.
    #[error("the caller does not own the work on this resource any more, and must stop{}", loss_reason(.0.as_ref()))]
    Lost(Option<answer::SessionEnd>),
    /// A refusal that is not specific to resources.
    #[error(transparent)]
    Other(#[from] answer::Refusal),
}

fn activity(status: Status) -> &'static str {
    match status {
        Status::Build => "is creating it",
        Status::Updating => "is changing it",
        Status::Deleting => "is deleting it",
        Status::Active | Status::Error => "has it",
    }
}

fn advice(is_orphaned: bool) -> &'static str {
    if is_orphaned { "that session has ended, and its work can be claimed" } else { "wait for it" }
}

fn list(operations: &[Operation]) -> String {
    operations.iter().map(|operation| operation.as_str()).collect::<Vec<_>>().join(", ")
}

fn loss_reason(end: Option<&answer::SessionEnd>) -> &'static str {
    match end {
        Some(_) => ": its session has ended",
        None => ": the work has ended, or never existed",
    }
}

impl Begin {
    /// Decides whether the session may begin the work. `is_orphaned`: the resource has an owner whose session
    /// is dead.
    pub fn rule(&self, found: Option<&Resource>, is_orphaned: bool) -> Result<Decision, Refusal> {
        check_value(self.value.as_ref())?;
        let Some(found) = found else {
            return match self.operation {
                Operation::Create if self.if_revision.is_none() => {
                    Ok(Decision::Write(Box::new(self.first())))
                }
                _ => Err(Refusal::Absent),
            };
        };
        if let Some(repeated) = self.repeated(found) {
            return repeated;
        }
        if self.if_revision.is_some_and(|expected| expected != found.revision) {
            return Err(Refusal::Conflict { revision: found.revision });
        }
        let status = match (self.operation, found.status) {
            // A resource that is being deleted can be created again afterwards.
            (Operation::Create, Status::Deleting) => return Err(owned(found, is_orphaned)),
            (Operation::Create, _) => return Err(Refusal::Exists { revision: found.revision }),
            (Operation::Update, Status::Deleting) => {
                let (status, allowed) = (found.status, &[Operation::Create]);
                return Err(Refusal::WrongState { status, allowed });
            }
            (_, Status::Build | Status::Updating | Status::Deleting) => {
                return Err(owned(found, is_orphaned));
            }
            (Operation::Update, Status::Active | Status::Error) => Status::Updating,
            (Operation::Delete, Status::Active | Status::Error) => Status::Deleting,
        };
        Ok(Decision::Write(Box::new(self.next(found, status))))
    }

    /// The answer to a retry.
    fn repeated(&self, found: &Resource) -> Option<Result<Decision, Refusal>> {
        let request = self.request?;
        let is_it = |named: Option<RequestKey>| named == Some(request);
        if let Some(work) = found.work.as_ref().filter(|work| is_it(work.request)) {
            let is_same = work.session == self.session
                && found.status.operation() == Some(self.operation)
                && self.value.as_ref().is_none_or(|value| *value == found.value);
            return Some(match is_same {
                true => Ok(Decision::Unchanged(Box::new(found.clone()))),
                false => Err(answer::Refusal::RequestIdReused.into()),
            });
        }
        let ended = found.ended.iter().find(|ended| is_it(ended.request))?;
        // The first work of this request has ended. A late retry must not begin another one, which no client
        // would end.
        let finished = answer::Refusal::RequestFinished {
            ended: answer::Ended::Released,
            token: Some(ended.token),
            force: None,
        };
        Some(Err(finished.into()))
    }

    fn first(&self) -> Resource {
        let null = || RowValue::new("null").expect("short enough");
        Resource {
            status: Status::Build,
            value: self.value.clone().unwrap_or_else(null),
            previous: None,
            reason: None,
            work: Some(self.work()),
            ended: Vec::new(),
            revision: Revision(PENDING_REVISION),
        }
    }

    fn next(&self, found: &Resource, status: Status) -> Resource {
        let is_update = status == Status::Updating;
        let value = self.value.clone().filter(|_| is_update);
        Resource {
            status,
            value: value.unwrap_or_else(|| found.value.clone()),
            previous: Some(found.value.clone()).filter(|_| is_update),
            reason: None,
            work: Some(self.work()),
            ended: found.ended.clone(),
            revision: Revision(PENDING_REVISION),
        }
    }

    fn work(&self) -> Work {
        Work {
            session: self.session,
            token: Token::new(PENDING_REVISION),
            from: None,
            note: self.note.clone(),
            since: self.since,
            request: self.request,
        }
    }
}

impl Claim {
    /// Decides whether the session gets the work, under a new and higher token. `None`: the owner is alive, or
    /// there is no owner. `is_orphaned` says that the owner's session has ended, which is final.
    pub fn rule(&self, found: &Resource, is_orphaned: bool) -> Option<Decision> {
        let work = found.work.as_ref()?;
        if self.request.is_some() && work.request == self.request && work.session == self.session {
            return Some(Decision::Unchanged(Box::new(found.clone())));
        }
        if !is_orphaned {
            return None;
        }
        let work = Work {
            session: self.session,
            token: Token::new(PENDING_REVISION),
            from: Some(work.session),
            note: work.note.clone(),
            since: self.since,
            request: self.request,
        };
        Some(Decision::Write(Box::new(Resource { work: Some(work), ..found.clone() })))
    }
}

impl Settle {
    /// Ends the work, or refuses if the caller does not own it.
    pub fn rule(&self, found: Option<&Resource>) -> Result<Decision, Refusal> {
        check_value(self.value.as_ref())?;
        let Some(found) = found else {
            // While its owner is alive, no other session ends its work. So the owner has deleted the resource.
            return match self.outcome {
                Outcome::Done => Ok(Decision::AlreadySettled(Settled::gone(self.token))),
                Outcome::Failed(_) => Err(Refusal::Lost(None)),
            };
        };
        if !found.has(self.session, self.token) {
            return self.settled(found).map(Decision::AlreadySettled).ok_or(Refusal::Lost(None));
        }
        let (status, reason) = match &self.outcome {
            Outcome::Done if found.status == Status::Deleting => return Ok(Decision::Delete),
            Outcome::Done => (Status::Active, None),
            Outcome::Failed(reason) => (Status::Error, Some(reason.clone())),
        };
        Ok(Decision::Write(Box::new(Resource {
            status,
            value: self.value.clone().unwrap_or_else(|| found.value.clone()),
            previous: found.previous.clone().filter(|_| status == Status::Error),
            reason,
            work: None,
            ended: found.ended(status),
            revision: Revision(PENDING_REVISION),
        })))
    }

    /// The result of an earlier call of this step; `None`: there was none, or the resource has forgotten it.
    pub fn settled(&self, found: &Resource) -> Option<Settled> {
        let status = match self.outcome {
            Outcome::Done => Status::Active,
            Outcome::Failed(_) => Status::Error,
        };
        let is_it = |ended: &&EndedWork| {
            (ended.session, ended.token, ended.status) == (self.session, self.token, status)
        };
        let ended = found.ended.iter().find(is_it)?;
        Some(Settled { status: Some(status), revision: ended.revision })
    }
}

impl Progress {
    /// The resource with the new note. The token stays the same.
    pub fn rule(&self, found: Option<&Resource>) -> Result<Decision, Refusal> {
        let found = found.filter(|found| found.has(self.session, self.token));
        let found = found.ok_or(Refusal::Lost(None))?;
        let mut next = found.clone();
        if let Some(work) = next.work.as_mut().filter(|_| self.note.is_some()) {
            work.note = self.note.clone();
        }
        let is_new = next != *found;
        let next = Box::new(next);
        Ok(if is_new { Decision::Write(next) } else { Decision::Unchanged(next) })
    }
}

fn owned(found: &Resource, is_orphaned: bool) -> Refusal {
    let work = found.work.clone().expect("this status has an owner");
    Refusal::Owned { status: found.status, work: Box::new(work), is_orphaned }
}

fn check_value(value: Option<&RowValue>) -> Result<(), Refusal> {
    match value {
        Some(value) if value.as_str().len() > VALUE_BYTES_MAX => Err(VALUE_TOO_LONG.into()),
        _ => Ok(()),
    }
}
