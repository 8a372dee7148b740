//! A command on keys, a script or a transaction, with its checked keys.

mod attempts;
mod commit;
mod decision;
mod pacing;
mod program;
mod progress;
mod shortcut;
#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;

use tenure_core::{LockName, limits};
use tenure_service::Identity;

use crate::error::Error;
use crate::key_order::Turn;
use crate::keys::{Database, Entry};
use crate::origin::Origin;
use crate::reply::Reply;
use crate::scan::{KEYS_MAX, Scan};
use crate::transaction::Change;
use crate::{Client, Port};
use attempts::Attempts;
use decision::Runner;
pub(crate) use pacing::Pacing;
pub(crate) use program::{Call, Program, QUEUED_BYTES_MAX, Watch};

/// Redisson's watchdog extends as many locks in one script as its user has set.
const NAMES_MAX: usize = 32_000;

pub(crate) struct Invocation {
    identity: Arc<Identity>,
    database: Database,
    /// The locks of its keys in that database, and the watched ones; sorted and distinct.
    names: Vec<LockName>,
    work: Work,
    /// The reply if it turns out to acquire a lock.
    exceeded_limit: Option<Error>,
}

pub(crate) enum Work {
    Run(Program),
    Scan(Scan),
}

impl Work {
    fn is_script(&self) -> bool {
        matches!(self, Work::Run(Program::Single(Call::Script { .. })))
    }
}

impl Invocation {
    /// Checks the keys.
    pub(crate) fn new(
        identity: Arc<Identity>,
        database: Database,
        work: Work,
    ) -> Result<Self, Error> {
        let mut names = Vec::new();
        if let Work::Run(program) = &work {
            program.add_names(database, &mut names);
        }
        names.sort();
        names.dedup();
        if names.len() > NAMES_MAX {
            return Err(Error::limit(format_args!("it must not use more than {NAMES_MAX} keys")));
        }
        // A script may select another database, or use a key as a channel. Its keys are checked when it uses them.
        if !work.is_script() {
            names.iter().try_for_each(|name| identity.must_cover(name))?;
        }
        Ok(Invocation { identity, database, names, work, exceeded_limit: None })
    }

    /// Applies the limits of the server and of the API key.
    pub(crate) fn admit(&mut self, port: &Port, client: &mut dyn Client) -> Result<(), Error> {
        let commands = match &self.work {
            Work::Run(program) => program.calls().len().max(1),
            Work::Scan(_) => 1,
        };
        let is_essential = || self.held_locks(port) == self.names.len().max(1);
        let mut admitted = client.admit(&self.identity.name, commands, &is_essential);
        // A batch of renewals also has keys that were released meanwhile.
        if admitted.is_err() && self.work.is_script() && self.held_locks(port) > 0 {
            self.exceeded_limit = admitted.err().map(Error::limit);
            admitted = client.admit(&self.identity.name, commands, &|| true);
        }
        admitted.map_err(Error::limit)
    }

    /// Applies the limits that depend on the changes, before any of them is made.
    fn check_limits(&self, changes: &[Change]) -> Result<(), Error> {
        let longest = changes.iter().filter_map(|change| change.action.ttl()).max();
        if let Some(max) = self.identity.ttl_max.filter(|max| longest > Some(*max)) {
            return Err(Error::limit(format_args!(
                "the lock must have a TTL of at most {max:?}, the max_ttl of the API key"
            )));
        }
        let acquires = changes.iter().any(|change| change.lease.is_none());
        self.exceeded_limit.clone().filter(|_| acquires).map_or(Ok(()), Err)
    }

    /// The number of locks that it may extend or release: those that its API key holds. Libraries use scripts, reads and
    /// transactions for that.
    fn held_locks(&self, port: &Port) -> usize {
        let (locks, _) =
            port.service.local_occupancies(self.changeable_names()).unwrap_or_default();
        let entries = locks.into_iter().filter_map(|lock| Entry::of(lock, &self.identity.name));
        entries.filter(|entry| entry.is_own).count()
    }

    pub(crate) fn names(&self) -> &[LockName] {
        &self.names
    }

    /// Its locks, unless it has a plain acquire.
    pub(crate) fn changeable_names(&self) -> &[LockName] {
        match &self.work {
            Work::Run(program) if program.calls().iter().any(Call::is_acquire) => &[],
            _ => &self.names,
        }
    }

    pub(crate) fn is_scan(&self) -> bool {
        matches!(self.work, Work::Scan(_))
    }

    /// The names by which it is ordered. A script can select any database, so a key has one order in all of them. It
    /// delays no command on a key that its API key cannot use.
    pub(crate) fn ordered_names(&self) -> Vec<LockName> {
        let is_usable = |name: &&LockName| {
            let key = Database::split(name.as_str().as_bytes()).1;
            let mut in_any = Database::all()
                .flat_map(|it| [key, name.as_str().as_bytes()].map(|key| it.lock_name(key)));
            self.identity.covers(name.as_str())
                || in_any.any(|it| self.identity.covers(it.as_str()))
        };
        let mut names: Vec<_> =
            self.names.iter().filter(is_usable).map(without_databases).collect();
        names.sort();
        names.dedup();
        names
    }

    /// About how large its reply can be, with what it keeps of earlier commands.
    pub(crate) fn reply_bytes_max(&self) -> usize {
        match &self.work {
            Work::Run(program) => program.bytes_max(),
            Work::Scan(_) => KEYS_MAX * limits::NAME_BYTES_MAX,
        }
    }

    pub(crate) async fn run(
        &self,
        port: &Port,
        pacing: &Pacing,
        origin: Origin<'_>,
        mut turn: Turn<'_>,
    ) -> Result<Reply, Error> {
        turn.wait().await;
        match &self.work {
            Work::Run(program) => {
                Attempts::new(Runner::new(self, program, pacing), port, origin, turn).run().await
            }
            Work::Scan(scan) => Box::pin(scan.run(port, &self.identity, self.database)).await,
        }
    }
}

fn without_databases(name: &LockName) -> LockName {
    match Database::split(name.as_str().as_bytes()) {
        (database, _) if database == Database::default() => name.clone(),
        (_, key) => without_databases(&Database::default().lock_name(key)),
    }
}
