//! Loads and removes a local cluster's nftables rules, on this machine and in the nodes' network namespaces.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use super::error::LocalError;
use super::process;
use super::slot::ClusterSlot;

/// A table in this machine's ruleset. Each cluster has its own.
pub(super) struct HostTable {
    /// The address family: `ip` or `inet`.
    pub(super) family: &'static str,
    /// The table's purpose. It names the table, and the file with its rules in the cluster's run directory.
    pub(super) purpose: &'static str,
}

impl HostTable {
    /// Creates the table with these chains, in place of an earlier one.
    pub(super) fn load(&self, slot: &ClusterSlot, chains: &str) -> Result<(), LocalError> {
        let nft = nft()?;
        let file = self.file(slot);
        let rules = format!("{}\ntable {} {{\n{chains}\n}}\n", self.deletion(slot), self.name(slot));
        fs::write(&file, rules).map_err(LocalError::file("write", &file))?;

        process::run(Command::new(nft).arg("--file").arg(&file), "nft")
    }

    /// Whether the cluster may have created the table.
    pub(super) fn was_loaded(&self, slot: &ClusterSlot) -> bool {
        self.file(slot).exists()
    }

    /// Deletes the table, if the cluster has created it.
    pub(super) fn remove(&self, slot: &ClusterSlot) -> Result<(), LocalError> {
        match nft() {
            Ok(nft) if self.was_loaded(slot) => process::run(Command::new(nft).arg(self.deletion(slot)), "nft"),
            _ => Ok(()),
        }
    }

    fn name(&self, slot: &ClusterSlot) -> String {
        format!("{} minipod_{}_{}", self.family, self.purpose, slot.number())
    }

    fn file(&self, slot: &ClusterSlot) -> PathBuf {
        slot.run().join(format!("{}.nft", self.purpose))
    }

    /// `add table` comes first, so that `delete table` does not fail if the table is missing.
    fn deletion(&self, slot: &ClusterSlot) -> String {
        format!("add table {0}; delete table {0}", self.name(slot))
    }
}

/// Sets a kernel parameter below `/proc/sys/net` and loads `rules`, both in the network namespace of a node.
pub(super) fn load_in_node(
    slot: &ClusterSlot,
    index: usize,
    (parameter, value): (&str, u8),
    rules: &str,
) -> Result<(), LocalError> {
    let nsenter = process::find("nsenter").ok_or(LocalError::NotInstalled("nsenter", "util-linux"))?;
    let script = format!("echo {value} >/proc/sys/net/{parameter} && exec \"$@\"");

    let mut command = Command::new(nsenter);
    command.arg(format!("--net={}", slot.netns_path(index).display())).args(["/bin/sh", "-c", &script, "sh"]);
    process::run(command.arg(nft()?).arg(rules), "nft in a node")
}

fn nft() -> Result<PathBuf, LocalError> {
    process::find("nft").ok_or(LocalError::NotInstalled("nft", "nftables"))
}
