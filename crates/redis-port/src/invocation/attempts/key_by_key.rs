//! Commits changes without a transaction. Clients of other nodes can see a part of them, but two rivals never both win.

use std::time::Duration;

use tenure_api::Code;
use tenure_core::{LockName, Time};
use tenure_runtime::{Runtime, SystemRuntime};
use tenure_service::Freshness;

use super::{Attempts, Failure, read_all};
use crate::error::Error;
use crate::invocation::commit::{Commit, Committed};
use crate::invocation::progress::Progress;
use crate::keys::Entry;
use crate::transaction::{Change, Transaction};

/// Rivals that have both undone their acquires pause for a random time. It grows with their age, so that it outlasts an attempt.
const PAUSE_MAX: Duration = Duration::from_secs(1);

impl Attempts<'_> {
    /// False: a lock has changed.
    pub(super) async fn commit_key_by_key(
        &mut self,
        copy: &Transaction,
        changes: Vec<Change>,
        is_starving: bool,
    ) -> Result<bool, Failure> {
        if changes.iter().all(|it| it.action.is_extension()) {
            self.progress.skip_unchanged(copy);
            let tokens = is_starving.then_some(copy);
            return self.send_all(Commit { tokens, ..self.commit }, copy, &changes).await;
        }
        if self.wanted == Freshness::Local
            && copy.has_used_several_keys()
            && changes.iter().any(|it| it.lease.is_some())
        {
            // The copy was recent enough only for a transaction.
            return Ok(false);
        }
        let result = self.write_in_order(copy, changes).await;
        match &result {
            Ok(true) => {}
            Err(Failure::Service(error)) if is_unknown(error) => {}
            _ => self.undo_acquires().await.map_err(|_| Error::Unknown)?,
        }
        result
    }

    /// Acquires go first, because only they can be undone. The lowest name decides between rivals for the same keys.
    pub(in crate::invocation) async fn write_in_order(
        &mut self,
        copy: &Transaction,
        changes: Vec<Change>,
    ) -> Result<bool, Failure> {
        let (acquires, others): (Vec<_>, Vec<_>) =
            changes.into_iter().partition(|it| it.lease.is_none());
        let (first, rest) = acquires.split_at(acquires.len().min(1));
        Ok(self.send_all(self.commit, copy, first).await?
            && self.send_all(self.commit, copy, rest).await?
            && (acquires.is_empty() || self.are_others_unchanged(copy).await?)
            && self.send_all(self.commit, copy, &others).await?)
    }

    async fn send_all(
        &mut self,
        commit: Commit<'_>,
        copy: &Transaction,
        changes: &[Change],
    ) -> Result<bool, Failure> {
        let (mut is_done, mut errors) = (true, Vec::new());
        for (change, outcome) in changes.iter().zip(commit.send_all(changes).await) {
            is_done &= outcome.as_ref().is_ok_and(Committed::is_done);
            match outcome {
                Ok(outcome) => self.progress.record(copy, change, &outcome),
                Err(error) => errors.push(error),
            }
        }
        Ok(errors.into_iter().max_by_key(is_unknown).map_or(Ok(is_done), Err)?)
    }

    /// Of two rivals that each write and then read, at least one sees the other's write.
    async fn are_others_unchanged(&mut self, copy: &Transaction) -> Result<bool, Failure> {
        let (names, expected) = copy.unchanged_keys();
        let (locks, _) = read_all(self.commit.service, &names, Freshness::Current).await?;
        Ok(expected.iter().zip(&locks).all(|(expected, lock)| expected.is_met_by(lock)))
    }

    /// A grant with another deadline stays: its client has repeated the command at another node, and relies on it.
    pub(in crate::invocation) async fn undo_acquires(&mut self) -> Result<(), Failure> {
        let acquired @ [_, ..] = self.progress.only_acquired() else { return Ok(()) };
        let Commit { service, identity, .. } = self.commit;
        let names: Vec<_> = acquired.iter().map(|(name, _)| name.clone()).collect();
        let (locks, _) = read_all(service, &names, Freshness::Current).await?;
        self.origin.confirm_enrollment().await?;
        let release = |((name, deadline), lock): (&(LockName, Time), _)| {
            let grant = Entry::of(lock, &identity.name)?.grant?;
            let is_untouched =
                service.has_made_lease(&grant.lease) && grant.expires_at == *deadline;
            is_untouched.then(|| Change::release(name.clone(), grant.lease))
        };
        let releases: Vec<_> = acquired.iter().zip(locks).filter_map(release).collect();
        self.commit.send_all(&releases).await.into_iter().try_for_each(|it| it.map(drop))?;
        // The refusal is forgotten, too: the rival may be undoing its own acquires.
        self.progress = Progress::default();
        let runtime = SystemRuntime::current();
        let longest = runtime.now().since(self.origin.arrival).min(PAUSE_MAX);
        runtime.sleep(longest.mul_f64(runtime.random() as f64 / u64::MAX as f64)).await;
        Ok(())
    }
}

fn is_unknown(error: &tenure_service::Error) -> bool {
    matches!(error.code, Code::Unknown | Code::Bug)
}
