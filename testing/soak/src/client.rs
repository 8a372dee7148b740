//! HTTP requests with one API key.

use std::cell::Cell;
use std::fmt;
use std::time::{Duration, Instant};

use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

use crate::Outcome;

/// The default TTL of the client libraries.
pub(crate) const TTL: Duration = Duration::from_secs(15);
/// How long the test waits for what must happen.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(60);
pub(crate) const RETRY_DELAY: Duration = Duration::from_millis(100);
/// The time limit of the client libraries, besides the time that a request may wait.
pub(crate) const RESPONSE_TIME_MAX: Duration = Duration::from_secs(5);
const IDLE_CONNECTION_TIME_MAX: Duration = Duration::from_secs(1);

/// Sends requests to all servers in turn.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) key: String,
    pub(crate) urls: Vec<String>,
    http: reqwest::Client,
    turn: Cell<usize>,
}

/// A response. The status 0 means that there was none; a body that is no JSON is a string.
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) body: Value,
}

/// An open session.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) id: String,
    pub(crate) secret: String,
    pub(crate) cursor: String,
}

impl Client {
    pub(crate) fn new(urls: Vec<String>, key: &str) -> Outcome<Self> {
        let http = builder().pool_idle_timeout(IDLE_CONNECTION_TIME_MAX).build()?;
        Ok(Client { key: key.to_owned(), urls, http, turn: Cell::new(0) })
    }

    /// A client that connects for each request, as a script does.
    pub(crate) fn without_pool(&self) -> Outcome<Self> {
        Ok(Client { http: builder().pool_max_idle_per_host(0).build()?, ..self.clone() })
    }

    /// A client that uses only one server. Any number selects one.
    pub(crate) fn at(&self, server: usize) -> Self {
        Client { urls: vec![self.urls[server % self.urls.len()].clone()], ..self.clone() }
    }

    /// Creates an API key, and returns its client.
    pub(crate) async fn create_key(&self, settings: Value) -> Outcome<Self> {
        Client::new(self.urls.clone(), &text(&self.call("/v1/keys", settings).await?, "key"))
    }

    pub(crate) fn request(&self, method: Method, path: &str) -> RequestBuilder {
        let url = &self.urls[self.turn.replace(self.turn.get() + 1) % self.urls.len()];
        self.http.request(method, format!("{url}{path}")).bearer_auth(&self.key).timeout(WAIT_MAX)
    }

    pub(crate) async fn get(&self, path: &str) -> Response {
        send(self.request(Method::GET, path)).await
    }

    pub(crate) async fn post(&self, path: &str, body: Value) -> Response {
        send(self.request(Method::POST, path).json(&body)).await
    }

    /// Creates a row or a consumer.
    pub(crate) async fn create(&self, path: &str, body: &Value) -> Response {
        send(self.request(Method::PUT, path).header("If-None-Match", "*").json(body)).await
    }

    /// Repeats a POST request until it is executed, and returns the body of a success.
    pub(crate) async fn call(&self, path: &str, body: Value) -> Outcome<Value> {
        repeat(async || self.post(path, body.clone()).await).await.success()
    }

    /// Acquires a lock with the [`TTL`], and returns the body that renews or releases it.
    pub(crate) async fn acquire(&self, name: &str) -> Outcome<Value> {
        Ok(self.acquire_with_token(name).await?.0)
    }

    pub(crate) async fn acquire_with_token(&self, name: &str) -> Outcome<(Value, u64)> {
        let wait = WAIT_MAX.as_secs();
        let body = json!({"ttl": TTL.as_secs(), "wait": wait, "request_id": unique("request")});
        let grant = self.call(&lock_path(name, "acquire"), body).await?;
        Ok((json!({"lease": grant["lease"]}), number(&grant, "token")?))
    }

    pub(crate) async fn cycle(&self, name: &str) -> Outcome {
        self.call(&lock_path(name, "release"), self.acquire(name).await?).await.map(drop)
    }

    pub(crate) async fn open_session(&self, ttl: Duration) -> Outcome<Session> {
        Ok(Session::of(&self.call("/v1/sessions", json!({"ttl": ttl.as_secs()})).await?))
    }

    /// Ends a session, unless it has ended already.
    pub(crate) async fn end_session(&self, session: &Session) {
        repeat(async || self.post(&session.path("end"), session.body()).await).await;
    }

    /// Sends the wait of a session, and advances its cursor.
    pub(crate) async fn wait(&self, session: &mut Session, hold: Duration) -> Response {
        let hold = hold.as_secs_f64();
        let body = json!({"session": session.secret, "after": session.cursor, "hold": hold});
        let response = self.post(&session.path("wait"), body).await;
        if response.is_success() {
            session.cursor = text(&response.body, "cursor");
        }
        response
    }

    /// Starts a job, and finishes it if it was due. Returns the response to the start.
    pub(crate) async fn run_job(&self, session: &Session, name: &str, every: Duration) -> Response {
        let (session, id) = (&session.secret, unique("request"));
        let start = json!({"session": session, "request_id": id, "every": every.as_secs()});
        let response = self.post(&format!("/v1/jobs/{name}/start"), start).await;
        if response.body["started"] == true {
            let finish = json!({"session": session, "request_id": id, "outcome": "finished"});
            let path = format!("/v1/jobs/{name}/finish");
            let finished = repeat(async || self.post(&path, finish.clone()).await).await;
            return if finished.is_success() { response } else { finished };
        }
        response
    }

    /// The cursor of the latest change.
    pub(crate) async fn cursor(&self) -> Outcome<String> {
        let tables = repeat(async || self.get("/v1/tables/shop/keys?limit=1").await).await;
        Ok(text(&tables.success()?, "cursor"))
    }
}

impl Response {
    pub(crate) fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// Whether a limit has refused the request.
    pub(crate) fn is_refusal(&self) -> bool {
        self.status == 429 || self.body["reason"] == "overloaded"
    }

    /// Whether a client library would send the request again.
    pub(crate) fn is_temporary(&self) -> bool {
        matches!(self.status, 0 | 429 | 503 | 504) || self.body["code"] == "waiting"
    }

    pub(crate) fn success(self) -> Outcome<Value> {
        if self.is_success() { Ok(self.body) } else { Err(self.to_string().into()) }
    }
}

impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.status == 0 {
            return write!(f, "no response");
        }
        write!(f, "{}", self.status)?;
        let fields = ["code", "reason", "limit", "field"].map(|field| self.body[field].as_str());
        fields.into_iter().flatten().try_for_each(|field| write!(f, " {field}"))
    }
}

impl Session {
    pub(crate) fn of(opened: &Value) -> Self {
        let [id, secret, cursor] = ["id", "session", "cursor"].map(|field| text(opened, field));
        Session { id, secret, cursor }
    }

    pub(crate) fn path(&self, verb: &str) -> String {
        format!("/v1/sessions/{}/{verb}", self.id)
    }

    pub(crate) fn body(&self) -> Value {
        json!({"session": self.secret})
    }
}

/// Sends a request once, and reads the whole response.
pub(crate) async fn send(request: RequestBuilder) -> Response {
    let read = async {
        let response = request.send().await.ok()?;
        let (status, text) = (response.status().as_u16(), response.text().await.ok()?);
        Some(Response { status, body: serde_json::from_str(&text).unwrap_or(Value::String(text)) })
    };
    read.await.unwrap_or(Response { status: 0, body: Value::Null })
}

/// Sends a request once, on a new connection.
pub(crate) async fn get_without_key(url: &str) -> Outcome<Value> {
    send(builder().build()?.get(url).timeout(WAIT_MAX)).await.success()
}

/// Repeats a request until its response is final, for [`WAIT_MAX`] at most.
pub(crate) async fn repeat(mut attempt: impl AsyncFnMut() -> Response) -> Response {
    let began = Instant::now();
    loop {
        let response = attempt().await;
        if !response.is_temporary() || began.elapsed() > WAIT_MAX {
            return response;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Repeats an attempt until it succeeds, for [`WAIT_MAX`] at most.
pub(crate) async fn eventually<T>(mut attempt: impl AsyncFnMut() -> Outcome<T>) -> Outcome<T> {
    let began = Instant::now();
    loop {
        let outcome = attempt().await;
        if outcome.is_ok() || began.elapsed() > WAIT_MAX {
            return outcome;
        }
        tokio::time::sleep(RETRY_DELAY.max(began.elapsed() / 10)).await;
    }
}

/// An error unless the condition is met.
pub(crate) fn require(is_met: bool, failure: impl fmt::Display) -> Outcome {
    if is_met { Ok(()) } else { Err(failure.to_string().into()) }
}

pub(crate) fn lock_path(name: &str, verb: &str) -> String {
    format!("/v1/locks/{name}/{verb}")
}

/// A new name with this prefix.
pub(crate) fn unique(prefix: &str) -> String {
    thread_local!(static NEXT: Cell<u64> = const { Cell::new(0) });
    format!("{prefix}-{}", NEXT.replace(NEXT.get() + 1))
}

pub(crate) fn text(body: &Value, field: &str) -> String {
    body[field].as_str().unwrap_or_default().to_owned()
}

pub(crate) fn number(body: &Value, field: &str) -> Outcome<u64> {
    Ok(body[field].as_u64().ok_or_else(|| format!("`{field}` is no number"))?)
}

fn builder() -> reqwest::ClientBuilder {
    reqwest::Client::builder().no_proxy().tls_certs_only([])
}
