//! The server around one request. It reports each command, and the promises in its answer, to the checker.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::job::{RunKind, StartAnswer};
use tenure_core::{
    Answer, Cancel, Command, Granted, GrantedLock, Life, Note, Refusal, RequestName, SessionEnd,
    SessionId, SubmitError,
};
use tenure_service::{CountedEvent, Host, LostWriteKind};

use super::{Deployment, sure};
use crate::check::{RequestKey, SubmissionId};
use crate::world::Node;

/// Begins the note of a nested request, before the owner of its outer lock. So the checker knows that lock even if the
/// library or the server loses it.
pub(crate) const OUTER_OWNER_PREFIX: &str = "under ";

/// The host of one request.
pub(super) struct RequestHost {
    deployment: Deployment,
    node: Node,
    /// When the request arrived, in true time.
    arrived: u64,
    /// One for each of its commands.
    subjects: Mutex<Vec<Subject>>,
    /// By owner, how long each of its acquires in the queue had waited when it arrived.
    queued: Mutex<BTreeMap<String, Duration>>,
}

/// What a command is about, as far as its answer does not contain that.
#[derive(Clone)]
enum Subject {
    Acquire {
        owner: String,
        /// The lock, if it is only one.
        lock: Option<String>,
    },
    Cancel(Box<Cancel>),
    KeepAlive(SessionId),
    Table(SubmissionId),
    Other,
}

impl Host for RequestHost {
    fn clients_reconnect(&self) -> bool {
        true
    }

    fn submitting(&self, command: &Command) -> usize {
        let checker = &self.deployment.checker;
        let subject = match command {
            Command::Acquire(acquire) => {
                let owner = acquire.owner.as_ref().expect("the library names an owner").to_string();
                let RequestName::Client(id) = &acquire.request else {
                    panic!("the library names its requests")
                };
                let session = match acquire.life {
                    Life::Session(session) => Some(session.id),
                    Life::Own(_) => None,
                };
                if acquire.attributes.place.is_some() {
                    checker.check_jobs(|jobs, _| jobs.place_requested(session));
                }
                let key = RequestKey { session, id: id.as_str().to_owned() };
                checker.submitted(&owner, key, acquire.wants.len());
                if let Some(note) = &acquire.note {
                    checker.requested(note.as_str(), &owner);
                }
                let lock = match acquire.wants.as_slice() {
                    [only] => Some(only.name.as_str().to_owned()),
                    _ => None,
                };
                if let Some(lock) = &lock {
                    self.report_nesting(&owner, lock, acquire.note.as_ref());
                }
                Subject::Acquire { owner, lock }
            }
            Command::Break(breaking) => {
                checker.check_jobs(|jobs, _| jobs.rerun_allowed(breaking.name.as_str()));
                Subject::Other
            }
            Command::KeepAlive { session } => Subject::KeepAlive(session.id),
            Command::Cancel(cancel) => Subject::Cancel(cancel.clone()),
            _ => checker.table_command_submitted(command).map_or(Subject::Other, Subject::Table),
        };
        self.log(|| format!("submits {command:?}"));
        let mut subjects = self.subjects.lock();
        subjects.push(subject);
        subjects.len() - 1
    }

    fn answered(&self, number: usize, answer: Result<&Answer, &SubmitError>) {
        self.log(|| format!("answers {answer:?}"));
        let checker = &self.deployment.checker;
        let subject = self.subjects.lock()[number].clone();
        if let Subject::Acquire { owner, .. } = &subject
            && answer != Err(&SubmitError::Unknown)
        {
            checker.check_deadlocks(|it, now| it.answered(owner, now));
        }
        match (subject, answer) {
            (Subject::Table(id), _) => checker.table_command_answered(id, answer),
            (Subject::Acquire { owner, .. }, Err(error)) => checker.unanswered(&owner, *error),
            (_, Err(_)) => {}
            (subject, Ok(answer)) => self.report(subject, answer),
        }
    }

    fn count(&self, event: CountedEvent<'_>) {
        if let CountedEvent::WriteLost(lost) = event {
            self.log(|| format!("reports {lost:?}"));
            self.deployment.world.count(match lost.kind {
                LostWriteKind::Grant => "lost grants reported",
                LostWriteKind::Release => "lost releases reported",
                LostWriteKind::Waiter => "lost waiters reported",
                LostWriteKind::Session => "lost sessions reported",
            });
            return self.deployment.checker.lost_write_reported(&format!("{lost:?}"));
        }
        let queued = self.queued.lock().clone();
        match event {
            CountedEvent::Granted(granted) => {
                let Some(waited) = queued.get(granted.owner.as_str()) else { return };
                self.log(|| format!("answers {granted:?}"));
                let since = granted.waited.saturating_sub(*waited);
                self.report_grant(granted.owner.as_str(), granted, since);
            }
            CountedEvent::WaitAbandoned(_) => {
                self.deployment.checker.disconnected(queued.into_keys())
            }
            // Only nested locks have deadlocks, and their requests have one acquire each.
            CountedEvent::NotGranted(_, refusal @ Refusal::Deadlock(_)) => {
                let Some((owner, waited)) = queued.first_key_value() else { return };
                self.log(|| format!("answers {refusal:?}"));
                // An earlier attempt of the request may have begun the search.
                let queued_at = self.arrived.saturating_sub(sure(*waited));
                self.deployment.checker.check_deadlocks(|it, _| it.refused(owner, queued_at));
            }
            _ => {}
        }
    }
}

impl RequestHost {
    /// The host of a request that arrives at this node now.
    pub(super) fn new(deployment: Deployment, node: Node) -> Self {
        let arrived = deployment.world.now();
        let subjects = Mutex::default();
        RequestHost { deployment, node, arrived, subjects, queued: Mutex::default() }
    }

    fn report_nesting(&self, owner: &str, lock: &str, note: Option<&Note>) {
        let outer = note.and_then(|note| note.as_str().strip_prefix(OUTER_OWNER_PREFIX));
        let server = self.node.id();
        self.deployment.checker.check_deadlocks(|it, _| it.submitted(owner, lock, outer, server));
    }

    fn report(&self, subject: Subject, answer: &Answer) {
        let Deployment { checker, world, .. } = &self.deployment;
        match (subject, answer) {
            (Subject::Acquire { owner, .. }, Answer::Granted(granted)) => {
                self.report_grant(&owner, granted, Duration::ZERO);
            }
            (Subject::Acquire { owner, .. }, Answer::Queued(place)) => {
                self.queued.lock().insert(owner, place.waited);
            }
            (Subject::Cancel(cancel), Answer::Released(_)) => {
                world.count("cancels");
                let session = cancel.session.map(|session| session.id);
                let key = RequestKey { session, id: cancel.request.as_str().to_owned() };
                checker.given_up(key, &cancel.names);
            }
            (Subject::Acquire { owner, lock: Some(lock) }, Answer::Refused(refusal))
                if matches!(**refusal, Refusal::Held(_)) =>
            {
                checker.refused(&owner, &lock, self.arrived);
            }
            (Subject::Acquire { owner, .. }, Answer::Refused(refusal)) => {
                if let Refusal::Deadlock(cycle) = &**refusal {
                    let is_own = cycle.members.len() == 1;
                    world.count(if is_own { "deadlocks of one client" } else { "deadlocks" });
                    checker.check_deadlocks(|it, _| it.refused(&owner, self.arrived));
                }
            }
            (Subject::Acquire { owner, .. }, Answer::Start(start)) => {
                self.report_start(&owner, start)
            }
            (_, Answer::Granted(granted)) => {
                self.report_renewal(&granted.locks, granted.expires_in())
            }
            (_, Answer::Renewed(renewed)) => {
                self.report_renewal(&renewed.locks, renewed.expires_in)
            }
            (_, Answer::Opened(opened)) => {
                world.count("sessions");
                let until = self.promised_until(Duration::ZERO, opened.expires_in);
                checker.promised_session(opened.session.id, until);
            }
            (Subject::KeepAlive(id), Answer::KeptAlive(kept)) => {
                checker.promised_session(id, self.arrived + sure(kept.expires_in));
            }
            (Subject::KeepAlive(_), Answer::Refused(refusal))
                if **refusal != Refusal::SessionEnded(SessionEnd::Closed) =>
            {
                world.count("sessions lost");
            }
            _ => {}
        }
    }

    fn report_start(&self, owner: &str, start: &StartAnswer) {
        let Ok((granted, run)) = &start.result else { return };
        self.report_grant(owner, granted, Duration::ZERO);
        self.deployment.world.count(match run.kind {
            RunKind::Scheduled if run.scheduled_at.is_some() => "runs by a calendar",
            RunKind::Scheduled => "runs by an interval",
            RunKind::Rerun => "reruns",
            RunKind::Retry => "retries",
        });
        if !granted.waited.is_zero() {
            self.deployment.world.count("runs after a wait in the queue");
        }
        self.deployment.checker.check_jobs(|jobs, now| jobs.granted(granted, run, now));
    }

    /// `since`: how long after the arrival of the request the grant was made.
    fn report_grant(&self, owner: &str, granted: &Granted, since: Duration) {
        let until = self.promised_until(since, granted.expires_in());
        for lock in &granted.locks {
            self.deployment.checker.promised(owner, lock.name.as_str(), lock.token.get(), until);
        }
    }

    fn report_renewal(&self, locks: &[GrantedLock], left: Duration) {
        let until = self.promised_until(Duration::ZERO, left);
        for lock in locks {
            self.deployment.checker.prolonged(lock.name.as_str(), lock.token.get(), until);
        }
    }

    /// The true time that an answer promises. Clocks differ, so the last hundredth of a duration does not count.
    fn promised_until(&self, since: Duration, left: Duration) -> u64 {
        let counted = self.arrived + sure(since + left);
        match self.deployment.exact && !left.is_zero() {
            true => counted.max(self.deployment.world.now() + sure(left)),
            false => counted,
        }
    }

    fn log(&self, line: impl FnOnce() -> String) {
        self.deployment.world.log(|| format!("server {} {}", self.node.id().0, line()));
    }
}
