//! Builds one pod template from a group of Compose services that share a network namespace. The group's leader is the
//! service that owns the network.

use std::collections::BTreeMap;

use minipod_compose_file::DependencyCondition;
use minipod_proto::v1::Probe;

use crate::{
    access_points::ProjectAccessPoints,
    draft::{PodDraft, PodMember, ProjectDraft},
    files::{self, ContentObject},
    groups::ServiceGroup,
    image_facts,
    local::PinnedImages,
    mounts::{MountTranslator, SharedVolumes},
    networks, ports, pre_start, process, resources, restart, security, unsupported_keys,
};

/// The parts of a project that its pods refer to.
pub(crate) struct PodContext<'a> {
    pub images: &'a PinnedImages,
    pub volumes: SharedVolumes<'a>,
    pub contents: BTreeMap<String, ContentObject>,
    pub access_points: ProjectAccessPoints<'a>,
    /// The project has more than one pod.
    pub has_peers: bool,
}

pub(crate) fn of_group<'a>(
    draft: &mut ProjectDraft<'a>,
    pod_context: &mut PodContext<'a>,
    group: &ServiceGroup<'a>,
) -> PodDraft {
    let mut pod = PodDraft::default();
    let leader = group.leader();
    let names = group.names();
    let mut open_rules = pod_context.access_points.publish(draft, leader);
    for member in &group.members {
        ports::check_selector(draft, member);

        let service = member.service;
        let diagnostics = &mut draft.diagnostics;
        pod.annotations.extend(service.annotations.iter().map(|(name, value)| (name.clone(), value.value.clone())));
        unsupported_keys::of_service(draft.project, member, &mut pod, diagnostics);
        resources::select_nodes(member, &mut pod, diagnostics);
        networks::resolver(member, pod_context.has_peers && !leader.service.networks.is_empty(), &mut pod, diagnostics);

        let mut container = process::container(draft, member, pod_context.images, &mut pod);
        container.security_context =
            Some(Box::new(security::context(member, &names, &mut pod, &mut draft.diagnostics)));
        container.resources = resources::requirements(member, &mut draft.diagnostics);
        MountTranslator { draft, shared: &pod_context.volumes, member, container: &mut container, pod: &mut pod }
            .mount_all();
        files::mount_contents(draft, member, &pod_context.contents, (&mut container, &mut pod));
        image_facts::report_volumes(draft, member);
        pre_start::add_all(draft, member, pod_context.images, &container, &mut pod);
        open_rules.extend(pod_context.access_points.route(draft, member, leader));

        if let Some(probe) = container.readiness_probe.as_deref().filter(|_| is_awaited_in_pod(member, group)) {
            // The other containers start only when the startup probe of a sidecar has passed.
            let startup = Probe { failure_threshold: i32::MAX, ..probe.clone() };
            container.startup_probe.get_or_insert(Box::new(startup));
            container.restart_policy = "Always".to_owned();
            pod.spec.init_containers.push(container);
        } else {
            pod.spec.containers.push(container);
        }
    }

    restart::apply(draft, group, &mut pod);
    networks::join(draft, group, open_rules, &mut pod);
    let stops_first = leader.service.deploy.update_order.as_ref().is_some_and(|order| order.value == "stop-first");
    pod.is_exclusive |= stops_first || pod.has_data;
    pod
}

/// Whether another service of the pod waits until this one is healthy, as the clients of a VPN do.
fn is_awaited_in_pod(member: &PodMember, group: &ServiceGroup) -> bool {
    let mut dependencies = group.members.iter().filter_map(|other| other.service.depends_on.get(member.name));
    dependencies.any(|dependency| dependency.value.condition == DependencyCondition::Healthy)
}
