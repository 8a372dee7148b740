//! Executes an invocation: reads its locks, runs it on a copy, and commits its changes, again after a conflict.
//!
//! This is *optimistic concurrency control*: a write succeeds only if what it depends on, usually the lease, is as it
//! was read. No other command of this node uses the keys meanwhile, so only an expiry, a native client or another node
//! causes a conflict. The first read takes what this node knows, which may be old. That is enough if the commit checks
//! all that the reply depends on. Otherwise, as for a reply without a write, the program runs again on a current read.
//! Changes of several keys are one transaction if possible. If they go [`key_by_key`], an attempt can succeed in part,
//! and [`Progress`] records its writes so that the next attempt does not repeat them. The invariant is that an error
//! reply means that nothing has changed. So an invocation that fails while such a write is on record ends with
//! [`Error::Unknown`].

mod key_by_key;

use std::slice;
use std::time::Duration;

use tenure_api::Code;
use tenure_core::{LockName, Occupancy, limits};
use tenure_roster::OUTAGE_WAIT_MAX;
use tenure_runtime::system_time;
use tenure_service::{Freshness, Service};
use tokio::time::sleep;

use super::commit::{Commit, Committed};
use super::decision::{Decision, Runner};
use super::progress::Progress;
use super::shortcut::Shortcut;
use crate::Port;
use crate::error::{Error, Reason};
use crate::key_order::{Read, Turn};
use crate::keys::Entry;
use crate::origin::Origin;
use crate::reply::Reply;
use crate::transaction::{Action, Change, Transaction};

/// After so many conflicts, extensions give up their place in the order of all commands, so that no busy lock can starve them.
const EXTENSION_CONFLICTS_MAX: usize = 8;
/// An invocation fails after so many conflicts, if it is also older than [`OUTAGE_WAIT_MAX`].
const CONFLICTS_MAX: usize = 1_000;
/// Before an invocation that was not executed is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) struct Attempts<'a> {
    runner: Runner<'a>,
    port: &'a Port,
    commit: Commit<'a>,
    origin: Origin<'a>,
    turn: Turn<'a>,
    /// How recent the next read must be.
    wanted: Freshness,
    conflicts: usize,
    progress: Progress,
}

#[derive(Debug)]
pub(super) enum Failure {
    /// It may be temporary.
    Service(tenure_service::Error),
    Final(Error),
}

impl<'a> Attempts<'a> {
    /// For an invocation whose turn has come.
    pub(super) fn new(
        runner: Runner<'a>,
        port: &'a Port,
        origin: Origin<'a>,
        turn: Turn<'a>,
    ) -> Self {
        let (service, identity) = (&port.service, &*runner.invocation.identity);
        let commit = Commit { service, identity, tokens: None };
        let (wanted, progress) = (Freshness::Local, Progress::default());
        Attempts { runner, port, commit, origin, turn, wanted, conflicts: 0, progress }
    }

    pub(super) async fn run(&mut self) -> Result<Reply, Error> {
        let error = loop {
            match self.attempt().await {
                Ok(Some(reply)) => return Ok(reply),
                Ok(None) => {}
                Err(Failure::Service(error)) if self.can_retry(error.code) => {
                    sleep(RETRY_DELAY).await;
                }
                Err(Failure::Service(error)) => break error.into(),
                Err(Failure::Final(error)) => break error,
            }
        };
        // An error would say that nothing has changed.
        Err(if self.progress.has_committed() { Error::Unknown } else { error })
    }

    /// What was not executed is repeated, unless the client is better served by another node.
    fn can_retry(&self, code: Code) -> bool {
        let age = system_time().since(self.origin.arrival);
        code == Code::Unavailable && self.port.check_ready().is_ok() && age < OUTAGE_WAIT_MAX
    }

    /// `None`: the invocation needs another attempt.
    async fn attempt(&mut self) -> Result<Option<Reply>, Failure> {
        if let Some((reply, change)) = self.decide_by_shortcut() {
            return Ok(self.commit_shortcut(&change).await?.then_some(reply));
        }
        // Boxed, so that the usual commands do not carry its memory.
        Box::pin(async {
            let decision = self.decide().await?;
            self.conclude(decision).await
        })
        .await
    }

    fn count_conflict(&mut self) -> Result<(), Error> {
        self.wanted = self.wanted.max(Freshness::Current);
        self.conflicts += 1;
        if self.conflicts > CONFLICTS_MAX
            && system_time().since(self.origin.arrival) > OUTAGE_WAIT_MAX
        {
            let text = "TRYAGAIN Tenure has not executed this command: other clients keep changing \
                its keys; send it again";
            return Err(Error::Rejected(Reason::Conflict, text.to_owned()));
        }
        Ok(())
    }

    /// What this node knows is enough, because the commit checks it.
    fn decide_by_shortcut(&self) -> Option<(Reply, Change)> {
        let shortcut = Shortcut::of(self.runner.program).filter(|_| self.conflicts == 0)?;
        let names @ [name] = &self.runner.names[..] else { return None };
        let lock = self.port.service.local_occupancies(names).ok()?.0.pop()?;
        shortcut.decide(name, Entry::of(lock, &self.commit.identity.name))
    }

    /// False: the lock has changed.
    async fn commit_shortcut(&mut self, change: &Change) -> Result<bool, Failure> {
        self.origin.confirm_enrollment().await?;
        self.begin_write(slice::from_ref(change), change.lease.is_some())?;
        match self.commit.send(change).await? {
            Committed::All | Committed::Acquired(_) => return Ok(true),
            Committed::Refused(refusal) => self.progress.record_refusal(&change.names[0], &refusal),
            Committed::Only(_) => {}
        }
        self.count_conflict()?;
        Ok(false)
    }

    fn begin_write(&mut self, changes: &[Change], is_release_by_value: bool) -> Result<(), Error> {
        self.turn.last_read = None;
        self.origin.check_write(&self.port.service, changes, is_release_by_value)
    }

    /// Runs the program until the copy has all its keys, and is recent enough for its result.
    pub(super) async fn decide(&mut self) -> Result<Decision, Failure> {
        let service = self.commit.service;
        let has_transactions = service.backend().has_transactions();
        loop {
            let (stored, freshness) = self.read_entries().await?;
            let decision = self.runner.decide(stored).await;
            let needed = decision.needed_freshness(has_transactions);
            self.wanted = freshness.max(needed);
            // A refusal does not show whether the client may change the key, and is older than the other keys.
            let needs_reads = decision.result.is_err()
                || has_transactions && decision.copy.has_used_several_keys();
            let must_run_again = self.runner.add_absent_key(&decision.copy)?
                || !decision.is_extension() && self.progress.forget_extensions()
                || freshness < needed
                || needs_reads && self.progress.forget_refusals()
                || self.runner.add_latch(&decision, service).await?;
            if !must_run_again {
                return Ok(decision);
            }
        }
    }

    async fn read_entries(&mut self) -> Result<(Vec<Option<Entry>>, Freshness), Failure> {
        let is_unknown = |name: &&LockName| self.progress.kept_entry(name).is_none();
        let names: Vec<_> = self.runner.names.iter().filter(is_unknown).cloned().collect();
        let (locks, freshness) = self.read(&names).await?;
        let mut read = locks.into_iter().map(|lock| Entry::of(lock, &self.commit.identity.name));
        let entry = |name| match self.progress.kept_entry(name) {
            Some(kept) => kept.clone(),
            None => read.next()?.or_else(|| self.progress.refused_entry(name)),
        };
        Ok((self.runner.names.iter().map(entry).collect(), freshness))
    }

    async fn read(
        &mut self,
        names: &[LockName],
    ) -> Result<(Vec<Occupancy>, Freshness), tenure_service::Error> {
        let (service, wanted) = (&self.port.service, self.wanted);
        let name = match names {
            [name] if wanted > Freshness::Local => name,
            names => return read_all(service, names, wanted).await,
        };
        if let Some(read) = &self.turn.last_read
            && (read.name == *name
                && read.began_at > self.origin.arrival
                && read.freshness >= wanted)
        {
            return Ok((vec![read.lock.clone()], read.freshness));
        }
        let began_at = system_time();
        let (locks, freshness) = service.occupancies(names, wanted).await?;
        let read = Read { name: name.clone(), began_at, lock: locks[0].clone(), freshness };
        self.turn.last_read = Some(Box::new(read));
        Ok((locks, freshness))
    }

    /// Commits a decision. `None`: a lock has changed, and the invocation needs another attempt.
    pub(super) async fn conclude(
        &mut self,
        Decision { copy, result }: Decision,
    ) -> Result<Option<Reply>, Failure> {
        self.origin.confirm_enrollment().await?;
        let (reply, mut changes) = result?;
        self.runner.invocation.check_limits(&changes)?;
        let publications = self.runner.publications(&copy, &changes)?;
        self.progress.remove_committed(&mut changes)?;
        if !changes.is_empty() && !self.commit(&copy, changes).await? {
            self.count_conflict()?;
            return Ok(None);
        }
        self.runner.program.record_watch(&copy);
        for publication in publications {
            self.port.channels.publish(publication);
        }
        Ok(Some(reply))
    }

    /// False: a lock has changed.
    async fn commit(&mut self, copy: &Transaction, changes: Vec<Change>) -> Result<bool, Failure> {
        let is_release_by_value =
            changes.iter().all(|it| matches!(it.action, Action::Release { .. }))
                && self.runner.program.can_compare_values()
                && copy.has_read_changed_values();
        self.begin_write(&changes, is_release_by_value)?;
        let is_starving = self.conflicts >= EXTENSION_CONFLICTS_MAX
            && !copy.has_watched_keys()
            && changes.iter().all(|it| it.action.is_extension());
        if copy.has_used_several_keys()
            && !(is_starving || self.progress.has_committed())
            && let Some(steps) = self.commit.steps(copy, &changes)?
        {
            self.progress = Progress::default();
            return Ok(self.commit.service.transact(self.commit.identity, steps).await?);
        }
        Box::pin(self.commit_key_by_key(copy, changes, is_starving)).await
    }
}

async fn read_all(
    service: &Service,
    names: &[LockName],
    wanted: Freshness,
) -> Result<(Vec<Occupancy>, Freshness), tenure_service::Error> {
    let (mut all, mut least) = (Vec::new(), Freshness::CurrentTimes);
    let at_once = if service.backend().has_transactions() {
        usize::MAX
    } else {
        limits::LOCKS_IN_REQUEST_MAX
    };
    for part in names.chunks(at_once) {
        let (locks, freshness) = service.occupancies(part, wanted).await?;
        all.extend(locks);
        least = least.min(freshness);
    }
    Ok((all, least))
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Failure::Final(error)
    }
}

impl From<tenure_service::Error> for Failure {
    fn from(error: tenure_service::Error) -> Self {
        Failure::Service(error)
    }
}
