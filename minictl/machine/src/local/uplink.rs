//! Lets the nodes of a cluster on this machine reach the hosts that the machine itself can reach, such as registries.
//!
//! The machine forwards the nodes' packets under its own address (masquerade), and forwards only replies back to the
//! nodes. IP forwarding stays enabled after the cluster is removed, because other software may rely on it by then.
//! Names and addresses are derived from the cluster's number, its `ClusterSlot`.

use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::process::Command;

use super::error::LocalError;
use super::firewall::{self, HostTable};
use super::process;
use super::slot::ClusterSlot;

const IP_FORWARD: &str = "/proc/sys/net/ipv4/ip_forward";
const TABLE: HostTable = HostTable { family: "ip", purpose: "uplink" };

/// The destination of the nodes' DNS queries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Nameservers {
    /// Queries go to the nameservers in the machine's `/etc/resolv.conf`.
    Same,
    /// Queries go to `address`, because the nodes cannot reach the machine's nameservers. Those have IPv6 addresses, or
    /// are on the machine's loopback interface, which the nodes do not share.
    Instead {
        address: Ipv4Addr,
        /// The lines of the machine's `/etc/resolv.conf` other than `nameserver` lines.
        options: String,
    },
}

impl Nameservers {
    /// Chooses the nameservers from the machine's configuration. `gateway` is this machine's address in the nodes'
    /// network.
    pub(super) fn of_machine(gateway: Ipv4Addr) -> Nameservers {
        let read = |path| fs::read_to_string(path).unwrap_or_default();
        Nameservers::choose(&read("/etc/resolv.conf"), &read("/run/systemd/resolve/resolv.conf"), gateway)
    }

    /// `own` is the contents of `/etc/resolv.conf`. `of_resolved` is the contents of the file that lists the upstream
    /// servers of systemd-resolved. If neither lists a reachable server, queries go to `gateway`, where a local DNS
    /// server may listen too.
    fn choose(own: &str, of_resolved: &str, gateway: Ipv4Addr) -> Nameservers {
        let address = |line: &str| line.trim().strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok();
        let reachable = |text: &str| {
            text.lines().filter_map(address).find_map(|address| match address {
                IpAddr::V4(address) if !address.is_loopback() => Some(address),
                _ => None,
            })
        };
        if reachable(own).is_some() {
            return Nameservers::Same;
        }

        let options = own.lines().filter(|line| address(line).is_none()).flat_map(|line| [line, "\n"]).collect();
        Nameservers::Instead { address: reachable(of_resolved).unwrap_or(gateway), options }
    }

    /// The `resolv.conf` for pods, if pods cannot use the machine's own file.
    pub(super) fn for_pods(&self) -> Option<String> {
        let Nameservers::Instead { address, options } = self else { return None };
        Some(format!("{options}nameserver {address}\n"))
    }
}

/// Connects the first `nodes` namespaces of a cluster to the machine's networks.
pub(super) fn create(slot: &ClusterSlot, nodes: usize, nameservers: &Nameservers) -> Result<(), LocalError> {
    let link = slot.host_link();
    let chains = format!(
        "chain postrouting {{
            type nat hook postrouting priority srcnat; policy accept;
            ip saddr 172.29.{}.0/24 oifname != \"{link}\" masquerade
        }}
        chain forward {{
            type filter hook forward priority filter; policy accept;
            oifname \"{link}\" iifname != \"{link}\" ct state new drop
        }}",
        slot.number()
    );
    TABLE.load(slot, &chains)?;
    if fs::read_to_string(IP_FORWARD).is_ok_and(|value| value.trim() != "1") {
        fs::write(IP_FORWARD, "1").map_err(LocalError::file("write", IP_FORWARD))?;
    }

    // Docker and ufw drop forwarded packets by default, and a packet must pass every tool's rules.
    if forward_chain().lines().any(|line| line == "-P FORWARD DROP") {
        accepting_rules(slot).iter().try_for_each(|rule| iptables(rule))?;
    }

    let Nameservers::Instead { address, .. } = nameservers else { return Ok(()) };
    (0..nodes).try_for_each(|index| {
        // The agent reads the machine's /etc/resolv.conf, so its DNS queries go to 127.0.0.0/8. These rules redirect
        // them to `address`.
        let rules = format!(
            "add table ip names; \
             add chain ip names output {{ type nat hook output priority -100; }}; \
             add chain ip names postrouting {{ type nat hook postrouting priority 100; }}; \
             add rule ip names output ip daddr 127.0.0.0/8 meta l4proto {{ tcp, udp }} th dport 53 dnat to {address}; \
             add rule ip names postrouting ip saddr 127.0.0.0/8 oifname eth0 masquerade"
        );

        firewall::load_in_node(slot, index, ("ipv4/conf/eth0/route_localnet", 1), &rules)
    })
}

/// Removes the cluster's firewall rules from the machine.
pub(super) fn remove(slot: &ClusterSlot) -> Result<(), LocalError> {
    if !TABLE.was_loaded(slot) {
        return Ok(());
    }

    let chain = forward_chain();
    for rule in accepting_rules(slot).iter().filter(|rule| chain.lines().any(|line| line == *rule)) {
        iptables(&rule.replacen("-A", "-D", 1))?;
    }
    TABLE.remove(slot)
}

/// The rules for the machine's own FORWARD chain, as `iptables -S` prints them.
fn accepting_rules(slot: &ClusterSlot) -> [String; 2] {
    ["-i", "-o"].map(|side| format!("-A FORWARD {side} {} -j ACCEPT", slot.host_link()))
}

/// The machine's own FORWARD chain. Empty if the machine has no iptables.
fn forward_chain() -> String {
    let listed = process::find("iptables")
        .and_then(|program| Command::new(program).args(["-w", "5", "-S", "FORWARD"]).output().ok());
    listed.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

fn iptables(rule: &str) -> Result<(), LocalError> {
    let program = process::find("iptables").ok_or(LocalError::NotInstalled("iptables", "iptables"))?;
    process::run(Command::new(program).args(["-w", "5"]).args(rule.split(' ')), &format!("iptables {rule}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_get_a_nameserver_that_they_reach() {
        for (own, of_resolved, for_pods) in [
            ("nameserver 127.0.0.1\nnameserver 192.0.2.1\n", "", None),
            (
                "nameserver 127.0.0.53\nsearch lan\n",
                "nameserver 2001:db8::1\nnameserver 192.0.2.7 # x",
                Some("search lan\nnameserver 192.0.2.7\n"),
            ),
            ("nameserver ::1\r\n", "", Some("nameserver 172.29.0.1\n")),
        ] {
            assert_eq!(
                Nameservers::choose(own, of_resolved, Ipv4Addr::new(172, 29, 0, 1)).for_pods().as_deref(),
                for_pods,
                "{own}"
            );
        }
    }
}
