//! Makes invocations of the commands on keys, and keeps what `WATCH` and `MULTI` have collected on one connection.

use std::mem::take;
use std::sync::Arc;

use bytes::Bytes;
use tenure_core::{Role, limits};
use tenure_service::Identity;

use crate::Port;
use crate::error::{Error, shown};
use crate::invocation::{Call, Invocation, Program, QUEUED_BYTES_MAX, Watch, Work};
use crate::keys::Database;
use crate::reply::Reply;
use crate::request::{UpperCase, integer};
use crate::scan::Scan;
use crate::script::Scripts;
use crate::session::Step;
use crate::verb::Verb;

/// The commands of one transaction. They run without a pause.
const QUEUED_WORDS_MAX: usize = 4_096;
const QUEUED_SCRIPTS_MAX: usize = 16;

#[derive(Default)]
pub(crate) struct Commands {
    /// Set between `MULTI` and its end.
    queue: Option<Queue>,
    watches: Vec<Arc<Watch>>,
    /// The reply to the next `EXEC`. A client may not wait for earlier replies, and nothing must run without its condition.
    abort: Option<Error>,
}

#[derive(Default)]
struct Queue {
    calls: Vec<Call>,
    words: usize,
    bytes: usize,
    scripts: usize,
}

impl Commands {
    pub(crate) fn is_queueing(&self) -> bool {
        self.queue.is_some()
    }

    /// Begins a command of at least one word. `identity` can fail for one command of a transaction: a key can be removed.
    pub(crate) fn begin(
        &mut self,
        port: &Port,
        identity: Result<Arc<Identity>, Error>,
        database: Database,
        words: Vec<Bytes>,
    ) -> Result<Step, Error> {
        let name = UpperCase::of(&words[0]);
        let done = |_| Step::Reply(Reply::OK);
        let result = match (name.bytes(), words.len() - 1, self.is_queueing()) {
            (b"EXEC", 0, true) => {
                return take(self).into_invocation(identity?, database).map(Step::Invocation);
            }
            (b"DISCARD", 0, true) | (b"UNWATCH", 0, false) => {
                *self = Commands::default();
                return identity.map(done);
            }
            (b"EXEC" | b"DISCARD", 0, false) => {
                return identity
                    .and(Err(Error::usual(format_args!("{} without MULTI", shown(name.bytes())))));
            }
            (b"MULTI", 0, true) => return Err(Error::usual("MULTI calls can not be nested")),
            (b"WATCH", 1.., true) => return Err(Error::usual("WATCH inside MULTI is not allowed")),
            // The client has not logged in.
            (b"MULTI" | b"WATCH", _, false) if matches!(identity, Err(Error::Usual(_))) => {
                return identity.map(done);
            }
            (b"MULTI", 0, false) => {
                self.queue = Some(Queue::default());
                identity.map(done)
            }
            (b"WATCH", 1.., false) => identity.and_then(|it| self.watch(it, database, &words[1..])),
            (_, _, true) => {
                identity.and_then(|it| self.enqueue(&port.scripts, &it, database, &words))
            }
            (name, _, false) => {
                return begin_alone(&port.scripts, identity?, database, name, words);
            }
        };
        result.inspect_err(|error| {
            self.abort = self.abort.take().or_else(|| Some(abort_after(error)))
        })
    }

    fn watch(
        &mut self,
        identity: Arc<Identity>,
        database: Database,
        keys: &[Bytes],
    ) -> Result<Step, Error> {
        identity.require(Role::Read).map_err(Error::forbidden)?;
        let max = limits::LOCKS_IN_REQUEST_MAX;
        if keys.len() + self.watches.iter().map(|watch| watch.names.len()).sum::<usize>() > max {
            return Err(Error::limit(format_args!(
                "a connection must not WATCH more than {max} keys"
            )));
        }
        let watch = Arc::new(Watch::new(keys.iter().map(|key| database.lock_name(key)).collect()));
        self.watches.push(watch.clone());
        Invocation::new(identity, database, Work::Run(Program::Watch(watch))).map(Step::Invocation)
    }

    fn enqueue(
        &mut self,
        scripts: &Scripts,
        identity: &Identity,
        database: Database,
        words: &[Bytes],
    ) -> Result<Step, Error> {
        let queue = self.queue.get_or_insert_default();
        let name = UpperCase::of(&words[0]);
        let is_script = matches!(name.bytes(), b"EVAL" | b"EVALSHA");
        queue.words += words.len();
        queue.bytes += words.iter().map(Bytes::len).sum::<usize>();
        queue.scripts += usize::from(is_script);
        if queue.words > QUEUED_WORDS_MAX
            || queue.bytes > QUEUED_BYTES_MAX
            || queue.scripts > QUEUED_SCRIPTS_MAX
        {
            return Err(Error::limit(format_args!(
                "a transaction must have at most {QUEUED_WORDS_MAX} arguments, \
                 {QUEUED_BYTES_MAX} bytes and {QUEUED_SCRIPTS_MAX} scripts"
            )));
        }
        // A slice would keep the whole buffer of a read.
        let copy = words.iter().map(|word| Bytes::copy_from_slice(word)).collect();
        queue.calls.push(match (name.bytes(), &words[1..]) {
            (b"UNWATCH", []) => Call::Decided(Reply::OK),
            (b"SELECT", [number]) if integer(number).and_then(Database::new) == Ok(database) => {
                Call::Decided(Reply::OK)
            }
            (b"PING", _) | (b"TIME", []) | (b"ECHO", [_]) | (b"PUBLISH", [_, _]) => {
                Call::WithoutKeys(copy)
            }
            (name, arguments) => match call_of(scripts, identity, name, copy) {
                // Redis finds these errors only during `EXEC`.
                Err(Error::Usual(text)) if is_script && arguments.len() >= 2 => {
                    Call::Decided(Reply::Error(text))
                }
                call => call?,
            },
        });
        Ok(Step::Reply(Reply::Status("QUEUED".into())))
    }

    fn into_invocation(
        self,
        identity: Arc<Identity>,
        database: Database,
    ) -> Result<Invocation, Error> {
        self.abort.map_or(Ok(()), Err)?;
        let calls = self.queue.unwrap_or_default().calls;
        Invocation::new(
            identity,
            database,
            Work::Run(Program::Exec { watches: self.watches, calls }),
        )
    }
}

fn abort_after(error: &Error) -> Error {
    const TEXT: &str = "EXECABORT Transaction discarded because of previous errors.";
    match error {
        Error::Rejected(reason, why) => Error::Rejected(*reason, format!("{TEXT} {why}")),
        _ => Error::Usual(TEXT.to_owned()),
    }
}

fn begin_alone(
    scripts: &Scripts,
    identity: Arc<Identity>,
    database: Database,
    name: &[u8],
    words: Vec<Bytes>,
) -> Result<Step, Error> {
    let work = match (name, &words[1..]) {
        (b"SCRIPT", arguments) => {
            return manage_scripts(scripts, &identity, arguments).map(Step::Reply);
        }
        (b"SCAN", [cursor, options @ ..]) => Work::Scan(Scan::parse(cursor, options)?),
        (b"KEYS", [pattern]) => Work::Scan(Scan::of_keys(pattern)),
        (b"SCAN" | b"KEYS" | b"WATCH" | b"UNWATCH" | b"MULTI" | b"DISCARD", _) => {
            return Err(Error::arity(name));
        }
        _ => Work::Run(Program::Single(call_of(scripts, &identity, name, words)?)),
    };
    if let Work::Scan(_) = work {
        identity.require(Role::Read).map_err(Error::forbidden)?;
    }
    Invocation::new(identity, database, work).map(Step::Invocation)
}

fn call_of(
    scripts: &Scripts,
    identity: &Identity,
    name: &[u8],
    words: Vec<Bytes>,
) -> Result<Call, Error> {
    match (name, &words[1..]) {
        (b"EVAL" | b"EVALSHA", [script, keys, rest @ ..]) => {
            identity.require(Role::Lock).map_err(Error::forbidden)?;
            let keys = usize::try_from(integer(keys)?)
                .map_err(|_| Error::usual("Number of keys can't be negative"))?;
            if keys > rest.len() {
                return Err(Error::usual("Number of keys can't be greater than number of args"));
            }
            let unknown =
                || Error::Usual("NOSCRIPT No matching script. Please use EVAL.".to_owned());
            let script = match name {
                b"EVAL" => scripts.load(script)?,
                _ => scripts.find(script).ok_or_else(unknown)?,
            };
            Ok(Call::Script { script, keys, words })
        }
        (b"EVAL" | b"EVALSHA", _) => Err(Error::arity(name)),
        (_, arguments) => {
            let verb = Verb::parse(&words[0], arguments.len())?;
            identity.require(verb.role()).map_err(Error::forbidden)?;
            Ok(Call::Command(verb, words))
        }
    }
}

fn manage_scripts(
    scripts: &Scripts,
    identity: &Identity,
    arguments: &[Bytes],
) -> Result<Reply, Error> {
    identity.require(Role::Lock).map_err(Error::forbidden)?;
    let Some((subcommand, rest)) = arguments.split_first() else {
        return Err(Error::arity(b"script"));
    };
    match (UpperCase::of(subcommand).bytes(), rest) {
        (b"LOAD", [source]) => Ok(Reply::bytes(&scripts.load(source)?.hash)),
        (b"EXISTS", [_, ..]) => Ok(Reply::Array(
            rest.iter().map(|hash| Reply::flag(scripts.find(hash).is_some())).collect(),
        )),
        (b"FLUSH", [] | [_]) => {
            scripts.clear();
            Ok(Reply::OK)
        }
        (b"LOAD" | b"EXISTS" | b"FLUSH", _) => {
            Err(Error::arity(&[b"script|", &subcommand[..]].concat()))
        }
        _ => Err(Error::unknown_command(&[b"SCRIPT ", &subcommand[..]].concat())),
    }
}
