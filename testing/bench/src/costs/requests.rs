//! The HTTP requests of the loads. Each fails unless it has the effect that is to be measured.

use http::header::IF_NONE_MATCH;
use http::{HeaderValue, Method};
use serde::Deserialize;
use serde_json::{Value, json};
use tenure_bench::BenchError;
use tenure_bench::http::{Connection, Server, parse};
use tenure_bench::tenure::Tenure;

/// Longer than a measurement, so that nothing has to be renewed.
const TTL_SECONDS: u32 = 3600;

/// One connection to a server.
pub(super) struct Requester {
    server: Server,
    connection: Connection,
}

/// A session with one acquire at a time.
#[derive(Deserialize)]
pub(super) struct Program {
    id: String,
    session: String,
    #[serde(skip)]
    releases: u32,
}

impl Requester {
    pub(super) async fn connect(tenure: &Tenure) -> Result<Self, BenchError> {
        Ok(Requester { server: tenure.server.clone(), connection: tenure.server.connect().await? })
    }

    /// Acquires a free lock with a TTL and a random request ID as long as a UUID, and returns its lease.
    pub(super) async fn acquire(&mut self, name: &str) -> Result<Value, BenchError> {
        let path = format!("/v1/locks/{name}/acquire");
        let mut random = [0_u8; 18];
        getrandom::fill(&mut random).expect("the system has random numbers");
        let id = random.map(|byte| format!("{byte:02x}")).concat();
        Ok(self.post(&path, json!({"ttl": TTL_SECONDS, "request_id": id})).await?["lease"].take())
    }

    /// Acquires and releases a free lock.
    pub(super) async fn cycle(&mut self, name: &str) -> Result<(), BenchError> {
        let lease = self.acquire(name).await?;
        self.release(&format!("/v1/locks/{name}/release"), json!({"lease": lease})).await
    }

    /// Releases a lease without the name of its lock.
    pub(super) async fn release_lease(&mut self, lease: Value) -> Result<(), BenchError> {
        self.release("/v1/release", json!({"lease": lease})).await
    }

    pub(super) async fn open_session(&mut self) -> Result<Program, BenchError> {
        let request = self.server.post("/v1/sessions", json!({"ttl": TTL_SECONDS}).to_string());
        parse("opening a session", &self.connection.expect(request, 201).await?)
    }

    /// Sends or repeats the program's acquire as the libraries do. Returns `false` if it waits.
    pub(super) async fn request_lock(
        &mut self,
        program: &Program,
        name: &str,
        mode: &str,
    ) -> Result<bool, BenchError> {
        let (id, owner) = (program.request_id(), format!("task-{}", program.releases));
        let request = json!({"name": name, "mode": mode, "request_id": id, "owner": owner, "wait": TTL_SECONDS});
        let body = json!({"session": program.session, "requests": [request]});
        let response = self.post(&format!("/v1/sessions/{}/acquire", program.id), body).await?;
        let result = &response["results"][0];
        let is_granted = result["grant"].is_object();
        require(is_granted || result["error"]["code"] == "waiting", "acquire", result)?;
        Ok(is_granted)
    }

    pub(super) async fn release_lock(
        &mut self,
        program: &mut Program,
        name: &str,
    ) -> Result<(), BenchError> {
        let body = json!({"session": program.session, "request_id": program.request_id()});
        program.releases += 1;
        self.release(&format!("/v1/locks/{name}/release"), body).await
    }

    /// Releases the program's lock by its session alone.
    pub(super) async fn release_all(&mut self, program: &mut Program) -> Result<(), BenchError> {
        program.releases += 1;
        self.release("/v1/release", json!({"session": program.session})).await
    }

    pub(super) async fn create_row(&mut self, key: &str, topic: &str) -> Result<(), BenchError> {
        let path = format!("/v1/tables/ports/rows/{key}?topic={topic}");
        let mut request = self.server.post(&path, r#"{"ip":"10.0.0.1"}"#);
        *request.method_mut() = Method::PUT;
        request.headers_mut().insert(IF_NONE_MATCH, HeaderValue::from_static("*"));
        self.connection.expect(request, 201).await.map(drop)
    }

    /// Reads all pages of a topic, which must have this number of rows.
    pub(super) async fn read_topic(&mut self, topic: &str, rows: u32) -> Result<(), BenchError> {
        let (mut after, mut read) = (Some(String::new()), 0);
        while let Some(parameter) = after {
            let path = format!("/v1/tables/ports/rows?topic={topic}&limit=1000{parameter}");
            let page: Value =
                parse(&path, &self.connection.expect(self.server.get(&path), 200).await?)?;
            read += page["rows"].as_array().map_or(0, Vec::len);
            after = page["next"].as_str().map(|next| format!("&after={next}"));
        }
        require(read == rows as usize, "reading a topic", &json!({"rows": read}))
    }

    async fn release(&mut self, path: &str, body: Value) -> Result<(), BenchError> {
        let response = self.post(path, body).await?;
        // The release of a session returns a count.
        require(response["released"] == true || response["released"] == 1, path, &response)
    }

    async fn post(&mut self, path: &str, body: Value) -> Result<Value, BenchError> {
        parse(path, &self.connection.expect(self.server.post(path, body.to_string()), 200).await?)
    }
}

impl Program {
    fn request_id(&self) -> String {
        format!("seq-{:010}", self.releases + 1)
    }
}

fn require(is_met: bool, doing: &str, response: &Value) -> Result<(), BenchError> {
    if is_met { Ok(()) } else { Err(BenchError::answer(doing, response.to_string())) }
}
