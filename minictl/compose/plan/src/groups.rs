//! Decides which Compose services share a pod, which run only once, and in which order they start.

use std::collections::{BTreeMap, BTreeSet};

use minipod_compose_file::{ComposeProject, DependencyCondition, Located, ServiceDependency};
use minipod_proto::names::dns_label;

use crate::{diagnostics::Diagnostics, draft::PodMember, extension::ServiceExtension, names::object_name};

/// The maximum number of services in a project. Publicly available Compose files have up to 30.
const MAX_SERVICES: usize = 1_000;

/// The services of one workload.
pub(crate) struct ServiceGroup<'a> {
    /// The first member (the leader) owns the network, and gives the workload its name. The others have `network_mode:
    /// service:NAME`.
    pub members: Vec<PodMember<'a>>,
    pub is_one_off: bool,
}

impl<'a> ServiceGroup<'a> {
    pub fn leader(&self) -> &PodMember<'a> {
        &self.members[0]
    }

    pub fn names(&self) -> Vec<&'a str> {
        self.members.iter().map(|member| member.name).collect()
    }

    /// The entries of `depends_on` that refer to services in other groups.
    pub fn dependencies(&self) -> Vec<(&PodMember<'a>, &'a str, &'a Located<ServiceDependency>)> {
        let names = self.names();
        let mut all = Vec::new();
        for member in &self.members {
            let others = member.service.depends_on.iter().filter(|(name, _)| !names.contains(&name.as_str()));
            all.extend(others.map(|(name, dependency)| (member, name.as_str(), dependency)));
        }
        all
    }
}

/// Returns the groups in dependency order.
pub(crate) fn in_order<'a>(project: &'a ComposeProject, diagnostics: &mut Diagnostics) -> Vec<ServiceGroup<'a>> {
    if let Some(service) = project.services.values().nth(MAX_SERVICES) {
        diagnostics.refuse(
            &service.location,
            "services",
            format!("want at most {MAX_SERVICES} services: split the project"),
        );
        return Vec::new();
    }

    let mut by_leader: BTreeMap<&str, Vec<PodMember>> = BTreeMap::new();
    for (name, service) in &project.services {
        let key = format!("services.{name}");
        let extension = ServiceExtension::read(service.minipod.as_ref(), format!("{key}.x-minipod"), diagnostics);
        let leader = network_owner(project, name);
        let member = PodMember { name, id: object_name(name), service, extension };
        if name.contains('.') || dns_label(&member.id).is_err() {
            let wanted = "no other service could call this name: want at most 63 letters, digits, '-' and '_', \
                          beginning and ending with a letter or digit";
            diagnostics.refuse(&service.location, key, wanted);
        }

        let members = by_leader.entry(leader).or_default();
        members.insert(if leader == name { 0 } else { members.len() }, member);
    }

    let mut awaited = BTreeSet::new();
    for (name, dependency) in project.services.values().flat_map(|service| &service.depends_on) {
        if dependency.value.condition == DependencyCondition::CompletedSuccessfully {
            awaited.insert(name.as_str());
        }
    }

    let groups = by_leader.into_values().map(|members| {
        check_members(&members, &awaited, diagnostics);
        ServiceGroup { is_one_off: members.len() == 1 && is_one_off(&members[0], &awaited), members }
    });
    sorted(groups.collect(), diagnostics)
}

/// Follows `network_mode: service:NAME`. That key implies a dependency, so there are no cycles.
fn network_owner<'a>(project: &'a ComposeProject, name: &'a str) -> &'a str {
    let next = |name: &&'a str| {
        let other = project.services.get(*name)?.network_mode.as_ref()?.value.strip_prefix("service:")?;
        project.services.contains_key(other).then_some(other)
    };
    std::iter::successors(Some(name), next).take(MAX_SERVICES).last().unwrap_or(name)
}

/// Whether the service runs once, as a Job. `awaited` are the services that another one waits to complete.
fn is_one_off(member: &PodMember, awaited: &BTreeSet<&str>) -> bool {
    let is_declared = awaited.contains(member.name)
        || member.service.deploy.mode.as_ref().is_some_and(|mode| mode.value == "replicated-job");

    member.extension.one_off.unwrap_or(is_declared)
}

fn check_members(members: &[PodMember], awaited: &BTreeSet<&str>, diagnostics: &mut Diagnostics) {
    for (position, member) in members.iter().enumerate() {
        let service = member.service;
        let extension = &member.extension;
        let must_end = awaited.contains(member.name);
        if must_end && extension.one_off == Some(false) {
            let message = "is false, but another service waits for the end of this one: remove one of the two";
            diagnostics.refuse(&service.location, member.key("x-minipod.one_off"), message);
        }
        if members.len() > 1 && (must_end || extension.one_off == Some(true)) {
            let message = "a one-off service cannot share a network by network_mode: use `networks`";
            diagnostics.refuse(&service.location, member.key(""), message);
        }

        let has_keys_of_pod = extension.sleep.is_some()
            || extension.rollback.is_some()
            || extension.node.is_some()
            || service.replicas.as_ref().is_some_and(|replicas| replicas.value != 1)
            || service.hostname.is_some()
            || service.domainname.is_some()
            || !service.ports.is_empty();

        if position > 0 && has_keys_of_pod {
            let message = format!(
                "shares the pod of {}: give ports, hostname, domainname, scale, sleep, rollback and node \
                 to that service",
                members[0].name
            );
            diagnostics.refuse(&service.location, member.key(""), message);
        }
    }
}

fn sorted<'a>(groups: Vec<ServiceGroup<'a>>, diagnostics: &mut Diagnostics) -> Vec<ServiceGroup<'a>> {
    let mut position_of = BTreeMap::new();
    for (position, group) in groups.iter().enumerate() {
        position_of.extend(group.names().into_iter().map(|name| (name, position)));
    }

    let mut waiting_counts = vec![0_usize; groups.len()];
    let mut dependents = vec![Vec::new(); groups.len()];
    for (position, group) in groups.iter().enumerate() {
        for other in group.dependencies().iter().filter_map(|(_, name, _)| position_of.get(name)) {
            waiting_counts[position] += 1;
            dependents[*other].push(position);
        }
    }

    let mut free: BTreeSet<usize> = (0..groups.len()).filter(|position| waiting_counts[*position] == 0).collect();
    let mut left: Vec<_> = groups.into_iter().map(Some).collect();
    let mut ordered = Vec::new();
    while let Some(position) = free.pop_first() {
        ordered.extend(left[position].take());
        for dependent in &dependents[position] {
            waiting_counts[*dependent] -= 1;
            if waiting_counts[*dependent] == 0 {
                free.insert(*dependent);
            }
        }
    }

    // The file has no dependency cycle, so only services that share a pod can create one.
    for group in left.iter().flatten().filter(|group| group.members.len() > 1) {
        let message = format!(
            "{} share a pod and start together, so their dependencies form a circle: remove one from depends_on",
            group.names().join(" and ")
        );
        diagnostics.refuse(&group.leader().service.location, group.leader().key(""), message);
    }

    ordered
}
