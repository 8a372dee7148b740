//! The life of a server: start, signals, drain and stop.

mod audit_log;
mod job_monitor;
mod secret;
mod standard_input;
mod start;
mod startup_banner;
mod tasks;

use std::convert::Infallible;
use std::io::{self, IsTerminal};
use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tenure_log::OpenError;
use tenure_store::redaction::without_passwords;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use tokio_util::sync::CancellationToken;

use crate::config::{Config, ConfigError};
use crate::drain::{Grants, read_grants};
use crate::logging::{self, LogHandle};
use crate::notify;
use crate::tls::{Tls, TlsError};

pub use start::Service;

/// The log filter on a terminal until the startup banner, which has the warnings of these modules itself.
const STARTUP_LOG_FILTER: &str =
    "warn,openraft=off,tenure_server::serve::start=error,tenure_server::serve::tasks=error";
/// After this time, a start that takes longer is logged as usual.
const STARTUP_FILTER_MAX: Duration = Duration::from_secs(2);
/// How often a draining server counts the remaining holders.
const DRAIN_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// A draining server stops after this time without any connection.
const UNCONNECTED_MAX: Duration = Duration::from_secs(2);
/// Time for connections to close after the drain.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(6);

/// The exit status of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// Stopped by a signal.
    Clean = 0,
    /// The configuration cannot be used.
    Usage = 64,
    /// The data is damaged or not Tenure's.
    Data = 65,
    /// Another process uses the data.
    InUse = 66,
    /// The disk or the database cannot be used.
    Unreachable = 69,
    /// The address cannot be bound.
    Port = 71,
}

impl Exit {
    /// The number for the shell.
    pub fn code(self) -> u8 {
        self as u8
    }
}

/// Why a server did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration cannot be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// An address cannot be bound.
    #[error("cannot listen on {address}: {error}")]
    Listen {
        /// The address.
        address: String,
        /// The error of the system.
        error: std::io::Error,
    },
    /// The log cannot be opened.
    #[error("{}{}", without_passwords(&.0.to_string()), recovery_advice(.0))]
    Log(#[from] OpenError),
    /// The database cannot be used.
    #[error(transparent)]
    Store(#[from] tenure_store::OpenError),
    /// The data in the database cannot be used.
    #[error(transparent)]
    Database(#[from] tenure_database::OpenError),
    /// The API key cannot be read or created.
    #[error("cannot read or create an API key: {0}")]
    Key(std::io::Error),
    /// The backend was opened, but does not respond.
    #[error("the storage was opened, but does not respond: {0}")]
    Silent(#[from] tenure_core::SubmitError),
}

impl StartError {
    /// The exit status, for scripts.
    pub fn exit(&self) -> Exit {
        match self {
            StartError::Config(_)
            | StartError::Tls(_)
            | StartError::Log(OpenError::Cluster { .. }) => Exit::Usage,
            StartError::Store(error) => store_exit(error),
            StartError::Database(error) => database_exit(error),
            StartError::Listen { .. } => Exit::Port,
            StartError::Log(OpenError::InUse { .. }) => Exit::InUse,
            StartError::Log(
                OpenError::Damaged { .. }
                | OpenError::Foreign { .. }
                | OpenError::NewerFormat { .. }
                | OpenError::UnfinishedRestore { .. },
            ) => Exit::Data,
            StartError::Log(OpenError::Io { .. }) | StartError::Key(_) | StartError::Silent(_) => {
                Exit::Unreachable
            }
        }
    }
}

/// Not part of [`OpenError`], which also describes a damaged snapshot that the log recovers from.
fn recovery_advice(error: &OpenError) -> &'static str {
    match error {
        OpenError::Damaged { .. } => {
            ". If this is a node of a cluster whose other nodes work, start it with an empty directory and run \
             `tenure cluster add`. Otherwise restore a backup with `tenure cluster restore`. Without a backup, stop \
             all lock holders, and start with an empty directory"
        }
        _ => "",
    }
}

fn store_exit(error: &tenure_store::OpenError) -> Exit {
    use tenure_store::OpenError;
    match error {
        OpenError::Url(_) => Exit::Usage,
        OpenError::Unavailable { .. } | OpenError::Credentials { .. } | OpenError::Unfit { .. } => {
            Exit::Unreachable
        }
    }
}

fn database_exit(error: &tenure_database::OpenError) -> Exit {
    use tenure_database::OpenError;
    match error {
        OpenError::Store(_) => Exit::Unreachable,
        OpenError::Foreign { .. } | OpenError::NewerFormat { .. } | OpenError::OlderFormat => {
            Exit::Data
        }
    }
}

/// Checks a configuration without starting a server: reads certificates and keys, but creates, opens and binds
/// nothing.
pub fn check(config: &Config) -> Result<(), StartError> {
    Tls::load(config)?;
    secret::check_for_cluster(config)?;
    secret::given(config).map(drop)
}

/// Warnings about a configuration with which a server can start.
pub fn warnings(config: &Config) -> Vec<String> {
    let tls = Tls::load(config).ok().flatten();
    [secret::warnings(config), tls.map(|tls| tls.warnings()).unwrap_or_default()].concat()
}

/// Runs a server until a signal stops it: SIGTERM and SIGINT drain it, a second one stops it at once, SIGHUP reloads
/// certificates, keys, peer secrets and log level. With [`Config::exit_with_stdin`] the end of standard input stops it, too. Prints its
/// address to standard output and errors to standard error.
pub async fn serve(config: Config) -> Exit {
    #[cfg(feature = "short-timers")]
    crate::short_timers::apply_variable();
    // This fails if the embedding program has set up a log of its own.
    let log = logging::start(&config.log).ok();
    let exit = serve_until_stopped(config, log.clone()).await;
    if let Some(log) = log {
        log.flush();
    }
    exit
}

fn serve_until_stopped(config: Config, log: Option<LogHandle>) -> BoxFuture<'static, Exit> {
    Box::pin(async move {
        // Before anything else: a process that reads the address may send a signal at once.
        let mut signals = match Signals::listen(config.exit_with_stdin) {
            Ok(signals) => signals,
            Err(error) => {
                eprintln!("tenure: cannot handle signals: {error}");
                return Exit::Unreachable;
            }
        };
        let banner_config = config.clone();
        let level = config.log.level.clone();
        let is_quiet = level == "info" && io::stderr().is_terminal();
        let log_at = |level: &str| {
            // The level was checked with the rest of the configuration.
            let _ = log.as_ref().filter(|_| is_quiet).map(|log| log.set_level(level));
        };
        log_at(STARTUP_LOG_FILTER);
        let started = tokio::select! {
            started = Service::start(config) => started,
            never = extend_start_timeout() => match never {},
            never = async {
                sleep(STARTUP_FILTER_MAX).await;
                log_at(&level);
                std::future::pending::<Infallible>().await
            } => match never {},
            () = signals.stop() => return Exit::Clean,
        };
        let service = match started {
            Ok(service) => service,
            Err(error) => {
                eprintln!("tenure: {error}");
                return error.exit();
            }
        };
        startup_banner::print(&banner_config, &service);
        log_at(&level);
        notify::report(notify::ServiceState::Ready);
        let handling = signals.handle(&service, log, banner_config.settings.drain);
        tokio::select! {
            () = service.run() => {}
            never = handling => match never {},
            never = notify::send_watchdog_messages() => match never {},
            () = service.backend_stopped() => {
                eprintln!("tenure: the storage stopped after an error, which is logged above; start the server again");
                return Exit::Unreachable;
            }
        }
        tracing::info!(event = "stopped");
        Exit::Clean
    })
}

/// Asks the service manager for more time while the server starts.
async fn extend_start_timeout() -> Infallible {
    loop {
        sleep(notify::EXTENSION_INTERVAL).await;
        notify::report(notify::ServiceState::Starting);
    }
}

/// What stops the server or changes its settings from outside.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hang_up: Signal,
    /// Cancelled when standard input ends; never, if the server does not end with it.
    input_ended: CancellationToken,
}

impl Signals {
    fn listen(exit_with_stdin: bool) -> std::io::Result<Self> {
        let input_ended = match exit_with_stdin {
            true => standard_input::watch_end()?,
            false => CancellationToken::new(),
        };
        Ok(Signals {
            input_ended,
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hang_up: signal(SignalKind::hangup())?,
        })
    }

    /// Resolves at a signal to stop, or at the end of standard input.
    async fn stop(&mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
            () = self.input_ended.cancelled() => {}
        }
    }

    async fn handle(
        mut self,
        service: &Service,
        log: Option<LogHandle>,
        within: Duration,
    ) -> Infallible {
        let input_ended = self.input_ended;
        let mut ending = pin!(async move {
            input_ended.cancelled().await;
            service.stop_with_sessions().await;
            std::future::pending::<Infallible>().await
        });
        // If all nodes of a cluster get the signal, a drain would only delay their next start.
        let mut all_nodes_stop = pin!(service.app().backend.announce_stop().fuse());
        let mut is_signalled = false;
        loop {
            tokio::select! {
                never = &mut ending => match never {},
                () = &mut all_nodes_stop, if is_signalled => service.app().drain.stop(),
                () = async {
                    tokio::select! {
                        _ = self.terminate.recv() => {}
                        _ = self.interrupt.recv() => {}
                    }
                } => {
                    is_signalled = true;
                    stop(service, within);
                }
                _ = self.hang_up.recv() => {
                    notify::report(notify::ServiceState::Reloading);
                    service.reload(log.as_ref());
                    notify::report(notify::ServiceState::Ready);
                }
            }
        }
    }
}

/// The message about the holders for which a draining server waits; `None` if it stops at once.
fn drain_message(holders: Option<usize>, seconds: u64) -> Option<String> {
    let holders = match holders {
        _ if seconds == 0 => return None,
        Some(0) => return None,
        Some(1) => "1 holder".to_owned(),
        Some(holders) => format!("{holders} holders"),
        None => "holders".to_owned(),
    };
    Some(format!("{holders} may renew for {seconds}s more; Ctrl-C again ends now"))
}

/// The first signal drains the server, the second one stops it.
fn stop(service: &Service, within: Duration) {
    let drain = &service.app().drain;
    if drain.is_draining() { drain.stop() } else { drain.begin(within) }
}

impl Service {
    /// Resolves when the backend has stopped unexpectedly. Then the process exits, so that the service manager sees
    /// the failure and can start a new one.
    async fn backend_stopped(&self) {
        self.app().backend.ended().await;
        if self.app().drain.is_draining() {
            std::future::pending::<()>().await;
        }
    }

    /// Ends the sessions that clients opened here, and then the server. Its clients are gone.
    async fn stop_with_sessions(&self) {
        tracing::info!(event = "input_ended");
        self.app().opened_sessions.end_all(&*self.app().backend).await;
        self.app().drain.stop();
    }

    /// Serves until the server has been drained, then closes everything.
    pub fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let drain = &self.app().drain;
            drain.begun().await;
            notify::report(notify::ServiceState::Stopping);
            let held = drain.first_grants(&*self.app().backend).await.clone();
            self.report_drain(held.as_ref().map(Grants::len));
            tokio::select! {
                () = self.drained(held) => {}
                () = drain.stopped() => {}
                // Holders cannot renew here.
                () = self.app().service.cut_off() => {}
            }
            drain.stop();
            self.connections().close_all();
            let deadline = Instant::now() + CLOSE_TIMEOUT;
            let closed = async {
                while !self.connections().is_empty() {
                    sleep(DRAIN_CHECK_INTERVAL).await;
                }
            };
            // The server does not wait longer for clients that stay connected.
            let _ = timeout_at(deadline, closed).await;
            if let Some(redis) = &self.redis {
                redis.leave().await;
            }
            self.app().backend.stop().await;
        })
    }

    /// Logs the drain. On a terminal, prints why the server does not stop at once, and how to stop it.
    fn report_drain(&self, holders: Option<usize>) {
        let held_answers = self.app().metrics.delayed_responses();
        let until = self.app().drain.until().unwrap_or_else(Instant::now);
        // Rounded, because counting the holders took a moment.
        let left = until.saturating_duration_since(Instant::now()) + Duration::from_millis(500);
        let left = left.as_secs();
        tracing::info!(event = "draining", held_answers, holders, within = left);
        if let Some(message) = drain_message(holders, left).filter(|_| io::stderr().is_terminal()) {
            eprintln!("tenure: {message}");
        }
    }

    /// Resolves when the time for the drain is over, no lock is `held` any more, or no client has connected for a while.
    ///
    /// A lock that is released goes to the next waiter, which this server does not answer any more. So the server stays
    /// only for the grants that it had when the drain began.
    async fn drained(&self, mut held: Option<Grants>) {
        let (mut unconnected_since, mut admitted) = (None, 0);
        let mut reading_took = Duration::ZERO;
        loop {
            let next_check = Instant::now() + DRAIN_CHECK_INTERVAL.max(reading_took * 10);
            sleep_until(self.app().drain.until().map_or(next_check, |end| end.min(next_check)))
                .await;
            let now = Instant::now();
            let is_over = self.app().drain.until().is_some_and(|end| end <= now);
            let current = read_grants(&*self.app().backend).await;
            reading_took = now.elapsed();
            let is_released = current.is_some_and(|current| {
                held.get_or_insert_with(|| current.clone()).is_disjoint(&current)
            });
            // While it drains, a server closes HTTP/1.1 connections after one response, often between two of these checks.
            let admitted_before = std::mem::replace(&mut admitted, self.connections().admitted());
            if self.connections().is_empty() && admitted == admitted_before {
                unconnected_since.get_or_insert(now);
            } else {
                unconnected_since = None;
            }
            let is_unconnected =
                unconnected_since.is_some_and(|since| now - since >= UNCONNECTED_MAX);
            if is_over || is_unconnected || (is_released && !self.connections().is_writing()) {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_drain_message_has_the_holders_and_the_time() {
        let message = drain_message(Some(1), 30);
        assert_eq!(message.unwrap(), "1 holder may renew for 30s more; Ctrl-C again ends now");
        assert!(drain_message(Some(2), 30).unwrap().starts_with("2 holders may"));
        assert!(drain_message(None, 30).unwrap().starts_with("holders may"));
        assert_eq!(drain_message(Some(0), 30), None);
        assert_eq!(drain_message(Some(1), 0), None);
    }
}
