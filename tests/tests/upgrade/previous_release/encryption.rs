//! Reads the WireGuard keys that the nodes really use.

use crate::daemons::{Daemons, NODES};
use crate::old_user::OldUser;

/// Prints the interface index, the public key and the peers of the node's device. `wg show all` would also list the
/// `wireguard-go` devices of other network namespaces.
const DESCRIBE_DEVICE: &str = "device=$(ip -brief link | grep -o '^mpw[^ ]*'); \
    ip -oneline link show $device | cut -d: -f1; wg show $device public-key; wg show $device peers | sort";

/// One line for each node. Fails unless encryption is on.
pub fn state(user: &OldUser, daemons: &Daemons) -> Vec<String> {
    let status = user.old("network status");
    assert!(status.starts_with("encryption: On"), "{status}");

    (0..NODES.len()).map(|index| daemons.netns(index).run(DESCRIBE_DEVICE)).collect()
}
