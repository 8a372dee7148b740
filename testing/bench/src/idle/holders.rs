//! Idle holders that send what the HTTP libraries send: keep-alives and comparisons on one connection, and the session's
//! wait on another.

use std::convert::Infallible;
use std::thread::JoinHandle;
use std::time::Duration;

use futures::TryStreamExt;
use futures::stream::FuturesUnordered;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::json;
use tenure::SESSION_TTL_DEFAULT;
use tenure_bench::http::{Connection, Server, parse};
use tenure_bench::{BenchError, on_own_thread};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// Between two keep-alives, and the `hold` of a wait.
pub(crate) const INTERVAL: Duration = Duration::from_secs(SESSION_TTL_DEFAULT.as_secs() / 3);
/// Holders that start or end at the same time.
const CHANGING_HOLDERS_MAX: usize = 16;
/// A server at its limit of connections closes idle ones, so a request may need a new one.
const ATTEMPTS_MAX: usize = 3;

/// They have a thread of their own, so that they do not delay the client that is measured.
pub(crate) struct Holders {
    stop: watch::Sender<bool>,
    thread: JoinHandle<Result<(), BenchError>>,
}

/// What all holders share.
struct Group {
    server: Server,
    changing: Semaphore,
    stop: watch::Receiver<bool>,
}

/// A connection that is opened when it is needed.
struct Route<'a> {
    server: &'a Server,
    connection: Option<Connection>,
}

#[derive(Deserialize)]
struct Session {
    id: String,
    session: String,
    cursor: String,
}

#[derive(Deserialize)]
struct Grant {
    token: u64,
}

#[derive(Deserialize)]
struct Renewal {
    compare: bool,
}

#[derive(Deserialize)]
struct Updates {
    cursor: String,
}

#[derive(Deserialize)]
struct SessionEnd {
    released: usize,
}

impl Holders {
    /// Returns when all have their locks, or one has failed.
    pub(crate) async fn start(server: &Server, count: usize) -> Self {
        let ((stop, stopped), (starting, mut started)) = (watch::channel(false), mpsc::channel(1));
        let changing = Semaphore::new(CHANGING_HOLDERS_MAX);
        let group = Group { server: server.clone(), changing, stop: stopped };
        let hold_all = async move || {
            // Keep-alives of independent programs do not arrive together.
            let delay = |number| INTERVAL.mul_f64(number as f64 / count as f64);
            let all: FuturesUnordered<_> =
                (0..count).map(|it| group.hold(delay(it), starting.clone())).collect();
            drop(starting);
            all.try_collect().await
        };
        let thread = std::thread::spawn(|| on_own_thread(hold_all));
        started.recv().await;
        Holders { stop, thread }
    }

    /// Ends their sessions. Fails if one has lost its lock, or if a request was refused.
    pub(crate) fn end(self) -> Result<(), BenchError> {
        self.stop.send_replace(true);
        self.thread.join().expect("a holder does not panic")
    }
}

impl Group {
    /// Drops `starting` when it has its lock.
    async fn hold(
        &self,
        delay: Duration,
        starting: mpsc::Sender<Infallible>,
    ) -> Result<(), BenchError> {
        sleep(delay).await;
        let turn = self.changing.acquire().await;
        let (mut route, opened_at) = (self.route(), Instant::now());
        let session: Session = route.expect("/v1/sessions", "{}", 201).await?;
        let acquire = format!("/v1/locks/{}/acquire", session.lock());
        let body = json!({"session": session.session, "request_id": "seq-0001"});
        let grant: Grant = route.post(&acquire, &body.to_string()).await?;
        drop((turn, starting));
        let stopped = async {
            drop(self.stop.clone().wait_for(|stop| *stop).await);
            self.changing.acquire().await
        };
        let _turn = tokio::select! {
            Err(error) = session.keep_alive(&mut route, opened_at, grant) => return Err(error),
            Err(error) = session.wait(self.route()) => return Err(error),
            turn = stopped => turn,
        };
        let end: SessionEnd = route.post(&session.path("end"), &session.body()).await?;
        match end.released {
            1 => Ok(()),
            _ => Err(BenchError::answer("an idle holder", "that its lock is lost")),
        }
    }

    fn route(&self) -> Route<'_> {
        Route { server: &self.server, connection: None }
    }
}

impl Session {
    async fn keep_alive(
        &self,
        route: &mut Route<'_>,
        mut sent_at: Instant,
        grant: Grant,
    ) -> Result<Infallible, BenchError> {
        let (path, body) = (self.path("keepalive"), self.body());
        let requests =
            json!([{"number": 1, "holds": [{"name": self.lock(), "token": grant.token}]}]);
        let comparison = json!({"session": self.session, "requests": requests, "below": 2});
        loop {
            let valid_until = sent_at + SESSION_TTL_DEFAULT;
            sleep_until(sent_at + INTERVAL).await;
            sent_at = Instant::now();
            let response = timeout_at(valid_until, route.post::<Renewal>(&path, &body)).await;
            if response
                .map_err(|_| BenchError::answer(&path, "too late: the lock is lost"))??
                .compare
            {
                route.post::<IgnoredAny>(&self.path("compare"), &comparison.to_string()).await?;
            }
        }
    }

    async fn wait(&self, mut route: Route<'_>) -> Result<Infallible, BenchError> {
        let (secret, hold, mut after) = (&self.session, INTERVAL.as_secs(), self.cursor.clone());
        loop {
            let body = format!(r#"{{"session":"{secret}","after":"{after}","hold":{hold}}}"#);
            after = route.post::<Updates>(&self.path("wait"), &body).await?.cursor;
        }
    }

    fn lock(&self) -> String {
        format!("bench/idle/{}", self.id)
    }

    fn path(&self, verb: &str) -> String {
        format!("/v1/sessions/{}/{verb}", self.id)
    }

    fn body(&self) -> String {
        format!(r#"{{"session":"{}"}}"#, self.session)
    }
}

impl Route<'_> {
    async fn post<T: DeserializeOwned>(&mut self, path: &str, body: &str) -> Result<T, BenchError> {
        self.expect(path, body, 200).await
    }

    async fn expect<T: DeserializeOwned>(
        &mut self,
        path: &str,
        body: &str,
        status: u16,
    ) -> Result<T, BenchError> {
        let mut attempts = 0;
        loop {
            attempts += 1;
            let mut connection = match self.connection.take() {
                Some(connection) => connection,
                None => self.server.connect().await?,
            };
            match connection.expect(self.server.post(path, body.to_owned()), status).await {
                Err(BenchError::Io { .. }) if attempts < ATTEMPTS_MAX => {}
                response => {
                    self.connection = Some(connection);
                    return parse(path, &response?);
                }
            }
        }
    }
}
