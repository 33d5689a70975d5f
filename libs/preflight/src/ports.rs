//! Checks that a daemon can bind its ports: each must be free, or held by the running instance of that daemon.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::Path;

use tokio::net::TcpSocket;

use crate::{Check, Finding, Port, PortUse, Severity};

/// The state of a listening socket in `/proc/net/tcp`.
const LISTENING: &str = "0A";

/// The process that has a port.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Holder {
    /// Its name and process id.
    description: String,
    /// Whether it belongs to the service that is being checked.
    is_own: bool,
}

#[derive(Debug)]
enum PortState {
    Free,
    /// Without a holder, the port belongs to the kernel, to a connection, or to a process that has just exited.
    InUse(Option<Holder>),
    Unusable(io::Error),
}

/// Checks a port of the service with this systemd unit.
#[must_use]
pub fn check(port: &Port, unit: &str) -> Option<Finding> {
    let number = port.address.port();
    let state = if port.used_for == PortUse::PodNetwork {
        // Binding a UDP port even for a moment could make the running agent's attempt fail.
        PortState::InUse(find_holder(["udp", "udp6"], number, unit))
    } else {
        match try_bind(port.address) {
            Ok(()) => PortState::Free,
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                PortState::InUse(find_holder(["tcp", "tcp6"], number, unit))
            }
            Err(error) => PortState::Unusable(error),
        }
    };

    evaluate(port, state)
}

/// The socket does not listen, so a daemon that starts at the same moment still gets the port.
fn try_bind(address: SocketAddr) -> io::Result<()> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)
}

fn evaluate(port: &Port, state: PortState) -> Option<Finding> {
    let Port { address, flag, used_for, is_required } = port;
    let is_udp = *used_for == PortUse::PodNetwork;
    let name = format!("{} port {}", if is_udp { "UDP" } else { "TCP" }, address.port());
    let severity = if *is_required { Severity::Error } else { Severity::Warning };
    let remedy = format!("stop that process, or choose another port with {flag}");

    let finding = match state {
        PortState::Free | PortState::InUse(Some(Holder { is_own: true, .. })) => return None,
        // The kernel holds the ports of the node's VXLAN and WireGuard devices.
        PortState::InUse(None) if is_udp => return None,
        PortState::InUse(None) => {
            return Some(Finding::warning(Check::Port, format!("{name} is in use by an unknown process"), remedy));
        }
        PortState::InUse(Some(holder)) => {
            Finding::error(Check::Port, format!("{name} is in use by {}", holder.description), remedy)
        }
        PortState::Unusable(error) => Finding::error(
            Check::Port,
            format!("cannot listen on {address}: {error}"),
            format!("give {flag} an address of this machine"),
        ),
    };
    Some(Finding { severity, ..finding })
}

/// Finds a process with a socket on this port in the `tables` of `/proc/net`. Prefers a process of `unit`, because
/// another one may have the same port on another address.
fn find_holder(tables: [&str; 2], port: u16, unit: &str) -> Option<Holder> {
    let mut sockets = Vec::new();
    for table in tables {
        let text = fs::read_to_string(Path::new("/proc/thread-self/net").join(table)).unwrap_or_default();
        sockets.extend(text.lines().filter_map(|line| socket_on_port(line, port, table.starts_with("tcp"))));
    }
    if sockets.is_empty() {
        return None;
    }

    let mut foreign = None;
    for process in fs::read_dir("/proc").ok()?.flatten() {
        let Ok(pid) = process.file_name().to_string_lossy().parse::<u32>() else { continue };
        let descriptors = fs::read_dir(process.path().join("fd")).into_iter().flatten().flatten();
        let mut targets = descriptors.filter_map(|descriptor| fs::read_link(descriptor.path()).ok());
        if !targets.any(|target| sockets.iter().any(|socket| target.as_os_str() == socket.as_str())) {
            continue;
        }

        let [Ok(name), Ok(cgroups)] = ["comm", "cgroup"].map(|file| fs::read_to_string(process.path().join(file)))
        else {
            continue;
        };
        let is_own = cgroups.split(['/', '\n']).any(|part| part == unit);
        let holder = Holder { description: format!("{} (process {pid})", name.trim()), is_own };
        if is_own {
            return Some(holder);
        }
        foreign.get_or_insert(holder);
    }
    foreign
}

/// The name that `/proc/PID/fd` shows for the socket in a line of `/proc/net/tcp` or `udp`, if it serves this port.
fn socket_on_port(line: &str, port: u16, is_tcp: bool) -> Option<String> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [_, local, _, state, _, _, _, _, _, inode, ..] = fields[..] else { return None };

    let serves_port = local.ends_with(&format!(":{port:04X}")) && (state == LISTENING || !is_tcp);
    serves_port.then(|| format!("socket:[{inode}]"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_required_port_of_another_process_is_an_error() {
        let held = |is_own| PortState::InUse(Some(Holder { description: "nginx".to_owned(), is_own }));
        let unusable = || PortState::Unusable(io::ErrorKind::AddrNotAvailable.into());

        for (used_for, is_required, state, expected) in [
            (PortUse::Peers, true, PortState::Free, None),
            (PortUse::Peers, true, held(true), None),
            (PortUse::Peers, true, held(false), Some(Severity::Error)),
            (PortUse::Peers, false, held(false), Some(Severity::Warning)),
            (PortUse::Peers, true, PortState::InUse(None), Some(Severity::Warning)),
            (PortUse::Api, true, unusable(), Some(Severity::Error)),
            (PortUse::PodNetwork, false, PortState::InUse(None), None),
            (PortUse::PodNetwork, false, held(false), Some(Severity::Warning)),
        ] {
            let case = format!("{used_for:?} {is_required} {state:?}");
            let port = Port { used_for, is_required, ..Port::required(([0, 0, 0, 0], 7660).into(), "--x") };
            assert_eq!(evaluate(&port, state).map(|finding| finding.severity), expected, "{case}");
        }
    }

    #[test]
    fn the_holder_of_a_busy_port_is_named() {
        let tcp = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let udp = std::net::UdpSocket::bind("127.0.0.1:0").expect("a port");

        for (address, used_for) in [(tcp.local_addr(), PortUse::Other), (udp.local_addr(), PortUse::PodNetwork)] {
            let port = Port { used_for, ..Port::required(address.expect("an address"), "--x") };
            let finding = check(&port, "minipod-none.service").expect("the port is busy");
            assert!(finding.message.contains(&format!("port {} is in use by ", port.address.port())), "{finding:?}");
            assert!(finding.is_error() && finding.message.contains("(process "), "{finding:?}");
        }
        assert_eq!(check(&Port::required(([127, 0, 0, 1], 0).into(), "--x"), "minipod-none.service"), None);
    }

    #[test]
    fn only_listening_sockets_of_the_port_count() {
        for seed in 0..1_000 {
            let mut random = fastrand::Rng::with_seed(seed);
            let port = random.u16(..);
            let state = ["01", "06", LISTENING][random.usize(..3)];
            let line = format!("  0: 0100007F:{port:04X} 00000000:0001 {state} 0:0 00:0 0  0  0 {seed} 1 0 100");

            assert_eq!(socket_on_port(&line, port, true), (state == LISTENING).then(|| format!("socket:[{seed}]")));
            assert_eq!(socket_on_port(&line, port ^ 1, false), None);
            assert_eq!(socket_on_port(&line[..random.usize(..50)], port, false), None);
        }
    }
}
