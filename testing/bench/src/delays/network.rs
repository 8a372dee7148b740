//! Delays the connections to a node, with a TCP proxy on the loopback interface.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use std::{iter, thread};

use tenure_bench::BenchError;

use super::delay_each;

const READ_BYTES_MAX: usize = 64 * 1024;

/// The way from other nodes to one node. Dropping it closes the proxy's port; a connection lasts until a node closes it.
#[derive(Debug)]
pub(crate) struct Link {
    /// Where the node listens.
    pub(crate) node: SocketAddr,
    /// Where the others connect. Without a delay, this is the node itself.
    pub(crate) advertised: SocketAddr,
    /// The proxy accepts connections while this exists.
    open: Option<Arc<()>>,
}

impl Link {
    /// Adds half of `round_trip` to each direction.
    pub(crate) fn open(node: SocketAddr, round_trip: Duration) -> Result<Self, BenchError> {
        if round_trip.is_zero() {
            return Ok(Link { node, advertised: node, open: None });
        }
        let starting = || BenchError::io("starting a proxy");
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(starting())?;
        let advertised = listener.local_addr().map_err(starting())?;
        let open = Arc::new(());
        let link = Arc::downgrade(&open);
        thread::spawn(move || {
            for caller in listener.incoming().take_while(|_| link.strong_count() > 0).flatten() {
                // If the node is down, the caller sees its connection closed.
                let _ = connect(caller, node, round_trip / 2);
            }
        });
        Ok(Link { node, advertised, open: Some(open) })
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        if let Some(open) = self.open.take() {
            drop(open);
            // Wakes the thread that accepts.
            let _ = TcpStream::connect(self.advertised);
        }
    }
}

fn connect(caller: TcpStream, node: SocketAddr, delay: Duration) -> io::Result<()> {
    let node = TcpStream::connect(node)?;
    caller.set_nodelay(true)?;
    node.set_nodelay(true)?;
    for (from, to) in [(caller.try_clone()?, node.try_clone()?), (node, caller)] {
        thread::spawn(move || forward(from, to, delay));
    }
    Ok(())
}

fn forward(from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    let mut from = BufReader::with_capacity(READ_BYTES_MAX, from);
    let chunks = iter::from_fn(move || {
        let chunk = from.fill_buf().ok()?.to_vec();
        from.consume(chunk.len());
        (!chunk.is_empty()).then_some(chunk)
    });
    delay_each(chunks, delay).try_for_each(|chunk| to.write_all(&chunk))?;
    to.shutdown(Shutdown::Write)
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::time::Instant;

    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(200);
    const WAIT_MAX: Duration = Duration::from_secs(30);

    /// A link, and both ends of a connection through it.
    fn connected(round_trip: Duration) -> (Link, [TcpStream; 2]) {
        let node = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let link = Link::open(node.local_addr().unwrap(), round_trip).unwrap();
        let ends = [TcpStream::connect(link.advertised).unwrap(), node.accept().unwrap().0];
        for end in &ends {
            end.set_read_timeout(Some(WAIT_MAX)).unwrap();
            end.set_write_timeout(Some(WAIT_MAX)).unwrap();
        }
        (link, ends)
    }

    #[test]
    fn each_direction_takes_half_of_the_round_trip() {
        let (_link, [caller, node]) = connected(ROUND_TRIP);
        for (mut from, mut to) in [(&caller, &node), (&node, &caller)] {
            let began = Instant::now();
            from.write_all(b"a").unwrap();
            to.read_exact(&mut [0]).unwrap();
            assert!(began.elapsed() >= ROUND_TRIP / 2);
        }
    }

    #[test]
    fn more_than_sockets_hold_is_in_flight_and_arrives_before_the_end() {
        let (_link, [mut caller, mut node]) = connected(ROUND_TRIP);
        let sent = Vec::from_iter(0..251).repeat(128 * 1024);
        caller.write_all(&sent).unwrap();
        drop(caller);
        let mut received = Vec::new();
        node.read_to_end(&mut received).unwrap();
        assert!(received == sent);
    }

    #[test]
    fn link_without_a_delay_has_no_proxy() {
        let (_link, [caller, node]) = connected(Duration::ZERO);
        assert_eq!(node.peer_addr().unwrap(), caller.local_addr().unwrap());
    }
}
