//! Classifies the Compose keys that have no pod equivalent as either ignored or rejected.
//!
//! In the messages, a "guarded release" is a rollout that rolls back automatically if a new pod fails.

use minipod_compose_file::{ComposeProject, FileLocation, UntypedKey, UntypedValue};

use self::KeySupport::{Refused, WithoutEffect};
use crate::{
    diagnostics::Diagnostics,
    draft::{PodDraft, PodMember},
};

#[derive(Clone, Copy)]
pub(crate) enum KeySupport {
    /// Ignored, for this reason.
    WithoutEffect(&'static str),
    /// Rejected, with this hint. Used if ignoring the key would break the service or weaken its isolation.
    Refused(&'static str),
}

/// Service keys that the model has no field for. Each entry lists keys separated by spaces.
pub(crate) const SERVICE_KEYS: &[(&str, KeySupport)] = &[
    ("attach", WithoutEffect("`minictl logs` shows the output")),
    ("blkio_config storage_opt", WithoutEffect("nodes do not limit a container's disk in this way")),
    (
        "build.entitlements build.isolation build.privileged build.provenance build.sbom build.ulimits",
        WithoutEffect("the build does not get this option. If it needs it, build the image yourself"),
    ),
    ("cgroup cgroup_parent", WithoutEffect("each container has a cgroup and a cgroup namespace of its own")),
    ("cpu_count cpu_percent cpu_period cpu_quota cpuset", Refused("limit the CPU with `cpus`")),
    ("cpu_rt_period cpu_rt_runtime", Refused("pods get no real-time scheduling, so remove it")),
    ("cpu_shares", WithoutEffect("use deploy.resources.reservations.cpus")),
    ("credential_spec isolation", WithoutEffect("it is for Windows")),
    ("deploy.labels volumes.volume.labels", WithoutEffect(LABELS)),
    (
        "deploy.placement.max_replicas_per_node deploy.placement.preferences",
        WithoutEffect("the scheduler spreads the replicas over the nodes"),
    ),
    ("deploy.resources.reservations.devices.options gpus.options", WithoutEffect("the device plugin has the options")),
    ("deploy.resources.reservations.generic_resources", Refused("request GPUs with `gpus`")),
    ("deploy.restart_policy.delay deploy.restart_policy.window", WithoutEffect("the pause grows with each restart")),
    (
        "deploy.rollback_config deploy.update_config.delay deploy.update_config.max_failure_ratio",
        WithoutEffect(GUARDED),
    ),
    ("develop", WithoutEffect("run `minictl compose up` after a change")),
    ("device_cgroup_rules", Refused("name the devices in `devices`, or use a device plugin")),
    ("external_links", Refused("give both projects an external network, and call SERVICE.PROJECT")),
    ("logging", WithoutEffect("the node keeps and rotates the output, for `minictl logs`")),
    ("mac_address networks.mac_address", WithoutEffect("the node chooses the address")),
    ("mem_swappiness memswap_limit", WithoutEffect("the node decides about swap")),
    ("models provider", Refused("it needs a plugin of Docker. Run the program as a service with an image")),
    (
        "networks.driver_opts networks.gw_priority networks.interface_name networks.priority",
        WithoutEffect("a pod has one interface for all networks"),
    ),
    (
        "networks.ipv4_address networks.ipv6_address networks.link_local_ips",
        Refused("a pod's address changes, so remove it and call the service by its name"),
    ),
    ("oom_kill_disable oom_score_adj", WithoutEffect("use `mem_reservation` to protect a service")),
    (
        "post_start.environment post_start.privileged pre_stop.environment pre_stop.privileged",
        Refused("a hook has the container's variables and permissions, so remove it, or use a one-off service"),
    ),
    ("pull_refresh_after", WithoutEffect("use `pull_policy: always`, or change the tag")),
    ("runtime", Refused("nodes have only the runtimes runc and nvidia, so remove it")),
    ("use_api_socket", Refused(NO_DOCKER)),
    ("userns_mode", Refused("a service has the node's users, so remove it or write `host`")),
    ("uts", WithoutEffect("a pod has the node's host name only with `network_mode: host`")),
    (
        "volumes.bind.propagation volumes.bind.recursive",
        WithoutEffect("a mount has the mounts below it, but no later ones"),
    ),
    ("volumes.bind.selinux", WithoutEffect("nodes set no SELinux labels")),
    ("volumes.consistency", WithoutEffect("it is for Docker Desktop")),
];

/// The same for top-level keys, and for the keys of networks, configs and secrets.
pub(crate) const PROJECT_KEYS: &[(&str, KeySupport)] = &[
    ("attachable", WithoutEffect("a pod joins a network by a label")),
    ("enable_ipv4 enable_ipv6 ipam", WithoutEffect("pods get IPv4 addresses from the cluster's range")),
    ("labels", WithoutEffect(LABELS)),
    ("driver driver_opts template_driver", Refused("there are no drivers here, so remove it")),
    ("models", Refused("it needs a plugin of Docker. Run the model as a service with an image")),
];

pub(crate) const LABELS: &str = "the tools that read Docker's labels do not see pods";
pub(crate) const NO_DOCKER: &str = "the nodes run no Docker, and a runtime's socket would give the service the \
    whole node. Remove it. For a proxy such as Traefik, give each service `x-minipod: {host: NAME}` instead";
const GUARDED: &str = "a guarded rollout watches the new pods, and rolls back if one fails";

pub(crate) fn key_support(table: &[(&str, KeySupport)], key: &str) -> Option<KeySupport> {
    table.iter().find(|(keys, _)| keys.split(' ').any(|known| known == key)).map(|(_, support)| *support)
}

/// Reports a key as ignored or rejected. `prefix` is the path of its parent, with a trailing dot.
pub(crate) fn report_key(
    table: &[(&str, KeySupport)],
    prefix: &str,
    untyped: &UntypedKey,
    diagnostics: &mut Diagnostics,
) {
    let location = &untyped.value.location;
    let key = format!("{prefix}{}", untyped.key);
    match key_support(table, &untyped.key).unwrap_or(Refused("remove it")) {
        WithoutEffect(reason) => diagnostics.without_effect(location, key, reason),
        Refused(advice) => diagnostics.refuse(location, key, format!("is not supported: {advice}")),
    }
}

/// Whether no other service of the project can call this one, at a fixed address or otherwise.
fn is_alone_on_its_networks(project: &ComposeProject, member: &PodMember) -> bool {
    member.service.networks.keys().all(|name| {
        let users = project.services.values().filter(|service| service.networks.contains_key(name));
        users.count() == 1 && project.networks.get(name).is_some_and(|network| !network.external)
    })
}

pub(crate) fn of_service(
    project: &ComposeProject,
    member: &PodMember,
    pod: &mut PodDraft,
    diagnostics: &mut Diagnostics,
) {
    let service = member.service;
    for untyped in &service.untyped {
        let text = if let UntypedValue::Text(text) = &untyped.value.value { text.as_str() } else { "" };
        match (untyped.key.as_str(), text) {
            ("runtime", "runc" | "crun") | ("userns_mode", "host") | ("cgroup", "private") => {}
            ("runtime", "nvidia") => pod.spec.runtime_class_name = text.to_owned(),
            ("networks.ipv4_address" | "networks.ipv6_address", _) if is_alone_on_its_networks(project, member) => {
                let message = "the service gets another address, so reach it through its `ports`";
                diagnostics.warn(&untyped.value.location, member.key(&untyped.key), message);
            }
            ("volumes.bind.propagation", mode) if !mode.ends_with("private") => {
                let message = "has no effect: the service and its node do not see what the other mounts there later";
                diagnostics.warn(&untyped.value.location, member.key(&untyped.key), message);
            }
            _ => report_key(SERVICE_KEYS, &format!("{}.", member.key("")), untyped, diagnostics),
        }
    }

    let other_action = service.deploy.update_failure_action.as_ref().filter(|action| action.value != "rollback");
    let with_platforms = service.build.as_ref().filter(|build| !build.value.platforms.is_empty());
    let typed: [(&str, Option<&FileLocation>, &str); 4] = [
        (
            "build.platforms",
            with_platforms.map(|build| &build.location),
            "`up` builds for `platform`, or else for the nodes",
        ),
        ("labels", service.labels.values().next().map(|label| &label.location), LABELS),
        (
            "pids_limit",
            service.pids_limit.as_ref().map(|limit| &limit.location),
            "the agent's --pod-pids-limit holds for all pods",
        ),
        ("deploy.update_config.failure_action", other_action.map(|action| &action.location), GUARDED),
    ];
    for (key, location, reason) in typed {
        if let Some(location) = location {
            diagnostics.without_effect(location, member.key(key), reason);
        }
    }
}
