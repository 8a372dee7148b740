//! Backends for tests.

use std::net::SocketAddr;
use std::sync::mpsc;
use std::time::Duration;

use tempfile::TempDir;
use tenure::testing::{self, Script};
use tenure::{Connect, Cursor, Event, RETRY_DEFAULT, Tenure, api};
use tenure_server::{Config, Overrides, Service, StoreText};

use crate::proxy::FaultyProxy;

/// The API key of all test servers, with all roles.
pub(crate) const KEY: &str = "a-key-for-tests-only";

/// Longer than any step takes, also on a busy machine.
pub(crate) const SOON: Duration = Duration::from_secs(60);

/// A backend with a client.
pub(crate) struct World {
    pub(crate) tenure: Tenure,
    pub(crate) server: Option<Server>,
    /// What it reports in `GET /v1`: `log` or `database`.
    pub(crate) backend: &'static str,
    /// The URL of a database that several programs use. Dropping it removes the data.
    pub(crate) database: Option<Box<dyn AsRef<str> + Send + Sync>>,
}

impl World {
    pub(crate) async fn embedded() -> Self {
        let tenure = connect("memory:").await;
        World { tenure, server: None, backend: "log", database: None }
    }

    pub(crate) async fn server() -> Self {
        Self::of(Server::start("memory"), "log").await
    }

    /// A server that keeps its locks in a database.
    pub(crate) async fn server_over_a_store() -> Self {
        Self::of(Server::start_over("memory:"), "database").await
    }

    async fn of(server: Server, backend: &'static str) -> Self {
        World { tenure: server.client().await, server: Some(server), backend, database: None }
    }

    /// Another program with scripted failures, whose session expires soon without keep-alives.
    pub(crate) async fn scripted(&self, ttl: Duration) -> (Tenure, Script) {
        let connect = match (&self.server, &self.database) {
            (Some(server), _) => server.connect(),
            (None, Some(database)) => Tenure::at((**database).as_ref()),
            (None, None) => panic!("only one program can use an embedded log"),
        };
        testing::with(connect.session_ttl(ttl)).await.unwrap()
    }

    /// Another program if the backend allows several. An embedded log has only one.
    pub(crate) async fn another(&self) -> Tenure {
        match (&self.server, &self.database) {
            (Some(server), _) => server.client().await,
            (None, Some(database)) => connect((**database).as_ref()).await,
            (None, None) => self.tenure.clone(),
        }
    }
}

/// On a busy machine, the end of a wait can take longer than the default allows.
pub(crate) async fn connect(url: &str) -> Tenure {
    Tenure::at(url).wait_allowance(RETRY_DEFAULT).connect().await.unwrap()
}

/// A server behind a proxy, on a thread of its own.
pub(crate) struct Server {
    pub(crate) proxy: FaultyProxy,
    dir: TempDir,
    overrides: Overrides,
    address: Option<SocketAddr>,
    running: Option<Running>,
}

struct Running {
    stop: tokio::sync::oneshot::Sender<()>,
    thread: std::thread::JoinHandle<()>,
}

impl Server {
    /// A server with its data in memory or on `disk`.
    pub(crate) fn start(durability: &str) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), "", |overrides| {
            overrides.durability = Some(durability.to_owned());
        })
    }

    /// A server that keeps its locks in a database.
    pub(crate) fn start_over(url: &str) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), "", |overrides| {
            (overrides.data, overrides.durability) = (None, None);
            overrides.store = Some(StoreText(url.to_owned()));
        })
    }

    /// A server with a configuration file and flags of its own.
    pub(crate) fn start_in(dir: TempDir, file: &str, change: impl FnOnce(&mut Overrides)) -> Self {
        let path = dir.path().join("tenure.toml");
        std::fs::write(&path, file).unwrap();
        let mut overrides = Overrides {
            config: Some(path),
            listen: Some(vec!["127.0.0.1:0".to_owned()]),
            data: Some(dir.path().join("data")),
            durability: Some("memory".to_owned()),
            api_key: Some(tenure_server::ApiKey::Given(KEY.to_owned())),
            ..Overrides::default()
        };
        change(&mut overrides);
        let mut server =
            Server { proxy: FaultyProxy::start(), dir, overrides, address: None, running: None };
        server.run();
        server
    }

    /// Its directory.
    pub(crate) fn path(&self) -> &std::path::Path {
        self.dir.path()
    }

    /// `http://127.0.0.1:port`, the same for the server's whole life.
    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.proxy.tcp.address)
    }

    pub(crate) fn connect(&self) -> Connect {
        Tenure::at(&self.url()).api_key(KEY).wait_allowance(RETRY_DEFAULT)
    }

    pub(crate) async fn client(&self) -> Tenure {
        self.connect().connect().await.unwrap()
    }

    /// A client that does not use the proxy.
    pub(crate) async fn direct_client(&self) -> Tenure {
        Tenure::at(&self.direct_url()).api_key(KEY).connect().await.unwrap()
    }

    /// The address without the proxy, which changes with each start.
    pub(crate) fn direct_url(&self) -> String {
        format!("http://{}", self.address.expect("the server runs"))
    }

    /// Whether it has ended by itself, as after a drain.
    pub(crate) fn has_ended(&self) -> bool {
        self.running.as_ref().is_none_or(|running| running.thread.is_finished())
    }

    /// Stops the server and cuts its connections. Its data on disk stays.
    pub(crate) fn stop(&mut self) {
        self.proxy.tcp.lead_to(None);
        if let Some(running) = self.running.take() {
            drop(running.stop);
            running.thread.join().unwrap();
        }
    }

    /// Cuts all connections; new ones reach the same server.
    pub(crate) fn cut(&self) {
        self.proxy.tcp.lead_to(self.address);
    }

    /// Starts it again on the same data.
    pub(crate) fn run(&mut self) {
        let config = Config::load(&self.overrides).expect("the test configuration is right");
        let (running, address) = Running::start(config);
        self.running = Some(running);
        self.address = Some(address);
        self.proxy.tcp.lead_to(Some(address));
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Running {
    fn start(config: Config) -> (Self, SocketAddr) {
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let (sender, address) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_multi_thread()
                .worker_threads(2)
                .enable_all()
                .build()
                .unwrap();
            runtime.block_on(async {
                let service = Service::start(config).await.expect("the test server starts");
                sender.send(service.addresses()[0]).unwrap();
                tokio::select! {
                    () = service.run() => {}
                    _ = stopped => service.app().backend.stop().await,
                }
            });
        });
        (Running { stop, thread }, address.recv().expect("the test server has an address"))
    }
}

/// Waits for the next change of this kind.
pub(crate) async fn until(changes: &mut tenure::ChangeStream, wanted: api::ActionName) -> Cursor {
    let found = async {
        loop {
            let event = changes.next().await.expect("the feed goes on").unwrap();
            let Event::Change { cursor, change } = event else { continue };
            let api::ChangeEvent::Lock { action, .. } = change else { panic!("of a lock") };
            if action == wanted {
                return cursor;
            }
        }
    };
    tokio::time::timeout(SOON, found).await.expect("it happens soon")
}

/// The changes of a lock from now on.
pub(crate) async fn watch(tenure: &Tenure, name: &str) -> tenure::ChangeStream {
    tenure.changes().locks().prefix(name).stream().await.unwrap()
}

/// Waits until a condition holds that no event reports.
pub(crate) async fn wait_until(mut condition: impl AsyncFnMut() -> bool) {
    soon(async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

/// Fails if the future takes longer than [`SOON`].
pub(crate) async fn soon<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(SOON, work).await.expect("it happens soon")
}
