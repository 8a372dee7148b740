//! The state of a connection, and the commands that need no lock.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tenure_core::Role;
use tenure_service::Identity;

use crate::error::{Error, shown};
use crate::job::{Job, Program, SCRIPT_WORDS};
use crate::keys::Database;
use crate::reply::{Protocol, Reply};
use crate::request::{UpperCase, integer};
use crate::verb::Verb;
use crate::{Client, Port, node};

const COMMAND_BYTES_MAX: usize = 256 * 1024;
const UNAUTHENTICATED_COMMAND_BYTES_MAX: usize = 4 * 1024;

pub(crate) struct Session<'a> {
    port: &'a Port,
    id: i64,
    protocol: Protocol,
    database: Database,
    /// The last valid password.
    secret: Option<Box<[u8]>>,
    /// Whether the client has been identified, by a password or a certificate.
    is_known: bool,
    subscriptions: usize,
    /// Whether `MULTI` was rejected. The client sends its commands anyway, and they must not be executed one by one.
    is_in_transaction: bool,
}

/// What follows from a command.
pub(crate) enum Step {
    Reply(Reply),
    Job(Job),
    /// A reply, and then the end of the connection.
    Quit,
}

/// The secret in `AUTH [USER] SECRET` or `HELLO … AUTH USER SECRET`.
pub(crate) fn secret_of_login(words: &[Bytes]) -> Option<&Bytes> {
    let is_auth = |word: &Bytes| word.eq_ignore_ascii_case(b"AUTH");
    match words {
        [name, .., secret] if is_auth(name) => Some(secret),
        [name, options @ ..] if name.eq_ignore_ascii_case(b"HELLO") => {
            options.iter().skip_while(|word| !is_auth(word)).nth(2)
        }
        _ => None,
    }
}

impl<'a> Session<'a> {
    pub(crate) fn new(port: &'a Port) -> Self {
        Session {
            port,
            id: port.connections_opened.fetch_add(1, Ordering::Relaxed) + 1,
            protocol: Protocol::Resp2,
            database: Database::default(),
            secret: None,
            is_known: false,
            subscriptions: 0,
            is_in_transaction: false,
        }
    }

    pub(crate) fn protocol(&self) -> Protocol {
        self.protocol
    }

    pub(crate) fn command_bytes_max(&self) -> usize {
        if self.is_known { COMMAND_BYTES_MAX } else { UNAUTHENTICATED_COMMAND_BYTES_MAX }
    }

    /// Begins a command of at least one word.
    pub(crate) fn begin(&mut self, words: Vec<Bytes>, client: &dyn Client) -> Result<Step, Error> {
        let (name, arguments) = (UpperCase::of(&words[0]), &words[1..]);
        let name = name.bytes();
        match name {
            b"QUIT" => return Ok(Step::Quit),
            b"AUTH" => return self.authenticate(arguments, client).map(Step::Reply),
            b"HELLO" => return self.hello(arguments, client).map(Step::Reply),
            // Clients usually have no password for Sentinels.
            b"SENTINEL" | b"SUBSCRIBE" | b"PSUBSCRIBE" | b"PING" | b"CLIENT"
                if self.port.sentinel.is_some() =>
            {
                return self.execute_as_sentinel(name, arguments, client).map(Step::Reply);
            }
            _ => {}
        }
        if self.is_in_transaction || name == b"MULTI" {
            self.is_in_transaction = !matches!(name, b"EXEC" | b"DISCARD");
            self.identify(client)?;
            return Err(Error::unknown_command(b"MULTI"));
        }
        let identity = self.identify(client)?;
        let program = match name {
            b"EVAL" | b"EVALSHA" => self.script_program(&identity, name, arguments)?,
            b"SCRIPT" => return self.manage_scripts(&identity, arguments).map(Step::Reply),
            b"PING" | b"ECHO" | b"SELECT" | b"INFO" | b"ROLE" | b"CLIENT" => {
                return self.execute(name, arguments).map(Step::Reply);
            }
            _ => {
                let verb = Verb::parse(&words[0], arguments.len())?;
                identity.require(verb.role()).map_err(Error::forbidden)?;
                Program::Command(verb)
            }
        };
        Job::new(identity, self.database, program, words).map(Step::Job)
    }

    fn identify(&mut self, client: &dyn Client) -> Result<Arc<Identity>, Error> {
        let identity = client.identify(self.secret.as_deref());
        self.is_known |= identity.is_ok();
        identity.map_err(|why| Error::not_identified("NOAUTH", why))
    }

    fn authenticate(&mut self, arguments: &[Bytes], client: &dyn Client) -> Result<Reply, Error> {
        let ([secret] | [_, secret]) = arguments else { return Err(Error::arity(b"auth")) };
        client.identify(Some(secret)).map_err(|why| Error::not_identified("WRONGPASS", why))?;
        (self.secret, self.is_known) = (Some(secret[..].into()), true);
        Ok(Reply::OK)
    }

    fn hello(&mut self, arguments: &[Bytes], client: &dyn Client) -> Result<Reply, Error> {
        let protocol = match arguments.first().map(|version| &version[..]) {
            None => self.protocol,
            Some(b"2") => Protocol::Resp2,
            Some(b"3") => Protocol::Resp3,
            Some(_) => return Err(Error::Usual("NOPROTO unsupported protocol version".to_owned())),
        };
        let mut options = arguments.get(1..).unwrap_or_default();
        while let Some((option, rest)) = options.split_first() {
            options = match UpperCase::of(option).bytes() {
                b"AUTH" if rest.len() >= 2 => {
                    self.authenticate(&rest[..2], client).map(|_| &rest[2..])?
                }
                b"SETNAME" if !rest.is_empty() => &rest[1..],
                _ => return Err(Error::syntax()),
            };
        }
        if !self.is_known && self.port.sentinel.is_none() {
            self.identify(client)?;
        }
        self.protocol = protocol;
        Ok(node::hello(protocol, self.id))
    }

    fn execute(&mut self, name: &[u8], arguments: &[Bytes]) -> Result<Reply, Error> {
        if matches!(name, b"PING" | b"INFO" | b"ROLE") {
            self.port.check_ready()?;
        }
        match (name, arguments) {
            (b"PING", [] | [_]) if self.subscriptions > 0 && self.protocol == Protocol::Resp2 => {
                let text = arguments.first().cloned().unwrap_or_default();
                Ok(Reply::Array(vec![Reply::text("pong"), Reply::Bulk(text)]))
            }
            (b"PING", []) => Ok(Reply::Status("PONG".into())),
            (b"PING" | b"ECHO", [text]) => Ok(Reply::Bulk(text.clone())),
            (b"SELECT", [number]) => {
                self.database = Database::new(integer(number)?)?;
                Ok(Reply::OK)
            }
            (b"INFO", _) => Ok(node::info()),
            (b"ROLE", []) => Ok(node::role()),
            (b"CLIENT", [subcommand, rest @ ..]) => match (UpperCase::of(subcommand).bytes(), rest)
            {
                (b"ID", []) => Ok(Reply::Integer(self.id)),
                (b"SETNAME", [_]) | (b"SETINFO", [_, _]) => Ok(Reply::OK),
                // Clients try new ones when they connect, and older versions of Redis reject those, too.
                _ => Err(Error::usual(format_args!(
                    "unknown subcommand '{}' for Tenure",
                    shown(subcommand)
                ))),
            },
            _ => Err(Error::arity(name)),
        }
    }

    fn execute_as_sentinel(
        &mut self,
        name: &[u8],
        arguments: &[Bytes],
        client: &dyn Client,
    ) -> Result<Reply, Error> {
        match (name, &self.port.sentinel) {
            (b"SENTINEL", Some(sentinel)) => {
                self.port.check_ready()?;
                sentinel.execute(arguments, client.local_address())
            }
            (b"SUBSCRIBE" | b"PSUBSCRIBE", _) => self.subscribe(name, arguments),
            _ => self.execute(name, arguments),
        }
    }

    /// The channels of Sentinels report failovers, of which there are none: each node stays its own master.
    fn subscribe(&mut self, name: &[u8], channels: &[Bytes]) -> Result<Reply, Error> {
        if channels.is_empty() || !channels.iter().all(|channel| channel.starts_with(b"+")) {
            return Err(Error::unknown_command(name));
        }
        let confirm = |channel: &Bytes| {
            self.subscriptions += 1;
            let kind = Reply::Bulk(name.to_ascii_lowercase().into());
            vec![kind, Reply::Bulk(channel.clone()), Reply::count(self.subscriptions)]
        };
        Ok(Reply::Pushes(channels.iter().map(confirm).collect()))
    }

    fn script_program(
        &self,
        identity: &Identity,
        name: &[u8],
        arguments: &[Bytes],
    ) -> Result<Program, Error> {
        identity.require(Role::Lock).map_err(Error::forbidden)?;
        let [script, keys, ..] = arguments else { return Err(Error::arity(name)) };
        let keys = usize::try_from(integer(keys)?)
            .map_err(|_| Error::usual("Number of keys can't be negative"))?;
        if keys > 1 + arguments.len() - SCRIPT_WORDS {
            return Err(Error::usual("Number of keys can't be greater than number of args"));
        }
        let unknown = || Error::Usual("NOSCRIPT No matching script. Please use EVAL.".to_owned());
        let script = match name {
            b"EVAL" => self.port.scripts.load(script)?,
            _ => self.port.scripts.find(script).ok_or_else(unknown)?,
        };
        Ok(Program::Script(script, keys))
    }

    fn manage_scripts(&self, identity: &Identity, arguments: &[Bytes]) -> Result<Reply, Error> {
        identity.require(Role::Lock).map_err(Error::forbidden)?;
        let Some((subcommand, rest)) = arguments.split_first() else {
            return Err(Error::arity(b"script"));
        };
        let scripts = &self.port.scripts;
        match (UpperCase::of(subcommand).bytes(), rest) {
            (b"LOAD", [source]) => {
                Ok(Reply::Bulk(Bytes::copy_from_slice(&scripts.load(source)?.hash)))
            }
            (b"EXISTS", [_, ..]) => {
                let exists = |hash: &Bytes| Reply::Integer(scripts.find(hash).is_some().into());
                Ok(Reply::Array(rest.iter().map(exists).collect()))
            }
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
}
