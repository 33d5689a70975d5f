//! Reads the WireGuard keys that the nodes really use.

use super::daemons::{Daemons, NODES};
use super::user::User;

/// Prints the interface index, the public key and the peers of the node's device. `wg show all` would also list the
/// `wireguard-go` devices of other network namespaces.
const DESCRIBE_DEVICE: &str = "device=$(ip -brief link | grep -o '^mpw[^ ]*'); \
    ip -oneline link show $device | cut -d: -f1; wg show $device public-key; wg show $device peers | sort";

pub fn assert_on(user: &User) {
    let status = user.minictl("network status");
    assert!(status.starts_with("encryption: On"), "{status}");
}

/// One line for each node.
pub fn state(daemons: &Daemons) -> Vec<String> {
    (0..NODES.len()).map(|index| daemons.netns(index).run(DESCRIBE_DEVICE)).collect()
}
