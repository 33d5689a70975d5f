//! The Pod Security rule against `host` in probes and lifecycle hooks. The node makes these calls, so they bypass all
//! NetworkPolicies.

use std::collections::BTreeSet;

use minipod_proto::v1::PodSpec;

use super::{
    Violation,
    subject::{Container, Subject, containers, named, plural, quoted},
};

/// The first minor version that has the rule.
pub(super) const SINCE: u32 = 34;
/// The name of the rule in messages.
pub(super) const REASON: &str = "probe or lifecycle host";

/// A call that a probe or a hook makes to a host of its choice.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostCall {
    host: String,
    /// The port and, for HTTP, the path. It is only compared.
    target: String,
}

/// The calls of a pod.
#[must_use]
pub fn host_calls(spec: &PodSpec) -> BTreeSet<HostCall> {
    containers(spec).flat_map(|container| calls_of(&container)).collect()
}

fn calls_of(container: &Container) -> Vec<HostCall> {
    let probes = container.probes.into_iter().flatten().map(|probe| (&probe.http_get, &probe.tcp_socket));
    let hooks = container.lifecycle.iter().flat_map(|lifecycle| [&lifecycle.post_start, &lifecycle.pre_stop]);
    let mut calls = Vec::new();
    for (http, tcp) in probes.chain(hooks.flatten().map(|hook| (&hook.http_get, &hook.tcp_socket))) {
        if let Some(http) = http.as_ref().filter(|http| !http.host.is_empty()) {
            let target = format!("{:?}/{}", http.port, http.path.trim_start_matches('/'));
            calls.push(HostCall { host: http.host.clone(), target });
        }
        if let Some(tcp) = tcp.as_ref().filter(|tcp| !tcp.host.is_empty()) {
            calls.push(HostCall { host: tcp.host.clone(), target: format!("{:?}", tcp.port) });
        }
    }

    calls
}

pub(super) fn check(pod: &Subject) -> Option<Violation> {
    let mut names = BTreeSet::new();
    let mut hosts = BTreeSet::new();
    for container in containers(pod.spec) {
        for call in calls_of(&container) {
            names.insert(container.name);
            hosts.insert(call.host);
        }
    }

    let names: Vec<&str> = names.into_iter().collect();
    (!names.is_empty()).then(|| Violation {
        reason: REASON,
        detail: format!(
            "{} {} probe or lifecycle {} {}",
            named("container", &names),
            plural(names.len(), "uses", "use"),
            plural(hosts.len(), "host", "hosts"),
            quoted(&hosts)
        ),
    })
}
