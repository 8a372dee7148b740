//! Redis and Valkey: one server, a master with Sentinel, or a cluster.
//!
//! Keys are distributed over 64 hash tags. Each tag has a counter for revisions, a stream of changes, and an index
//! for lists. A write is one script on one tag. See `docs/design/store.md`.

mod connection;
mod error;
mod hash_tags;
mod list;
mod losses;
mod nodes;
mod scripts;
mod sentinels;
mod server_info;
mod topics;
mod watch;

use std::collections::HashSet;

use std::sync::{Arc, Weak};
use std::time::Duration;

use ::redis::{Value, cmd};
use async_trait::async_trait;
use bytes::Bytes;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::connection::{Address, Login, RedisConnection, number, text_of};
use self::error::{CommandError, UNEXPECTED_RESULT};
use self::hash_tags::HashTag;
use self::losses::Losses;
use self::nodes::{Nodes, Topology};
use self::scripts::{ScriptCall, text};
use self::server_info::ServerInfo;
use self::watch::ChangeNotifier;
use super::options::{self, jittered};
use super::silence::SilenceDetector;
use crate::limits::check_size;
use crate::{
    BadUrl, CallLimits, Capabilities, Change, Cursor, DriverInfo, Event, Expected, Found, Key,
    Listed, OpenError, Page, Position, Prefix, Reads, Revision, Store, StoreError, StoreUrl,
    Survives, Topic, VALUE_BYTES_MAX, Versioned, WatchDelay, WatchError, Written,
};

const PORT: u16 = 6379;
const SENTINEL_PORT: u16 = 26_379;
/// Attempts of a request that was certainly not executed.
const ATTEMPTS_MAX: u32 = 6;
/// Delay before the second attempt. It grows with the number of attempts.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// Attempts to read a page whose rows are deleted meanwhile.
const PAGES_MAX: usize = 4;

/// Facts about the driver.
pub(super) const INFO: DriverInfo = DriverInfo {
    driver: "redis",
    database: "Redis, Valkey",
    examples: &[
        "redis://user:password@host:6379",
        "redis://host/5",
        "redis://h1,h2,h3/?cluster=1",
        "redis://h1,h2,h3/?sentinel=NAME",
    ],
    port: Some(6379),
    options: &[
        "ca",
        "cert",
        "cluster",
        "key",
        "lost_writes",
        "sentinel",
        "sentinel_password",
        "sentinel_user",
        "timeout",
        "tls",
    ],
    oldest: "7.0",
    tested: "7.0.15, as a single server, with Sentinel and as a cluster",
    total_order: false,
    survives: Survives::Restart,
    refused: "`maxmemory-policy allkeys-…`; a cluster without `cluster=1`, a single server with it; Redis before 7.0; servers without `run_id` in `INFO`",
    efficiency_only: "with `lost_writes=accept`, unless Redis is one server, of a version that loses no writes, with `appendonly yes`, `appendfsync always` and `no-appendfsync-on-rewrite no`",
    ..DriverInfo::DEFAULTS
};

/// A connection to Redis. Clones share it.
#[derive(Clone)]
pub(super) struct Redis(Arc<RedisInner>);

struct RedisInner {
    nodes: Arc<Nodes>,
    capabilities: Capabilities,
    losses: Mutex<Losses>,
    accepts_lost_writes: bool,
    /// Whether a master that does not sync has just started. If it is empty, it may have had locks a moment ago.
    may_have_been_emptied: bool,
    /// Exists while there are watches.
    notifier: Mutex<Weak<ChangeNotifier>>,
}

/// Connects, checks each master, and claims the tags for its present run.
pub(super) async fn open(url: &StoreUrl) -> Result<Redis, OpenError> {
    let nodes = Arc::new(read_url(url)?);
    let shown = url.to_string();
    let failed = |failure| open_error(&shown, failure);
    let unfit = |why: String| OpenError::Unfit { url: shown.clone(), why };
    let capabilities = Capabilities {
        driver: "redis",
        native_watch: true,
        native_publish: true,
        total_order: false,
        reads: Reads::Fresh,
        survives: Survives::Restart,
        value_bytes_max: VALUE_BYTES_MAX,
        warnings: Vec::new(),
        calls: CallLimits::default(),
    };
    let mut inner = RedisInner {
        nodes,
        capabilities,
        losses: Mutex::new(Losses::new()),
        accepts_lost_writes: options::accepts_lost_writes(url)?,
        may_have_been_emptied: false,
        notifier: Mutex::default(),
    };
    inner.check_servers().await.map_err(|failure| match failure {
        SetupFailure::Unfit(why) => unfit(why),
        SetupFailure::Failed(failure) => failed(failure),
    })?;
    sentinels::follow(&inner.nodes);
    Ok(Redis(Arc::new(inner)))
}

/// Why the servers cannot be used.
enum SetupFailure {
    Unfit(String),
    Failed(CommandError),
}

impl From<CommandError> for SetupFailure {
    fn from(failure: CommandError) -> Self {
        SetupFailure::Failed(failure)
    }
}

fn open_error(url: &str, failure: CommandError) -> OpenError {
    let url = url.to_owned();
    match failure {
        CommandError::Credentials(why) | CommandError::Refused(why) => {
            OpenError::Credentials { url, why }
        }
        CommandError::Unfit(why) => OpenError::Unfit { url, why },
        other => OpenError::Unavailable { url, why: other.into_read_error().to_string() },
    }
}

/// A client for each host of a URL. They use RESP2, which every server has.
pub fn redis_clients(url: &StoreUrl) -> Result<Vec<::redis::Client>, BadUrl> {
    let mut url = crate::paths::with_full_paths(url)?;
    // The caller sets the time limit.
    url.options.remove("timeout");
    let login = read_url(&url)?.login;
    let client = |(host, port): (String, Option<u16>)| {
        let address = Address { host, port: port.unwrap_or(PORT) };
        let wrong = |error| BadUrl::Part {
            part: "a certificate or key file",
            why: format!("is invalid: {error}"),
        };
        login.client(&address, ::redis::ProtocolVersion::RESP2).map_err(wrong)
    };
    url.hosts.into_iter().map(client).collect()
}

/// `redis://host/0`, `redis://h1,h2/?sentinel=NAME`, `redis://h1,h2,h3/?cluster=1`.
fn read_url(url: &StoreUrl) -> Result<Nodes, BadUrl> {
    let wrong = |part, why: &str| BadUrl::Part { part, why: why.into() };
    let is_cluster = match url.option("cluster") {
        None | Some("0") => false,
        Some("1") => true,
        Some(_) => return Err(wrong("the option `cluster`", "must be 1 or 0")),
    };
    let database = match url.path.as_str() {
        "" => 0,
        path => path.parse().map_err(|_| wrong("the path", "must be the number of a database"))?,
    };
    if is_cluster && database != 0 {
        return Err(wrong("the path", "must be empty for a cluster, which has only one database"));
    }
    let (timeout, tls) = (options::timeout(url)?, options::tls(url)?);
    let silence = Arc::new(SilenceDetector::new(timeout));
    let address = |port| {
        let hosts = url.hosts.iter();
        hosts.map(move |(host, given)| Address { host: host.clone(), port: given.unwrap_or(port) })
    };
    let topology = match (url.option("sentinel"), is_cluster) {
        (Some(_), true) => {
            return Err(wrong("the options `sentinel` and `cluster`", "must not be used together"));
        }
        (Some(name), false) => Topology::Sentinels {
            addresses: address(SENTINEL_PORT).collect(),
            login: Login {
                user: url.option("sentinel_user").map(Into::into),
                password: url.option("sentinel_password").map(Into::into),
                database: 0,
                tls: tls.clone(),
                timeout,
                silence: silence.clone(),
            },
            name: name.into(),
        },
        (None, true) => Topology::Cluster(address(PORT).collect()),
        (None, false) => {
            let mut addresses = address(PORT);
            match (addresses.next(), addresses.next()) {
                (Some(only), None) => Topology::Single(only),
                (None, _) => return Err(wrong("the host", "is missing: write redis://HOST")),
                _ => {
                    let why = "has several hosts: add `cluster=1` or `sentinel=NAME`";
                    return Err(wrong("the address", why));
                }
            }
        }
    };
    let user = url.user.clone().filter(|user| !user.is_empty());
    let login = Login { user, password: url.password.clone(), database, tls, timeout, silence };
    Ok(Nodes::new(topology, login))
}

impl RedisInner {
    /// Checks each master before anything is written, then claims the tags.
    async fn check_servers(&mut self) -> Result<(), SetupFailure> {
        let mut seen = HashSet::new();
        for tag in HashTag::all() {
            let connection = self.nodes.connection(tag, self.deadline()).await?;
            if seen.insert(connection.run.clone()) {
                let facts = ServerInfo::of(&connection).await?;
                if let Some(why) = facts.unsupported(&self.nodes.topology) {
                    return Err(SetupFailure::Unfit(why));
                }
                let (survives, warnings) = facts.guarantees(&self.nodes.topology);
                let promises = &mut self.capabilities;
                promises.survives = promises.survives.min(survives);
                let is_new =
                    |new: &String| self.accepts_lost_writes && !promises.warnings.contains(new);
                promises.warnings.extend(Vec::from_iter(warnings.into_iter().filter(is_new)));
                self.may_have_been_emptied |= facts.may_have_been_emptied();
                self.check_publish(&connection).await?;
                self.check_permissions(tag).await?;
            }
        }
        let formats = HashTag::all().map(|tag| self.format(tag));
        for format in futures::future::try_join_all(formats).await?.into_iter().flatten() {
            if format != scripts::FORMAT {
                return Err(SetupFailure::Unfit(format_mismatch(&format)));
            }
        }
        let adopting = HashTag::all().map(|tag| self.adopt(tag, self.deadline()));
        futures::future::try_join_all(adopting).await?;
        Ok(())
    }

    /// Each write ends with a notification. Users may have no channels, the default for new ones since Redis 7. Then
    /// every write would be executed but return an error.
    async fn check_publish(&self, connection: &RedisConnection) -> Result<(), CommandError> {
        let mut command = cmd("PUBLISH");
        command.arg(topics::changes_channel(self.nodes.login.database)).arg("");
        match connection.send_in_time(&command).await {
            Err(CommandError::Refused(why)) => Err(CommandError::Refused(format!(
                "{why}: grant the user the channels `&tenure:*`"
            ))),
            told => told.map(drop),
        }
    }

    /// If a user lacks a command, Redis stops the script there, and what it has written remains. So all permissions
    /// are checked before the first write.
    async fn check_permissions(&self, tag: HashTag) -> Result<(), SetupFailure> {
        let deadline = self.deadline();
        let connection = self.nodes.connection(tag, deadline).await?;
        let keys = ["k:", "ch", "idx"].map(|name| tag.key(name)).into();
        let arguments = vec![text(topics::changes_channel(self.nodes.login.database))];
        let call = ScriptCall { script: &scripts::CHECK_PERMISSIONS, tag, keys, arguments };
        let reply = connection.send(&call.command(&connection.run, 0), deadline).await?;
        let Value::Array(reply) = reply else { return Ok(()) };
        let Some(Value::Array(missing)) = reply.get(1) else { return Ok(()) };
        let missing: Vec<&str> = missing.iter().filter_map(text_of).collect();
        if missing.is_empty() {
            return Ok(());
        }
        let missing = missing.join(", ");
        let why = format!(
            "the user may not run {missing} on the keys `tenure:*`: grant these commands, \
            `~tenure:*` and `&tenure:*`"
        );
        Err(CommandError::Refused(why).into())
    }

    /// The stored format of a tag.
    async fn format(&self, tag: HashTag) -> Result<Option<String>, CommandError> {
        let deadline = self.deadline();
        let connection = self.nodes.connection(tag, deadline).await?;
        let mut command = cmd("HGET");
        command.arg(tag.key("meta")).arg("format");
        let format = connection.send(&command, deadline).await?;
        Ok(text_of(&format).map(Into::into))
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.nodes.login.timeout
    }

    /// Runs a script. It is repeated while it was certainly not executed and may succeed.
    async fn call(&self, call: &ScriptCall) -> Result<Vec<Value>, CommandError> {
        let deadline = self.deadline();
        let mut last =
            CommandError::NotExecuted("the request was not sent to Redis; try again".into());
        for attempt in 0..ATTEMPTS_MAX {
            if attempt > 0 {
                let pause = jittered(RETRY_DELAY * attempt);
                if Instant::now() + pause >= deadline {
                    break;
                }
                tokio::time::sleep(pause).await;
            }
            match self.attempt(call, deadline).await {
                Ok(Some(reply)) => return Ok(reply),
                // This client learns of the loss, marks it if it is the first, and repeats the script.
                Ok(None) => match self.adopt(call.tag, deadline).await {
                    Ok(()) => {
                        last = CommandError::NotExecuted(
                            "the masters of Redis keep changing; try again".into(),
                        )
                    }
                    Err(CommandError::OutcomeUnknown(why)) => {
                        return Err(CommandError::NotExecuted(why));
                    }
                    Err(failure) => last = failure,
                },
                Err(failure @ (CommandError::WrongNode(_) | CommandError::ScriptMissing)) => {
                    last = failure
                }
                Err(failure) => return Err(failure),
            }
        }
        Err(last)
    }

    /// The reply of the script; `None`: the tag may have lost writes.
    async fn attempt(
        &self,
        call: &ScriptCall,
        deadline: Instant,
    ) -> Result<Option<Vec<Value>>, CommandError> {
        let connection = self.nodes.connection(call.tag, deadline).await?;
        let command = call.command(&connection.run, self.floor(call.tag));
        let reply = connection.send(&command, deadline).await;
        match reply {
            Err(CommandError::WrongNode(_) | CommandError::ScriptMissing) => {
                connection.discard();
                self.nodes.forget_masters();
            }
            // A server that does not respond may no longer be the master.
            Err(CommandError::OutcomeUnknown(_)) => self.nodes.forget_masters(),
            _ => {}
        }
        let Value::Array(reply) = reply? else {
            return Err(CommandError::OutcomeUnknown(UNEXPECTED_RESULT.into()));
        };
        Ok((reply.first().and_then(text_of) != Some("RUN")).then_some(reply))
    }

    /// Claims the tag for this server, with a counter above all revisions that were ever returned.
    async fn adopt(&self, tag: HashTag, deadline: Instant) -> Result<(), CommandError> {
        let arguments = vec![text(scripts::FORMAT), text(self.may_have_been_emptied.to_string())];
        let call = ScriptCall { script: &scripts::ADOPT, tag, keys: Vec::new(), arguments };
        let Some(reply) = self.attempt(&call, deadline).await? else { return Ok(()) };
        match (reply.first().and_then(text_of), reply.get(1).and_then(text_of)) {
            (Some("OK"), _) => {
                let [floor, mark] = [1, 2].map(|at| reply.get(at).and_then(number).unwrap_or(0));
                self.losses.lock().note(tag, floor, mark);
                Ok(())
            }
            (_, format) => Err(CommandError::Refused(format_mismatch(format.unwrap_or_default()))),
        }
    }

    fn floor(&self, tag: HashTag) -> u64 {
        self.losses.lock().floor(tag)
    }

    async fn read(&self, key: &Key) -> Result<Found, CommandError> {
        let tag = HashTag::of(key.as_str());
        let (keys, arguments) = (vec![tag.row(key)], Vec::new());
        let reply = self.call(&ScriptCall { script: &scripts::GET, tag, keys, arguments }).await?;
        let mut reply = reply.into_iter();
        let kind = reply.next();
        let order = reply.next().as_ref().and_then(number);
        match (kind.as_ref().and_then(text_of), order, reply.next()) {
            (Some("ROW"), Some(order), Some(Value::BulkString(value))) => {
                let revision = Revision::new(order);
                Ok(Found::Row(Versioned { value: value.into(), revision }))
            }
            (Some("ABSENT"), Some(floor), _) => Ok(Found::Absent { floor }),
            _ => Err(CommandError::NotExecuted(UNEXPECTED_RESULT.into())),
        }
    }

    async fn write(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
        floor: u64,
    ) -> Result<Written, StoreError> {
        check_size(value.as_ref(), VALUE_BYTES_MAX)?;
        let tag = HashTag::of(key.as_str());
        let (script, expected) = match expected {
            Expected::Absent => (&scripts::CREATE, String::new()),
            Expected::Revision(revision) => (&scripts::WRITE, revision.order().to_string()),
        };
        let channel = topics::changes_channel(self.nodes.login.database);
        let index = tag.index().to_string();
        let mut arguments = vec![text(key.as_str()), text(expected), text(channel), text(index)];
        arguments.push(text(floor.to_string()));
        arguments.extend(value);
        let keys = vec![tag.row(key), tag.key("ch"), tag.key("idx")];
        let reply = self.call(&ScriptCall { script, tag, keys, arguments }).await;
        let reply = reply.map_err(CommandError::into_write_error)?;
        match (reply.first().and_then(text_of), reply.get(1).and_then(number)) {
            (Some("AT"), Some(order)) => Ok(Written::At(Revision::new(order))),
            (Some("CONFLICT"), _) => Ok(Written::Conflict),

            _ => Err(StoreError::Unknown(UNEXPECTED_RESULT.into())),
        }
    }
}

fn format_mismatch(format: &str) -> String {
    let ours = scripts::FORMAT;
    format!(
        "the stored data has format {format}, but this version needs {ours}: use the version \
         of Tenure that wrote it, or another database"
    )
}

#[async_trait]
impl Store for Redis {
    fn capabilities(&self) -> Capabilities {
        self.0.capabilities.clone()
    }

    async fn check_connections(&self) -> bool {
        self.0.nodes.check_connections().await;
        false
    }

    async fn get(&self, key: &Key) -> Result<Found, StoreError> {
        self.0.read(key).await.map_err(CommandError::into_read_error)
    }

    fn partition(&self, key: &Key) -> Option<usize> {
        Some(HashTag::of(key.as_str()).index())
    }

    async fn write_if(
        &self,
        key: &Key,
        value: Option<Bytes>,
        expected: Expected,
    ) -> Result<Written, StoreError> {
        self.0.write(key, value, expected, u64::MAX).await
    }

    fn failover_floor(&self, key: &Key) -> u64 {
        self.0.floor(HashTag::of(key.as_str()))
    }

    fn last_loss(&self) -> Option<u64> {
        (!self.0.accepts_lost_writes).then(|| self.0.losses.lock().last())
    }

    async fn find_last_loss(&self) -> Result<(), StoreError> {
        self.0.positions().await.map(drop).map_err(CommandError::into_read_error)
    }

    async fn write_above(
        &self,
        key: &Key,
        value: Bytes,
        expected: Expected,
        floor: u64,
    ) -> Result<Written, StoreError> {
        self.0.write(key, Some(value), expected, floor).await
    }

    async fn list(&self, prefix: &Prefix, page: Page) -> Result<Listed, StoreError> {
        for _ in 0..PAGES_MAX {
            if let Some(listed) =
                self.0.page(prefix, &page).await.map_err(CommandError::into_read_error)?
            {
                return Ok(listed);
            }
        }
        Err(StoreError::Unavailable(
            "keys are deleted faster than they can be listed; try again".into(),
        ))
    }

    async fn latest_cursor(&self) -> Result<Option<Cursor>, StoreError> {
        Ok(Some(self.0.positions().await.map_err(CommandError::into_read_error)?.into()))
    }

    fn position(&self, cursor: &Cursor) -> Position {
        Position::parse(cursor, ':')
    }

    fn watch(
        &self,
        prefix: Prefix,
        from: Cursor,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        self.watch_with_delay(prefix, from, WatchDelay::default())
    }

    fn watch_with_delay(
        &self,
        prefix: Prefix,
        from: Cursor,
        delay: WatchDelay,
    ) -> BoxStream<'static, Result<Change, WatchError>> {
        watch::watch(self.0.clone(), prefix, &from, delay.time)
    }

    async fn publish(&self, topic: &Topic, message: Bytes) -> Result<(), StoreError> {
        check_size(Some(&message), crate::MESSAGE_BYTES_MAX)?;
        self.0.publish(topic, &message).await.map_err(CommandError::into_write_error)
    }

    fn subscribe(&self, topics: Vec<Topic>) -> BoxStream<'static, Event> {
        topics::subscribe(self.0.clone(), topics)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn topology(url: &str) -> Result<Topology, String> {
        let url: StoreUrl = url.parse().map_err(|error: BadUrl| error.to_string())?;
        read_url(&url).map(|nodes| nodes.topology).map_err(|error| error.to_string())
    }

    #[test]
    fn a_url_selects_the_topology() {
        let Ok(Topology::Single(address)) = topology("redis://one/2") else { panic!() };
        assert_eq!(address.to_string(), "one:6379");
        let Ok(Topology::Sentinels { addresses, name, .. }) = topology("redis://a,b:1/?sentinel=m")
        else {
            panic!()
        };
        assert_eq!((addresses[0].port, addresses[1].port, name.as_str()), (SENTINEL_PORT, 1, "m"));
        let Ok(Topology::Cluster(seeds)) = topology("redis://a,b,c/?cluster=1") else { panic!() };
        assert_eq!(seeds.len(), 3);
    }

    #[test]
    fn an_invalid_url_error_suggests_a_fix() {
        for (url, word) in [
            ("redis://a,b", "cluster=1"),
            ("redis://a/?cluster=1&sentinel=m", "not be used together"),
            ("redis://a/1?cluster=1", "one database"),
            ("redis://a/zero", "number of a database"),
            ("redis:", "redis://HOST"),
        ] {
            let why = topology(url).err().unwrap();
            assert!(why.contains(word), "{url}: {why}");
        }
    }
}
