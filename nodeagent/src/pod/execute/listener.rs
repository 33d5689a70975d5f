//! Waits until the new version of an injected sidecar (a container that a Sidecar object adds to the pod) is listening.
//! During an overlapping update two versions share a port, and either may respond to a probe. So the agent looks for a
//! listening socket among the open files of the new version's processes.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::time::Duration;

use minipod_podshim::cgroup::Cgroups;
use minipod_proto::v1::Container;

use super::{StepContext, StepError, StepOutput, container};
use crate::pod::probe::perform::port_of;

/// The delay before each poll, in milliseconds. If no poll finds a listener, the agent repeats the whole step.
const POLL_DELAYS_MS: [u64; 6] = [10, 20, 50, 120, 300, 500];
/// A version with neither a port nor a probe must survive this long before its predecessor is stopped.
const MIN_UPTIME: Duration = Duration::from_secs(1);
/// `TCP_LISTEN` as /proc/net/tcp prints it (proc_net(5)).
const LISTEN: &str = "0A";
/// `TCP_ESTABLISHED`, `TCP_SYN_RECV` and `TCP_CLOSE_WAIT`: the states in which a client may still await a response.
const OPEN_STATES: [&str; 3] = ["01", "03", "08"];

/// Returns [`StepOutput::Listens`], or after a second [`StepOutput::Nothing`].
pub(super) async fn wait(context: &StepContext, name: &str, attempt: u32) -> Result<StepOutput, StepError> {
    let container = container(context, name)?;
    let ports = ports_of(&container);
    if ports.is_empty() {
        if container.readiness_probe.is_none() && container.startup_probe.is_none() {
            tokio::time::sleep(MIN_UPTIME).await;
        }
        return Ok(StepOutput::Listens);
    }

    let pod_cgroup = Cgroups::detect()?.pod(context.host.cgroup_root(), &context.uid.0);
    for delay_ms in POLL_DELAYS_MS {
        tokio::time::sleep(Duration::from_millis(delay_ms)).await;
        let group = pod_cgroup.child(&format!("{name}.{attempt}"));
        let ports = ports.clone();
        let check = tokio::task::spawn_blocking(move || has_listener(&group.processes(), &ports));
        if check.await.map_err(|_| StepError::Interrupted)? {
            return Ok(StepOutput::Listens);
        }
    }

    Ok(StepOutput::Nothing)
}

/// The candidate ports, one of which must have a listener: the probe's port, or else the container's TCP ports.
fn ports_of(container: &Container) -> Vec<u16> {
    let mut probes = container.readiness_probe.iter().chain(&container.startup_probe);
    if let Some(port) = probes.find_map(|probe| port_of(container, probe)) {
        return vec![port];
    }

    declared_ports(container)
}

/// The container's TCP ports.
pub(crate) fn declared_ports(container: &Container) -> Vec<u16> {
    let declared = container.ports.iter().filter(|port| matches!(port.protocol.as_str(), "" | "TCP"));
    declared.filter_map(|port| u16::try_from(port.container_port).ok()).collect()
}

/// Whether one of these processes, which share a network namespace, listens on one of the ports. If `ports` is empty,
/// any port counts.
pub(crate) fn has_listener(pids: &[u32], ports: &[u16]) -> bool {
    let Some(first) = pids.first() else { return false };
    let tables = ["tcp", "tcp6"].into_iter().filter_map(|table| File::open(format!("/proc/{first}/net/{table}")).ok());
    // The kernel lists the listeners first. Tens of thousands of connections may follow them.
    let listeners =
        tables.flat_map(|table| BufReader::new(table).lines().skip(1).map_while(|line| listener(&line.ok()?)));
    let sockets: Vec<PathBuf> =
        listeners.filter(|(port, _)| ports.is_empty() || ports.contains(port)).map(|(_, link)| link).collect();

    let mut open = pids.iter().filter_map(|pid| fs::read_dir(format!("/proc/{pid}/fd")).ok()).flatten().flatten();
    open.any(|file| fs::read_link(file.path()).is_ok_and(|target| sockets.contains(&target)))
}

/// Whether a client is connected to a port that listens in the network namespace of this process, or that is unknown.
pub(crate) fn may_have_client(pid: u32) -> bool {
    let Ok(ipv4) = File::open(format!("/proc/{pid}/net/tcp")) else { return true };
    let ipv6 = File::open(format!("/proc/{pid}/net/tcp6"));

    [ipv4].into_iter().chain(ipv6).any(|table| has_client(BufReader::new(table).lines().map_while(Result::ok)))
}

/// The kernel's table has the listeners first.
fn has_client(mut lines: impl Iterator<Item = String>) -> bool {
    let mut listening = BTreeSet::new();

    lines.any(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let [_, local, _, state, ..] = fields[..] else { return false };
        let port = local.rsplit(':').next().unwrap_or_default();

        if state == LISTEN {
            listening.insert(port.to_owned());
        }
        OPEN_STATES.contains(&state) && listening.contains(port)
    })
}

/// The port of a listening socket, and the target of its symlink in /proc/PID/fd.
fn listener(line: &str) -> Option<(u16, PathBuf)> {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [_, local, _, LISTEN, _, _, _, _, _, inode, ..] = fields[..] else { return None };
    let port = u16::from_str_radix(local.rsplit(':').next()?, 16).ok()?;

    Some((port, format!("socket:[{inode}]").into()))
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn only_an_open_connection_to_a_listener_is_a_client() {
        for (connection, is_client) in [
            ("0A4C0002:0050 0A4C0001:D431 01", true),
            ("0A4C0002:0050 0A4C0001:D431 03", true),
            ("0A4C0002:0050 0A4C0001:D431 06", false),
            ("0A4C0002:D431 0A4C0001:0050 01", false),
        ] {
            let table = ["0: 00000000:0050 00000000:0000 0A".to_owned(), format!("1: {connection}")];
            assert_eq!(has_client(table.into_iter()), is_client, "{connection}");
        }
    }

    #[test]
    fn only_the_socket_owner_counts_as_listening() {
        for address in ["127.0.0.1:0", "[::1]:0"] {
            let socket = TcpListener::bind(address).expect("listen");
            let port = socket.local_addr().expect("an address").port();
            let own = std::process::id();
            let parent = std::os::unix::process::parent_id();
            // The kernel may skip a line of its table while other listeners come and go.
            assert!((0..10).any(|_| has_listener(&[own], &[port])), "{address}");
            assert!(!has_listener(&[own], &[1]), "another port");
            assert!(!has_listener(&[parent], &[port]), "another process");
        }
    }
}
