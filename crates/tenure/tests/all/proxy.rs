//! A network between client and server that fails on demand. Its address stays the same when the server changes.

mod open_requests;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use open_requests::OpenRequests;

/// A running proxy.
pub(crate) struct Proxy {
    pub(crate) address: SocketAddr,
    plan: Arc<Plan>,
    runtime: Option<Runtime>,
}

/// One direction of a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    Requests,
    Responses,
}

struct Plan {
    server: Mutex<Option<SocketAddr>>,
    /// Answers to this many requests with this text are lost.
    lost: Mutex<(String, usize)>,
    /// The answer to all requests in place of the server's.
    instead: Mutex<Option<String>>,
    /// How long each answer is delayed.
    slow: Mutex<Duration>,
    /// Whether WebSockets are refused, as by a server of an earlier version.
    refuses_websockets: AtomicBool,
    /// The bytes that pass before their connection is cut.
    cut_after: Mutex<Option<(Direction, usize)>>,
    /// Connections so far.
    accepted: AtomicUsize,
    /// Responses to acquires so far.
    acquires: AtomicUsize,
    /// Changes with each cut, which ends the open connections.
    cuts: watch::Sender<u64>,
}

impl Proxy {
    pub(crate) fn start() -> Self {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()
            .unwrap();
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap();
        let plan = Arc::new(Plan {
            server: Mutex::new(None),
            lost: Mutex::new((String::new(), 0)),
            instead: Mutex::default(),
            slow: Mutex::default(),
            refuses_websockets: AtomicBool::new(false),
            cut_after: Mutex::default(),
            accepted: AtomicUsize::new(0),
            acquires: AtomicUsize::new(0),
            cuts: watch::channel(0).0,
        });
        runtime.spawn(accept(listener, plan.clone()));
        Proxy { address, plan, runtime: Some(runtime) }
    }

    /// Connects to this server from now on; `None`: cuts all connections.
    pub(crate) fn lead_to(&self, server: Option<SocketAddr>) {
        *self.plan.server.lock().unwrap() = server;
        self.plan.cuts.send_modify(|cuts| *cuts += 1);
    }

    /// Loses the next answers to requests that contain `text`. The requests reach the server.
    pub(crate) fn lose_answers_to(&self, text: &str, times: usize) {
        *self.plan.lost.lock().unwrap() = (text.to_owned(), times);
    }

    /// Answers requests with this status and these headers in place of the server; `None`: stops doing so.
    pub(crate) fn answer_instead(&self, head: Option<&str>) {
        let answer = head.map(|head| {
            format!("HTTP/1.1 {head}\r\ncontent-length: 2\r\nconnection: close\r\n\r\nno")
        });
        *self.plan.instead.lock().unwrap() = answer;
        self.plan.cuts.send_modify(|cuts| *cuts += 1);
    }

    /// Delays answers from now on.
    pub(crate) fn slow_answers(&self, by: Duration) {
        *self.plan.slow.lock().unwrap() = by;
    }

    /// Refuses WebSockets from now on, as a server of an earlier version does.
    pub(crate) fn refuse_websockets(&self) {
        self.plan.refuses_websockets.store(true, Ordering::Relaxed);
    }

    /// Cuts one connection after so many more bytes.
    pub(crate) fn cut_after(&self, direction: Direction, bytes: usize) {
        *self.plan.cut_after.lock().unwrap() = Some((direction, bytes));
    }

    /// Whether the cut of [`Proxy::cut_after`] has happened.
    pub(crate) fn has_cut(&self) -> bool {
        self.plan.cut_after.lock().unwrap().is_none()
    }

    /// How many connections there have been.
    pub(crate) fn connections(&self) -> usize {
        self.plan.accepted.load(Ordering::Relaxed)
    }

    /// How many acquires were answered. Large messages on a WebSocket are not counted.
    pub(crate) fn acquires(&self) -> usize {
        self.plan.acquires.load(Ordering::Relaxed)
    }

    /// How many answers are still to be lost.
    pub(crate) fn answers_to_lose(&self) -> usize {
        self.plan.lost.lock().unwrap().1
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // Tests drop it inside a runtime of their own, where waiting is not allowed.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

async fn accept(listener: std::net::TcpListener, plan: Arc<Plan>) {
    let listener = TcpListener::from_std(listener).unwrap();
    while let Ok((client, _)) = listener.accept().await {
        let server = *plan.server.lock().unwrap();
        let Some(server) = server else { continue };
        let plan = plan.clone();
        plan.accepted.fetch_add(1, Ordering::Relaxed);
        tokio::spawn(async move {
            let mut cuts = plan.cuts.subscribe();
            tokio::select! {
                _ = cuts.changed() => {}
                _ = carry(client, server, &plan) => {}
            }
        });
    }
}

async fn carry(mut client: TcpStream, server: SocketAddr, plan: &Plan) -> std::io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    let (mut request, mut answer) = ([0; 16 * 1024], [0; 16 * 1024]);
    let mut open = OpenRequests::default();
    let instead = plan.instead.lock().unwrap().clone();
    if let Some(instead) = instead {
        let _head = client.read(&mut request).await?;
        client.write_all(instead.as_bytes()).await?;
        return client.shutdown().await;
    }
    loop {
        tokio::select! {
            read = client.read(&mut request) => {
                let bytes = &request[..read?];
                if bytes.is_empty() {
                    return Ok(());
                }
                let is_refused = plan.refuses_websockets.load(Ordering::Relaxed)
                    && bytes.starts_with(b"GET /v1/websocket ");
                if is_refused {
                    let refusal = b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n";
                    client.write_all(refusal).await?;
                    continue;
                }
                open.add(bytes);
                if let Some(last) = plan.before_cut(Direction::Requests, bytes) {
                    return server.write_all(last).await;
                }
                server.write_all(bytes).await?;
            }
            read = server.read(&mut answer) => {
                let bytes = &answer[..read?];
                let answered = open.take_answered(bytes);
                let acquires = answered.iter().filter(|request| request.contains("/acquire"));
                plan.acquires.fetch_add(acquires.count(), Ordering::Relaxed);
                let is_lost = answered.iter().any(|request| plan.is_lost(request));
                if bytes.is_empty() || is_lost {
                    return Ok(());
                }
                let slow = *plan.slow.lock().unwrap();
                // Real time: the delay of a network.
                tokio::time::sleep(slow).await;
                if let Some(last) = plan.before_cut(Direction::Responses, bytes) {
                    return client.write_all(last).await;
                }
                client.write_all(bytes).await?;
            }
        }
    }
}

impl Plan {
    /// Counts these bytes. If the connection is cut within them, returns those that pass.
    fn before_cut<'a>(&self, direction: Direction, bytes: &'a [u8]) -> Option<&'a [u8]> {
        let mut cut_after = self.cut_after.lock().unwrap();
        let (_, left) = cut_after.filter(|(planned, _)| *planned == direction)?;
        *cut_after = (left > bytes.len()).then(|| (direction, left - bytes.len()));
        bytes.get(..left)
    }

    fn is_lost(&self, request: &str) -> bool {
        let mut lost = self.lost.lock().unwrap();
        let is_lost = lost.1 > 0 && request.contains(&lost.0);
        lost.1 -= usize::from(is_lost);
        is_lost
    }
}
