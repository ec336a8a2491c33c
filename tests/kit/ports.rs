//! Reserves ports of 127.0.0.1, which is the only loopback address that every system has.

use std::{
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    sync::atomic::{AtomicU32, Ordering},
};

use tokio::net::TcpSocket;

/// All blocks lie below the ports that systems give to outgoing connections, so they stay free while a node is down.
const FIRST_PORT: u16 = 10_000;
const BLOCKS: u32 = 900;

/// A block of consecutive TCP ports that no other test uses.
#[derive(Debug)]
pub struct Ports {
    first: u16,
    /// It is bound to the first port's number, and so keeps the tests of all processes from picking this block.
    _reservation: UdpSocket,
}

impl Ports {
    /// The ports of a block. The manual's three nodes on one machine span 23.
    pub const COUNT: u16 = 24;

    /// Takes the blocks in turn, so that the clients of a test that has just ended reach no new node.
    pub fn reserve() -> Self {
        static PICKED: AtomicU32 = AtomicU32::new(0);
        for _ in 0..BLOCKS {
            let turn = std::process::id().wrapping_mul(397).wrapping_add(PICKED.fetch_add(1, Ordering::Relaxed));
            let first = FIRST_PORT + (turn % BLOCKS) as u16 * Self::COUNT;
            let Ok(reservation) = UdpSocket::bind((Ipv4Addr::LOCALHOST, first)) else { continue };
            let ports = Self { first, _reservation: reservation };
            if (0..Self::COUNT).all(|offset| is_free(ports.address(offset))) {
                return ports;
            }
        }
        panic!("no block of ports is free");
    }

    /// The address of the port with this position in the block.
    pub fn address(&self, offset: u16) -> SocketAddr {
        assert!(offset < Self::COUNT);
        (Ipv4Addr::LOCALHOST, self.first + offset).into()
    }
}

/// The socket does not listen, because a process that another test is just starting could inherit it and block the port.
fn is_free(address: SocketAddr) -> bool {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.set_reuseaddr(true).is_ok() && socket.bind(address).is_ok()
}
