//! A command on keys, a script or a transaction, with its checked keys.

mod attempts;
mod commit;
mod decision;
mod pacing;
mod program;
mod shortcut;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::sync::Arc;

use tenure_core::{LockName, limits};
use tenure_service::Identity;

use crate::error::Error;
use crate::keys::{Database, Entry};
use crate::origin::Origin;
use crate::reply::Reply;
use crate::scan::{KEYS_MAX, Scan};
use crate::{Client, Port};
use attempts::Attempts;
pub(crate) use pacing::Pacing;
pub(crate) use program::{Call, Program, QUEUED_BYTES_MAX, Watch};

pub(crate) struct Job {
    identity: Arc<Identity>,
    database: Database,
    /// The locks of its keys in that database, and the watched ones; sorted and distinct.
    names: Vec<LockName>,
    work: Work,
}

pub(crate) enum Work {
    Run(Program),
    Scan(Scan),
}

/// With which other jobs of its connection a job keeps its order.
pub(crate) enum Order<'a> {
    /// Those that have one of these distinct names.
    Keys(Cow<'a, [LockName]>),
    All,
}

impl Job {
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
        if names.len() > limits::LOCKS_IN_REQUEST_MAX {
            let max = limits::LOCKS_IN_REQUEST_MAX;
            return Err(Error::limit(format_args!("it has more than {max} keys")));
        }
        // A script may select another database, or use a key as a channel. Its keys are checked when it uses them.
        if !matches!(work, Work::Run(Program::Single(Call::Script { .. }))) {
            names.iter().try_for_each(|name| identity.must_cover(name))?;
        }
        Ok(Job { identity, database, names, work })
    }

    /// Applies the limits of the server and of the API key.
    pub(crate) fn admit(&self, port: &Port, client: &mut dyn Client) -> Result<(), Error> {
        let commands = match &self.work {
            Work::Run(program) => program.calls().len().max(1),
            Work::Scan(_) => 1,
        };
        client
            .admit(&self.identity.name, commands, &|| self.is_essential(port))
            .map_err(Error::limit)
    }

    /// Whether it may be a step of an extension or a release. Libraries use scripts, reads and transactions for these, so
    /// it is anything but a plain acquire on locks that its API key holds.
    fn is_essential(&self, port: &Port) -> bool {
        let is_own = |lock| Entry::of(lock, &self.identity.name).is_some_and(|entry| entry.is_own);
        matches!(&self.work, Work::Run(program) if !program.calls().iter().any(Call::is_acquire))
            && !self.names.is_empty()
            && port
                .service
                .local_occupancies(&self.names)
                .is_ok_and(|(locks, _)| locks.into_iter().all(is_own))
    }

    pub(crate) fn names(&self) -> &[LockName] {
        &self.names
    }

    /// A script can select any database, so a key has one order in all of them.
    pub(crate) fn order(&self) -> Order<'_> {
        match &self.work {
            Work::Scan(_) => Order::All,
            _ if self.names.iter().all(|name| !name.as_str().starts_with("db")) => {
                Order::Keys(Cow::Borrowed(&self.names))
            }
            _ => {
                let name = |name| Database::default().lock_name(ordered_part(name).as_bytes());
                let mut names: Vec<_> = self.names.iter().map(name).collect();
                names.sort();
                names.dedup();
                Order::Keys(names.into())
            }
        }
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
    ) -> Result<Reply, Error> {
        match &self.work {
            Work::Run(program) => Attempts::new(self, program, port, pacing, origin).run().await,
            Work::Scan(scan) => Box::pin(scan.run(port, &self.identity, self.database)).await,
        }
    }
}

/// A name without its databases.
fn ordered_part(name: &LockName) -> &str {
    let mut rest = name.as_str();
    loop {
        match Database::split(rest.as_bytes()).1.len() {
            bytes if bytes == rest.len() => return rest,
            bytes => rest = &rest[rest.len() - bytes..],
        }
    }
}
