//! `tenure serve`: the server.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::builder::FalseyValueParser;
use clap::{ArgAction, Args};
use serde_json::{Value, json};
use tenure_api::brief;
use tenure_server::{ApiKey, Config, ConfigError, Listen, Overrides, StoreText, TlsFiles};
use tenure_store::StoreUrl;
use tenure_store::redaction::{HIDDEN, shown_file, without_passwords};
use tokio::runtime::Builder;

use crate::arguments::Global;
use crate::failure::{Exit, Failure};
use crate::output::{self, Cell, Output, Style};
use crate::{flag_variables, supervised_command};

/// Run a server
///
/// Give the server an API key with --api-key-file FILE or TENURE_API_KEY. Without one, a single server creates the file
/// api-key in its data directory. The nodes of a cluster, or servers that share a database, all need the same key.
///
/// SIGTERM shuts the server down gracefully. SIGHUP reloads certificates, keys and the log level.
///
/// Exit status: 0 stopped; 64 configuration; 65 data corrupt, not written by Tenure, or of another version; 66 data in
/// use; 69 disk or database does not respond or cannot be used; 71 address in use.
#[derive(Args, Debug)]
#[command(
    after_help = "Examples:\n  tenure serve\n  tenure serve --listen 0.0.0.0:7420 --tls-cert server.crt --tls-key server.key\n  TENURE_STORE=postgres://tenure:secret@db/tenure tenure serve --api-key-file /etc/tenure/key"
)]
pub(crate) struct ServeArgs {
    /// Address to listen on, can be repeated: HOST:PORT or unix:PATH [default: 127.0.0.1:7420]
    #[arg(
        long,
        value_name = "ADDRESS",
        value_delimiter = ',',
        env = "TENURE_LISTEN",
        hide_env = true
    )]
    listen: Option<Vec<String>>,
    /// The data directory [default: ~/.local/state/tenure]
    #[arg(long, value_name = "DIR", conflicts_with = "store")]
    data: Option<PathBuf>,
    /// Store locks in a database instead of a directory, such as postgres://user@host/database,
    /// etcd://host1,host2,host3 or redis://host; several servers may share it (a password is visible in `ps`: use
    /// TENURE_STORE or the file)
    #[arg(long, value_name = "URL", hide_env = true)]
    store: Option<String>,
    /// The configuration file [default: /etc/tenure/tenure.toml, if it exists]
    #[arg(long, value_name = "FILE", env = "TENURE_CONFIG", hide_env = true)]
    config: Option<PathBuf>,
    /// Check the configuration, print the effective settings and exit
    #[arg(long)]
    check: bool,
    /// Which events are logged: error, warn, info, debug, or a list such as warn,tenure_server=debug [default: info]
    #[arg(long, value_name = "LEVEL", env = "TENURE_LOG_LEVEL", hide_env = true)]
    log_level: Option<String>,
    /// TLS certificate chain, in PEM
    #[arg(
        long,
        value_name = "FILE",
        env = "TENURE_TLS_CERT",
        hide_env = true,
        help_heading = "TLS"
    )]
    tls_cert: Option<PathBuf>,
    /// TLS private key, in PEM
    #[arg(
        long,
        value_name = "FILE",
        env = "TENURE_TLS_KEY",
        hide_env = true,
        help_heading = "TLS"
    )]
    tls_key: Option<PathBuf>,
    /// Request client certificates that this CA signed
    #[arg(
        long,
        value_name = "FILE",
        env = "TENURE_CLIENT_CA",
        hide_env = true,
        help_heading = "TLS"
    )]
    client_ca: Option<PathBuf>,
    /// Allow plain HTTP on addresses other than loopback
    #[arg(long, env = "TENURE_INSECURE", hide_env = true, value_parser = FalseyValueParser::new(), action = ArgAction::SetTrue, help_heading = "TLS")]
    insecure: bool,
    /// Number of this node in --peers; each data directory needs its own
    #[arg(
        long,
        value_name = "N",
        env = "TENURE_NODE_ID",
        hide_env = true,
        help_heading = "Cluster"
    )]
    node_id: Option<u64>,
    /// Address of this node for the other nodes
    #[arg(
        long,
        value_name = "ADDRESS",
        env = "TENURE_PEER_LISTEN",
        hide_env = true,
        help_heading = "Cluster"
    )]
    peer_listen: Option<String>,
    /// All nodes of the cluster, this one included: 1=HOST:PORT,2=HOST:PORT,3=HOST:PORT
    #[arg(
        long,
        value_name = "N=ADDRESS",
        value_delimiter = ',',
        env = "TENURE_PEERS",
        hide_env = true,
        help_heading = "Cluster"
    )]
    peers: Option<Vec<String>>,
    /// Let an empty node 1 create a cluster although --peers names no other node; for the first start only
    #[arg(long, env = "TENURE_NEW_CLUSTER", hide_env = true, value_parser = FalseyValueParser::new(), action = ArgAction::SetTrue, help_heading = "Cluster")]
    new_cluster: bool,
    /// File with the shared secret in its first line
    #[arg(
        long,
        value_name = "FILE",
        env = "TENURE_PEER_SECRET_FILE",
        hide_env = true,
        help_heading = "Cluster"
    )]
    peer_secret_file: Option<PathBuf>,
    /// Shared secret of the cluster nodes (visible in `ps`: use --peer-secret-file or TENURE_PEER_SECRET)
    #[arg(
        long,
        value_name = "SECRET",
        conflicts_with = "peer_secret_file",
        help_heading = "Cluster"
    )]
    peer_secret: Option<String>,
    /// File with a second secret that other nodes may have, while the shared secret is being changed
    #[arg(
        long,
        value_name = "FILE",
        env = "TENURE_ACCEPTED_PEER_SECRET_FILE",
        hide_env = true,
        help_heading = "Cluster"
    )]
    accepted_peer_secret_file: Option<PathBuf>,
    /// Address for Redis lock libraries, such as 127.0.0.1:7479; their password is an API key
    #[arg(
        long,
        value_name = "ADDRESS",
        value_delimiter = ',',
        env = "TENURE_REDIS_LISTEN",
        hide_env = true,
        help_heading = "Redis port"
    )]
    redis_listen: Option<Vec<String>>,
    /// Also act as a Redis Sentinel for a master of this name, so that clients fail over without a load balancer
    #[arg(
        long,
        value_name = "NAME",
        env = "TENURE_REDIS_SENTINEL",
        hide_env = true,
        help_heading = "Redis port"
    )]
    redis_sentinel: Option<String>,
    /// Address of this server in the answers as a Sentinel [default: --redis-listen; with a wildcard or several, the
    /// one that the client has connected to]
    #[arg(
        long,
        value_name = "HOST:PORT",
        env = "TENURE_REDIS_ADVERTISE",
        hide_env = true,
        help_heading = "Redis port"
    )]
    redis_advertise: Option<String>,
    /// Separate address for metrics and operator routes
    #[arg(
        long,
        value_name = "ADDRESS",
        env = "TENURE_ADMIN_LISTEN",
        hide_env = true,
        help_heading = "Advanced"
    )]
    admin_listen: Option<String>,
    /// An API key with all roles (visible in `ps`: use --api-key-file or TENURE_API_KEY)
    #[arg(long, value_name = "KEY", conflicts_with = "api_key_file", help_heading = "Advanced")]
    api_key: Option<String>,
    /// How long holders may renew their locks after SIGTERM [default: 0s for a single node on disk, else 30s]
    #[arg(
        long,
        value_name = "DUR",
        env = "TENURE_DRAIN",
        hide_env = true,
        help_heading = "Advanced"
    )]
    drain: Option<String>,
    /// When writes are acknowledged, after a sync to disk or in memory: disk or memory [default: disk]
    #[arg(
        long,
        value_name = "KIND",
        env = "TENURE_DURABILITY",
        hide_env = true,
        help_heading = "Advanced"
    )]
    durability: Option<String>,
    /// Start tokens above N times 2^46 (1 to 127). Needed only if lost tokens are above the date in microseconds, for
    /// example because a clock was set back, or with format version 10
    #[arg(
        long,
        value_name = "N",
        env = "TENURE_EPOCH",
        hide_env = true,
        help_heading = "Advanced"
    )]
    epoch: Option<u64>,
    /// The version of the data format to write, 10 or higher. Set it during an upgrade, as
    /// docs/operate/upgrading.md describes
    #[arg(
        long,
        value_name = "N",
        env = "TENURE_FORMAT_VERSION",
        hide_env = true,
        help_heading = "Advanced"
    )]
    format_version: Option<u64>,
    /// When standard input ends, end the sessions that were opened here and stop. This is for a program that starts its
    /// own server
    #[arg(long, help_heading = "Advanced")]
    exit_with_stdin: bool,
}

/// Runs the server until it is stopped.
pub(crate) fn run(arguments: ServeArgs, global: &Global) -> Result<(), Failure> {
    let check = arguments.check;
    let store_on_the_line = arguments.store.is_some();
    let peer_secret_on_the_line = arguments.peer_secret.is_some();
    if arguments.api_key.is_some() && !global.quiet {
        eprintln!("tenure: --api-key is visible in `ps`: use --api-key-file or TENURE_API_KEY");
    }
    let config = load_config(arguments, global)?;
    let has_password = config.store.as_ref().is_some_and(|url| url.password.is_some());
    if store_on_the_line && has_password && !global.quiet {
        eprintln!(
            "tenure: the password in --store is visible in `ps`: use TENURE_STORE or the file of --config"
        );
    }
    if peer_secret_on_the_line && !global.quiet {
        eprintln!("tenure: --peer-secret is visible in `ps`: use --peer-secret-file");
    }
    if check {
        tenure_server::check(&config)
            .map_err(|error| Failure::new(Exit::Given(error.exit().code()), error.to_string()))?;
        tenure_server::warnings(&config)
            .iter()
            .for_each(|doubt| output::print_message(&format!("warning: {doubt}")));
        return show(&config, &Output::new(global.json, global.quiet, global.verbose));
    }
    let threads = worker_threads(config.store.is_none());
    let runtime = Builder::new_multi_thread().worker_threads(threads).enable_all().build();
    let exit = runtime.map_err(Failure::cannot_start)?.block_on(async {
        tokio::select! {
            exit = tenure_server::serve(config) => exit,
            never = supervised_command::reap_adopted() => match never {},
        }
    });
    match exit.code() {
        0 => Ok(()),
        code => Err(Failure::silent(Exit::Given(code))),
    }
}

/// The configuration from these flags, the environment and the file.
pub(super) fn load_config(arguments: ServeArgs, global: &Global) -> Result<Config, Failure> {
    Config::load(&overrides(arguments, global)).map_err(refused)
}

/// The flag of this command that a word names, without its value.
pub(super) fn flag_in(word: &str) -> Option<&str> {
    let flag = word.split('=').next()?;
    let name = flag.strip_prefix("--")?;
    let serve = ServeArgs::augment_args(clap::Command::new("serve"));
    serve.get_arguments().any(|arg| arg.get_long() == Some(name)).then_some(flag)
}

/// Threads that serve connections: one for each processor, except the one that the log's own thread needs. On two
/// processors, a second thread would cost more in wake-ups than it does.
fn worker_threads(has_log: bool) -> usize {
    let processors = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
    processors.saturating_sub(usize::from(has_log)).max(1)
}

/// Names the variable, if the invalid value comes from one.
fn refused(error: ConfigError) -> Failure {
    let variable = match &error {
        ConfigError::Value { what, .. } => flag_variables::variable_of_setting(what),
        _ => None,
    };
    match (error, variable) {
        (ConfigError::Value { why, .. }, Some(variable)) => {
            Failure::usage(format!("the variable {variable}: {why}"))
        }
        (error, _) => Failure::usage(error.to_string()),
    }
}

fn overrides(arguments: ServeArgs, global: &Global) -> Overrides {
    // A flag overrides the environment as a whole: a key given here must not be combined with a file given there.
    let by_flag = arguments.api_key.is_some() || global.api_key_file.is_some();
    let variable =
        |name: &str| std::env::var_os(name).filter(|value| !by_flag && !value.is_empty());
    let from_environment = variable("TENURE_API_KEY").and_then(|value| value.into_string().ok());
    let file_from_environment =
        variable("TENURE_API_KEY_FILE").filter(|_| from_environment.is_none()).map(PathBuf::from);
    let given = arguments.api_key.or(from_environment);
    let file = global.api_key_file.clone().or(file_from_environment);
    Overrides {
        config: arguments.config,
        listen: arguments.listen,
        admin_listen: arguments.admin_listen,
        redis_listen: arguments.redis_listen,
        redis_sentinel: arguments.redis_sentinel,
        redis_advertise: arguments.redis_advertise,
        // Likewise --data overrides TENURE_STORE.
        store: arguments.store.or_else(|| store_from_environment(&arguments.data)).map(StoreText),
        data: arguments.data,
        default_data: std::env::var_os("TENURE_DATA")
            .filter(|value| !value.is_empty())
            .map(PathBuf::from),
        epoch: arguments.epoch,
        format_version: arguments.format_version,
        durability: arguments.durability,
        api_key: given.map(ApiKey::Given).or(file.map(ApiKey::File)),
        tls_cert: arguments.tls_cert,
        tls_key: arguments.tls_key,
        client_ca: arguments.client_ca,
        insecure: arguments.insecure.then_some(true),
        node_id: arguments.node_id,
        peer_listen: arguments.peer_listen,
        peers: arguments.peers,
        new_cluster: arguments.new_cluster,
        peer_secret: peer_secret(arguments.peer_secret, arguments.peer_secret_file),
        accepted_peer_secret_file: arguments.accepted_peer_secret_file,
        drain: arguments.drain,
        log_level: arguments.log_level,
        exit_with_stdin: arguments.exit_with_stdin,
        credentials: std::env::var_os("CREDENTIALS_DIRECTORY").map(PathBuf::from),
        ..Overrides::default()
    }
}

fn peer_secret(given: Option<String>, file: Option<PathBuf>) -> Option<ApiKey> {
    let around = || std::env::var("TENURE_PEER_SECRET").ok().filter(|text| !text.is_empty());
    let given_secret = given.map(ApiKey::Given).or(file.map(ApiKey::File));
    given_secret.or_else(|| around().map(ApiKey::Given))
}

/// Also if it is empty, as after a missing secret: the server must refuse that, and not use its own disk.
fn store_from_environment(data: &Option<PathBuf>) -> Option<String> {
    let url = std::env::var_os("TENURE_STORE").filter(|_| data.is_none())?;
    Some(url.to_string_lossy().into_owned())
}

/// Prints the effective settings as lines for the configuration file, without secrets.
fn show(config: &Config, out: &Output) -> Result<(), Failure> {
    if out.json {
        let settings = used(config, brief);
        let object: serde_json::Map<_, _> =
            settings.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        return out.json(&object);
    }
    for (name, value) in used(config, in_one_unit) {
        let Some(value) = in_toml(&value) else { continue };
        // Commented out: names that are not settings of the file, a default that would mean more if it were written
        // there, and a URL without its password.
        let is_setting = match name {
            "file" | "keys" | "api-key" => false,
            "cluster.peer_secret" => false,
            "backend.store" | "backend.data" if value.contains(HIDDEN) => false,
            "backend.store" => config.store.as_ref().is_none_or(|url| !has_secret(url)),
            "limits.connections_per_address" => config.connections.loopback_too,
            _ => true,
        };
        let name = if is_setting { name.to_owned() } else { format!("# {name}") };
        out.cells(&[Cell::new(format!("{name:<32}"), Style::Faint), "=".into(), value.into()])?;
    }
    Ok(())
}

/// A value in TOML; `None` if it is not set.
fn in_toml(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::Object(members) => {
            let member = |(name, value)| Some(format!("{name} = {}", in_toml(value)?));
            let members: Vec<_> = members.iter().filter_map(member).collect();
            Some(format!("{{ {} }}", members.join(", ")))
        }
        other => Some(other.to_string()),
    }
}

fn used(config: &Config, span: fn(Duration) -> String) -> Vec<(&'static str, Value)> {
    let seconds = |time| json!(span(time));
    let Config { connections, settings, log, tls, redis, .. } = config;
    let redis_listen: Vec<_> = redis.listen.iter().map(address).collect();
    let listen: Vec<_> = config.listen.iter().map(address).collect();
    let keys: Vec<_> = config.keys.iter().map(|key| key.name.to_string()).collect();
    let (zmq, cluster) = (config.zmq.as_ref(), config.cluster.as_ref());
    let secret_file = cluster.map(|cluster| cluster.secret_file.as_ref());
    let accepted = cluster.and_then(|cluster| cluster.accepted_secret.as_ref());
    let data = without_passwords(&config.data.to_string_lossy());
    let tls = |file: fn(&TlsFiles) -> Option<&PathBuf>| json!(tls.as_ref().and_then(file));
    vec![
        ("file", json!(config.file)),
        ("server.listen", json!(listen)),
        ("server.admin_listen", json!(config.admin_listen.as_ref().map(address))),
        ("server.insecure", json!(config.insecure)),
        ("server.name", json!(settings.name)),
        ("server.hold", seconds(settings.hold)),
        ("server.header_timeout", seconds(connections.header_timeout)),
        ("server.idle_timeout", seconds(connections.idle_timeout)),
        ("server.drain", seconds(settings.drain)),
        ("server.cors_origins", json!(settings.cors_origins)),
        ("server.dashboard", json!(settings.dashboard)),
        ("tls.cert", tls(|files| Some(&files.cert))),
        ("tls.key", tls(|files| Some(&files.key))),
        ("tls.client_ca", tls(|files| files.client_ca.as_ref())),
        ("backend.store", json!(config.store.as_ref().map(without_secrets))),
        ("backend.epoch", json!(config.epoch)),
        ("backend.format_version", json!(config.format_version)),
        ("backend.data", unless_database(config, json!(data))),
        ("backend.durability", unless_database(config, json!(settings.durability.as_str()))),
        ("cluster.node_id", json!(cluster.map(|cluster| cluster.node))),
        ("cluster.peer_listen", json!(cluster.map(|cluster| cluster.listen))),
        ("cluster.peers", json!(cluster.map(|cluster| &cluster.peers))),
        ("cluster.peer_secret_file", json!(secret_file.flatten())),
        ("cluster.peer_secret", json!(secret_file.filter(Option::is_none).map(|_| "given"))),
        ("cluster.accepted_peer_secret_file", json!(accepted.map(|(_, file)| file))),
        ("limits.connections", json!(connections.total_max)),
        ("limits.connections_per_address", json!(connections.per_address_max)),
        ("limits.session_waits", json!(connections.session_waits_max)),
        ("limits.waiters", json!(settings.waiters_max)),
        ("limits.sessions", json!(settings.sessions_max)),
        ("limits.shares", json!(settings.shares)),
        ("limits.changes_kept", seconds(config.changes_kept)),
        ("limits.incidents_kept", seconds(config.incidents_kept)),
        ("limits.long_wait", seconds(config.long_wait)),
        ("keys", json!(keys)),
        ("api-key", api_key_source(config)),
        ("doubledutch.enabled", json!(settings.doubledutch.enabled)),
        ("doubledutch.status_tokens", json!(settings.doubledutch.status_tokens)),
        ("redis.listen", json!(Some(redis_listen).filter(|all| !all.is_empty()))),
        ("redis.sentinel", json!(redis.sentinel)),
        ("redis.advertise", json!(redis.advertise.as_ref().map(host_and_port))),
        ("zmq.bind", json!(zmq.map(|zmq| format!("tcp://{}", zmq.bind)))),
        ("zmq.tables", json!(zmq.map(|zmq| &zmq.tables))),
        ("zmq.topics", json!(zmq.map(|zmq| zmq.topics))),
        ("log.level", json!(log.level)),
        ("log.format", json!(format!("{:?}", log.format).to_lowercase())),
        ("log.slow", seconds(settings.slow)),
        ("log.access", json!(settings.access_log)),
    ]
}

fn api_key_source(config: &Config) -> Value {
    match &config.api_key {
        Some(ApiKey::Given(_)) => json!("given"),
        Some(ApiKey::File(path)) => json!(path),
        None if config.keys.is_empty() && config.store.is_none() && config.cluster.is_none() => {
            json!("made in the data directory")
        }
        None => Value::Null,
    }
}

fn has_secret(url: &StoreUrl) -> bool {
    url.password.is_some()
        || url.token().is_some()
        || url.options.keys().any(|name| is_secret(name))
}

fn is_secret(option: &str) -> bool {
    option.contains("password")
}

/// The URL with its options, such as `tls`, which decide how the database is used.
fn without_secrets(url: &StoreUrl) -> String {
    let encoded = |text: &str| text.replace('%', "%25").replace('?', "%3F").replace('&', "%26");
    let options = url.options.iter().filter(|(name, _)| !is_secret(name));
    // The options that name a file have its full path.
    let shown = |value: &str| match Path::new(value) {
        file if file.is_absolute() => encoded(&shown_file(file).to_string_lossy()),
        _ => encoded(value),
    };
    let options: Vec<_> = options.map(|(name, value)| format!("{name}={}", shown(value))).collect();
    let base = StoreUrl { path: encoded(&url.path), ..url.clone() };
    if options.is_empty() { base.to_string() } else { format!("{base}?{}", options.join("&")) }
}

/// Settings that apply only to a data directory.
fn unless_database(config: &Config, value: Value) -> Value {
    if config.store.is_some() { Value::Null } else { value }
}

/// A duration in a single unit, so that nothing is rounded.
fn in_one_unit(span: Duration) -> String {
    let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s"), (1, "ms")];
    let millis = span.as_millis();
    let unit = units.iter().find(|(unit, _)| millis > 0 && millis.is_multiple_of(*unit));
    unit.map_or_else(|| "0s".to_owned(), |(unit, name)| format!("{}{name}", millis / unit))
}

fn host_and_port((host, port): &(String, u16)) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

fn address(listen: &Listen) -> String {
    match listen {
        Listen::Tcp(address) => address.to_string(),
        Listen::Unix(path) => format!("unix:{}", path.display()),
    }
}
