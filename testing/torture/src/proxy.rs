//! A proxy between clients and nodes. It delays data, cuts responses off, or sends them byte by byte.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::sleep;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_test_databases::proxy::{Direction, Flow, Proxy};

/// What the proxies do with the data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ProxyMode {
    /// Forward it.
    #[default]
    Forward,
    /// Delay everything by this time, in both directions.
    Delay(Duration),
    /// Close the connection after this many bytes of a response.
    Truncate(usize),
    /// Send responses byte by byte, with this delay between two.
    Drip(Duration),
}

/// One proxy for each node, all in the same mode.
#[derive(Debug, Default)]
pub(crate) struct Proxies {
    mode: Arc<Mutex<ProxyMode>>,
    running: BTreeMap<u64, Proxy>,
}

impl Proxies {
    pub(crate) fn set(&self, mode: ProxyMode) {
        *self.mode.lock() = mode;
    }

    /// Returns the address of a node's proxy, which is created when it is first needed.
    pub(crate) fn before(&mut self, node: u64, address: SocketAddr) -> SocketAddr {
        let mode = self.mode.clone();
        let start = || Proxy::start(address, move |flow| forward(flow, &mode));
        self.running.entry(node).or_insert_with(start).address
    }
}

/// Copies bytes until one side ends or the mode closes the connection.
fn forward(flow: &Flow, mode: &Mutex<ProxyMode>) -> io::Result<()> {
    let is_response = flow.direction == Direction::Responses;
    for chunk in flow.chunks() {
        let now = *mode.lock();
        match now {
            ProxyMode::Delay(span) => {
                sleep(span);
                flow.forward(&chunk)?;
            }
            ProxyMode::Truncate(bytes) if is_response && bytes < chunk.len() => {
                flow.forward(&chunk[..bytes])?;
                break;
            }
            ProxyMode::Drip(span) if is_response => {
                for byte in chunk {
                    flow.forward(&[byte])?;
                    sleep(span);
                }
            }
            _ => flow.forward(&chunk)?,
        }
    }
    flow.cut()
}
