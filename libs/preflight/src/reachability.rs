//! Evaluates the connection tests between a joining API server and the cluster, in both directions.

use std::io;
use std::net::IpAddr;

use crate::{Check, Finding, Severity};

/// The cluster's attempt to connect to the joining machine. It can only try the source address of the request.
#[derive(Debug)]
pub struct InboundProbe<'a> {
    /// The address at which the cluster sees the machine.
    pub seen: IpAddr,
    /// The addresses that the machine's API server will advertise. A DNS name may have several, or none.
    pub advertised: &'a [IpAddr],
    /// The ports on which the machine has listened, and to which the cluster could not connect.
    pub unreachable_ports: &'a [u32],
    /// The port of the API. The member works without it, so a join with that port closed has always succeeded.
    pub api_port: Option<u32>,
}

/// The result of connecting to a datastore member's peer port.
#[derive(Debug)]
pub struct OutboundProbe {
    /// `HOST:PORT`.
    pub member: String,
    /// The error, if the connection has failed.
    pub error: Option<io::Error>,
}

/// The findings about connections from the cluster to this machine.
#[must_use]
pub fn evaluate_inbound(probe: &InboundProbe<'_>) -> Vec<Finding> {
    let InboundProbe { seen, advertised, unreachable_ports, api_port } = *probe;

    let mut findings = Vec::new();
    for port in unreachable_ports {
        let message = format!("the cluster cannot connect to TCP port {port} of this machine at {seen} (inbound)");
        let remedy = format!("allow inbound TCP port {port} from the other API servers in this machine's firewall");

        findings.push(if api_port == Some(*port) {
            Finding::warning(Check::Network, format!("{message}, so nodes may not reach its API server"), remedy)
        } else if advertised == [seen] {
            Finding::error(Check::Network, message, format!("{remedy}; behind NAT, also forward it"))
        } else {
            Finding::warning(Check::Network, format!("{message}, and cannot test the advertised address"), remedy)
        });
    }
    findings
}

/// The findings about connections from this machine to the other members. One working connection is enough to join,
/// and the other members may just be down.
#[must_use]
pub fn evaluate_outbound(probes: &[OutboundProbe]) -> Vec<Finding> {
    // A sole member opens its peer port only when a second one joins. Its refusal shows that packets get through.
    if let [OutboundProbe { error: Some(error), .. }] = probes
        && error.kind() == io::ErrorKind::ConnectionRefused
    {
        return Vec::new();
    }

    let severity = if probes.iter().all(|probe| probe.error.is_some()) { Severity::Error } else { Severity::Warning };
    let mut findings = Vec::new();
    for OutboundProbe { member, error } in probes {
        let Some(error) = error else { continue };
        let (host, port) = member.rsplit_once(':').unwrap_or((member, ""));

        findings.push(Finding {
            check: Check::Network,
            severity,
            message: format!(
                "this machine cannot connect to TCP port {port} of the API server {host} (outbound): {error}"
            ),
            remedy: format!("check that {host} is up, and that the firewalls allow TCP port {port} from this machine"),
        });
    }
    findings
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind::{ConnectionRefused, TimedOut};

    use super::*;
    use crate::Severity::{Error, Warning};

    fn severities(findings: &[Finding]) -> Vec<Severity> {
        findings.iter().map(|finding| finding.severity).collect()
    }

    #[test]
    fn a_failed_probe_counts_only_at_the_advertised_address() {
        let seen = IpAddr::from([192, 0, 2, 2]);
        let other = IpAddr::from([10, 0, 0, 2]);

        for (advertised, unreachable_ports, expected) in [
            (&[seen][..], &[][..], &[][..]),
            (&[other], &[], &[]),
            (&[seen], &[6443, 7660], &[Warning, Error]),
            (&[other], &[7660], &[Warning]),
            (&[seen, other], &[7660], &[Warning]),
            (&[], &[7660], &[Warning]),
        ] {
            let probe = InboundProbe { seen, advertised, unreachable_ports, api_port: Some(6443) };
            assert_eq!(severities(&evaluate_inbound(&probe)), expected, "{probe:?}");
        }
    }

    #[test]
    fn one_reachable_member_is_enough() {
        for (errors, expected) in [
            (&[][..], &[][..]),
            (&[None], &[]),
            (&[Some(ConnectionRefused)], &[]),
            (&[Some(TimedOut)], &[Error]),
            (&[None, Some(TimedOut)], &[Warning]),
            (&[Some(ConnectionRefused), Some(TimedOut)], &[Error, Error]),
        ] {
            let probes: Vec<OutboundProbe> = errors
                .iter()
                .map(|kind| OutboundProbe { member: "192.0.2.1:7660".to_owned(), error: kind.map(io::Error::from) })
                .collect();
            assert_eq!(severities(&evaluate_outbound(&probes)), expected, "{errors:?}");
        }
    }
}
