//! The connection to a server, a database or a data directory.

use std::convert::Infallible;
use std::io::IsTerminal;
use std::pin::Pin;
use std::time::{Duration, Instant};

use tenure::config::{self, ApiKey, Settings};
use tenure::{Connect, Outage, Reachability, Tenure};
use tenure_api::brief;
use tenure_core::Note;
use tenure_store::{PathResolver, UnclearPath};
use tokio::runtime::Builder;

use crate::arguments::{Global, WaitLimit};
use crate::connect_errors;
use crate::failure::{Exit, Failure};
use crate::output::{self, Output};
use crate::service_key;
use crate::supervised_command::Signals;

/// Default of `--connect-timeout`.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

const REACHABILITY_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A wait is reported on a terminal after this long.
const REPORT_WAIT_AFTER: Duration = Duration::from_secs(1);
/// A wait is reported in a log after this long.
const REPORT_WAIT_AFTER_IN_LOGS: Duration = Duration::from_secs(30);
/// A renewal that takes longer has a problem.
const RENEWAL_DELAY_MAX: Duration = Duration::from_millis(200);

/// How long after the end of `--wait` the server may take to say that the lock is still held.
const LAST_ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// A request without a response for this long is an outage.
const OUTAGE_MIN: Duration = Duration::from_secs(1);

/// Time limit for closing the session when the program exits.
pub(crate) const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// After how long a wait is reported.
pub(crate) fn report_wait_after(out: &Output) -> Duration {
    if out.verbose || std::io::stderr().is_terminal() {
        REPORT_WAIT_AFTER
    } else {
        REPORT_WAIT_AFTER_IN_LOGS
    }
}

/// Prints the warnings of the libraries about settings, also with `--quiet`: they are about locks that may not hold.
pub(crate) fn print_notices() {
    tenure_server::print_notices(|notice| {
        output::print_message(&output::clean(&format!("warning: {notice}")));
    });
}

/// Applies the rules for `~` and relative paths to an argument, and prints their warnings.
pub(crate) fn resolve_paths<T>(
    resolve: impl FnOnce(&mut PathResolver) -> Result<T, UnclearPath>,
) -> Result<T, Failure> {
    let mut resolver = PathResolver::of_process();
    let resolved = resolve(&mut resolver);
    print_notices();
    resolver.log_warnings();
    resolved.map_err(|why| Failure::usage(why.to_string()))
}

/// A connection that has not been opened yet.
pub(crate) struct Connection {
    /// Settings from flags. The library adds the others, and again when keys or certificates have changed.
    given: Settings,
    settings: Settings,
    reachability: Reachability,
    session_ttl: Option<Duration>,
    session_note: Option<Note>,
    /// When the command began.
    began: Instant,
    wait: WaitLimit,
    out: Output,
}

impl Connection {
    /// From flags, environment and files, in this order of precedence.
    pub(crate) fn new(global: &Global) -> Result<Self, Failure> {
        let api_key = global.api_key_file.as_deref().map(config::read_key_file).transpose();
        Self::with_key(global, api_key.map_err(|error| Failure::usage(error.to_string()))?)
    }

    /// With this key in place of that of `--api-key-file`.
    pub(crate) fn with_key(global: &Global, api_key: Option<ApiKey>) -> Result<Self, Failure> {
        print_notices();
        let mut given = Settings {
            url: global.url.clone(),
            api_key,
            ca: global.ca.clone(),
            cert: global.cert.clone(),
            key: global.key.clone(),
            connect_timeout: global.connect_timeout,
        };
        let mut settings =
            config::of_process(given.clone()).map_err(|error| Failure::usage(error.to_string()))?;
        if let Some(key) = service_key::find(&settings) {
            given.api_key = Some(key.clone());
            settings.api_key = Some(key);
        }
        let out = Output::new(global.json, global.quiet, global.verbose);
        let reachability = Reachability::default();
        let (began, wait) = (Instant::now(), WaitLimit::None);
        Ok(Connection {
            given,
            settings,
            reachability,
            session_ttl: None,
            session_note: None,
            began,
            wait,
            out,
        })
    }

    /// With this session TTL.
    pub(crate) fn session_ttl(self, ttl: Duration) -> Self {
        Connection { session_ttl: Some(ttl), ..self }
    }

    /// With this note for its session, in place of one that names `tenure`.
    pub(crate) fn session_note(self, note: Note) -> Self {
        Connection { session_note: Some(note), ..self }
    }

    /// With this `--wait`, which also counts in an outage if it is longer than the connect timeout.
    pub(crate) fn waiting(self, wait: WaitLimit) -> Self {
        Connection { wait, ..self }
    }

    /// Zero for a wait without a limit, which begins only when the server has been reached.
    fn limited_wait(&self) -> Duration {
        match self.wait {
            WaitLimit::AtMost(wait) => wait,
            WaitLimit::None | WaitLimit::Unlimited => Duration::ZERO,
        }
    }

    /// When the command began, from which its time limits count.
    pub(crate) fn began(&self) -> Instant {
        self.began
    }

    /// Ends calls that are in an outage when the command's time is over. Otherwise their own limits would add up.
    /// A wait without a limit outlasts an outage.
    pub(crate) async fn within_time_limit<T>(
        &self,
        calls: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        match self.wait {
            WaitLimit::Unlimited => calls.await,
            WaitLimit::None | WaitLimit::AtMost(_) => self.until_late_outage(calls).await,
        }
    }

    async fn until_late_outage<T>(
        &self,
        calls: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        tokio::select! {
            biased;
            done = calls => done,
            failure = self.late_outage() => Err(failure),
        }
    }

    /// Resolves if there is an outage when the command's time is over, or later.
    pub(crate) async fn late_outage(&self) -> Failure {
        // A little later than a first call gives up, whose error says more.
        let limit = self
            .limited_wait()
            .max(self.connect_timeout())
            .saturating_add(REACHABILITY_CHECK_INTERVAL);
        tokio::time::sleep(limit.saturating_sub(self.began.elapsed())).await;
        let outage = loop {
            match self.outage() {
                Some(outage) if outage.lasts >= OUTAGE_MIN => break outage,
                _ => tokio::time::sleep(REACHABILITY_CHECK_INTERVAL).await,
            }
        };
        let (url, took) = (config::shown(self.url()), brief(self.began.elapsed()));
        let why = format!(
            "{url} is unavailable after {took}, and the outcome is unknown: {}",
            outage.why
        );
        Failure::new(Exit::Unavailable, why)
    }

    /// The settings from all sources.
    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The connect timeout, or its default.
    pub(crate) fn connect_timeout(&self) -> Duration {
        self.settings.connect_timeout.unwrap_or(CONNECT_TIMEOUT)
    }

    /// The URL, or its default.
    pub(crate) fn url(&self) -> &str {
        self.settings.url.as_deref().unwrap_or(config::DEFAULT_URL)
    }

    /// Whether the URL is that of a server and not of a database or a directory.
    pub(crate) fn uses_server(&self) -> bool {
        let url = self.url().trim_start();
        let scheme = url.split(':').next().unwrap_or_default();
        scheme.eq_ignore_ascii_case("http") || scheme.eq_ignore_ascii_case("https")
    }

    /// A failure unless it [uses a server](Self::uses_server).
    pub(crate) fn require_server(&self) -> Result<(), Failure> {
        let refusal = || {
            Failure::usage(
                "this command needs a server: --url or TENURE_URL must be https://HOST:PORT or http://HOST:PORT",
            )
        };
        self.uses_server().then_some(()).ok_or_else(refusal)
    }

    /// Where results are printed.
    pub(crate) fn out(&self) -> &Output {
        &self.out
    }

    /// Runs a command to its end.
    pub(crate) fn run(
        &self,
        command: impl AsyncFnOnce(&Connection) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        // Boxed, so that the executor is compiled once and not for each command.
        self.run_boxed(Box::pin(command(self)))
    }

    /// Like [`Self::run`], for a command whose calls share one [time limit](Self::within_time_limit).
    pub(crate) fn run_within_time_limit(
        &self,
        command: impl AsyncFnOnce(&Connection) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.run(async |connection| connection.within_time_limit(command(connection)).await)
    }

    fn run_boxed(
        &self,
        command: Pin<Box<dyn Future<Output = Result<(), Failure>> + '_>>,
    ) -> Result<(), Failure> {
        self.run_unreported(async |_| {
            tokio::select! {
                done = command => done,
                never = self.report_outages() => match never {},
            }
        })
    }

    /// Like [`Self::run`], for a command that reports outages itself.
    pub(crate) fn run_unreported(
        &self,
        command: impl AsyncFnOnce(&Connection) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let runtime = Builder::new_current_thread().enable_all().build();
        runtime.map_err(Failure::cannot_start)?.block_on(command(self))
    }

    /// The outage that requests have now.
    pub(crate) fn outage(&self) -> Option<Outage> {
        self.reachability.of_requests()
    }

    /// The message for a wait until the server responds.
    pub(crate) fn describe_outage(&self, outage: &Outage) -> String {
        connect_errors::waiting_for_server(&config::shown(self.url()), &outage.why)
    }

    /// Reports when the server does not respond for a while, and when it responds again. Never ends.
    async fn report_outages(&self) -> Infallible {
        if self.out.quiet {
            return std::future::pending().await;
        }
        let (mut is_reported, mut responses) = (false, 0);
        loop {
            tokio::time::sleep(REACHABILITY_CHECK_INTERVAL).await;
            let (requests, renewals) =
                (self.reachability.of_requests(), self.reachability.of_renewals());
            let Some(outage) = requests.as_ref().or(renewals.as_ref()) else {
                // An open request may seem to wait for its lock, although its server is frozen.
                if self.reachability.responses() > responses && std::mem::take(&mut is_reported) {
                    output::print_message("the server responds again");
                }
                continue;
            };
            responses = self.reachability.responses();
            // Locks that cannot be renewed will be lost, so this is reported early.
            let is_held = requests.is_none().then_some(self.session_ttl).flatten();
            let quiet =
                is_held.map_or(report_wait_after(&self.out), |ttl| REPORT_WAIT_AFTER.max(ttl / 4));
            if !is_reported && outage.lasts + REACHABILITY_CHECK_INTERVAL >= quiet {
                is_reported = true;
                output::print_message(&output::clean(&self.describe_outage(outage)));
            }
        }
    }

    /// A client whose backend has answered within the command's time.
    pub(crate) async fn connect(&self) -> Result<Tenure, Failure> {
        self.until_late_outage(async { Ok(self.client(self.url()).connect().await?) }).await
    }

    /// A client for another URL.
    pub(crate) fn client(&self, url: &str) -> Connect {
        let connect_timeout = self.connect_timeout();
        let mut connect = Tenure::at(url)
            .settings(self.given.clone())
            .connect_timeout(connect_timeout.max(self.limited_wait()))
            .wait_allowance(
                connect_timeout.saturating_sub(self.limited_wait()).max(LAST_ANSWER_TIMEOUT),
            )
            // The supervisor applies `--grace` to the whole validity.
            .grace(Duration::ZERO)
            .reachability(&self.reachability);
        if let Some(ttl) = self.session_ttl {
            connect = connect.session_ttl(ttl);
        }
        if let Some(note) = &self.session_note {
            connect = connect.note(note.clone());
        }
        connect
    }

    /// Warns of a database that is for efficiency only. With a server, its operator has been warned.
    async fn warn_if_best_effort(&self, tenure: &Tenure) {
        if self.uses_server() || self.out.quiet {
            return;
        }
        // This is answered within this process: if it fails, so will the next request.
        let Ok(info) = tenure.admin().info().await else { return };
        if info.capabilities.get("efficiency_only") == Some(&true) {
            let store = info.store.unwrap_or(info.backend);
            output::print_message(&format!(
                "{store} is for efficiency only: after a failure two clients may hold one lock (details: tenure status)"
            ));
        }
    }

    /// Runs `act`, which holds locks and returns the exit status. Then closes the session, so that no lock stays held
    /// and no request stays queued.
    pub(crate) async fn hold(
        &self,
        act: impl AsyncFnOnce(&Tenure, &mut Signals) -> Result<u8, Failure>,
    ) -> Result<(), Failure> {
        let mut signals = Signals::listen().map_err(Failure::cannot_start)?;
        let tenure = tokio::select! {
            connected = self.connect() => connected?,
            signal = signals.next_fatal() => return Err(Failure::silent(Exit::signalled(signal))),
        };
        self.warn_if_best_effort(&tenure).await;
        let done = act(&tenure, &mut signals).await;
        let unrenewed =
            self.reachability.of_renewals().filter(|outage| outage.lasts >= RENEWAL_DELAY_MAX);
        if unrenewed.is_some() && done.as_ref().is_err_and(|failure| failure.exit() == Exit::Lost) {
            // The session is left to expire: a server that returned now would record its end as a normal release.
            std::mem::forget(tenure);
        } else {
            // If this fails, the session expires by itself. The work of the program is done.
            let is_unavailable = done.as_ref().is_err_and(|it| it.exit() == Exit::Unavailable);
            let has_waited = is_unavailable && self.outage().is_some();
            let limit = if has_waited { REACHABILITY_CHECK_INTERVAL } else { CLOSE_TIMEOUT };
            let _ = tokio::time::timeout(limit, tenure.close()).await;
        }
        let why = |failure: Failure| match &unrenewed {
            Some(outage) => failure.because(&outage.why),
            None => failure,
        };
        match done.map_err(why)? {
            0 => Ok(()),
            status => Err(Failure::silent(Exit::Given(status))),
        }
    }
}
