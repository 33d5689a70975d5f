//! Checks before any change that a node allows the sysctls of each pod. Otherwise the nodes would reject pod after pod.

use minictl_core::console::print_warning;
use minictl_core::error::CliError;
use minictl_core::view::text;
use minipod_client::Query;
use minipod_compose::ComposePlan;
use minipod_proto::runtime_settings::{SAFE_SYSCTLS, SYSCTL_FEATURE_PREFIX, is_interface_sysctl, sysctl_matches};
use minipod_proto::v1::{Node, Pod, PodSpec};
use minipod_proto::{Resource, templates};

use super::super::changes::is_workload;
use super::super::context::UpContext;

/// What the nodes that may run a pod say about one of its sysctls.
#[derive(Debug, PartialEq, Eq)]
enum SysctlSupport {
    Everywhere,
    Nowhere,
    /// The nodes differ, or cannot be listed.
    Uncertain,
}

pub async fn check(context: &UpContext<'_>, plan: &ComposePlan) -> Result<(), CliError> {
    let workloads = context.choice.objects(plan).filter(|object| is_workload(object));
    let mut pods: Vec<(&str, Pod)> =
        workloads.filter_map(|object| Some((object.meta().name.as_str(), templates::pod_of(object)?))).collect();
    pods.retain(|(_, pod)| !unsafe_sysctls(pod.spec()).is_empty());
    if pods.is_empty() {
        return Ok(());
    }

    // A namespace's user may not list nodes.
    let listed = context.connection.client.list::<Node>(&Query::all()).await;
    let nodes = listed.map(|list| list.items).unwrap_or_default();

    for (service, pod) in &pods {
        let mut names = unsafe_sysctls(pod.spec());
        names.retain(|name| !is_own_setting(name, pod.spec()));

        for name in names {
            let shown = text::line(&name);
            match support(&name, pod.spec(), &nodes) {
                SysctlSupport::Everywhere => {}
                SysctlSupport::Uncertain => print_warning!(
                    "service {service}: it starts only on a node whose agent has {shown} in --allowed-unsafe-sysctls"
                ),
                SysctlSupport::Nowhere => {
                    return Err(CliError::failed(
                        format!("service {service}: no node allows the sysctl {shown}, so no service was changed"),
                        format!("remove it from `sysctls`, or start the agent with --allowed-unsafe-sysctls {shown}"),
                    ));
                }
            }
        }
    }

    Ok(())
}

/// The names, written with dots.
fn unsafe_sysctls(spec: &PodSpec) -> Vec<String> {
    let sysctls = spec.security_context.iter().flat_map(|context| &context.sysctls);
    let names = sysctls.map(|sysctl| sysctl.name.replace('/', "."));
    names.filter(|name| !SAFE_SYSCTLS.contains(&name.as_str())).collect()
}

/// Whether every node allows the sysctl for this pod.
fn is_own_setting(name: &str, spec: &PodSpec) -> bool {
    let mut contexts = spec.all_containers().filter_map(|container| container.security_context.as_deref());
    let has_net_admin = contexts.any(|context| {
        let mut added = context.capabilities.iter().flat_map(|capabilities| &capabilities.add);
        context.privileged == Some(true) || added.any(|name| name == "NET_ADMIN" || name == "ALL")
    });

    is_interface_sysctl(name) && has_net_admin && !spec.host_network
}

fn support(name: &str, spec: &PodSpec, nodes: &[Node]) -> SysctlSupport {
    let is_selected =
        |node: &&Node| spec.node_selector.iter().all(|(key, own)| node.meta().labels.get(key) == Some(own));
    let selected: Vec<&Node> = nodes.iter().filter(|node| node.has_agent()).filter(is_selected).collect();
    let allowing = selected.iter().filter(|node| allows(node, name)).count();

    if selected.is_empty() {
        SysctlSupport::Uncertain
    } else if allowing == selected.len() {
        SysctlSupport::Everywhere
    } else if allowing == 0 {
        SysctlSupport::Nowhere
    } else {
        SysctlSupport::Uncertain
    }
}

fn allows(node: &Node, name: &str) -> bool {
    let features = node.status().declared_features.iter();
    features.filter_map(|feature| feature.strip_prefix(SYSCTL_FEATURE_PREFIX)).any(|own| sysctl_matches(own, name))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node_with(features: &[&str]) -> Node {
        let mut node = Node::default();
        node.status_mut().levels.get_or_insert_default();
        node.status_mut().declared_features = features.iter().map(|feature| (*feature).to_owned()).collect();
        node
    }

    #[test]
    fn a_sysctl_is_refused_only_if_every_node_is_known_to_reject_it() {
        let without_agent = Node::default();
        let strict = node_with(&["AllowedSysctl/kernel.msg*"]);
        let open = node_with(&["AllowedSysctl/net.core.*"]);

        for (nodes, expected) in [
            (vec![strict.clone()], SysctlSupport::Nowhere),
            (vec![open.clone()], SysctlSupport::Everywhere),
            (vec![strict, open], SysctlSupport::Uncertain),
            (vec![without_agent], SysctlSupport::Uncertain),
            (vec![], SysctlSupport::Uncertain),
        ] {
            assert_eq!(support("net.core.somaxconn", &PodSpec::default(), &nodes), expected);
        }
    }
}
