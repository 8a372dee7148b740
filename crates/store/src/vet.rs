//! `vet` checks whether a user's database is suitable for locks: it runs the conformance suite, injects faults and
//! measures latencies.
//!
//! A run writes only below a prefix of its own, and removes what it has written at the end, after a violation and
//! when it is interrupted. What `open` creates (tables, a bucket) remains, as for a server. Faults affect only
//! connections of this process, which lead through a [`Proxy`]; the database and its other clients see a client with
//! a bad network.

mod cleanup;
mod faults;
mod latency;
mod namespace;
mod proxy;
mod report;
mod restart;
#[cfg(test)]
mod tests;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, LocalBoxFuture};
use tokio::time::{Instant, timeout, timeout_at};

pub use faults::Fault;
pub use proxy::Proxy;
pub use report::{Finding, Latency, Report, Verdict};

use crate::conformance::{Fixture, PROMISES, Violation};
use crate::{OpenError, Store, StoreUrl};
use faults::{FAULT_TIMEOUT, Proxied, TRIALS, Trial, TrialKind};
use namespace::Namespace;

/// Time limit of the conformance suite.
const SUITE_MAX: Duration = Duration::from_secs(240);
/// Time limit of one promise.
const PROMISE_MAX: Duration = Duration::from_secs(60);
/// Why faults cannot be injected if the driver learns addresses from the database.
const BYPASSES_PROXY: &str =
    "the driver gets the addresses of the nodes from the database, so a proxy cannot be used";
/// Time that a restart and its checks may take beyond the time that the operator has for it.
const RESTART_MAX: Duration = Duration::from_secs(90);

/// What to check.
#[derive(Clone, Debug)]
pub struct Options {
    /// The faults to inject.
    pub faults: Vec<Fault>,
    /// Time limit of all faults together.
    pub faults_max: Duration,
    /// How long to wait until the operator restarts the database; `None`: restarts are not checked.
    pub restart_within: Option<Duration>,
}

impl Options {
    /// The longest duration of a run, including the cleanup.
    pub fn takes_at_most(&self) -> Duration {
        let restart = self.restart_within.map_or(Duration::ZERO, |within| within + RESTART_MAX);
        SUITE_MAX + latency::LATENCY_MAX + self.faults_max + restart + cleanup::CLEANUP_MAX
    }

    /// The number of promises to check, with and without faults. The report has as many findings.
    pub fn promises(&self) -> usize {
        PROMISES.len() + self.trials().count() + usize::from(self.restart_within.is_some())
    }

    fn trials(&self) -> impl Iterator<Item = &'static Trial> {
        TRIALS.iter().filter(|trial| self.faults.contains(&trial.fault))
    }
}

/// The promises that are checked under faults, each with its fault.
pub fn promises_under_faults() -> impl Iterator<Item = (Fault, &'static str)> {
    TRIALS.iter().map(|trial| (trial.fault, trial.name))
}

/// Opens a store.
pub type OpenStore =
    Arc<dyn Fn(StoreUrl) -> BoxFuture<'static, Result<Arc<dyn Store>, OpenError>> + Send + Sync>;

/// The database to check.
pub struct Subject {
    url: StoreUrl,
    open_store: OpenStore,
}

impl Subject {
    /// The database of a URL.
    pub fn new(url: StoreUrl) -> Self {
        Self::opened_by(url, Arc::new(|url| Box::pin(async move { crate::open(&url).await })))
    }

    /// A store that is opened by this function.
    pub fn opened_by(url: StoreUrl, open_store: OpenStore) -> Self {
        Subject { url, open_store }
    }

    async fn open(&self) -> Result<Arc<dyn Store>, OpenError> {
        (self.open_store)(self.url.clone()).await
    }
}

/// Progress of a run.
#[derive(Clone, Debug)]
pub enum ProgressEvent<'a> {
    /// The database is reachable, and the run begins.
    Begun {
        /// All keys of the run begin with this prefix.
        prefix: &'a str,
        /// The longest duration of the run.
        takes_at_most: Duration,
    },
    /// A promise was checked.
    Judged(&'a Finding),
    /// The operator should restart the database now.
    Restart {
        /// How long the run waits for it.
        within: Duration,
    },
    /// The run removes what it has written.
    Removing,
}

/// Checks the database. When `stop` resolves, the run cleans up and ends.
pub fn run<'a>(
    subject: Subject,
    options: &'a Options,
    on_progress: &'a (dyn Fn(ProgressEvent<'_>) + Sync),
    stop: impl Future<Output = ()> + 'a,
) -> LocalBoxFuture<'a, Result<Report, OpenError>> {
    run_until(subject, options, on_progress, Box::pin(stop))
}

/// Runs the checks until `stop` completes. It is not generic, so that it is compiled in this crate and not in the caller's.
fn run_until<'a>(
    subject: Subject,
    options: &'a Options,
    on_progress: &'a (dyn Fn(ProgressEvent<'_>) + Sync),
    stop: LocalBoxFuture<'a, ()>,
) -> LocalBoxFuture<'a, Result<Report, OpenError>> {
    Box::pin(run_checks(subject, options, on_progress, stop))
}

async fn run_checks(
    mut subject: Subject,
    options: &Options,
    on_progress: &(dyn Fn(ProgressEvent<'_>) + Sync),
    stop: LocalBoxFuture<'_, ()>,
) -> Result<Report, OpenError> {
    let begun = Instant::now();
    let namespace = Namespace::new(random_number());
    if subject.url.driver == "memory" && subject.url.path.is_empty() {
        // Without a name, two connections would be two stores.
        subject.url.path = namespace.name().to_owned();
    }
    let (store, other) = (subject.open().await?, subject.open().await?);
    let mut runner = Runner {
        report: empty(&subject, &namespace, &*store),
        store: namespace.restrict(store),
        other: namespace.restrict(other),
        namespace,
        subject,
        on_progress,
    };
    let prefix = runner.namespace.prefix().as_str();
    on_progress(ProgressEvent::Begun { prefix, takes_at_most: options.takes_at_most() });
    let was_interrupted = tokio::select! {
        () = runner.run(options) => false,
        () = stop => true,
    };
    on_progress(ProgressEvent::Removing);
    let Runner { mut report, store, namespace, .. } = runner;
    report.left_behind = cleanup::delete_all(&*store, &namespace).await.err();
    report.was_interrupted = was_interrupted;
    report.took = begun.elapsed();
    Ok(report)
}

fn empty(subject: &Subject, namespace: &Namespace, store: &dyn Store) -> Report {
    Report {
        url: subject.url.to_string(),
        prefix: namespace.prefix().to_string(),
        capabilities: store.capabilities(),
        promises: Vec::new(),
        faults: Vec::new(),
        latencies: Vec::new(),
        left_behind: None,
        was_interrupted: false,
        took: Duration::ZERO,
    }
}

/// A random number identifies the run.
fn random_number() -> u64 {
    let mut bytes = [0; 8];
    getrandom::fill(&mut bytes).expect("the system provides random numbers");
    u64::from_le_bytes(bytes)
}

struct Runner<'a> {
    subject: Subject,
    namespace: Arc<Namespace>,
    store: Arc<dyn Store>,
    other: Arc<dyn Store>,
    on_progress: &'a (dyn Fn(ProgressEvent<'_>) + Sync),
    report: Report,
}

impl Runner<'_> {
    async fn run(&mut self, options: &Options) {
        self.run_conformance().await;
        self.measure_latencies().await;
        self.run_faults(options).await;
        if let Some(within) = options.restart_within {
            self.check_restart(within).await;
        }
        // They may have changed during the run.
        self.report.capabilities = self.store.capabilities();
    }

    /// Two connections and a namespace for a promise.
    fn fixture(&self, part: &str) -> Fixture {
        self.fixture_with(self.store.clone(), part)
    }

    /// Like [`Self::fixture`], with `store` as the first connection.
    fn fixture_with(&self, store: Arc<dyn Store>, part: &str) -> Fixture {
        Fixture::new(store, self.other.clone(), &format!("{}/{part}", self.namespace.name()))
    }

    async fn run_conformance(&mut self) {
        let end = Instant::now() + SUITE_MAX;
        for promise in PROMISES {
            let fixture = self.fixture(promise.name);
            let verdict = evaluate(end, PROMISE_MAX, (promise.run)(&fixture)).await;
            self.record(Finding { name: promise.name, fault: None, verdict });
        }
    }

    async fn measure_latencies(&mut self) {
        let end = Instant::now() + latency::LATENCY_MAX;
        for operation in latency::OPERATIONS {
            let fixture = self.fixture("latency");
            let measured = timeout_at(end, latency::measure(&fixture, operation)).await;
            let latency = match measured {
                Ok(measured) => measured.map_err(|violation| violation.to_string()),
                Err(_) => Err("it took too long".to_owned()),
            };
            self.report.latencies.push((operation, latency));
        }
    }

    async fn run_faults(&mut self, options: &Options) {
        let end = Instant::now() + options.faults_max;
        let needs_proxy = options.trials().any(|trial| matches!(trial.run, TrialKind::Proxied(_)));
        let mut link = if needs_proxy {
            self.connect_through_proxy().await
        } else {
            Err("no selected fault needs it".to_owned())
        };
        for trial in options.trials() {
            let span = options.faults_max / 6;
            let verdict = match (&trial.run, &link) {
                (TrialKind::Plain(run), _) => {
                    evaluate(end, PROMISE_MAX, run(&self.fixture(trial.name), span)).await
                }
                (TrialKind::Proxied(_), Err(why)) => Verdict::DoesNotApply(why.clone()),
                (TrialKind::Proxied(run), Ok((proxy, store))) => {
                    let fixture = self.fixture_with(store.clone(), trial.name);
                    let proxied = Proxied { fixture, proxy: proxy.clone() };
                    let verdict = evaluate(end, PROMISE_MAX, run(&proxied, span)).await;
                    // Then the fault did not affect the connection that the promise was checked on.
                    if bypasses_proxy(&proxied, end).await {
                        link = Err(BYPASSES_PROXY.to_owned());
                        Verdict::DoesNotApply(BYPASSES_PROXY.to_owned())
                    } else {
                        verdict
                    }
                }
            };
            self.record(Finding { name: trial.name, fault: Some(trial.fault), verdict });
        }
    }

    /// A connection through a proxy, if the driver can be led through one.
    async fn connect_through_proxy(&self) -> Result<(Arc<Proxy>, Arc<dyn Store>), String> {
        let (url, proxy) = url_through_proxy(&self.subject.url).await?;
        let opened = (self.subject.open_store)(url).await;
        let store = opened.map_err(|error| {
            format!(
                "the database cannot be used through a proxy: {error} (with TLS, its \
                certificate must be valid for 127.0.0.1)"
            )
        })?;
        let proxied = Proxied {
            fixture: self.fixture_with(self.namespace.restrict(store), "wire"),
            proxy: Arc::new(proxy),
        };
        match proxied.carries_all_requests().await {
            Ok(true) => Ok((proxied.proxy, proxied.fixture.store)),
            Ok(false) => Err(BYPASSES_PROXY.into()),
            Err(violation) => Err(violation.to_string()),
        }
    }

    async fn check_restart(&mut self, within: Duration) {
        let fixture = self.fixture(restart::NAME);
        let on_progress = || (self.on_progress)(ProgressEvent::Restart { within });
        let outcome =
            timeout(within + RESTART_MAX, restart::check(&fixture, within, on_progress)).await;
        let verdict = match outcome {
            Ok(Ok(verdict)) => verdict,
            Ok(Err(violation)) => Verdict::Broken(violation.to_string()),
            Err(_) => Verdict::Broken("the database did not recover in time".into()),
        };
        self.record(Finding { name: restart::NAME, fault: None, verdict });
    }

    fn record(&mut self, finding: Finding) {
        (self.on_progress)(ProgressEvent::Judged(&finding));
        let is_of_suite = PROMISES.iter().any(|promise| promise.name == finding.name);
        let findings =
            if is_of_suite { &mut self.report.promises } else { &mut self.report.faults };
        findings.push(finding);
    }
}

/// Whether the driver has found a way around the proxy, as far as that can be seen before the end.
async fn bypasses_proxy(proxied: &Proxied, end: Instant) -> bool {
    matches!(timeout_at(end, proxied.carries_all_requests()).await, Ok(Ok(false)))
}

/// Checks a promise within its time limit, if there is any time left.
async fn evaluate(
    end: Instant,
    span: Duration,
    check: impl Future<Output = Result<(), Violation>>,
) -> Verdict {
    let now = Instant::now();
    if now >= end {
        return Verdict::NotTried("there was no time left".into());
    }
    // After a panic in a driver, the run must still clean up. It uses nothing that the check has touched.
    let check = AssertUnwindSafe(check).catch_unwind();
    match timeout_at(end.min(now + span), check).await {
        Ok(Ok(Ok(()))) => Verdict::Holds,
        Ok(Ok(Err(violation))) => Verdict::Broken(violation.to_string()),
        Ok(Err(_)) => {
            Verdict::Broken("the driver panicked: this is a bug, please report it".into())
        }
        Err(_) if now + span > end => Verdict::NotTried("there was no time left".into()),
        Err(_) => Verdict::Broken(format!("it took longer than {} s", span.as_secs())),
    }
}

/// The URL of a new proxy before the servers of this URL, and the proxy.
async fn url_through_proxy(url: &StoreUrl) -> Result<(StoreUrl, Proxy), String> {
    let networked = crate::find_driver(&url.driver).and_then(|info| Some((info, info.port?)));
    let Some((info, port)) = networked else {
        return Err("there is no connection to cut: the database runs in this process".into());
    };
    let proxy = Proxy::before(url.addresses(port)).await;
    let proxy = proxy.map_err(|error| format!("no loopback port is free: {error}"))?;
    let hosts = proxy.ports().iter().map(|port| ("127.0.0.1".to_owned(), Some(*port))).collect();
    let mut through_proxy = StoreUrl { hosts, ..url.clone() };
    through_proxy.options.insert("timeout".into(), FAULT_TIMEOUT.as_secs().to_string());
    if info.options.contains(&"discover") {
        // Servers announce each other's addresses. The driver would use them after the first disconnect.
        through_proxy.options.insert("discover".into(), "off".into());
    }
    Ok((through_proxy, proxy))
}
