//! Reports the ports at which the host firewall refuses clients, each with the commands that open it.

use std::io;

use minipod_proto::v1::{BlockedPort, Time};

use crate::Network;
use crate::host_firewall::detection::{Hook, HostFirewalls, Opening, Suspicion};
use crate::ports::PortForward;
use crate::screening::refusals::{self, CalledPort, RefusalTracker};

/// Bounds the size of the node's status.
const MAX_REPORTED: usize = 50;

/// Watches one node's ports from round to round.
#[derive(Debug, Default)]
pub(crate) struct BlockedPortMonitor {
    tracker: RefusalTracker,
    reported: Vec<BlockedPort>,
}

impl BlockedPortMonitor {
    /// The ports that are blocked now. Without the kernel's counters, the last result stays.
    pub(crate) fn check(&mut self, network: &Network, bridge: &str, now: Time) -> Vec<BlockedPort> {
        if network.screens_clients()
            && let Err(error) = self.update(network, bridge, now)
        {
            tracing::debug!(%error, "it is not known whether a firewall blocks published ports");
        }

        self.reported.clone()
    }

    fn update(&mut self, network: &Network, bridge: &str, now: Time) -> io::Result<()> {
        let blocked = self.tracker.record(&refusals::read_counts(bridge)?);
        let before = std::mem::take(&mut self.reported);
        if blocked.is_empty() {
            return Ok(());
        }

        let (_, forwards) = network.own_ports();
        // Reading the firewalls starts processes, so it happens only for a port that is new.
        let mut firewalls = None;
        for port in blocked.into_iter().take(MAX_REPORTED) {
            let report = before.iter().find(|report| is_about(report, port)).cloned().unwrap_or_else(|| {
                let firewalls = firewalls.get_or_insert_with(|| HostFirewalls::find(bridge));
                describe(port, firewalls, now)
            });

            let is_host_port = forwards.iter().any(|forward| is_forwarded_by(forward, port));
            self.reported.push(BlockedPort { is_host_port, ..report });
        }

        Ok(())
    }
}

fn is_about(report: &BlockedPort, port: CalledPort) -> bool {
    report.address.parse() == Ok(port.address)
        && report.protocol.eq_ignore_ascii_case(port.protocol.name())
        && report.port == i32::from(port.number)
}

fn is_forwarded_by(PortForward { mapping, .. }: &PortForward, port: CalledPort) -> bool {
    mapping.protocol == port.protocol
        && mapping.host_port == port.number
        && mapping.host_ip.is_none_or(|address| address == port.address)
}

fn describe(port: CalledPort, firewalls: &HostFirewalls, now: Time) -> BlockedPort {
    let Suspicion { cause, fix } = firewalls.suspect(&[Hook::Input], Opening::Published(port.protocol, port.number));

    BlockedPort {
        address: port.address.to_string(),
        protocol: port.protocol.name().to_ascii_uppercase(),
        port: port.number.into(),
        firewall: cause,
        fix,
        since: Some(now),
        is_host_port: false,
    }
}
