//! Reads the actual state of the pod network from the disk, for `minictl check`. Changes nothing.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;

use minipod_fs::file_error;

use super::NetError;

/// The resources of the pod network that belong to one pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Attachment {
    /// The names of the pod's veths on the node.
    pub veths: Vec<String>,
    /// The addresses that IPAM has reserved for the pod (see `ipam.rs`).
    pub reserved: Vec<Ipv4Addr>,
}

/// The IPAM records of all pod CIDRs that the node has had, as pod uid and address.
pub(super) fn reserved(data_dir: &Path) -> Result<Vec<(String, Ipv4Addr)>, NetError> {
    let ipam_dir = data_dir.join("ipam");
    let mut all = Vec::new();
    for range_dir in fs::read_dir(&ipam_dir).map_err(file_error("list", &ipam_dir))?.flatten() {
        for file in fs::read_dir(range_dir.path()).into_iter().flatten().flatten() {
            let ip = file.file_name().to_str().and_then(|name| name.parse().ok());
            // An empty or unreadable file means a free address.
            let uid = fs::read_to_string(file.path()).ok().filter(|uid| !uid.is_empty());
            all.extend(uid.zip(ip));
        }
    }

    Ok(all)
}
