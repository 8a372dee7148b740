//! The state of a connection, and the commands that need no lock.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tenure_core::Role;
use tenure_service::Identity;

use crate::channels::{FilterKind, Publication, is_sentinel_channel};
use crate::commands::Commands;
use crate::error::{Error, shown};
use crate::invocation::Invocation;
use crate::keys::Database;
use crate::reply::{Protocol, Reply};
use crate::request::{COMMAND_BYTES_MAX, UpperCase, integer};
use crate::subscriptions::Subscriptions;
use crate::{Client, Port, node};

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
    /// Set by `CLIENT SETNAME`.
    name: Option<Bytes>,
    /// Whether the client has sent `INFO REPLICATION`.
    has_asked_for_role: bool,
    pub(crate) subscriptions: Subscriptions<'a>,
    commands: Commands,
}

/// What follows from a command.
pub(crate) enum Step {
    Reply(Reply),
    Invocation(Invocation),
    /// A message that is sent when the earlier commands have ended, such as the release that it reports.
    Publish(Publication),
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
        let id = port.connections_opened.fetch_add(1, Ordering::Relaxed) + 1;
        Session {
            port,
            id,
            protocol: Protocol::Resp2,
            database: Database::default(),
            secret: None,
            is_known: false,
            name: None,
            has_asked_for_role: false,
            subscriptions: Subscriptions::new(port, id),
            commands: Commands::default(),
        }
    }

    pub(crate) fn secret(&self) -> Option<&[u8]> {
        self.secret.as_deref()
    }

    pub(crate) fn protocol(&self) -> Protocol {
        self.protocol
    }

    pub(crate) fn command_bytes_max(&self) -> usize {
        if self.is_known { COMMAND_BYTES_MAX } else { UNAUTHENTICATED_COMMAND_BYTES_MAX }
    }

    /// Begins a command of at least one word.
    pub(crate) fn begin(
        &mut self,
        words: Vec<Bytes>,
        client: &mut dyn Client,
    ) -> Result<Step, Error> {
        let (name, arguments) = (UpperCase::of(&words[0]), &words[1..]);
        let name = name.bytes();
        let reply = match name {
            b"QUIT" => return Ok(Step::Quit),
            _ if self.commands.is_queueing() => return self.begin_on_keys(words, client),
            b"SUBSCRIBE" | b"PSUBSCRIBE" if arguments.is_empty() => Err(Error::arity(name)),
            b"SUBSCRIBE" => self.subscribe(FilterKind::Channel, arguments, client),
            b"PSUBSCRIBE" => self.subscribe(FilterKind::Pattern, arguments, client),
            b"PING" | b"UNSUBSCRIBE" | b"PUNSUBSCRIBE" => {
                self.identify_unless_sentinel(client)?;
                self.execute(name, arguments)
            }
            _ if self.is_only_subscriber() => Err(Error::usual(format_args!(
                "Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
                shown(name).to_lowercase()
            ))),
            b"AUTH" => self.authenticate(arguments, client),
            b"HELLO" => self.hello(arguments, client),
            b"CLIENT" => {
                self.identify_unless_sentinel(client)?;
                self.describe_client(arguments)
            }
            b"SENTINEL" if let Some(sentinel) = &self.port.sentinel => {
                self.port.check_ready()?;
                sentinel.execute(self.port.enrollments.as_ref(), arguments, client.local_address())
            }
            b"ECHO" | b"SELECT" | b"INFO" | b"ROLE" | b"TIME" | b"CONFIG" | b"CLUSTER"
            | b"WAIT" | b"WAITAOF" => {
                self.identify(client)?;
                self.execute(name, arguments)
            }
            b"PUBLISH" => {
                let identity = self.identify(client)?;
                let [channel, message] = arguments else { return Err(Error::arity(name)) };
                client.admit(&identity.name, 1, &|| false).map_err(Error::limit)?;
                return Publication::new(channel, message, None, &identity).map(Step::Publish);
            }
            _ => return self.begin_on_keys(words, client),
        };
        reply.map(Step::Reply)
    }

    fn begin_on_keys(&mut self, words: Vec<Bytes>, client: &mut dyn Client) -> Result<Step, Error> {
        let identity = self.identify(client);
        let mut step = self.commands.begin(self.port, identity, self.database, words)?;
        if let Step::Invocation(invocation) = &mut step {
            invocation.admit(self.port, client)?;
        }
        Ok(step)
    }

    /// In RESP2, a client could not tell the replies of other commands from messages.
    fn is_only_subscriber(&self) -> bool {
        !self.subscriptions.is_empty() && self.protocol == Protocol::Resp2
    }

    /// Redisson's `useReplicatedServers` asks each address for its role every second, and moves to each master that it
    /// finds. So only one node may claim that role. But with one address, Redisson does not start unless the first reply
    /// claims it. Other clients send the section in lower case, or ask only once.
    fn info(&mut self, sections: &[Bytes]) -> Result<Reply, Error> {
        let is_polling =
            sections == ["REPLICATION"] && std::mem::replace(&mut self.has_asked_for_role, true);
        if is_polling || self.name.as_deref() == Some(node::REPLICATED_CLIENT_NAME) {
            return self.port.replicated_role().map(node::info);
        }
        Ok(node::info("master"))
    }

    /// Clients usually have no password for Sentinels.
    fn identify_unless_sentinel(&mut self, client: &dyn Client) -> Result<(), Error> {
        if self.port.sentinel.is_some() { Ok(()) } else { self.identify(client).map(drop) }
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
                b"SETNAME" if !rest.is_empty() => {
                    self.set_name(&rest[0]);
                    &rest[1..]
                }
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
            (b"PING", [] | [_]) if self.is_only_subscriber() => {
                let text = arguments.first().cloned().unwrap_or_default();
                Ok(Reply::Array(vec![Reply::text("pong"), Reply::Bulk(text)]))
            }
            (b"PING", []) => Ok(Reply::Status("PONG".into())),
            (b"PING" | b"ECHO", [text]) => Ok(Reply::Bulk(text.clone())),
            (b"SELECT", [number]) => {
                self.database = Database::new(integer(number)?)?;
                Ok(Reply::OK)
            }
            (b"INFO", sections) => self.info(sections),
            (b"ROLE", []) => Ok(node::role()),
            (b"TIME", []) => Ok(node::time()),
            (b"CONFIG", [subcommand, names @ ..]) => node::config(subcommand, names),
            (b"CLUSTER", [_, ..]) => {
                Err(Error::usual("This instance has cluster support disabled"))
            }
            // Redisson 3.17 waits for the replicas that it has found. Each node can read a write once it is acknowledged.
            (b"WAIT", [copies, timeout]) if self.port.enrollments.is_some() => {
                node::check_wait(name, &[], timeout)?;
                Ok(Reply::Integer(integer(copies)?.max(0)))
            }
            (b"WAIT", [_, timeout]) => {
                node::check_wait(name, &arguments[..1], timeout).map(|()| Reply::Integer(0))
            }
            (b"WAITAOF", [_, _, timeout]) => node::check_wait(name, &arguments[..2], timeout)
                .map(|()| Reply::Array(vec![Reply::Integer(0); 2])),
            (b"UNSUBSCRIBE", _) => Ok(self.subscriptions.remove(FilterKind::Channel, arguments)),
            (b"PUNSUBSCRIBE", _) => Ok(self.subscriptions.remove(FilterKind::Pattern, arguments)),
            _ => Err(Error::arity(name)),
        }
    }

    fn describe_client(&mut self, arguments: &[Bytes]) -> Result<Reply, Error> {
        let [subcommand, rest @ ..] = arguments else { return Err(Error::arity(b"client")) };
        match (UpperCase::of(subcommand).bytes(), rest) {
            (b"ID", []) => Ok(Reply::Integer(self.id)),
            (b"GETNAME", []) => Ok(self.name.clone().map_or(Reply::Nil, Reply::Bulk)),
            (b"SETNAME", [name]) => {
                self.set_name(name);
                Ok(Reply::OK)
            }
            (b"SETINFO", [_, _]) => Ok(Reply::OK),
            // Clients try new ones when they connect, and older versions of Redis reject those, too.
            _ => Err(Error::usual(format_args!(
                "unknown subcommand '{}' for Tenure",
                shown(subcommand)
            ))),
        }
    }

    fn set_name(&mut self, name: &[u8]) {
        self.name = (!name.is_empty()).then(|| Bytes::copy_from_slice(name));
    }

    fn subscribe(
        &mut self,
        kind: FilterKind,
        texts: &[Bytes],
        client: &dyn Client,
    ) -> Result<Reply, Error> {
        let is_sentinel = self.port.sentinel.is_some();
        let is_for_sentinel = texts.iter().all(|text| is_sentinel_channel(text));
        if is_sentinel && is_for_sentinel {
            return self.subscriptions.add(kind, texts, None, client);
        }
        let identity = match self.identify(client) {
            // Lettuce subscribes to `*` at Sentinels.
            Err(_) if is_sentinel && !self.is_known && kind == FilterKind::Pattern => {
                return self.subscriptions.add(kind, texts, None, client);
            }
            identity => identity?,
        };
        if is_for_sentinel {
            return Err(Error::unsupported(
                "to subscribe to the channels of Sentinels, start the server with --redis-sentinel",
            )
            .generic());
        }
        identity.require(Role::Read).map_err(Error::forbidden)?;
        self.port.check_ready()?;
        self.subscriptions.add(kind, texts, Some(identity), client)
    }
}
