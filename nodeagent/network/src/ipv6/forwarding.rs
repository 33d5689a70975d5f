//! Turns on IPv6 forwarding, without changing how the machine behaves on its links.
//!
//! Only the sysctl `all/forwarding` decides whether the kernel forwards. But writing it also overwrites `forwarding` of
//! each link and of `default`, where it means "act as a router": ignore router advertisements, and delete the default
//! route that they have provided. So the agent sets `accept_ra` to 2 during the write, which protects that route, and
//! then restores both values. Links that appear later inherit the unchanged `default`.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// It shows the links of the reader's network namespace.
const CONF: &str = "/proc/sys/net/ipv6/conf";

/// Whether forwarding is off, or on only for pods. `is_claimed` is whether the agent has turned it on. Other software
/// that turns it on later shows in `default`.
pub(super) fn is_only_for_pods(is_claimed: bool) -> bool {
    !is_on("all") || (is_claimed && !is_on("default"))
}

/// Makes the node ignore router advertisements from pods.
pub(crate) fn ignore_advertisements(bridge: &str) {
    if let Err(error) = set(&file(bridge, "accept_ra"), "0") {
        tracing::debug!(%error, "the kernel probably has no IPv6");
    }
}

/// Enables IPv6 on the bridge, for a machine that disables it on new links.
pub(super) fn prepare_bridge(bridge: &str) -> io::Result<()> {
    set(&file(bridge, "disable_ipv6"), "0")
}

/// Turns off forwarding, unless it is off already.
pub(super) fn disable() -> io::Result<()> {
    if is_on("all") { set(&file("all", "forwarding"), "0") } else { Ok(()) }
}

/// Turns on forwarding, unless it is on already.
pub(super) fn enable() -> io::Result<()> {
    if is_on("all") {
        return Ok(());
    }

    // A link that appears meanwhile inherits from `default`, and still accepts advertisements.
    let default = Path::new(CONF).join("default");
    let raised = raise_accept_ra(&default)?;
    let mut accepting: Vec<PathBuf> = raised.then(|| default.clone()).into_iter().collect();
    let mut hosts = vec![default];

    for link in fs::read_dir(CONF)?.flatten().filter(|link| link.file_name() != "all" && link.file_name() != "default")
    {
        let link = link.path();
        if has_value(&link.join("forwarding"), "0") {
            hosts.push(link.clone());
        }
        if raise_accept_ra(&link)? {
            accepting.push(link);
        }
    }

    let mut outcome = set(&file("all", "forwarding"), "1");
    for link in hosts {
        outcome = outcome.and(set_unless_gone(&link.join("forwarding"), "0"));
    }
    for link in accepting {
        outcome = outcome.and(set_unless_gone(&link.join("accept_ra"), "1"));
    }
    outcome
}

/// Returns whether it has changed the value. With 0, the link has no advertisements or a daemon handles them, as
/// systemd-networkd and NetworkManager do. The kernel leaves the routes of such a daemon alone.
fn raise_accept_ra(link: &Path) -> io::Result<bool> {
    let file = link.join("accept_ra");
    if !has_value(&file, "1") {
        return Ok(false);
    }
    set_unless_gone(&file, "2").map(|()| true)
}

fn is_on(link: &str) -> bool {
    fs::read_to_string(file(link, "forwarding")).is_ok_and(|value| value.trim() != "0")
}

fn file(link: &str, name: &str) -> PathBuf {
    Path::new(CONF).join(link).join(name)
}

fn has_value(file: &Path, value: &str) -> bool {
    fs::read_to_string(file).is_ok_and(|found| found.trim() == value)
}

fn set(file: &Path, value: &str) -> io::Result<()> {
    if has_value(file, value) {
        return Ok(());
    }
    fs::write(file, value).map_err(|error| io::Error::new(error.kind(), format!("set {}: {error}", file.display())))
}

/// The link of a terminating pod may disappear at any time.
fn set_unless_gone(file: &Path, value: &str) -> io::Result<()> {
    minipod_fs::ignore_absence(set(file, value))
}
