//! Writes a pod's /etc/hosts, /etc/hostname and /etc/resolv.conf.

use std::net::{IpAddr, Ipv4Addr};

use minipod_nodeagent_dns::CLUSTER_DOMAIN;
use minipod_proto::Resource;

use super::sandbox::hostnames;
use super::{StepContext, StepError, network_names, set_mode};
use crate::net::files;
use minipod_fs::file_error;

/// The file with the DNS servers that systemd-resolved uses (systemd-resolved.service(8)). On such a node,
/// /etc/resolv.conf lists only systemd-resolved itself, at 127.0.0.53, and pods cannot reach it there.
const UPSTREAM_RESOLV_CONF: &str = "/run/systemd/resolve/resolv.conf";

/// Writes hosts, hostname and resolv.conf.
pub(super) fn write(context: &StepContext) -> Result<(), StepError> {
    let spec = context.pod.spec();
    let names = hostnames(context)?;
    let mut aliases: Vec<files::HostAlias> = spec
        .host_aliases
        .iter()
        .map(|alias| files::HostAlias { ip: alias.ip.clone(), hostnames: alias.hostnames.clone() })
        .collect();

    // A pod on the host network may start before the bridge exists.
    let node = context.host.network.now().map_or(Ipv4Addr::LOCALHOST, |network| network.ranges().0.gateway());
    aliases.extend(network_names::host_gateway(&context.pod, node));

    let hosts = if spec.host_network {
        files::etc_hosts_of_node(&std::fs::read_to_string("/etc/hosts").unwrap_or_default(), &aliases)
    } else {
        let ip =
            context.record.pod_ip.parse().map_err(|_| StepError::NodeNetwork("the pod has no address".to_owned()))?;
        files::etc_hosts(ip, &names, &aliases)
    };

    let etc = context.paths().etc();
    let files = [("hosts", hosts), ("hostname", format!("{}\n", names.uts)), ("resolv.conf", resolv_conf(context))];
    for (name, content) in files {
        // Write in place instead of replacing the file: running containers have the existing one mounted and would not
        // see a new one.
        let path = etc.join(name);
        std::fs::write(&path, content).map_err(file_error("write", &path))?;
        set_mode(&path, 0o644)?;
    }

    Ok(())
}

/// The content of the pod's resolv.conf. Reports problems with the DNS settings as pod events.
fn resolv_conf(context: &StepContext) -> String {
    let spec = context.pod.spec();
    let dns = spec.dns_config.clone().unwrap_or_default();
    let options: Vec<(String, Option<String>)> =
        dns.options.iter().map(|option| (option.name.clone(), option.value.clone())).collect();
    let policy = files::DnsPolicy::parse(&spec.dns_policy).unwrap_or_default();

    let path = &context.host.settings.resolv_conf;
    let node_file = std::fs::read_to_string(path);
    let unreadable = match &node_file {
        Err(error) if policy != files::DnsPolicy::None => {
            Some(format!("the node's {} cannot be read: {error}", path.display()))
        }
        _ => None,
    };

    let resolv = files::resolv_conf(&files::DnsInput {
        policy,
        host_network: spec.host_network,
        has_ipv6: context.host.network.ipv6().has_egress,
        node_file: &node_file.unwrap_or_default(),
        upstream_file: &std::fs::read_to_string(UPSTREAM_RESOLV_CONF).unwrap_or_default(),
        cluster_dns: context.host.services.nameserver().map(IpAddr::V4).as_slice(),
        cluster_domain: CLUSTER_DOMAIN,
        namespace: context.pod.namespace(),
        nameservers: &dns.nameservers,
        searches: &dns.searches,
        options: &options,
    });

    for warning in resolv.warnings.into_iter().chain(unreadable) {
        context.warn("", "DNSConfigForming", warning);
    }

    resolv.text
}
