//! Loopback ports that no other test uses, in this process or in another.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::ops::Range;
use std::sync::{Mutex, PoisonError};

/// Linux gives ports from 32,768 on to connections, and to listeners that ask for port 0.
const PORTS: Range<u16> = 10_000..32_000;
/// A process reserves this many ports at once, by listening at the first of them until it ends.
const BLOCK_PORTS: u16 = 20;

/// A free loopback port. It stays reserved until this process ends, so a server can start there late, or again.
pub fn free_port() -> u16 {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut unused = UNUSED.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        match unused.find(|port| TcpListener::bind(loopback(*port)).is_ok()) {
            Some(port) => return port,
            None => *unused = reserve_block(),
        }
    }
}

/// The address of a [`free_port`].
pub fn free_address() -> SocketAddr {
    loopback(free_port())
}

/// The address of a port on the loopback interface.
pub fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Whether a process listens at the loopback port.
pub fn listens(port: u16) -> bool {
    TcpStream::connect(loopback(port)).is_ok()
}

fn reserve_block() -> Range<u16> {
    let mut blocks = Vec::from_iter(PORTS.step_by(BLOCK_PORTS.into()));
    // Each process begins elsewhere, because clients of one that has just ended may still try its ports.
    let offset = std::process::id() as usize % blocks.len();
    blocks.rotate_left(offset);
    let reserve = |first: &u16| TcpListener::bind(loopback(*first)).map(std::mem::forget).is_ok();
    let first = blocks.into_iter().find(reserve).expect("a block of loopback ports is free");
    first + 1..first + BLOCK_PORTS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_not_reserved_again_although_nothing_listens_there() {
        let ports = [(); 50].map(|()| free_port());
        assert_eq!(std::collections::BTreeSet::from(ports).len(), ports.len());
        assert!(reserve_block().all(|port| !ports.contains(&port)));
    }
}
