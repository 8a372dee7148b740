//! Delays the connections to a node, with a TCP proxy on the loopback interface.

use std::net::SocketAddr;
use std::time::Duration;

use tenure_test_databases::proxy::Proxy;

use super::delay_each;

/// The ways between nodes. The default has no delay.
#[derive(Default)]
pub(crate) struct Network {
    round_trip: Duration,
    proxies: Vec<Proxy>,
}

impl Network {
    /// Adds half of `round_trip` to each direction.
    pub(crate) fn new(round_trip: Duration) -> Self {
        Network { round_trip, proxies: Vec::new() }
    }

    /// Where the others connect to a node that listens at this address. Without a delay, this is the node itself.
    pub(crate) fn route(&mut self, node: SocketAddr) -> SocketAddr {
        let delay = self.round_trip / 2;
        if delay.is_zero() {
            return node;
        }
        let proxy = Proxy::start(node, move |flow| {
            delay_each(flow.chunks(), delay).try_for_each(|chunk| flow.forward(&chunk))
        });
        let address = proxy.address;
        self.proxies.push(proxy);
        address
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::net::{Ipv4Addr, TcpListener, TcpStream};
    use std::time::Instant;

    use super::*;

    const ROUND_TRIP: Duration = Duration::from_millis(200);
    const WAIT_MAX: Duration = Duration::from_secs(30);

    /// A network, and both ends of a connection through it.
    fn connected(round_trip: Duration) -> (Network, [TcpStream; 2]) {
        let node = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let mut network = Network::new(round_trip);
        let route = network.route(node.local_addr().unwrap());
        let ends = [TcpStream::connect(route).unwrap(), node.accept().unwrap().0];
        for end in &ends {
            end.set_read_timeout(Some(WAIT_MAX)).unwrap();
            end.set_write_timeout(Some(WAIT_MAX)).unwrap();
        }
        (network, ends)
    }

    #[test]
    fn each_direction_takes_half_of_the_round_trip() {
        let (_network, [caller, node]) = connected(ROUND_TRIP);
        for (mut from, mut to) in [(&caller, &node), (&node, &caller)] {
            let began = Instant::now();
            from.write_all(b"a").unwrap();
            to.read_exact(&mut [0]).unwrap();
            assert!(began.elapsed() >= ROUND_TRIP / 2);
        }
    }

    #[test]
    fn more_than_sockets_hold_is_in_flight_and_arrives_before_the_end() {
        let (_network, [mut caller, mut node]) = connected(ROUND_TRIP);
        let sent = Vec::from_iter(0..251).repeat(128 * 1024);
        caller.write_all(&sent).unwrap();
        drop(caller);
        let mut received = Vec::new();
        node.read_to_end(&mut received).unwrap();
        assert!(received == sent);
    }

    #[test]
    fn network_without_a_delay_has_no_proxy() {
        let (_network, [caller, node]) = connected(Duration::ZERO);
        assert_eq!(node.peer_addr().unwrap(), caller.local_addr().unwrap());
    }
}
