//! Gives the pods of Compose projects [Docker's network names](minipod_proto::network_names): it tells the DNS server
//! which pod has an address, and sets up 127.0.0.11 and `host-gateway`.

use std::net::Ipv4Addr;

use minipod_fs::file_error;
use minipod_nodeagent_dns::{ClientDirectory, is_compose_pod};
use minipod_proto::Resource;
use minipod_proto::network_names::HOST_GATEWAY;
use minipod_proto::v1::{HostAlias, Pod};

use super::StepError;
use crate::net::{Netns, Network, add_docker_nameserver};
use crate::paths::Paths;

/// Call this when a pod has got its address, before its containers start. Other pods only pay for one failed `unlink`.
pub(super) fn assign(
    paths: &Paths,
    network: &Network,
    pod: &Pod,
    netns: &Netns,
    address: Ipv4Addr,
) -> Result<(), StepError> {
    let directory = paths.dns_clients();
    ClientDirectory::new(directory.clone())
        .assign(address, pod.meta())
        .map_err(file_error("write into", &directory))?;

    // Most pods never use 127.0.0.11, so a kernel that lacks a module for it must not keep them from starting.
    if is_compose_pod(pod.meta())
        && let Err(error) = add_docker_nameserver(netns, address, network.ranges().0.gateway())
    {
        tracing::warn!(pod = pod.name(), %error, "the nameserver 127.0.0.11 does not answer in a pod");
    }
    Ok(())
}

/// Call this before a pod's address is freed.
pub(super) fn release(paths: &Paths, network: &Network, uid: &str) {
    let Some(address) = network.address(uid) else { return };
    if let Err(error) = ClientDirectory::new(paths.dns_clients()).release(address) {
        tracing::warn!(%address, %error, "the DNS server keeps a pod until another one gets its address");
    }
}

/// The entry of /etc/hosts for the names that the pod wants to lead to its node, which has the address `node`.
pub(super) fn host_gateway(pod: &Pod, node: Ipv4Addr) -> Option<HostAlias> {
    let is_plain = |name: &&str| !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic());
    let names = pod.meta().annotations.get(HOST_GATEWAY)?.split(',').filter(is_plain);
    let hostnames: Vec<String> = names.map(str::to_owned).collect();
    (!hostnames.is_empty()).then(|| HostAlias { ip: node.to_string(), hostnames })
}
