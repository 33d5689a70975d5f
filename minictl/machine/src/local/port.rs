//! Reserves loopback ports for servers that start later, or that stop and start again.
//!
//! The tests of other crates include this file, so it uses only the standard library.

use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::{AtomicU32, Ordering};

/// The first port and the number of ports. These ports are below both the NodePort range and the kernel's ephemeral
/// range (`net.ipv4.ip_local_port_range`). So no other process gets one by chance while its server is down.
const FIRST_PORT: u16 = 20_000;
const PORT_COUNT: u32 = 10_000;

/// A loopback port on which nothing listens. No other caller gets the port as long as this process lives.
pub fn reserve() -> io::Result<u16> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let try_next = || {
        let number = std::process::id().wrapping_mul(97).wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed));
        let port = FIRST_PORT + u16::try_from(number % PORT_COUNT).unwrap_or(0);
        // Only one socket can have this name, and the kernel frees it when the process exits.
        let reservation = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(format!("minipod-port-{port}"))?)?;
        TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
        std::mem::forget(reservation);
        Ok(port)
    };
    (1..PORT_COUNT).find_map(|_| try_next().ok()).map_or_else(try_next, Ok)
}
