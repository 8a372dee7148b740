//! A network between client and server that fails on demand. Its address stays the same when the server changes.

mod open_requests;

use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tenure_test_databases::proxy::{Direction, Flow, Proxy};

use open_requests::OpenRequests;

/// A proxy that knows the requests of the library.
pub(crate) struct FaultyProxy {
    pub(crate) tcp: Proxy,
    plan: Arc<Plan>,
}

#[derive(Default)]
struct Plan {
    /// Answers to this many requests with this text are lost.
    lost: Mutex<(String, usize)>,
    /// Requests with this text get this answer in place of the server's.
    instead: Mutex<Option<(String, String)>>,
    /// How long each answer is delayed.
    slow: Mutex<Duration>,
    /// Whether WebSockets are refused.
    refuses_websockets: AtomicBool,
    /// The bytes that pass before their connection is cut.
    cut_after: Mutex<Option<(Direction, usize)>>,
    /// Connections so far.
    accepted: AtomicUsize,
    /// Responses to acquires so far.
    acquires: AtomicUsize,
}

impl FaultyProxy {
    pub(crate) fn start() -> Self {
        let plan = Arc::<Plan>::default();
        let shared = plan.clone();
        let tcp = Proxy::with_handlers(move || {
            let (plan, open) = (shared.clone(), Mutex::default());
            plan.accepted.fetch_add(1, Ordering::Relaxed);
            move |flow: &Flow| match flow.direction {
                Direction::Requests => plan.forward_requests(flow, &open),
                Direction::Responses => plan.forward_responses(flow, &open),
            }
        });
        FaultyProxy { tcp, plan }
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
        *self.plan.instead.lock().unwrap() = answer.map(|answer| (String::new(), answer));
        self.tcp.cut();
    }

    /// Answers requests like a node without a majority, until [`Self::answer_instead`] is called.
    pub(crate) fn answer_without_majority(&self) {
        let head = "HTTP/1.1 503 Service Unavailable\r\nretry-after: 1\r\nconnection: close";
        let body = r#"{"type":"urn:tenure:unavailable","title":"no majority","status":503,"code":"unavailable"}"#;
        self.answer_with_body("", head, body);
    }

    /// Answers plain requests that contain `text` with this status and JSON.
    pub(crate) fn answer_route(&self, text: &str, status: u16, body: &serde_json::Value) {
        self.refuse_websockets();
        let head = format!("HTTP/1.1 {status} Status\r\nconnection: close");
        self.answer_with_body(text, &head, &body.to_string());
    }

    fn answer_with_body(&self, text: &str, head: &str, body: &str) {
        let answer = format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        *self.plan.instead.lock().unwrap() = Some((text.to_owned(), answer));
        self.tcp.cut();
    }

    /// Delays answers from now on.
    pub(crate) fn slow_answers(&self, by: Duration) {
        *self.plan.slow.lock().unwrap() = by;
    }

    /// Refuses WebSockets from now on, as some proxies do.
    pub(crate) fn refuse_websockets(&self) {
        self.plan.refuses_websockets.store(true, Ordering::Relaxed);
    }

    /// Cuts one connection after so many more bytes.
    pub(crate) fn cut_after(&self, direction: Direction, bytes: usize) {
        *self.plan.cut_after.lock().unwrap() = Some((direction, bytes));
    }

    /// Whether the cut of [`Self::cut_after`] has happened.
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

impl Plan {
    fn forward_requests(&self, flow: &Flow, open: &Mutex<OpenRequests>) -> io::Result<()> {
        let instead = self.instead.lock().unwrap().clone();
        for bytes in flow.chunks() {
            if let Some((text, answer)) = &instead
                && String::from_utf8_lossy(&bytes).contains(text)
            {
                return flow.reply(answer.as_bytes()).and(flow.cut());
            }
            let is_websocket = bytes.starts_with(b"GET /v1/websocket ");
            if is_websocket && self.refuses_websockets.load(Ordering::Relaxed) {
                flow.reply(b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n")?;
                continue;
            }
            // Locked until after a cut, so that no response passes before it.
            let mut open = open.lock().unwrap();
            open.add(&bytes);
            if let Some(last) = self.before_cut(flow.direction, &bytes) {
                return flow.forward(last).and(flow.cut());
            }
            drop(open);
            flow.forward(&bytes)?;
        }
        flow.cut()
    }

    fn forward_responses(&self, flow: &Flow, open: &Mutex<OpenRequests>) -> io::Result<()> {
        for bytes in flow.chunks() {
            let answered = open.lock().unwrap().take_answered(&bytes);
            let acquires = answered.iter().filter(|request| request.contains("/acquire"));
            self.acquires.fetch_add(acquires.count(), Ordering::Relaxed);
            if answered.iter().any(|request| self.is_lost(request)) {
                break;
            }
            let slow = *self.slow.lock().unwrap();
            // Real time: the delay of a network.
            std::thread::sleep(slow);
            if let Some(last) = self.before_cut(flow.direction, &bytes) {
                return flow.forward(last).and(flow.cut());
            }
            flow.forward(&bytes)?;
        }
        flow.cut()
    }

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
