//! The network of an upgraded cluster stays unencrypted, and cannot be encrypted while an agent is old.

use minipod_tests::cluster::bin_dir;

use crate::daemons::{Daemons, NODES, minictl};
use crate::old_user::OldUser;

/// Only the agent of `node` is old.
pub fn assert_refused(user: &OldUser, node: &str) {
    let refusal = minictl(&bin_dir(), &user.home, &["network", "encrypt"]).expect_err("an agent is old");
    assert!(refusal.contains(&format!("the agent of node {node} is too old to encrypt")), "{refusal}");
}

pub fn assert_unencrypted(user: &OldUser, daemons: &Daemons) {
    let status = user.current("network status");
    assert!(status.starts_with("encryption: Off"), "{status}");
    for index in 0..NODES.len() {
        let network = daemons.netns(index).run("ip -brief link; ip -4 rule");
        let rules = network.matches(" lookup ").count();
        assert!(!network.contains("mpw") && rules == 3, "want no new device and only the kernel's rules: {network}");
    }
}
