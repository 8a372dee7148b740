//! HTTP/1.1 with hyper's client: kept-alive connections, each with one request at a time.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use http::{HeaderMap, HeaderValue, Method, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::error::BenchError;
use crate::options::Options;

/// The longest response that this tool reads. A page of statistics is far shorter.
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// How much of an unexpected response is shown.
const SHOWN_BYTES_MAX: usize = 300;

/// A request with its whole body.
pub type Request = http::Request<Full<Bytes>>;

/// The server, and what all requests to it have in common.
#[derive(Debug, Clone)]
pub struct Server {
    address: SocketAddr,
    headers: HeaderMap,
}

impl Server {
    /// Finds the server of the options.
    pub fn find(options: &Options) -> Result<Self, BenchError> {
        let url = &options.url;
        let wrong = |why| BenchError::Url { url: url.clone(), why };
        let host = url
            .strip_prefix("http://")
            .ok_or_else(|| wrong("the URL must be http://HOST:PORT, without TLS"))?
            .trim_end_matches('/');
        let with_port = if host.contains(':') { host.to_owned() } else { format!("{host}:80") };
        let mut addresses = with_port
            .to_socket_addrs()
            .map_err(|_| wrong("its host or port is invalid, or the host cannot be resolved"))?;
        let address =
            addresses.next().ok_or_else(|| wrong("its host name resolves to no IP address"))?;
        let mut headers = HeaderMap::new();
        headers.insert(HOST, host.parse().map_err(|_| wrong("the host is not valid"))?);
        if let Some(key) = &options.api_key {
            let value = format!("Bearer {key}").parse();
            headers.insert(
                AUTHORIZATION,
                value.map_err(|_| wrong("the API key must not contain control characters"))?,
            );
        }
        Ok(Self { address, headers })
    }

    /// A GET request.
    pub fn get(&self, path: &str) -> Request {
        let mut request = Request::default();
        *request.uri_mut() = path.parse().expect("the paths of this crate are valid");
        *request.headers_mut() = self.headers.clone();
        request
    }

    /// A POST request with a JSON body.
    pub fn post(&self, path: &str, body: impl Into<Bytes>) -> Request {
        let mut request = self.get(path);
        *request.method_mut() = Method::POST;
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        *request.body_mut() = Full::new(body.into());
        request
    }

    /// Opens a connection.
    pub async fn connect(&self) -> Result<Connection, BenchError> {
        let connect = async {
            let stream = TcpStream::connect(self.address).await?;
            stream.set_nodelay(true)?;
            handshake(TokioIo::new(stream)).await.map_err(io::Error::other)
        };
        let (sender, driver) =
            connect.await.map_err(BenchError::io(format!("connecting to {}", self.address)))?;
        let mut tasks = JoinSet::new();
        // The requests report its errors.
        tasks.spawn(async { drop(driver.await) });
        Ok(Connection { sender, tasks })
    }
}

/// A kept-alive connection. Dropping it closes it.
#[derive(Debug)]
pub struct Connection {
    sender: SendRequest<Full<Bytes>>,
    tasks: JoinSet<()>,
}

impl Connection {
    /// Sends a request, and returns the body of the response, which must have this status.
    pub async fn expect(&mut self, request: Request, status: u16) -> Result<Bytes, BenchError> {
        read(self.begin(request, status).await?).await
    }

    /// Like [`expect`](Self::expect), but does not read the body, which may be endless.
    pub async fn begin(&mut self, request: Request, status: u16) -> Result<Incoming, BenchError> {
        let (method, path) = (request.method().clone(), request.uri().clone());
        let (head, body) = self.ask(request).await?.into_parts();
        if head.status == status {
            return Ok(body);
        }
        let answer = format!("{} {}", head.status.as_u16(), shown(&read(body).await?));
        Err(BenchError::answer(format!("{method} {path}"), answer))
    }

    /// Sends a request, and waits for the head of the response.
    pub async fn ask(&mut self, request: Request) -> Result<Response<Incoming>, BenchError> {
        self.sender.ready().await.map_err(broken)?;
        self.sender.send_request(request).await.map_err(broken)
    }

    /// Sends a request, and does not wait for the response.
    pub async fn send(&mut self, request: Request) -> Result<(), BenchError> {
        self.sender.ready().await.map_err(broken)?;
        let response = self.sender.send_request(request);
        // hyper closes the connection if nothing waits for the response.
        self.tasks.spawn(async { drop(response.await) });
        Ok(())
    }
}

/// Parses the JSON body of the response to `doing`.
pub fn parse<T: DeserializeOwned>(doing: &str, body: &[u8]) -> Result<T, BenchError> {
    serde_json::from_slice(body).map_err(|_| BenchError::answer(doing, shown(body)))
}

/// The error for a connection that has failed.
pub fn broken(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> BenchError {
    BenchError::io("reading the server's response")(io::Error::other(error))
}

async fn read(body: Incoming) -> Result<Bytes, BenchError> {
    Ok(Limited::new(body, ANSWER_BYTES_MAX).collect().await.map_err(broken)?.to_bytes())
}

fn shown(body: &[u8]) -> String {
    String::from_utf8_lossy(&body[..body.len().min(SHOWN_BYTES_MAX)]).into_owned()
}
