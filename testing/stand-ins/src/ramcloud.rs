//! A stand-in for RAMCloud: coordinator and master on one port, without replication and recovery.

mod comparison;
mod frames;
mod tables;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::net::TcpListener;

pub use comparison::compare;
use tables::{RETRY, Tables};

/// A stand-in on a free loopback port. It runs until the Tokio runtime ends.
pub struct RamCloud {
    address: SocketAddr,
    state: Arc<Mutex<RamCloudState>>,
}

/// What happens to a request instead of a normal response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestFault {
    /// The connection is closed after the request is executed.
    LostResponse,
    /// The connection is closed, and the request waits for [`RamCloud::execute_delayed`].
    Delayed,
    /// The request is rejected with the status "retry".
    Busy,
}

struct RamCloudState {
    tables: Tables,
    /// The number of requests before the fault.
    fault: Option<(usize, RequestFault)>,
    delayed: Option<Bytes>,
    requests: usize,
}

/// The URL for tests that can run on a real cluster: `TENURE_RAMCLOUD_URL`, or else that of a new stand-in.
pub async fn test_url() -> io::Result<String> {
    match std::env::var("TENURE_RAMCLOUD_URL") {
        Ok(url) if !url.is_empty() => Ok(url),
        _ => Ok(RamCloud::start().await?.url()),
    }
}

impl RamCloud {
    /// Starts a stand-in without tables.
    pub async fn start() -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let tables = Tables::new(format!("tcp:host={},port={}", address.ip(), address.port()));
        let state =
            Arc::new(Mutex::new(RamCloudState { tables, fault: None, delayed: None, requests: 0 }));
        let served = state.clone();
        let respond = move |request| std::future::ready(served.lock().respond(request));
        tokio::spawn(frames::serve(listener, respond));
        Ok(RamCloud { address, state })
    }

    /// The URL of the default table.
    pub fn url(&self) -> String {
        format!("ramcloud://{}", self.address)
    }

    /// The port on 127.0.0.1.
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// How many requests it has received.
    pub fn requests(&self) -> usize {
        self.state.lock().requests
    }

    /// Injects one fault after this number of normal requests.
    pub fn fail_after(&self, requests: usize, fault: RequestFault) {
        self.state.lock().fault = Some((requests, fault));
    }

    /// Executes the request that was [delayed](RequestFault::Delayed), if any.
    pub fn execute_delayed(&self) {
        let mut state = self.state.lock();
        if let Some(request) = state.delayed.take() {
            state.tables.execute(request);
        }
    }

    /// Loses all tables. Table ids and versions begin again.
    pub fn lose_tables(&self) {
        let mut state = self.state.lock();
        state.tables = Tables::new(state.tables.locator.clone());
    }

    /// Removes the object of this name from all tables.
    pub fn remove_object(&self, name: &str) {
        self.state.lock().tables.objects.retain(|(_, found), _| found != name);
    }

    /// Counts the objects whose name has this prefix.
    pub fn count_objects(&self, prefix: &str) -> usize {
        let state = self.state.lock();
        state.tables.objects.keys().filter(|(_, name)| name.starts_with(prefix.as_bytes())).count()
    }
}

impl RamCloudState {
    fn respond(&mut self, request: Bytes) -> Option<Bytes> {
        self.requests += 1;
        match self.fault.take() {
            Some((0, RequestFault::LostResponse)) => drop(self.tables.execute(request)),
            Some((0, RequestFault::Delayed)) => self.delayed = Some(request),
            Some((0, RequestFault::Busy)) => return Some(RETRY.to_le_bytes().to_vec().into()),
            later => {
                self.fault = later.map(|(requests, fault)| (requests - 1, fault));
                return self.tables.execute(request);
            }
        }
        None
    }
}
