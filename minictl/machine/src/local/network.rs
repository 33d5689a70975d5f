//! The network between the nodes of a cluster on this machine. The nodes are connected by a bridge, which has its own
//! network namespace. Each node has a network namespace too, and a veth pair from there to the bridge. Another veth
//! pair connects this machine to the bridge. All names and addresses are derived from the cluster's number, its
//! `ClusterSlot`.
//!
//! The bridge is not in this machine's own namespace because the firewall rules there could drop its packets. Docker
//! loads br_netfilter, which sends bridged packets through the iptables FORWARD chain, and Docker's rules there drop
//! packets that do not belong to Docker.

use std::process::Command;

use super::error::LocalError;
use super::process;
use super::slot::ClusterSlot;

/// The name of the bridge, in the namespace [`ClusterSlot::switch_netns`].
const BRIDGE: &str = "switch";
/// The name of the bridge's end of the veth pair that connects this machine.
const HOST: &str = "host";
/// The name prefix of a node's WireGuard device.
const WIREGUARD: &str = "mpw";

/// Creates the network, with `machines` network namespaces: one for each node, and one for each API server that has its
/// own. This machine gets the address [`ClusterSlot::gateway`] in the network. API servers without their own namespace
/// listen on that address.
pub(super) fn create(slot: &ClusterSlot, machines: usize) -> Result<(), LocalError> {
    let switch = slot.switch_netns();
    let host = slot.host_link();
    ip(&["netns", "add", &switch])?;
    ip(&["-n", &switch, "link", "add", BRIDGE, "type", "bridge"])?;
    ip(&["-n", &switch, "link", "set", BRIDGE, "up"])?;
    ip(&["link", "add", &host, "type", "veth", "peer", "name", HOST, "netns", &switch])?;
    ip(&["-n", &switch, "link", "set", HOST, "master", BRIDGE, "up"])?;
    ip(&["address", "add", &format!("{}/24", slot.gateway()), "dev", &host])?;
    ip(&["link", "set", &host, "up"])?;
    (0..machines).try_for_each(|index| add_machine(slot, index))
}

fn add_machine(slot: &ClusterSlot, index: usize) -> Result<(), LocalError> {
    let switch = slot.switch_netns();
    let netns = slot.netns(index);
    let outer = slot.switch_port(index);
    ip(&["netns", "add", &netns])?;
    ip(&["-n", &switch, "link", "add", &outer, "type", "veth", "peer", "name", "eth0", "netns", &netns])?;
    ip(&["-n", &switch, "link", "set", &outer, "master", BRIDGE, "up"])?;

    let address = format!("{}/24", slot.node_ip(index));
    ip(&["-n", &netns, "address", "add", &address, "dev", "eth0"])?;
    ip(&["-n", &netns, "link", "set", "lo", "up"])?;

    // A real machine keeps its MAC address when it reboots. A fixed MAC address gives the same behaviour after
    // `renew_machine`.
    let mac = format!("02:00:00:00:{:02x}:{index:02x}", slot.number());
    ip(&["-n", &netns, "link", "set", "eth0", "address", &mac, "up"])?;
    ip(&["-n", &netns, "route", "add", "default", "via", &slot.gateway().to_string()])
}

/// Replaces a machine's network namespace with a new one. The machine loses its links, routes and firewall rules, as
/// after a reboot.
pub(super) fn renew_machine(slot: &ClusterSlot, index: usize) -> Result<(), LocalError> {
    ip(&["-n", &slot.switch_netns(), "link", "delete", &slot.switch_port(index)])?;
    delete_netns(&slot.netns(index))?;
    add_machine(slot, index)
}

/// Deletes a namespace. A node's wireguard-go would keep it alive, and exits when its device is deleted.
fn delete_netns(name: &str) -> Result<(), LocalError> {
    let list = ["-n", name, "-brief", "link", "show", "type", "tun"];
    let listed = process::find("ip").and_then(|program| Command::new(program).args(list).output().ok());
    let listed = listed.map(|output| output.stdout).unwrap_or_default();
    for device in String::from_utf8_lossy(&listed).split_whitespace().filter(|word| word.starts_with(WIREGUARD)) {
        // An error means that wireguard-go has exited meanwhile.
        let _ = ip(&["-n", name, "link", "delete", device]);
    }
    ip(&["netns", "delete", name])
}

/// Removes all existing parts of the network. Returns an error message for each part that it could not remove.
pub(super) fn remove(slot: &ClusterSlot) -> Vec<String> {
    let mut leftovers = Vec::new();
    // This deletes the links before the namespaces. Otherwise the kernel would remove the links some time after their
    // namespace, and the next cluster with this number may need the links' names before then.
    let host = slot.host_link();
    let link = std::path::Path::new("/sys/class/net").join(&host);
    if link.exists()
        && let Err(error) = ip(&["link", "delete", &host])
        && link.exists()
    {
        leftovers.push(error.to_string());
    }

    let switch = slot.switch_netns();
    let prefix = slot.netns_prefix();
    for entry in std::fs::read_dir("/run/netns").into_iter().flatten().flatten() {
        let name = entry.file_name().to_string_lossy().into_owned();
        if (name == switch || is_numbered(&name, &prefix))
            && let Err(error) = delete_netns(&name)
        {
            leftovers.push(error.to_string());
        }
    }

    leftovers
}

/// Whether a name consists of `prefix` followed by a number. For `mp1n` this is true for `mp1n0`, but not for `mp12n0`,
/// which belongs to cluster 12.
pub(super) fn is_numbered(name: &str, prefix: &str) -> bool {
    name.strip_prefix(prefix).is_some_and(|rest| !rest.is_empty() && rest.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Whether this machine has an address or a network within the subnet of the cluster's nodes. Docker takes its networks
/// from the same range. A cluster without nodes needs no `ip`.
pub(super) fn is_subnet_in_use(slot: &ClusterSlot) -> bool {
    let subnet = format!("172.29.{}.0/24", slot.number());
    let arguments = ["-4", "route", "show", "table", "all", "root", &subnet];
    let routes = process::find("ip").and_then(|program| Command::new(program).args(arguments).output().ok());

    routes.is_some_and(|routes| !routes.stdout.is_empty())
}

fn ip(arguments: &[&str]) -> Result<(), LocalError> {
    let program = process::find("ip").ok_or(LocalError::NotInstalled("ip", "iproute2"))?;
    process::run(Command::new(program).args(arguments), &format!("ip {}", arguments.join(" ")))
}

#[cfg(test)]
mod tests {
    use super::is_numbered;

    #[test]
    fn names_of_other_clusters_are_not_ours() {
        for (name, ours) in [("mp1n0", true), ("mp1n12", true), ("mp12n0", false), ("mp1n", false), ("mp1nx", false)] {
            assert_eq!(is_numbered(name, "mp1n"), ours, "{name}");
        }
    }
}
