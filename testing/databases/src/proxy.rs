//! A TCP proxy. The test decides what happens to the bytes: it can count, delay, drop or answer them.
//!
//! Each direction of a connection has its own thread, so a handler may block, and does not depend on the test's runtime.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::{iter, thread};

use crate::ports::loopback;

const CHUNK_BYTES_MAX: usize = 16 * 1024;

/// A running proxy. Dropping it closes its port and cuts its connections.
#[derive(Debug)]
pub struct Proxy {
    /// Where clients connect.
    pub address: SocketAddr,
    route: Arc<Mutex<Route>>,
}

#[derive(Debug, Default)]
struct Route {
    server: Option<SocketAddr>,
    clients: Vec<Weak<TcpStream>>,
    is_closed: bool,
}

/// Which way bytes go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the client to the server.
    Requests,
    /// From the server to the client.
    Responses,
}

/// One direction of one connection.
pub struct Flow {
    /// Which of the two it is.
    pub direction: Direction,
    from: Arc<TcpStream>,
    to: Arc<TcpStream>,
}

impl Proxy {
    /// Starts a proxy that calls `handler` for each direction of each connection, such as [`Flow::forward_all`]. When it
    /// returns, the receiver sees the end of the stream. If it fails, the connection is cut.
    pub fn start(
        server: SocketAddr,
        handler: impl Fn(&Flow) -> io::Result<()> + Clone + Send + Sync + 'static,
    ) -> Self {
        let proxy = Self::with_handlers(move || handler.clone());
        proxy.lead_to(Some(server));
        proxy
    }

    /// Starts a proxy that has no server yet, and creates a handler for each connection, which both directions share.
    pub fn with_handlers<H>(new_handler: impl Fn() -> H + Send + 'static) -> Self
    where
        H: Fn(&Flow) -> io::Result<()> + Send + Sync + 'static,
    {
        let listener = TcpListener::bind(loopback(0)).expect("a loopback port is free");
        let address = listener.local_addr().expect("it is bound");
        let proxy = Proxy { address, route: Arc::default() };
        let route = proxy.route.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten().map(Arc::new) {
                let mut route = route.lock().unwrap_or_else(PoisonError::into_inner);
                if route.is_closed {
                    return;
                }
                let Some(server) = route.server else { continue };
                route.clients.retain(|client| client.strong_count() > 0);
                route.clients.push(Arc::downgrade(&client));
                let handler = new_handler();
                // If the server is down, the client sees its connection closed.
                thread::spawn(move || connect(client, server, handler));
            }
        });
        proxy
    }

    /// Cuts all connections. New ones reach this server, or are closed at once if there is none.
    pub fn lead_to(&self, server: Option<SocketAddr>) {
        self.cut_and(|route| route.server = server);
    }

    /// Cuts all connections. New ones reach the same server.
    pub fn cut(&self) {
        self.cut_and(|_| ());
    }

    fn cut_and(&self, change: impl FnOnce(&mut Route)) {
        let mut route = self.route.lock().unwrap_or_else(PoisonError::into_inner);
        for client in route.clients.drain(..).filter_map(|client| client.upgrade()) {
            // The client may have closed it.
            let _ = client.shutdown(Shutdown::Both);
        }
        change(&mut route);
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.cut_and(|route| route.is_closed = true);
        // Wakes the thread that accepts.
        let _ = TcpStream::connect(self.address);
    }
}

impl Flow {
    /// The sender's bytes as they arrive, at most 16 KiB at once.
    pub fn chunks(&self) -> impl Iterator<Item = Vec<u8>> + use<> {
        let (from, mut buffer) = (self.from.clone(), vec![0; CHUNK_BYTES_MAX]);
        iter::from_fn(move || {
            let length = from.as_ref().read(&mut buffer).ok()?;
            (length > 0).then(|| buffer[..length].to_vec())
        })
    }

    /// Sends bytes to the receiver.
    pub fn forward(&self, bytes: &[u8]) -> io::Result<()> {
        self.to.as_ref().write_all(bytes)
    }

    /// The handler that changes nothing.
    pub fn forward_all(&self) -> io::Result<()> {
        self.forward_after(|_| ())
    }

    /// Forwards everything, but first passes each chunk from the client to `on_request`.
    pub fn forward_after(&self, on_request: impl Fn(&[u8])) -> io::Result<()> {
        self.chunks().try_for_each(|chunk| {
            if self.direction == Direction::Requests {
                on_request(&chunk);
            }
            self.forward(&chunk)
        })
    }

    /// Sends bytes back to the sender.
    pub fn reply(&self, bytes: &[u8]) -> io::Result<()> {
        self.from.as_ref().write_all(bytes)
    }

    /// Ends both directions.
    pub fn cut(&self) -> io::Result<()> {
        self.from.shutdown(Shutdown::Both).and(self.to.shutdown(Shutdown::Both))
    }
}

fn connect(
    client: Arc<TcpStream>,
    server: SocketAddr,
    handler: impl Fn(&Flow) -> io::Result<()> + Sync,
) -> io::Result<()> {
    let server = Arc::new(TcpStream::connect(server)?);
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let run = |direction, from, to| {
        let flow = Flow { direction, from, to };
        handler(&flow).and_then(|()| flow.to.shutdown(Shutdown::Write)).or_else(|_| flow.cut())
    };
    thread::scope(|scope| {
        scope.spawn(|| run(Direction::Responses, server.clone(), client.clone()));
        run(Direction::Requests, client.clone(), server.clone())
    })
}
