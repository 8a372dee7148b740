//! A command on keys or a script, with its checked keys.

mod attempts;
mod pacing;

use std::sync::Arc;

use bytes::Bytes;
use tenure_core::{LockName, limits};
use tenure_service::{Identity, Service};
use tokio::time::Instant;

use crate::error::Error;
use crate::keys::Database;
use crate::reply::Reply;
use crate::script::{RESULT_BYTES_MAX, Script};
use crate::transaction::{Change, Transaction};
use crate::verb::Verb;
use attempts::Attempts;
pub(crate) use pacing::Pacing;

/// The words of `EVAL` before its keys.
pub(crate) const SCRIPT_WORDS: usize = 3;

pub(crate) struct Job {
    identity: Arc<Identity>,
    database: Database,
    /// The distinct locks of its keys.
    names: Vec<LockName>,
    program: Program,
    /// The whole command.
    words: Vec<Bytes>,
    received_at: Instant,
    /// Its client has left during a stall of the server.
    pub(crate) is_abandoned: bool,
}

pub(crate) enum Program {
    Command(Verb),
    /// With its number of keys.
    Script(Arc<Script>, usize),
}

impl Job {
    /// Checks the keys.
    pub(crate) fn new(
        identity: Arc<Identity>,
        database: Database,
        program: Program,
        words: Vec<Bytes>,
    ) -> Result<Self, Error> {
        let name = |key: &Bytes| database.lock_name(key);
        let mut names: Vec<LockName> = match &program {
            Program::Command(verb) => verb.keys(&words[1..]).map(name).collect::<Result<_, _>>(),
            Program::Script(_, keys) => words[SCRIPT_WORDS..][..*keys].iter().map(name).collect(),
        }?;
        if names.len() > limits::LOCKS_IN_REQUEST_MAX {
            let max = limits::LOCKS_IN_REQUEST_MAX;
            return Err(Error::limit(format_args!("it has more than {max} keys")));
        }
        names.iter().try_for_each(|name| identity.must_cover(name))?;
        names.sort();
        names.dedup();
        Ok(Job {
            identity,
            database,
            names,
            program,
            words,
            received_at: Instant::now(),
            is_abandoned: false,
        })
    }

    pub(crate) fn names(&self) -> &[LockName] {
        &self.names
    }

    /// About how large its reply can be.
    pub(crate) fn reply_bytes_max(&self) -> usize {
        match self.program {
            Program::Command(_) => self.words.len() * limits::NOTE_BYTES_MAX,
            Program::Script(..) => RESULT_BYTES_MAX,
        }
    }

    pub(crate) async fn run(&self, service: &Service, pacing: &Pacing) -> Result<Reply, Error> {
        match self.program {
            // The keys can belong to different grants.
            Program::Command(Verb::Del) if self.words.len() > 2 => {
                Box::pin(self.delete_each(service, pacing)).await
            }
            _ => Attempts::new(self, service, pacing).run().await,
        }
    }

    async fn delete_each(&self, service: &Service, pacing: &Pacing) -> Result<Reply, Error> {
        let mut deleted = 0;
        for key in &self.words[1..] {
            let (program, words) =
                (Program::Command(Verb::Del), vec![self.words[0].clone(), key.clone()]);
            let job = Job::new(self.identity.clone(), self.database, program, words)?;
            let job = Job { is_abandoned: self.is_abandoned, ..job };
            match Attempts::new(&job, service, pacing).run().await {
                Ok(reply) => deleted += usize::from(reply == Reply::Integer(1)),
                Err(Error::Unavailable(_)) if deleted > 0 => return Err(Error::Unknown),
                Err(error) => return Err(error),
            }
        }
        Ok(Reply::count(deleted))
    }

    /// An abandoned job may only release the grant of its client. A plain `DEL` could release that of a later holder.
    fn check_change(&self, change: &Change) -> Result<(), Error> {
        let names_a_value = match self.program {
            Program::Command(verb) => {
                matches!(verb, Verb::DelEx | Verb::DelIfEq) && self.words.len() > 2
            }
            Program::Script(_, keys) => self.words.len() > SCRIPT_WORDS + keys,
        };
        if !self.is_abandoned || names_a_value && matches!(change, Change::Release(_)) {
            return Ok(());
        }
        Err(Error::unavailable("the connection was closed while the server was stalled"))
    }

    fn execute(&self, transaction: &mut Transaction) -> Result<Reply, Error> {
        match &self.program {
            Program::Command(verb) => {
                let arguments: Vec<&[u8]> = self.words[1..].iter().map(|word| &word[..]).collect();
                transaction.execute(*verb, &arguments)
            }
            Program::Script(script, keys) => {
                let (keys, arguments) = self.words[SCRIPT_WORDS..].split_at(*keys);
                script.run(transaction, keys, arguments)
            }
        }
    }
}
