//! Executes an invocation: reads its locks, runs it on a copy, and commits its changes, again after a conflict.
//!
//! No other command of this node uses the keys meanwhile. So only an expiry, a native client or another node causes a conflict.

use std::slice;
use std::time::Duration;

use tenure_api::Code;
use tenure_core::{LockName, Occupancy, limits};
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
use crate::term::{Access, OUTAGE_WAIT_MAX, Permit};
use crate::transaction::{Action, Change, Transaction};

/// After these conflicts, the other nodes have to wait for the invocation.
const SHARED_CONFLICTS_MAX: usize = 3;
/// Besides one for each key. Only a server of an earlier version can cause so many.
const CONFLICTS_MAX: usize = 100;
/// Before an invocation that was not executed is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Right after an election, a node may not know yet which commands the new leader has.
const UNSUPPORTED_RETRIES_MAX: usize = 3;

pub(super) struct Attempts<'a> {
    runner: Runner<'a>,
    port: &'a Port,
    commit: Commit<'a>,
    origin: Origin<'a>,
    turn: Turn<'a>,
    access: Access,
    permit: Option<Permit<'a>>,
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
        // The second key of a script may be only a channel. Its run shows that.
        let (access, wanted) = match runner.names.len() {
            0..=2 => (Access::Shared, Freshness::Local),
            _ => (Access::Exclusive, Freshness::Current),
        };
        let commit = Commit { service: &port.service, identity: &runner.invocation.identity };
        let (permit, conflicts, progress) = Default::default();
        Attempts { runner, port, commit, origin, turn, access, permit, wanted, conflicts, progress }
    }

    pub(super) async fn run(&mut self) -> Result<Reply, Error> {
        let mut retries = 0;
        let error = loop {
            match self.attempt().await {
                Ok(Some(reply)) => return Ok(reply),
                Ok(None) => {}
                Err(Failure::Service(error)) if self.can_retry(error.code, retries) => {
                    retries += 1;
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
    fn can_retry(&self, code: Code, retries: usize) -> bool {
        let is_temporary = match code {
            Code::NotSupported => retries < UNSUPPORTED_RETRIES_MAX,
            code => code == Code::Unavailable,
        };
        let age = system_time().since(self.origin.arrival);
        is_temporary && self.port.check_ready().is_ok() && age < OUTAGE_WAIT_MAX
    }

    /// `None`: the invocation needs another attempt.
    async fn attempt(&mut self) -> Result<Option<Reply>, Failure> {
        self.get_permit().await?;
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

    async fn get_permit(&mut self) -> Result<(), Error> {
        if let (None, Some(term)) = (&self.permit, self.origin.term) {
            // Other nodes must not wait for a whole pipeline of slow scripts.
            self.runner.pacing.pause().await;
            self.permit = Some(term.permit(self.access, self.origin.arrival).await?);
        }
        Ok(())
    }

    /// True: the invocation must read again, when the other nodes have paused.
    fn demand_exclusive_access(&mut self) -> bool {
        let is_lacking = self.access == Access::Shared && self.origin.term.is_some();
        if is_lacking {
            (self.access, self.permit) = (Access::Exclusive, None);
            self.wanted = self.wanted.max(Freshness::Current);
            self.progress.forget_refusals();
        }
        is_lacking
    }

    fn count_conflict(&mut self) -> Result<(), Error> {
        self.wanted = self.wanted.max(Freshness::Current);
        self.conflicts += 1;
        if self.conflicts >= SHARED_CONFLICTS_MAX {
            self.demand_exclusive_access();
        }
        if self.conflicts > CONFLICTS_MAX + self.runner.names.len() {
            let text = "TRYAGAIN Tenure has not executed this command: its keys keep changing";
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
        self.origin.confirm_term().await?;
        self.begin_write(slice::from_ref(change), change.lease.is_some())?;
        match self.commit.send(change).await? {
            Committed::All => return Ok(true),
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
        let Commit { service, identity } = self.commit;
        loop {
            self.get_permit().await?;
            let (locks, freshness) = self.read().await?;
            let entry = |(name, lock)| self.progress.entry(name, Entry::of(lock, &identity.name));
            let stored = self.runner.names.iter().zip(locks).map(entry).collect();
            let decision = self.runner.decide(stored, service.format_version()).await;
            let needed = decision.needed_freshness();
            self.wanted = freshness.max(needed);
            let must_run_again = self.runner.add_absent_key(&decision.copy)?
                || decision.copy.has_used_several_keys() && self.demand_exclusive_access()
                || freshness < needed
                // A refusal does not show whether the client may change the key.
                || decision.result.is_err() && self.progress.forget_refusals()
                || self.runner.add_latch(&decision, service).await?;
            if !must_run_again {
                return Ok(decision);
            }
        }
    }

    async fn read(&mut self) -> Result<(Vec<Occupancy>, Freshness), tenure_service::Error> {
        let (service, wanted) = (&self.port.service, self.wanted);
        let name = match &self.runner.names[..] {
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
        let (locks, freshness) = service.occupancies(&self.runner.names, wanted).await?;
        let read = Read { name: name.clone(), began_at, lock: locks[0].clone(), freshness };
        self.turn.last_read = Some(Box::new(read));
        Ok((locks, freshness))
    }

    /// Commits a decision. `None`: a lock has changed, and the invocation needs another attempt.
    pub(super) async fn conclude(
        &mut self,
        Decision { copy, result }: Decision,
    ) -> Result<Option<Reply>, Failure> {
        self.origin.confirm_term().await?;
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
        if copy.has_used_several_keys() {
            return Box::pin(self.commit_several(copy, changes)).await;
        }
        let outcome = self.commit.send(&changes[0]).await?;
        let is_done = matches!(outcome, Committed::All);
        if !is_done {
            self.progress.record(copy, &changes[0], &outcome);
        }
        Ok(is_done)
    }

    /// Acquires go first: a native client or a quota can refuse one, and only they can be undone.
    async fn commit_several(
        &mut self,
        copy: &Transaction,
        changes: Vec<Change>,
    ) -> Result<bool, Failure> {
        let (acquires, others): (Vec<_>, Vec<_>) =
            changes.into_iter().partition(|it| it.lease.is_none());
        let mut result = self.send_all(copy, &acquires).await;
        if let Ok(true) = result {
            result = self.send_all(copy, &others).await;
        }
        match &result {
            // The access was exclusive only while the term lasted.
            Ok(true) => self.origin.confirm_term().await?,
            Err(error) if is_unknown(error) => {}
            _ => self.undo_acquires().await.map_err(|_| Error::Unknown)?,
        }
        Ok(result?)
    }

    async fn send_all(
        &mut self,
        copy: &Transaction,
        changes: &[Change],
    ) -> Result<bool, tenure_service::Error> {
        let (mut is_done, mut errors) = (true, Vec::new());
        for (change, outcome) in changes.iter().zip(self.commit.send_all(changes).await) {
            is_done &= matches!(outcome, Ok(Committed::All));
            match outcome {
                Ok(outcome) => self.progress.record(copy, change, &outcome),
                Err(error) => errors.push(error),
            }
        }
        errors.into_iter().max_by_key(is_unknown).map_or(Ok(is_done), Err)
    }

    /// While the term lasts, no Redis client can have seen them, or acquired one of these locks.
    async fn undo_acquires(&mut self) -> Result<(), Failure> {
        let Some(names) = self.progress.only_acquired().filter(|it| !it.is_empty()) else {
            return Ok(());
        };
        let Commit { service, identity } = self.commit;
        let (locks, _) = read_all(service, &names, Freshness::Current).await?;
        self.origin.confirm_term().await?;
        let release = |(name, lock)| {
            let lease = Entry::of(lock, &identity.name)?.grant?.lease;
            service.has_made_lease(&lease).then(|| Change::release(name, lease))
        };
        let releases: Vec<_> = names.into_iter().zip(locks).filter_map(release).collect();
        self.commit.send_all(&releases).await.into_iter().try_for_each(|it| it.map(drop))?;
        self.progress.forget_committed();
        Ok(())
    }
}

async fn read_all(
    service: &Service,
    names: &[LockName],
    wanted: Freshness,
) -> Result<(Vec<Occupancy>, Freshness), tenure_service::Error> {
    let (mut all, mut least) = (Vec::new(), Freshness::CurrentTimes);
    for part in names.chunks(limits::LOCKS_IN_REQUEST_MAX) {
        let (locks, freshness) = service.occupancies(part, wanted).await?;
        all.extend(locks);
        least = least.min(freshness);
    }
    Ok((all, least))
}

fn is_unknown(error: &tenure_service::Error) -> bool {
    matches!(error.code, Code::Unknown | Code::Bug)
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
