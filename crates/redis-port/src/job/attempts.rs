//! Executes a job: reads its locks, runs it on a copy, and commits its changes, again after a conflict.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tenure_api::Code;
use tenure_core::{LockName, Refusal, Time, Token};
use tenure_service::{Freshness, NewTtl};
use tokio::time::{Instant, sleep};

use super::commit::{Commit, Committed};
use super::decision::{Decision, Runner};
use super::shortcut::Shortcut;
use super::{Job, Pacing, Program};
use crate::Port;
use crate::channels::Publication;
use crate::error::{Error, Reason};
use crate::keys::{Entry, Value};
use crate::origin::{Origin, WriteGuard, WriteKind};
use crate::reply::Reply;
use crate::transaction::{Action, Change, Transaction};

pub(super) const CONFLICTS_MAX: usize = 8;
/// How long a job that was not executed is repeated, and the delay before each attempt.
const RETRY_MAX: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Right after an election, a node may not know yet which commands the new leader has.
const UNSUPPORTED_RETRIES_MAX: usize = 3;

pub(super) struct Attempts<'a> {
    runner: Runner<'a>,
    port: &'a Port,
    guard: WriteGuard<'a>,
    received_at: Instant,
    /// How recent the next read must be.
    wanted: Freshness,
    conflicts: usize,
    /// See [`Commit::first_deadline`].
    first_deadlines: BTreeMap<LockName, Time>,
    /// The locks that an attempt has changed although it has failed for others, as they were before. Later runs see them
    /// like that, and must make the same change.
    committed: BTreeMap<LockName, (Option<Entry>, Action)>,
}

#[derive(Debug)]
pub(super) enum Failure {
    /// It may be temporary.
    Service(tenure_service::Error),
    Final(Error),
}

impl<'a> Attempts<'a> {
    pub(super) fn new(
        job: &'a Job,
        program: &'a Program,
        port: &'a Port,
        pacing: &'a Pacing,
        origin: Origin<'a>,
    ) -> Self {
        Attempts {
            runner: Runner::new(job, program, pacing),
            port,
            guard: origin.guard(),
            received_at: origin.received_at,
            wanted: Freshness::Local,
            conflicts: 0,
            first_deadlines: BTreeMap::new(),
            committed: BTreeMap::new(),
        }
    }

    pub(super) async fn run(mut self) -> Result<Reply, Error> {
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
        Err(if self.committed.is_empty() { error } else { Error::Unknown })
    }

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

    /// What this node knows is enough, because the commit checks it.
    fn decide_by_shortcut(&self) -> Option<(Reply, Change)> {
        let shortcut = Shortcut::of(self.runner.program).filter(|_| self.conflicts == 0)?;
        let names @ [name] = &self.runner.names[..] else { return None };
        let lock = self.port.service.local_occupancies(names).ok()?.0.pop()?;
        shortcut.decide(name, Entry::of(lock, &self.runner.job.identity.name))
    }

    /// False: the lock has changed.
    async fn commit_shortcut(&mut self, change: &Change) -> Result<bool, Failure> {
        self.guard
            .check(change.lease.map_or(WriteKind::Acquire, WriteKind::ReleaseByValue))
            .await?;
        let (service, identity) = (&self.port.service, &self.runner.job.identity);
        let commit = Commit { service, identity, first_deadline: None, token: None };
        let is_committed = matches!(commit.send(change).await?, Committed::All);
        if !is_committed {
            self.count_conflict();
        }
        Ok(is_committed)
    }

    fn count_conflict(&mut self) {
        self.wanted = self.wanted.max(Freshness::Current);
        self.conflicts += 1;
    }

    /// What was not executed is repeated, unless the client is better served by another node.
    fn can_retry(&self, code: Code, retries: usize) -> bool {
        let is_temporary = match code {
            Code::NotSupported => retries < UNSUPPORTED_RETRIES_MAX,
            code => code == Code::Unavailable,
        };
        is_temporary && self.port.check_ready().is_ok() && self.received_at.elapsed() < RETRY_MAX
    }

    /// Runs the program until the copy has all its keys, and is recent enough for its result.
    pub(super) async fn decide(&mut self) -> Result<Decision, Failure> {
        loop {
            let (names, service) = (&self.runner.names, &self.port.service);
            let (locks, freshness) = match self.wanted {
                _ if names.is_empty() => (Vec::new(), Freshness::CurrentTimes),
                Freshness::Local => service.local_occupancies(names)?,
                wanted => service.occupancies(names, wanted).await?,
            };
            let stored =
                names.iter().zip(locks).map(|(name, lock)| match self.committed.get(name) {
                    Some((before, _)) => before.clone(),
                    None => Entry::of(lock, &self.runner.job.identity.name),
                });
            let decision = self.runner.decide(stored.collect()).await;
            if let Some((database, key)) = decision.copy.absent_key()
                && self.runner.add_database(*database, key)?
            {
                continue;
            }
            let needed = decision.needed_freshness();
            self.wanted = freshness.max(needed);
            if freshness >= needed {
                return Ok(decision);
            }
        }
    }

    /// Commits a decision. `None`: a lock has changed, and the job needs another attempt.
    pub(super) async fn conclude(
        &mut self,
        Decision { copy, result }: Decision,
    ) -> Result<Option<Reply>, Failure> {
        let (reply, mut changes) = result?;
        if !changes.is_empty() && copy.only_read().next().is_some() {
            Box::pin(self.runner.check_independence(&copy, &changes)).await?;
        }
        let publications = self.publications(&copy, &changes)?;
        if !self.committed.is_empty() {
            self.remove_committed(&mut changes)?;
        }
        match self.commit(&copy, &changes).await? {
            Committed::All => {
                if let Program::Watch(watch) = self.runner.program {
                    watch.record(&copy);
                }
                for publication in publications {
                    self.port.channels.publish(publication);
                }
                return Ok(Some(reply));
            }
            // Reads could find a busy lock available again and again. After an old read, the holder may be this client.
            Committed::Refused(refusal) if self.wanted >= Freshness::Current => {
                if let Some(reply) =
                    Box::pin(self.reply_to_refusal(&changes[0].names, &refusal)).await
                {
                    return Ok(Some(reply));
                }
            }
            _ => {}
        }
        self.count_conflict();
        if self.conflicts < CONFLICTS_MAX {
            return Ok(None);
        }
        let text = format!(
            "TRYAGAIN Tenure has not executed this command: its keys changed {CONFLICTS_MAX} times meanwhile"
        );
        Err(Error::Rejected(Reason::Conflict, text).into())
    }

    fn publications(
        &self,
        copy: &Transaction,
        changes: &[Change],
    ) -> Result<Vec<Publication>, Error> {
        if copy.messages().is_empty() {
            return Ok(Vec::new());
        }
        let about = changes.first().map(|change| &change.names[0]).or(self.runner.names.first());
        let (messages, identity) = (copy.messages().iter(), &self.runner.job.identity);
        messages
            .map(|(channel, message)| Publication::new(channel, message, about, identity))
            .collect()
    }

    fn remove_committed(&self, changes: &mut Vec<Change>) -> Result<(), Error> {
        for (name, (_, action)) in &self.committed {
            let same =
                changes.iter_mut().find(|it| it.action == *action && it.names.contains(name));
            same.ok_or(Error::Unknown)?.names.retain(|other| other != name);
        }
        changes.retain(|change| !change.names.is_empty());
        Ok(())
    }

    async fn commit(
        &mut self,
        copy: &Transaction,
        changes: &[Change],
    ) -> Result<Committed, Failure> {
        let Some(first) = changes.first() else { return Ok(Committed::All) };
        let has_compared = matches!(first.action, Action::Release)
            && self.runner.program.can_compare_values()
            && copy.has_read_changed_values();
        self.guard.check(write_kind(changes, has_compared)).await?;
        if changes.len() > 1 {
            return Box::pin(self.commit_each(copy, changes)).await;
        }
        let outcome = self.prepare(copy, first).send(first).await?;
        if let Committed::Only(names) = &outcome {
            self.record(copy, names, &first.action);
        }
        Ok(outcome)
    }

    /// Sends the changes of several grants at the same time, so that they share a sync.
    async fn commit_each(
        &mut self,
        copy: &Transaction,
        changes: &[Change],
    ) -> Result<Committed, Failure> {
        let commits: Vec<_> =
            changes.iter().map(|change| self.prepare(copy, change).send(change)).collect();
        let (mut whole, mut errors) = (Committed::All, Vec::new());
        for (change, outcome) in changes.iter().zip(join_all(commits).await) {
            match outcome {
                Ok(Committed::All) => self.record(copy, &change.names, &change.action),
                Ok(Committed::Only(names)) => {
                    self.record(copy, &names, &change.action);
                    whole = Committed::Only(names);
                }
                Ok(Committed::Refused(_)) => {
                    unreachable!("an acquire is the only change of its job")
                }
                Err(error) => errors.push(error),
            }
        }
        let worst =
            errors.into_iter().max_by_key(|error| matches!(error.code, Code::Unknown | Code::Bug));
        worst.map_or(Ok(whole), |error| Err(error.into()))
    }

    fn prepare(&mut self, copy: &Transaction, change: &Change) -> Commit<'a> {
        let first_deadline = match change.action {
            // It must check the TTL that it has read.
            Action::Amend { .. } if copy.has_read_ttl() => None,
            Action::Shorten { if_expires_at, .. }
            | Action::Amend { ttl: NewTtl::Exactly { if_expires_at, .. }, .. } => {
                Some(*self.first_deadlines.entry(change.names[0].clone()).or_insert(if_expires_at))
            }
            _ => None,
        };
        // A holder that re-enters all the time would otherwise keep its own watchdog from extending.
        let token = if self.conflicts > 0 { token_of_hash(copy, change) } else { None };
        Commit {
            service: &self.port.service,
            identity: &self.runner.job.identity,
            first_deadline,
            token,
        }
    }

    fn record(&mut self, copy: &Transaction, names: &[LockName], action: &Action) {
        for (name, before) in copy.stored().filter(|(name, _)| names.contains(name)) {
            self.committed.insert(name.clone(), (before.clone(), action.clone()));
        }
    }

    /// Runs the program on what a refusal shows: the locks that are in the way, and the holders of the first one.
    async fn reply_to_refusal(&self, wanted: &[LockName], refusal: &Refusal) -> Option<Reply> {
        let (blocked, holders) = match refusal {
            Refusal::Held(held) => (&held.blocked_by[..], &held.holders[..]),
            Refusal::CapacityMismatch { name, .. } => (std::slice::from_ref(name), &[][..]),
            _ => (wanted, &[][..]),
        };
        let entry = |name| {
            let position = blocked.iter().position(|blocked| blocked == name)?;
            Some(Entry::of_refusal(holders.first().filter(|_| position == 0)))
        };
        let Decision { copy, result } =
            self.runner.decide(self.runner.names.iter().map(entry).collect()).await;
        let shows_all = blocked.len() == 1 && !holders.is_empty();
        let is_enough = shows_all
            || !copy.has_read_ttl()
                && copy.read_values().all(|name| !blocked.iter().skip(1).any(|it| it == name));
        let is_known = is_enough && copy.only_read().all(|name| wanted.contains(name));
        let (reply, changes) = result.ok()?;
        (is_known && changes.is_empty() && copy.messages().is_empty()).then_some(reply)
    }
}

/// The leases of several grants are combined, so that the result differs if a later attempt turns to another grant.
fn write_kind(changes: &[Change], has_compared_values: bool) -> WriteKind {
    let can_end_grant =
        |change: &&Change| !matches!(change.action, Action::Renew { .. } | Action::RenewIf { .. });
    let leases = changes.iter().filter(can_end_grant).filter_map(|change| change.lease);
    let combined = leases.reduce(|all, lease| std::array::from_fn(|at| all[at] ^ lease[at]));
    match (&changes[0].action, combined) {
        (Action::Acquire { .. }, _) => WriteKind::Acquire,
        (_, None) => WriteKind::Extend,
        (Action::Release, Some(lease)) if has_compared_values => WriteKind::ReleaseByValue(lease),
        (_, Some(lease)) => WriteKind::Other(lease),
    }
}

fn token_of_hash(copy: &Transaction, change: &Change) -> Option<Token> {
    let (_, entry) = copy.stored().find(|(name, _)| **name == change.names[0])?;
    entry.as_ref().filter(|entry| matches!(entry.value, Value::Hash(_)))?.token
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
