//! Commands on Redis keys, as the Redis port executes them: the server reads the key, and then writes it on the condition
//! that it is as it was read.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure::Code;
use tenure_core::{Answer, Command, FirstHolder, LockName, Occupancy, SubmitError, Time, Token};
use tenure_service::{Backend, Error, Freshness, Host, NamedGrant, NamedValue, NewTtl, Service};

use super::{Deployment, identity, sure};
use crate::check::{KeyContent, KeyHistory, KeyWrite};
use crate::world::Node;

/// A command of a Redis client.
#[derive(Clone, Debug)]
pub(crate) struct KeyCommand {
    /// It is unique in the run, and is the value or the details that the command writes.
    pub(crate) name: String,
    pub(crate) key: LockName,
    pub(crate) action: KeyAction,
    /// If set, the command changes only this grant.
    pub(crate) token: Option<Token>,
    pub(crate) freshness: Freshness,
    /// The time between the read and the write, as in a slow script.
    pub(crate) delay: Duration,
}

/// What a command does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyAction {
    Read,
    SetIfAbsent(Duration),
    /// Changes the details, like the two that follow.
    Amend,
    AmendAndExtend(Duration),
    AmendAndShorten(Duration),
    Extend(Duration),
    ExtendByToken(Duration),
    Shorten(Duration),
    /// Changes the value, which may change the token.
    HandOver,
    Release,
}

/// One command at its server.
struct Execution {
    deployment: Deployment,
    node: Node,
    service: Service,
    host: Arc<KeyHost>,
    command: KeyCommand,
}

/// Traces the commands of the rules, and keeps the token of a new grant.
struct KeyHost {
    node: Node,
    granted: Mutex<Option<Token>>,
}

impl Deployment {
    /// Sends a command to a server. Returns the token of the key if a write was acknowledged.
    pub(crate) async fn execute_on_key(
        &self,
        from: &Node,
        to: usize,
        patience: Duration,
        command: KeyCommand,
    ) -> Option<Token> {
        let deployment = self.clone();
        let executing = move |node: Node, backend: Arc<dyn Backend>| async move {
            let host = Arc::new(KeyHost { node: node.clone(), granted: Mutex::default() });
            let service = Service::with_runtime(backend, host.clone(), Arc::new(node.clone()));
            Execution { deployment, node, service, host, command }.run().await
        };
        self.visit(from, to, patience, executing).await.ok()?
    }
}

impl Execution {
    async fn run(&self) -> Option<Token> {
        let (KeyCommand { name, action, token, delay, .. }, world) =
            (&self.command, self.node.world());
        world.log(|| format!("server {} begins {:?}", self.node.id().0, self.command));
        let holder = match action {
            KeyAction::SetIfAbsent(_) => None,
            _ => Some(self.read().await.filter(|it| token.is_none_or(|own| own == it.token))?),
        };
        if *action == KeyAction::Read {
            return None;
        }
        self.node.sleep(*delay).await;
        let write = self.describe(holder.as_ref());
        self.check(|key, now| key.write_began(name, write, now));
        let written = match &holder {
            None => self.set_if_absent().await,
            Some(holder) => {
                self.change(holder).await.map(|is_done| is_done.then_some(holder.token))
            }
        };
        world.log(|| format!("{name} returns {written:?}"));
        world.count(match &written {
            Ok(Some(_)) => action.counted(),
            Ok(None) if holder.is_none() => "keys that exist already",
            Ok(None) => "keys that changed after the read",
            Err(error) if error.code == Code::Unknown => "answered unknown",
            Err(_) => "answered unavailable",
        });
        match &written {
            Ok(Some(token)) => {
                self.check(|key, now| key.write_acknowledged(name, token.get(), now))
            }
            Err(error) if error.code == Code::Unknown => {}
            Err(error) if error.code != Code::Unavailable => {
                self.deployment.checker.report("bug", format!("{name} is rejected: {error:?}"));
            }
            Ok(None) | Err(_) => self.check(|key, _| key.write_failed(name)),
        }
        written.ok()?
    }

    async fn read(&self) -> Option<FirstHolder> {
        let (names, began_at) = ([self.command.key.clone()], self.node.world().now());
        let read = self.service.occupancies(&names, self.command.freshness).await;
        self.node.world().log(|| format!("{} reads {read:?}", self.command.name));
        let (mut occupancies, freshness) = read.ok()?;
        let holder = match occupancies.pop() {
            Some(Occupancy::Held(holder)) => Some(holder),
            _ => None,
        };
        let content = holder.as_ref().map(content_of);
        if let Some(content) = &content {
            self.check(|key, now| key.content_read(content, now));
        }
        if freshness >= Freshness::Current {
            self.node.world().count("keys read");
            self.check(|key, _| key.is_current(content.as_ref(), began_at));
        }
        holder
    }

    async fn set_if_absent(&self) -> Result<Option<Token>, Error> {
        let KeyCommand { name, key, action, .. } = &self.command;
        let (ttl, began_at) = (action.ttl().expect("a new key has one"), self.node.world().now());
        if self.service.acquire_by_name(&identity(), key.clone(), self.value(), ttl).await?.is_err()
        {
            self.deployment.checker.refused(name, key.as_str(), began_at);
        }
        Ok(*self.host.granted.lock())
    }

    async fn change(&self, holder: &FirstHolder) -> Result<bool, Error> {
        let (service, identity, key) = (&self.service, &identity(), self.command.key.clone());
        let lease = holder.hashed_lease.expect("a Redis key has no plain lease");
        let grant = NamedGrant { names: vec![key.clone()], lease };
        match self.command.action {
            KeyAction::Extend(ttl) => service.renew_by_name(identity, grant, ttl).await,
            KeyAction::ExtendByToken(ttl) => {
                service.renew_by_token(identity, key, holder.token, ttl).await
            }
            KeyAction::Shorten(ttl) => {
                service.shorten_by_name(identity, grant, ttl, holder.expires_at).await
            }
            KeyAction::Release => {
                Ok(!service.release_by_name(identity, grant, Some(lease)).await?.is_empty())
            }
            action => {
                let ttl = action.new_ttl(holder.expires_at).expect("all others amend");
                let value = match holder.redis_key.clone().filter(|_| action != KeyAction::HandOver)
                {
                    Some(key) => NamedValue { value: key.value, details: Some(self.value().value) },
                    None => self.value(),
                };
                service.amend_by_name(identity, grant, value, ttl).await
            }
        }
    }

    fn describe(&self, holder: Option<&FirstHolder>) -> KeyWrite {
        let KeyCommand { name, action, .. } = &self.command;
        let is_conditional = !matches!(action, KeyAction::ExtendByToken(_));
        let has_value = holder.is_none_or(|it| action.new_ttl(it.expires_at).is_some());
        KeyWrite {
            token: holder.map(|holder| holder.token.get()),
            decided_on: holder.filter(|_| is_conditional).map(|holder| content_of(holder).value),
            new_value: has_value.then(|| name.clone()),
            is_release: *action == KeyAction::Release,
            may_hand_over: *action == KeyAction::HandOver,
            keeps_until: action.ttl().map(|ttl| self.node.world().now() + sure(ttl)),
            shortens: action.is_shortening(),
        }
    }

    fn value(&self) -> NamedValue {
        NamedValue { value: self.command.name.as_bytes().into(), details: None }
    }

    fn check(&self, check: impl FnOnce(&mut KeyHistory, u64) -> crate::check::Finding) {
        self.deployment.checker.check_key(self.command.key.as_str(), check);
    }
}

impl KeyAction {
    /// How long the key lasts at least afterwards.
    pub(crate) fn ttl(self) -> Option<Duration> {
        match self {
            KeyAction::Read | KeyAction::Amend | KeyAction::HandOver | KeyAction::Release => None,
            KeyAction::SetIfAbsent(ttl)
            | KeyAction::AmendAndExtend(ttl)
            | KeyAction::AmendAndShorten(ttl)
            | KeyAction::Extend(ttl)
            | KeyAction::ExtendByToken(ttl)
            | KeyAction::Shorten(ttl) => Some(ttl),
        }
    }

    pub(crate) fn is_shortening(self) -> bool {
        matches!(self, KeyAction::Shorten(_) | KeyAction::AmendAndShorten(_))
    }

    /// `None` unless it amends.
    fn new_ttl(self, if_expires_at: Time) -> Option<NewTtl> {
        match self {
            KeyAction::Amend | KeyAction::HandOver => Some(NewTtl::Keep),
            KeyAction::AmendAndExtend(ttl) => Some(NewTtl::AtLeast(ttl)),
            KeyAction::AmendAndShorten(ttl) => Some(NewTtl::Exactly { ttl, if_expires_at }),
            _ => None,
        }
    }

    fn counted(self) -> &'static str {
        match self {
            KeyAction::Read => "keys read",
            KeyAction::SetIfAbsent(_) => "keys set",
            KeyAction::Amend | KeyAction::AmendAndExtend(_) | KeyAction::AmendAndShorten(_) => {
                "keys amended"
            }
            KeyAction::Extend(_) => "keys extended",
            KeyAction::ExtendByToken(_) => "keys extended by token",
            KeyAction::Shorten(_) => "keys shortened",
            KeyAction::HandOver => "keys with another holder",
            KeyAction::Release => "keys released",
        }
    }
}

impl Host for KeyHost {
    fn submitting(&self, command: &Command) -> usize {
        self.node.world().log(|| format!("server {} submits {command:?}", self.node.id().0));
        0
    }

    fn answered(&self, _number: usize, answer: Result<&Answer, &SubmitError>) {
        self.node.world().log(|| format!("server {} answers {answer:?}", self.node.id().0));
        if let Ok(Answer::Granted(granted)) = answer {
            *self.granted.lock() = Some(granted.token());
        }
    }
}

/// A grant that is no Redis key has a value that was never written.
fn content_of(holder: &FirstHolder) -> KeyContent {
    let value = holder.redis_key.as_ref().map(|key| key.details.as_ref().unwrap_or(&key.value));
    let value = value.map(|bytes| String::from_utf8_lossy(bytes));
    KeyContent { token: holder.token.get(), value: value.unwrap_or_default().into_owned() }
}
