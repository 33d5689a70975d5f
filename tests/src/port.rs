//! Free ports for the servers that tests start.

use std::net::{Ipv4Addr, TcpListener};
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::atomic::{AtomicU32, Ordering};

/// The first port and the number of ports. These ports are below the range from which the kernel picks ports by itself
/// (`net.ipv4.ip_local_port_range`), so that no other program gets the port by chance before the test's server listens
/// on it.
const PORTS: (u16, u32) = (20_000, 12_000);

/// A loopback port on which nothing listens. No other test gets the port as long as this process lives, so a server can
/// stop and start again there.
pub fn free_port() -> u16 {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    loop {
        let number = std::process::id().wrapping_mul(97).wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed));
        let port = PORTS.0 + u16::try_from(number % PORTS.1).unwrap_or(0);
        // Only one socket can have this name, and the kernel frees it when the process ends.
        let name = SocketAddr::from_abstract_name(format!("minipod-test-port-{port}"));
        if let Ok(reservation) = name.and_then(|name| UnixDatagram::bind_addr(&name))
            && TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok()
        {
            std::mem::forget(reservation);
            return port;
        }
    }
}
