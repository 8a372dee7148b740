//! Runs a program on a copy, and finds what the copy has lacked.

use std::borrow::Cow;
use std::time::{Duration, SystemTime};

use tenure_core::LockName;
use tenure_service::{Freshness, NewTtl, Service};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::block_in_place;

use super::{Invocation, Pacing, Program};
use crate::channels::Publication;
use crate::error::Error;
use crate::keys::{Auxiliary, Entry, LatchId};
use crate::reply::Reply;
use crate::transaction::{Action, Change, Transaction};

pub(super) struct Runner<'a> {
    pub(super) invocation: &'a Invocation,
    pub(super) program: &'a Program,
    /// The locks of the copy. The API key covers them.
    pub(super) names: Cow<'a, [LockName]>,
    pub(super) pacing: &'a Pacing,
    /// The latch with which the lock was released before.
    stored_latch: Option<LatchId>,
    /// The same in all runs, so that their changes can be compared.
    now: Duration,
}

/// A run on a copy.
pub(super) struct Decision {
    pub(super) copy: Transaction,
    pub(super) result: Result<(Reply, Vec<Change>), Error>,
}

impl<'a> Runner<'a> {
    pub(super) fn new(
        invocation: &'a Invocation,
        program: &'a Program,
        pacing: &'a Pacing,
    ) -> Self {
        let is_covered = |name: &LockName| invocation.identity.covers(name.as_str());
        let mut names = Cow::from(&invocation.names);
        if !invocation.identity.prefixes.is_empty() && !names.iter().all(is_covered) {
            names.to_mut().retain(is_covered);
        }
        Runner {
            invocation,
            program,
            names,
            pacing,
            stored_latch: None,
            now: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(),
        }
    }

    pub(super) async fn decide(&self, stored: Vec<Option<Entry>>) -> Decision {
        let mut copy = Transaction::new(self.invocation.database, self.now, &self.names, stored);
        copy.stored_latch = self.stored_latch;
        let reply = self.pacing.run(|| self.execute(&mut copy)).await;
        let result = reply.and_then(|reply| Ok((reply, copy.changes()?)));
        Decision { copy, result }
    }

    /// During a long run, another thread takes over the other connections. A runtime without threads of its own cannot
    /// do that.
    fn execute(&self, copy: &mut Transaction) -> Result<Reply, Error> {
        if self.program.may_run_long()
            && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread
        {
            return block_in_place(|| self.program.execute(copy));
        }
        self.program.execute(copy)
    }

    /// Adds the locks of a database that a script has selected for one of its keys, or an [`Auxiliary`] key that it has
    /// used as a lock. False: it has done neither.
    pub(super) fn add_absent_key(&mut self, copy: &Transaction) -> Result<bool, Error> {
        let absent = copy.absent_key().filter(|(_, key)| self.program.has_key(key));
        let Some((database, key)) = absent else { return Ok(false) };
        if Auxiliary::of(key) == Some(Auxiliary::Latch) {
            return Err(Error::reserved_key(key));
        }
        let (identity, names) = (&self.invocation.identity, self.names.to_mut());
        identity.must_cover(database.lock_name(key))?;
        names.push(database.lock_name(key));
        self.program.add_names(*database, names);
        names.retain(|name| identity.covers(name.as_str()));
        names.sort();
        names.dedup();
        Ok(true)
    }

    /// Adds the latch that an unlock without effect has looked for. False: it is no repetition of a release.
    pub(super) async fn add_latch(
        &mut self,
        decision: &Decision,
        service: &Service,
    ) -> Result<bool, tenure_service::Error> {
        let (Some(latch), None, [name], []) =
            (decision.copy.absent_latch(), self.stored_latch, &self.names[..], decision.changes())
        else {
            return Ok(false);
        };
        let is_stored = service.was_released_by(&self.invocation.identity, name, latch).await?;
        self.stored_latch = is_stored.then_some(latch);
        Ok(is_stored)
    }

    pub(super) fn publications(
        &self,
        copy: &Transaction,
        changes: &[Change],
    ) -> Result<Vec<Publication>, Error> {
        let about = changes.first().map(|change| &change.names[0]).or(self.names.first());
        let (messages, identity) = (copy.messages().iter(), &self.invocation.identity);
        messages
            .map(|(channel, message)| Publication::new(channel, message, about, identity))
            .collect()
    }
}

impl Decision {
    fn changes(&self) -> &[Change] {
        self.result.as_ref().map_or(&[], |(_, changes)| changes)
    }

    pub(super) fn is_extension(&self) -> bool {
        self.changes().iter().all(|change| change.action.is_extension())
    }

    /// How recent the copy must have been. What the node knows is enough if the commit checks all of it, and a commit that
    /// fails leaves nothing behind.
    pub(super) fn needed_freshness(&self, has_transactions: bool) -> Freshness {
        let is_atomic = has_transactions || !self.copy.has_used_several_keys();
        let is_checked = |change: &Change| match change.action {
            Action::Acquire { .. } => true,
            Action::Release { .. } | Action::Amend { ttl: NewTtl::Keep, .. } => is_atomic,
            _ => false,
        };
        match self.changes() {
            _ if self.copy.has_read_ttl() => Freshness::CurrentTimes,
            changes @ [_, ..]
                if !self.copy.has_watched_keys() && changes.iter().all(is_checked) =>
            {
                Freshness::Local
            }
            _ => Freshness::Current,
        }
    }
}
