//! Checks the boundary of an encrypted cluster with real agents: the administrator's allowed source ranges, and a VPN
//! that starts alongside a running agent. The network crate's tests cover the details.

use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use minipod_tests::cluster::Cluster;
use minipod_tests::netns::Netns;
use minipod_tests::wait;

use crate::volume_data::user::{User, assert_has, both};

const ALLOW: &str = "annotate namespace kube-system --overwrite minipod.dev/cluster-ip-source-ranges";

/// The cluster's switch acts as a neighbouring host, with its own link to the first node.
pub fn only_allowed_neighbours_reach(cluster: &Cluster, cluster_ip: SocketAddr) {
    let admin = User::admin(cluster);
    let names = cluster.local.names();
    let node = Netns::named(&names.netns(0));
    let neighbour = Netns::named(&names.switch_netns());
    node.run(&format!("ip link add lan up type veth peer name lan netns {}", names.switch_netns()));
    node.run("ip address add 203.0.113.1/24 dev lan");
    neighbour.run("ip link set lan up; ip address add 203.0.113.2/24 dev lan");
    neighbour.run(&format!("ip route add {} via 203.0.113.1", cluster_ip.ip()));

    assert!(connect(&neighbour, cluster_ip).is_err(), "a neighbour has reached the cluster IP");
    assert_has(&admin.ok("network status"), &["cluster IPs: open to pods and nodes only"]);
    assert_has(&both(&admin.run(&format!("{ALLOW}=lan"))), &["want IPv4 ranges"]);

    admin.ok(&format!("{ALLOW}=203.0.113.0/24"));
    wait::blocking("a connection from the allowed range", || connect(&neighbour, cluster_ip));
    let status = admin.ok("network status");
    assert!(status.ends_with("cluster IPs: open to pods, nodes and 203.0.113.0/24\n"), "{status}");

    admin.ok(&format!("{ALLOW}-"));
    wait::blocking("a closed cluster IP", || match connect(&neighbour, cluster_ip) {
        Ok(()) => Err("it is still open".to_owned()),
        Err(_) => Ok(()),
    });
    node.run("ip link delete lan");
}

/// Runs `check` while the first node has routing rules like those of wg-quick, as soon as the agent's rules precede
/// them.
pub fn with_vpn_rules(cluster: &Cluster, check: impl FnOnce()) {
    let node = Netns::named(&cluster.local.names().netns(0));
    node.run("ip rule add not fwmark 51820 table 51820; ip rule add table main suppress_prefixlength 0");
    wait::blocking("the agent's rules to move", || {
        let rules = node.run("ip rule");
        if rules.rfind("nop") < rules.find("suppress_prefixlength") { Ok(()) } else { Err(rules) }
    });

    check();
    node.run("ip rule delete table 51820; ip rule delete table main suppress_prefixlength 0");
}

fn connect(from: &Netns, to: SocketAddr) -> Result<(), String> {
    let connected = from.within(|| TcpStream::connect_timeout(&to, Duration::from_millis(500)));
    connected.map(drop).map_err(|error| error.to_string())
}
