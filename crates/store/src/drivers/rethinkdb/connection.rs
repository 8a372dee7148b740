//! A connection that carries many queries at once. A frame consists of the token of its query (8 bytes), a length (4
//! bytes) and JSON.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::io::{
    AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufStream, ReadHalf, WriteHalf,
};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

use super::error::ReqlError;

/// Values of `Query.QueryType` in the protocol.
const START: u8 = 1;
const CONTINUE: u8 = 2;
const STOP: u8 = 3;
/// Values of `Response.ResponseType`.
const SUCCESS_ATOM: u8 = 1;
const SUCCESS_SEQUENCE: u8 = 2;
const SUCCESS_PARTIAL: u8 = 3;

/// The server ends a batch of results after about 1 MB.
const RESPONSE_BYTES_MAX: u32 = 64 << 20;

/// TCP, with or without TLS.
pub(super) trait Transport: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Transport for T {}

pub(super) type Socket = BufStream<Box<dyn Transport>>;

/// The queries that wait for a response, by token. `None` after the connection has ended.
type Waiting = Mutex<Option<HashMap<u64, oneshot::Sender<Vec<u8>>>>>;

/// A connection after the login. Dropping it closes it.
pub(super) struct ReqlConnection {
    requests: mpsc::UnboundedSender<(u64, String)>,
    waiting: Arc<Waiting>,
    next_token: AtomicU64,
    task: JoinHandle<()>,
}

impl ReqlConnection {
    pub(super) fn new(socket: Socket) -> Self {
        let (requests, unsent) = mpsc::unbounded_channel();
        let waiting = Arc::new(Mutex::new(Some(HashMap::new())));
        let of_task = waiting.clone();
        let task = tokio::spawn(async move {
            let (reader, writer) = tokio::io::split(socket);
            tokio::select! {
                _ = read_responses(reader, &of_task) => {}
                _ = write_requests(writer, unsent) => {}
            }
            of_task.lock().take();
        });
        ReqlConnection { requests, waiting, next_token: AtomicU64::new(0), task }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.requests.is_closed()
    }

    /// Prepares a query, which the first [`Query::next_batch`] sends.
    pub(super) fn query(self: &Arc<Self>, term: &Value, options: &Value) -> Query {
        let token = self.next_token.fetch_add(1, Ordering::Relaxed);
        let start = Some(format!("[{START},{term},{options}]"));
        Query { connection: self.clone(), token, start, is_complete: false }
    }

    async fn exchange(&self, token: u64, request: String) -> Result<Response, ReqlError> {
        let closed = || {
            ReqlError::NotSent(
                "the connection to RethinkDB is closed, so the request was not sent".into(),
            )
        };
        let (sender, response) = oneshot::channel();
        self.waiting.lock().as_mut().ok_or_else(closed)?.insert(token, sender);
        self.requests.send((token, request)).map_err(|_| closed())?;
        let lost = |_| {
            ReqlError::Unknown(
                "the connection ended before the response of RethinkDB arrived".into(),
            )
        };
        Ok(serde_json::from_slice(&response.await.map_err(lost)?)?)
    }
}

impl Drop for ReqlConnection {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A query whose results arrive in batches. Dropping it frees its cursor at the server.
pub(super) struct Query {
    connection: Arc<ReqlConnection>,
    token: u64,
    start: Option<String>,
    is_complete: bool,
}

#[derive(Deserialize)]
struct Response {
    #[serde(rename = "t")]
    response_type: u8,
    #[serde(rename = "e")]
    error_type: Option<u64>,
    #[serde(rename = "r")]
    results: Value,
}

impl Query {
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    /// Waits for the next results, without a time limit. After a cancelled call, the query must be dropped.
    pub(super) async fn next_batch<T: DeserializeOwned>(&mut self) -> Result<Vec<T>, ReqlError> {
        let request = self.start.take().unwrap_or_else(|| json!([CONTINUE]).to_string());
        let response = self.connection.exchange(self.token, request).await?;
        self.is_complete = response.response_type != SUCCESS_PARTIAL;
        if matches!(response.response_type, SUCCESS_ATOM | SUCCESS_SEQUENCE | SUCCESS_PARTIAL) {
            return Ok(serde_json::from_value(response.results)?);
        }
        let message = response.results[0]
            .as_str()
            .unwrap_or("RethinkDB sent an error without a message: see its log");
        Err(ReqlError::from_response(response.error_type, message.to_owned()))
    }
}

impl Drop for Query {
    fn drop(&mut self) {
        if self.start.is_none() && !self.is_complete {
            // A closed connection has no cursors.
            let _ = self.connection.requests.send((self.token, json!([STOP]).to_string()));
        }
    }
}

async fn read_responses(mut reader: ReadHalf<Socket>, waiting: &Waiting) -> io::Result<()> {
    loop {
        let (token, length) = (reader.read_u64_le().await?, reader.read_u32_le().await?);
        if length > RESPONSE_BYTES_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut response = vec![0; length as usize];
        reader.read_exact(&mut response).await?;
        if let Some(query) = waiting.lock().as_mut().and_then(|waiting| waiting.remove(&token)) {
            // The query may have been dropped.
            let _ = query.send(response);
        }
    }
}

async fn write_requests(
    mut writer: WriteHalf<Socket>,
    mut requests: mpsc::UnboundedReceiver<(u64, String)>,
) -> io::Result<()> {
    while let Some((token, request)) = requests.recv().await {
        writer.write_u64_le(token).await?;
        writer.write_u32_le(u32::try_from(request.len()).map_err(io::Error::other)?).await?;
        writer.write_all(request.as_bytes()).await?;
        if requests.is_empty() {
            writer.flush().await?;
        }
    }
    Ok(())
}
