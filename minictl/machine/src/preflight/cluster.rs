//! The checks of `join` that need the cluster: whether the machine's names are free, and whether a new API server and
//! the others reach each other. They use dry runs, which do not consume the token.

use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use futures_util::future::{join, join_all};
use minipod_client::daemon::{self, JoinError};
use minipod_component_base::ip;
use minipod_identity::join::JoinToken;
use minipod_preflight::reachability::{InboundProbe, OutboundProbe, evaluate_inbound, evaluate_outbound};
use minipod_preflight::{Check, DaemonReport, Finding, PortUse, Severity};
use minipod_proto::v1::{JoinResponse, JoiningMachine};
use minipod_store::members::host_and_port;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

/// For a connection or a DNS lookup. It is long enough for the kernel to repeat a lost SYN packet once.
const TIMEOUT: Duration = Duration::from_millis(2_500);

/// What to check with the cluster.
pub struct JoinPlan<'a> {
    pub token: &'a JoinToken,
    /// The cluster's response about the token.
    pub examined: &'a JoinResponse,
    /// The names that the machine wants.
    pub joining: JoiningMachine,
    /// The kubeconfig beside which the joining daemon keeps its machine id.
    pub kubeconfig: PathBuf,
    /// Whether the machine joins an embedded datastore for the first time. Otherwise the join may succeed without the
    /// connections, so failed ones are only warnings.
    pub is_first_member_join: bool,
}

/// `server` is the report of this machine's API server, if it will run one.
pub async fn check(plan: &JoinPlan<'_>, server: Option<&DaemonReport>) -> Vec<Finding> {
    let mut findings = Vec::new();
    match daemon::check_names(&plan.kubeconfig, plan.token, plan.joining.clone()).await {
        Ok(()) => {}
        Err(JoinError::Refused(reason)) => findings.push(Finding::error(Check::Name, reason, "choose one with --name")),
        Err(error) => findings.push(untested(Check::Name, &error)),
    }

    if let Some(server) = server {
        let (inbound, outbound) = join(check_inbound(plan, server), check_outbound(plan)).await;
        for finding in inbound.into_iter().chain(outbound) {
            let severity = if plan.is_first_member_join { finding.severity } else { Severity::Warning };
            findings.push(Finding { severity, ..finding });
        }
    }
    findings
}

/// Listens on the API server's ports for a moment, and asks the cluster to connect to them.
async fn check_inbound(plan: &JoinPlan<'_>, server: &DaemonReport) -> Vec<Finding> {
    let Ok(seen) = plan.examined.seen_address.parse::<IpAddr>() else { return Vec::new() };

    let mut listeners = Vec::new();
    let mut busy = Vec::new();
    let mut numbers = Vec::new();
    for port in server.ports.iter().filter(|port| matches!(port.used_for, PortUse::Api | PortUse::Peers)) {
        if port.address.port() == 0 || !receives_probe(port.address.ip(), seen, ip::is_own(seen)) {
            continue;
        }
        match ip::listen(port.address, true) {
            Ok(listener) => listeners.push(listener),
            // The API server of an earlier attempt answers the probe just as well.
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && port.is_required => busy.push(port.address),
            Err(_) => continue,
        }
        numbers.push(port.address.port());
    }

    let mut unreachable_ports = match daemon::probe_ports(plan.token, &numbers).await {
        Ok(response) => response.unreachable_ports,
        Err(error) => return vec![untested(Check::Network, &error)],
    };
    drop(listeners);

    // That server may have exited before the probe arrived.
    for address in busy {
        if ip::listen(address, true).is_ok() {
            unreachable_ports.retain(|port| *port != u32::from(address.port()));
        }
    }
    if unreachable_ports.is_empty() {
        return Vec::new();
    }

    let advertised = resolve(server.advertised.as_deref().unwrap_or_default()).await;
    let api_port =
        server.ports.iter().find(|port| port.used_for == PortUse::Api).map(|port| port.address.port().into());
    evaluate_inbound(&InboundProbe { seen, advertised: &advertised, unreachable_ports: &unreachable_ports, api_port })
}

/// Whether a port on `listen` can get the connections that the cluster sends to `seen`. Behind NAT, the machine does
/// not have that address, and cannot know where the router forwards them.
fn receives_probe(listen: IpAddr, seen: IpAddr, is_seen_own: bool) -> bool {
    if listen.is_unspecified() { listen.is_ipv6() || seen.is_ipv4() } else { listen == seen || !is_seen_own }
}

async fn resolve(host_and_port: &str) -> Vec<IpAddr> {
    match timeout(TIMEOUT, lookup_host(host_and_port)).await {
        Ok(Ok(addresses)) => addresses.map(|address| address.ip()).collect(),
        _ => Vec::new(),
    }
}

/// Connects to the peer ports of the datastore's other members.
async fn check_outbound(plan: &JoinPlan<'_>) -> Vec<Finding> {
    let members = plan.examined.store_peers.iter().filter_map(|url| host_and_port(url));
    let others = members.filter(|(host, _)| !plan.joining.hosts.iter().any(|own| own == host));

    evaluate_outbound(&join_all(others.map(|(host, port)| probe_member(host, port))).await)
}

async fn probe_member(host: &str, port: u16) -> OutboundProbe {
    let connected = timeout(TIMEOUT, TcpStream::connect((host, port))).await;
    let error = connected.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())).err();

    OutboundProbe { member: format!("{host}:{port}"), error }
}

fn untested(check: Check, error: &JoinError) -> Finding {
    Finding::warning(
        check,
        format!("a check that needs the cluster was skipped: {error}"),
        "try again if the join fails",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ports_that_the_probe_can_reach_are_tested() {
        for (listen, seen, is_seen_own, expected) in [
            ("0.0.0.0", "10.0.0.2", true, true),
            ("::", "10.0.0.2", true, true),
            ("0.0.0.0", "2001:db8::2", true, false),
            ("10.0.0.2", "10.0.0.2", true, true),
            ("10.1.0.2", "10.0.0.2", true, false),
            ("10.0.0.2", "192.0.2.2", false, true),
        ] {
            let found = receives_probe(listen.parse().expect(listen), seen.parse().expect(seen), is_seen_own);
            assert_eq!(found, expected, "{listen} seen at {seen}");
        }
    }
}
