//! What an invocation runs on the copy of its keys.

use std::slice;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tenure_core::{LockName, limits};

use crate::error::{Error, Reason};
use crate::keys::{Auxiliary, Database, Entry};
use crate::reply::Reply;
use crate::script::{Script, result_bytes_max};
use crate::transaction::Transaction;
use crate::verb::Verb;

/// Bytes of the commands of one transaction.
pub(crate) const QUEUED_BYTES_MAX: usize = 256 << 10;

/// The words of `EVAL` before its keys.
const SCRIPT_WORDS: usize = 3;
/// Most keys of a script that runs on a thread of the runtime. With more keys, its time limit is longer.
const QUICK_SCRIPT_KEYS_MAX: usize = 1_000;

pub(crate) enum Program {
    Single(Call),
    Watch(Arc<Watch>),
    Exec { watches: Vec<Arc<Watch>>, calls: Vec<Call> },
}

/// One command, with all its words.
pub(crate) enum Call {
    Command(Verb, Vec<Bytes>),
    Script {
        script: Arc<Script>,
        keys: usize,
        words: Vec<Bytes>,
    },
    WithoutKeys(Vec<Bytes>),
    /// Its reply is known when it is queued.
    Decided(Reply),
}

/// One `WATCH`.
pub(crate) struct Watch {
    /// Sorted and distinct.
    pub(crate) names: Vec<LockName>,
    /// Set when it has succeeded. Its `EXEC` has the same keys, and so runs later.
    seen: OnceLock<Vec<Option<Entry>>>,
}

impl Watch {
    pub(crate) fn new(mut names: Vec<LockName>) -> Self {
        names.sort();
        names.dedup();
        Watch { names, seen: OnceLock::new() }
    }

    fn is_unchanged(&self, transaction: &mut Transaction) -> Result<bool, Error> {
        let seen = self.seen.get().ok_or_else(|| {
            let text = "EXECABORT Tenure has discarded this transaction, because its WATCH has \
                failed; start again with WATCH";
            Error::Rejected(Reason::Conflict, text.to_owned())
        })?;
        Ok(self
            .names
            .iter()
            .zip(seen)
            .all(|(name, seen)| transaction.check_watched(name, seen.as_ref())))
    }
}

impl Program {
    pub(super) fn execute(&self, transaction: &mut Transaction) -> Result<Reply, Error> {
        match self {
            Program::Single(call) => call.execute(transaction),
            Program::Watch(_) => Ok(Reply::OK),
            Program::Exec { watches, calls } => {
                for watch in watches {
                    if !watch.is_unchanged(transaction)? {
                        return Ok(Reply::NilArray);
                    }
                }
                let execute = |call: &Call| match call.execute(transaction) {
                    Err(Error::Usual(text)) => Ok(Reply::Error(text)),
                    result => result,
                };
                calls.iter().map(execute).collect::<Result<_, _>>().map(Reply::Array)
            }
        }
    }

    /// Whether it may take longer than the time limit of one usual script.
    pub(super) fn may_run_long(&self) -> bool {
        let mut scripts = self.calls().iter().filter_map(|call| match call {
            Call::Script { keys, .. } => Some(*keys),
            _ => None,
        });
        scripts.next().is_some_and(|keys| keys > QUICK_SCRIPT_KEYS_MAX) || scripts.next().is_some()
    }

    /// Lets a `WATCH` keep what it has read.
    pub(super) fn record_watch(&self, copy: &Transaction) {
        if let Program::Watch(watch) = self {
            watch.seen.get_or_init(|| copy.stored().map(|(_, entry)| entry.clone()).collect());
        }
    }

    /// Adds the watched locks, and those of its keys in a database.
    pub(super) fn add_names(&self, database: Database, names: &mut Vec<LockName>) {
        for watch in self.watches() {
            names.extend_from_slice(&watch.names);
        }
        for call in self.calls() {
            let is_lock = |key: &[u8]| match Auxiliary::of(key) {
                Some(Auxiliary::Channel | Auxiliary::TimeProbe) => {
                    matches!(call, Call::Command(..))
                }
                auxiliary => auxiliary.is_none(),
            };
            for key in call.keys().filter(|key| is_lock(key)) {
                names.push(database.lock_name(key));
            }
        }
    }

    pub(super) fn has_key(&self, key: &[u8]) -> bool {
        self.calls().iter().flat_map(Call::keys).any(|declared| declared == key)
    }

    fn watches(&self) -> &[Arc<Watch>] {
        match self {
            Program::Single(_) => &[],
            Program::Watch(watch) => slice::from_ref(watch),
            Program::Exec { watches, .. } => watches,
        }
    }

    /// Whether the client has sent or seen a value that a release could depend on.
    pub(super) fn can_compare_values(&self) -> bool {
        let can_compare = |call: &Call| match call {
            Call::Command(verb, _) => matches!(verb, Verb::DelEx | Verb::DelIfEq),
            Call::Script { keys, words, .. } => words.len() > SCRIPT_WORDS + keys,
            _ => false,
        };
        !self.watches().is_empty() || self.calls().iter().all(can_compare)
    }

    pub(super) fn bytes_max(&self) -> usize {
        match self {
            Program::Single(call) => call.reply_bytes_max(),
            Program::Watch(watch) => watch.names.len() * limits::NOTE_BYTES_MAX,
            Program::Exec { watches, calls } => {
                let watched =
                    watches.iter().map(|watch| watch.names.len() * limits::NOTE_BYTES_MAX);
                QUEUED_BYTES_MAX
                    + calls.iter().map(Call::reply_bytes_max).chain(watched).sum::<usize>()
            }
        }
    }

    pub(super) fn calls(&self) -> &[Call] {
        match self {
            Program::Single(call) => slice::from_ref(call),
            Program::Watch(_) => &[],
            Program::Exec { calls, .. } => calls,
        }
    }
}

impl Call {
    /// Whether it has an effect only on keys that are missing.
    pub(super) fn is_acquire(&self) -> bool {
        match self {
            Call::Command(Verb::SetNx | Verb::MSetNx, _) => true,
            Call::Command(Verb::Set, words) => {
                words[3..].iter().any(|option| option.eq_ignore_ascii_case(b"NX"))
            }
            _ => false,
        }
    }

    fn reply_bytes_max(&self) -> usize {
        match self {
            Call::Command(_, words) | Call::WithoutKeys(words) => {
                words.len() * limits::NOTE_BYTES_MAX
            }
            Call::Script { keys, .. } => result_bytes_max(*keys),
            Call::Decided(_) => limits::NOTE_BYTES_MAX,
        }
    }

    fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let (words, step) = match self {
            Call::Command(verb, words) => (&words[1..], verb.key_step().unwrap_or(words.len())),
            Call::Script { keys, words, .. } => (&words[SCRIPT_WORDS..][..*keys], 1),
            Call::WithoutKeys(_) | Call::Decided(_) => (&[][..], 1),
        };
        words.iter().step_by(step)
    }

    fn execute(&self, transaction: &mut Transaction) -> Result<Reply, Error> {
        match self {
            Call::Command(verb, words) => transaction.execute(*verb, &arguments(words)),
            Call::Script { script, keys, words } => {
                let (keys, arguments) = words[SCRIPT_WORDS..].split_at(*keys);
                transaction.run_script(|transaction| script.run(transaction, keys, arguments))
            }
            Call::WithoutKeys(words) => transaction.call(&words[0], &arguments(words)),
            Call::Decided(reply) => Ok(reply.clone()),
        }
    }
}

fn arguments(words: &[Bytes]) -> Vec<&[u8]> {
    words[1..].iter().map(|word| &word[..]).collect()
}
