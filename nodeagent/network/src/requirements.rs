//! Checks that the machine has the tools and kernel features of the pod network. The checks run in a temporary network
//! namespace, so they leave the machine's links and firewall rules alone.

use std::io;

use crate::programs::{find_program, run};
use crate::{Netns, firewall};

/// Uses NAT, connection tracking and `dup`, as the rules of every node do.
const TRIAL_RULES: &str = "\
table ip trial {
    chain outbound {
        type nat hook postrouting priority 100;
        ct state new masquerade
    }
    chain inbound {
        type filter hook input priority 0;
        meta mark 1 dup to 127.0.0.1 device lo
    }
}
";

/// Loads firewall rules with `nft`, and checks that its version supports those of Services.
///
/// # Errors
/// When that fails. The kind is `NotFound` if `nft` is not installed.
pub fn check_nft() -> io::Result<()> {
    run_isolated("nft", &["-f", "-"], TRIAL_RULES)?;
    Netns::create()?.run(firewall::check_installed_nft)?
}

/// Creates a bridge and a veth pair with `ip`.
///
/// # Errors
/// When that fails. The kind is `NotFound` if `ip` is not installed.
pub fn check_links() -> io::Result<()> {
    run_isolated("ip", &["link", "add", "name", "trial", "type", "bridge"], "")?;
    run_isolated("ip", &["link", "add", "name", "trial", "type", "veth"], "")
}

fn run_isolated(name: &str, arguments: &[&str], input: &str) -> io::Result<()> {
    let missing = || io::Error::new(io::ErrorKind::NotFound, format!("{name} is not installed"));
    let program = find_program(name).ok_or_else(missing)?;

    Netns::create()?.run(|| run(&program, arguments, input))?.map(drop)
}
