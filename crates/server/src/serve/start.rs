//! Starts a server from its configuration.

use std::io;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_core::{Answer, Command, KeyRecord, SubmitError, Unready};
use tenure_database::{Database, Scope};
use tenure_log::{Cluster, Durability, Fault, Log, Observer};
use tenure_runtime::SystemRuntime;
use tenure_service::{Backend, IncidentRecorder};
use tenure_store::StoreUrl;
use tenure_store::redaction::without_passwords;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::audit_log::{self, QUEUE_MAX};
use super::secret::{self, Secret};
use super::{StartError, tasks};
use crate::app::App;
use crate::build_info;
use crate::config::{ClusterConfig, Config, Listen, ZmqConfig};
use crate::doubledutch::routes as doubledutch_routes;
use crate::drain::Drain;
use crate::keys::Keys;
use crate::listen::{
    ConnectionTracker, Listener, Purpose, RedisPort, ServerContext, StallDetector,
    descriptors_for_connections, listen, respond_while_starting,
};
use crate::logging::LogHandle;
use crate::metrics::Metrics;
use crate::peer_transport::PeerTransport;
use crate::routes;
use crate::tls::Tls;
use crate::zmq::{self, Publisher};

/// Ports that are tried to suggest a free one.
const PORTS_TRIED_MAX: u16 = 20;

/// A running server. Dropping it stops it without a drain.
pub struct Service {
    app: App,
    connections: Arc<ConnectionTracker>,
    tls: Option<Arc<Tls>>,
    peers: Option<Arc<PeerTransport>>,
    config: Config,
    secret: Option<Secret>,
    is_new: bool,
    listeners: Vec<ListenerInfo>,
    zmq_address: Option<SocketAddr>,
    /// Set if it has a listener.
    pub(super) redis: Option<Arc<RedisPort>>,
    _tasks: JoinSet<()>,
}

/// A listener's address, for the startup banner.
pub(super) struct ListenerInfo {
    pub(super) name: String,
    pub(super) address: Option<SocketAddr>,
    pub(super) purpose: Purpose,
}

impl Service {
    /// Binds the addresses, opens the log or the database, and serves. The addresses come first: clients that connect
    /// while the log is read wait for a response instead of being refused, and get an error with the reason if that
    /// takes long.
    pub fn start(config: Config) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            let tls = Tls::load(&config)?.map(Arc::new);
            secret::check_for_cluster(&config)?;
            // Before the data is opened, which can raise its format version.
            let given_key = secret::given(&config)?;
            let is_new = log_settings(&config, tls.as_deref());
            let listeners = bind_listeners(&config).await?;
            let zmq_listener = config.zmq.as_ref().map(bind_zmq).transpose()?;
            let peers = config.cluster.as_ref().map(bind_peers).transpose()?;
            let (metrics, (fault, faults)) = (Metrics::new(), watch::channel(None));
            let opening = async {
                let (backend, observed) = open(&config, peers.clone(), fault, &metrics).await?;
                let run_time_keys = prepare(&*backend, &config).await?;
                Ok::<_, StartError>((backend, observed, run_time_keys))
            };
            let (backend, observed, run_time_keys) =
                respond_while_starting(&listeners, tls.as_ref(), &faults, opening).await?;
            let (fixed, secret) = secret::keys(&config, given_key, !run_time_keys.is_empty())?;
            secret::warn_without_operator(&fixed, &run_time_keys);
            let keys = Keys::new(fixed, metrics.clone());
            keys.replace_run_time(run_time_keys);
            let (connections, subscribers_max) = divide_descriptors(&config, &metrics);
            let settings = config.settings.clone();
            let app = App::with_tls(backend, keys, Drain::new(), metrics, settings, tls.clone());
            let context = ServerContext {
                app: app.clone(),
                router: router(&app),
                redis: Arc::new(RedisPort::new(&app, &config.redis, &listeners)),
                connections: connections.clone(),
                stalls: Arc::new(StallDetector::new(tokio::time::Instant::now())),
                tls: tls.clone(),
                has_admin_listener: config.admin_listen.is_some(),
            };
            let mut running = tasks::spawn(&app, &connections, tls.clone(), observed);
            running.spawn(context.stalls.clone().run());
            if config.exit_with_stdin {
                tasks::track_sessions(&app, &mut running);
            }
            let infos = serve_listeners(listeners, &context, &mut running);
            let zmq_address = zmq_listener.as_ref().and_then(|bound| bound.local_addr().ok());
            if let (Some(listener), Some(config)) = (zmq_listener, config.zmq.clone()) {
                let (app, connections) = (app.clone(), connections.clone());
                let publisher = Publisher { app, listener, config, connections, subscribers_max };
                running.spawn(publisher.run());
            }
            tracing::info!(event = "started", version = env!("CARGO_PKG_VERSION"));
            let redis = (!config.redis.listen.is_empty()).then_some(context.redis);
            Ok(Service {
                app,
                connections,
                tls,
                peers,
                config,
                secret,
                is_new,
                listeners: infos,
                zmq_address,
                redis,
                _tasks: running,
            })
        })
    }

    /// What the request handlers share.
    pub fn app(&self) -> &App {
        &self.app
    }

    /// The bound TCP addresses for HTTP with their actual ports; that for operators is the last one.
    pub fn addresses(&self) -> Vec<SocketAddr> {
        let http = self.listeners.iter().filter(|listener| listener.purpose != Purpose::Redis);
        http.filter_map(|listener| listener.address).collect()
    }

    /// The address where changes of rows are published with ZeroMQ, with its actual port.
    pub fn zmq_address(&self) -> Option<SocketAddr> {
        self.zmq_address
    }

    /// The API key in plain text, if the server knows it.
    pub fn api_key(&self) -> Option<&str> {
        self.secret.as_ref().map(|secret| secret.text.as_str())
    }

    pub(super) fn connections(&self) -> &ConnectionTracker {
        &self.connections
    }

    pub(super) fn secret(&self) -> Option<&Secret> {
        self.secret.as_ref()
    }

    /// Whether this start has created the log or the SQLite file.
    pub(super) fn is_new(&self) -> bool {
        self.is_new
    }

    pub(super) fn listeners(&self) -> &[ListenerInfo] {
        &self.listeners
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.tls.is_some()
    }

    /// Reasons for which clients may reject the certificate.
    pub(super) fn certificate_warnings(&self) -> Vec<String> {
        self.tls.as_ref().map(|tls| tls.warnings()).unwrap_or_default()
    }

    /// The names and addresses in the certificate.
    pub(super) fn certified_names(&self) -> Vec<String> {
        self.tls.as_ref().map(|tls| tls.names()).unwrap_or_default()
    }

    /// Whether clients need the certificate itself to trust it.
    pub(super) fn is_self_signed(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.is_self_signed())
    }

    /// Reloads certificates, keys, peer secrets and log level. If one of them is invalid, the old one stays.
    pub fn reload(&self, log: Option<&LogHandle>) {
        if let Some(tls) = &self.tls {
            tasks::reload_certificates(tls);
        }
        let fresh = Config::load(&self.config.overrides).map_err(StartError::from);
        let fresh = fresh.and_then(|config| {
            let (keys, _) = secret::keys(&config, secret::given(&config)?, true)?;
            Ok((config, keys))
        });
        match fresh {
            Ok((config, keys)) => {
                secret::log_warnings(&config);
                if !keys.is_empty() {
                    self.app.keys.replace_fixed(keys);
                }
                if let Some((peers, cluster)) = self.peers.as_ref().zip(config.cluster.as_ref()) {
                    peers.replace_secrets(cluster);
                }
                if let Some(Err(why)) = log.map(|log| log.set_level(&config.log.level)) {
                    tracing::warn!(
                        event = "reload_refused",
                        what = "log.level",
                        error = why,
                        "cannot reload, so the previous settings stay in use: correct the error, and send SIGHUP"
                    );
                }
                self.warn_of_ignored_settings(&config);
                tracing::info!(event = "reloaded");
            }
            Err(error) => {
                tracing::warn!(
                    event = "reload_refused",
                    what = "configuration",
                    error = %error,
                    "cannot reload, so the previous settings stay in use: correct the error, and send SIGHUP"
                );
            }
        }
    }

    fn warn_of_ignored_settings(&self, fresh: &Config) {
        let settings = self.config.settings_needing_restart(fresh).join(", ");
        // Without a file nothing can have changed, but a program may have adjusted what it has loaded.
        if !settings.is_empty() && (self.config.file.is_some() || fresh.file.is_some()) {
            tracing::warn!(
                event = "restart_needed",
                settings,
                "a reload does not apply these settings: restart the server"
            );
        }
    }
}

/// Returns the tracker of connections, and how many ZeroMQ subscribers there can be beside them.
fn divide_descriptors(config: &Config, metrics: &Metrics) -> (Arc<ConnectionTracker>, usize) {
    let descriptors = descriptors_for_connections();
    let subscribers_max = config.zmq.as_ref().map_or(0, |_| zmq::subscribers_max(descriptors));
    let rest = descriptors - subscribers_max;
    (ConnectionTracker::new(config.connections, rest, metrics.clone()), subscribers_max)
}

impl Drop for Service {
    fn drop(&mut self) {
        self.app.drain.stop();
        self.connections.close_all();
    }
}

/// Logs the warnings, and whether the data is new, which it returns. A start with a wrong path or in a wrong directory
/// looks like the first one, so the operator must be able to notice it.
fn log_settings(config: &Config, tls: Option<&Tls>) -> bool {
    if let Some(tls) = tls {
        tasks::log_warnings(tls);
    }
    secret::log_warnings(config);
    let new = match &config.store {
        Some(url) => {
            Some(Path::new(&url.path)).filter(|file| url.driver == "sqlite" && !file.exists())
        }
        None if config.settings.durability == Durability::Memory => None,
        None => Some(config.data.as_path()).filter(|data| !tenure_log::has_log(data)),
    };
    let Some(path) = new else { return false };
    let path = without_passwords(&path.to_string_lossy());
    match super::startup_banner::new_data_warning(config) {
        Some(warning) => tracing::warn!(event = "data_new", path, warning),
        None => tracing::info!(event = "data_new", path),
    }
    true
}

async fn bind_listeners(config: &Config) -> Result<Vec<Listener>, StartError> {
    let public = config.listen.iter().map(|at| (at, Purpose::Public));
    let admin = config.admin_listen.iter().map(|at| (at, Purpose::Admin));
    let redis = config.redis.listen.iter().map(|at| (at, Purpose::Redis));
    let mut listeners = Vec::new();
    let mut bound = Vec::new();
    for (at, purpose) in public.chain(admin).chain(redis) {
        let listener = Listener::bind(at, purpose).await;
        let flag = match purpose {
            // DoubleDutch's command line begins with the port and has no flag for it.
            Purpose::Public if config.weak_keys => "",
            Purpose::Public => "--listen ",
            Purpose::Admin => "--admin-listen ",
            Purpose::Redis => "--redis-listen ",
        };
        listeners.push(listener.map_err(|error| bind_error(at, error, flag, &bound))?);
        bound.push(at);
    }
    Ok(listeners)
}

fn bind_zmq(config: &ZmqConfig) -> Result<TcpListener, StartError> {
    listen(config.bind).map_err(|error| StartError::Listen {
        address: format!("tcp://{} (zmq.bind)", config.bind),
        error: with_advice(config.bind, error, "tcp://"),
    })
}

/// The error for an address that cannot be bound, with a suggestion. `bound` are the addresses that this server has bound.
fn bind_error(at: &Listen, error: io::Error, flag: &str, bound: &[&Listen]) -> StartError {
    let has_port = |port| bound.iter().any(|it| matches!(it, Listen::Tcp(it) if it.port() == port));
    let error = match at {
        Listen::Tcp(wanted)
            if error.kind() == io::ErrorKind::AddrInUse && has_port(wanted.port()) =>
        {
            let why = "this server listens at that port already; [::] alone serves IPv4, too";
            io::Error::new(error.kind(), why)
        }
        Listen::Tcp(wanted) => with_advice(*wanted, error, flag),
        Listen::Unix(_) => error,
    };
    StartError::Listen { address: at.to_string(), error }
}

fn with_advice(wanted: SocketAddr, error: io::Error, flag: &str) -> io::Error {
    let advice = match error.kind() {
        io::ErrorKind::AddrInUse => free_port_near(wanted)
            .map(|free| format!("another program listens there, and {flag}{free} is free")),
        io::ErrorKind::PermissionDenied if wanted.port() < 1024 => {
            Some("only root may listen at ports below 1024: take a higher one".to_owned())
        }
        _ => None,
    };
    let kind = error.kind();
    advice.map_or(error, |advice| io::Error::new(kind, advice))
}

/// A free port near a taken one.
fn free_port_near(taken: SocketAddr) -> Option<SocketAddr> {
    let near = (1..=PORTS_TRIED_MAX).filter_map(|step| taken.port().checked_add(10 * step));
    let mut near = near.map(|port| SocketAddr::new(taken.ip(), port));
    near.find(|free| std::net::TcpListener::bind(free).is_ok())
}

fn serve_listeners(
    listeners: Vec<Listener>,
    context: &ServerContext,
    running: &mut JoinSet<()>,
) -> Vec<ListenerInfo> {
    let infos = listeners.iter().map(listener_info).collect();
    if listeners.iter().any(|listener| listener.purpose() == Purpose::Redis) {
        context.redis.clone().spawn(context.app.clone(), running);
    }
    for listener in listeners {
        running.spawn(listener.serve(context.clone()));
    }
    infos
}

fn listener_info(listener: &Listener) -> ListenerInfo {
    ListenerInfo {
        name: listener.name().to_owned(),
        address: listener.address(),
        purpose: listener.purpose(),
    }
}

/// Opens the backend. Its changes are counted, and some are sent to the audit log or recorded as incidents.
async fn open(
    config: &Config,
    peers: Option<Arc<PeerTransport>>,
    fault: watch::Sender<Option<Fault>>,
    metrics: &Metrics,
) -> Result<(Arc<dyn Backend>, tasks::ObservedChanges), StartError> {
    let (audit_queue, audit_events) = mpsc::channel(QUEUE_MAX);
    let (counters, slow) = (metrics.clone(), config.settings.slow);
    let incidents = Arc::new(IncidentRecorder::new(config.incidents_kept, config.long_wait));
    let recorder = incidents.clone();
    let observer: Observer = Arc::new(move |changes| {
        counters.changed(changes);
        recorder.observe(changes);
        for event in audit_log::events_of(changes, slow) {
            audit_log::submit(event, &audit_queue);
        }
    });
    let backend: Arc<dyn Backend> = match &config.store {
        Some(url) => Arc::new(open_database(url, config, metrics, observer).await?),
        None => Arc::new(open_log(config, peers, fault, observer).await?),
    };
    Ok((backend, tasks::ObservedChanges { audit_events, incidents }))
}

/// Begins the configured epoch, and returns the stored keys.
async fn prepare(backend: &dyn Backend, config: &Config) -> Result<Vec<KeyRecord>, SubmitError> {
    let attempt = || async {
        if let Some(epoch) = config.epoch {
            begin_epoch(backend, epoch).await?;
        }
        backend.keys().await
    };
    if config.cluster.is_none() {
        return attempt().await;
    }
    tokio::select! {
        biased;
        keys = with_majority(attempt) => keys,
        () = backend.ended() => Err(SubmitError::Unavailable(Unready::Stopping)),
    }
}

/// Repeats a call until a majority answers it. A node that has just found the others may lose them again, and then
/// waits for them as it did before.
async fn with_majority<T, F: Future<Output = Result<T, SubmitError>>>(
    call: impl Fn() -> F,
) -> Result<T, SubmitError> {
    const RETRY_DELAY: Duration = Duration::from_millis(200);
    loop {
        match call().await {
            Err(SubmitError::Unknown | SubmitError::Unavailable(Unready::NoQuorum)) => {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            result => return result,
        }
    }
}

/// Begins an epoch, whose tokens are higher than those of all earlier ones. The current epoch continues if it is not
/// lower.
async fn begin_epoch(backend: &dyn Backend, epoch: u64) -> Result<(), SubmitError> {
    let answer = backend.submit(Command::RaiseEpoch { epoch }).await?.answer;
    if !matches!(answer, Answer::Refused(_)) {
        tracing::info!(event = "epoch_begun", epoch);
    }
    Ok(())
}

async fn open_log(
    config: &Config,
    peers: Option<Arc<PeerTransport>>,
    fault: watch::Sender<Option<Fault>>,
    observer: Observer,
) -> Result<Log, StartError> {
    let mut options = match config.settings.durability {
        Durability::Disk => tenure_log::Options::disk(&config.data),
        Durability::Memory => tenure_log::Options::memory(),
    };
    options.cluster = config.cluster.as_ref().zip(peers).map(|(cluster, transport)| Cluster {
        node: cluster.node,
        peers: cluster.peers.clone(),
        transport,
    });
    options.changes_kept = config.changes_kept;
    options.program = build_info::program();
    options.format_version = config.format_version;
    options.start_fault = fault;
    options.observer = Some(observer);
    let log = Log::open(options).await?;
    if config.format_version.is_some_and(|limit| limit < log.format_version()) {
        tracing::warn!(
            event = "format_version_ignored",
            version = log.format_version().get(),
            "the data already has this higher version, and --format-version cannot lower it"
        );
    }
    Ok(log)
}

fn bind_peers(config: &ClusterConfig) -> Result<Arc<PeerTransport>, StartError> {
    let failed = |error| StartError::Listen { address: config.listen.to_string(), error };
    PeerTransport::listen(config).map(Arc::new).map_err(failed)
}

async fn open_database(
    url: &StoreUrl,
    config: &Config,
    metrics: &Metrics,
    observer: Observer,
) -> Result<Database, StartError> {
    let store = metrics.timed(tenure_store::open(url).await?);
    let options = tenure_database::Options {
        store,
        format_version: config.format_version,
        scope: Scope::All,
        runtime: Arc::new(SystemRuntime::current()),
        observer: Some(observer),
    };
    let open = if config.exit_with_stdin { Database::open_short_lived } else { Database::open };
    let database = open(options).await?;
    database.keep_changes_for(config.changes_kept);
    for warning in &database.status().warnings {
        tracing::warn!(event = "store_warning", store = %url, warning);
    }
    Ok(database)
}

fn router(app: &App) -> axum::Router {
    let router = routes::router(app.clone());
    if !app.settings.doubledutch.enabled {
        return router;
    }
    router.merge(doubledutch_routes::router(app.clone()))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_starting_node_waits_only_for_a_majority() {
        let [no_majority, full] =
            [Unready::NoQuorum, Unready::StorageFull].map(SubmitError::Unavailable);
        let results =
            RefCell::new(vec![Ok(()), Err(full), Err(SubmitError::Unknown), Err(no_majority)]);
        assert_eq!(
            with_majority(|| async { results.borrow_mut().pop().unwrap() }).await,
            Err(full)
        );
    }
}
