//! A pod as the rules of the Pod Security Standards see it, and functions that format violations as Kubernetes does.

use std::collections::BTreeSet;

use minipod_proto::v1::{ContainerPort, Lifecycle, ObjectMeta, PodSecurityContext, PodSpec, Probe, SecurityContext};

/// The first minor version that relaxes rules for pods with a user namespace (KEP-127).
pub(super) const OWN_USERS_SINCE: u32 = 35;

/// A pod or pod template, and the version whose rules apply.
pub(super) struct Subject<'a> {
    pub(super) metadata: &'a ObjectMeta,
    pub(super) spec: &'a PodSpec,
    /// Minor version of Kubernetes.
    pub(super) minor: u32,
}

impl<'a> Subject<'a> {
    pub(super) fn context(&self) -> Option<&'a PodSecurityContext> {
        self.spec.security_context.as_ref()
    }

    /// Whether the pod has a user namespace, and the version takes that into account. Root in such a pod has no
    /// privileges on the node.
    pub(super) fn is_relaxed(&self) -> bool {
        self.minor >= OWN_USERS_SINCE && self.spec.has_own_users()
    }

    /// The names of the containers for which `is_bad` returns true.
    pub(super) fn containers_with(&self, is_bad: impl Fn(&Container) -> bool) -> Vec<&'a str> {
        containers(self.spec).filter(is_bad).map(|container| container.name).collect()
    }
}

/// The fields of a container that rules look at.
pub(super) struct Container<'a> {
    pub(super) name: &'a str,
    pub(super) image: &'a str,
    pub(super) ports: &'a [ContainerPort],
    pub(super) context: Option<&'a SecurityContext>,
    pub(super) probes: [&'a Option<Box<Probe>>; 3],
    pub(super) lifecycle: Option<&'a Lifecycle>,
}

/// All containers of a pod: init containers, app containers and ephemeral containers, in this order.
pub(super) fn containers(spec: &PodSpec) -> impl Iterator<Item = Container<'_>> {
    let debug = spec.ephemeral_containers.iter().map(|container| Container {
        name: &container.name,
        image: &container.image,
        ports: &container.ports,
        context: container.security_context.as_deref(),
        probes: [&container.liveness_probe, &container.readiness_probe, &container.startup_probe],
        lifecycle: container.lifecycle.as_deref(),
    });

    let others = spec.all_containers().map(|container| Container {
        name: &container.name,
        image: &container.image,
        ports: &container.ports,
        context: container.security_context.as_deref(),
        probes: [&container.liveness_probe, &container.readiness_probe, &container.startup_probe],
        lifecycle: container.lifecycle.as_deref(),
    });
    others.chain(debug)
}

/// The types of seccomp and AppArmor profiles that both standards allow.
const PROFILES: [&str; 2] = ["RuntimeDefault", "Localhost"];

/// Finds forbidden types of seccomp or AppArmor profiles. Returns who sets them (as `setters` does), and the types.
pub(super) fn forbidden_profiles<'a>(
    subject: &Subject<'a>,
    of_pod: Option<&'a str>,
    of_container: impl Fn(&'a SecurityContext) -> Option<&'a str>,
) -> (Vec<String>, BTreeSet<String>) {
    let is_forbidden = |kind: &&str| !PROFILES.contains(kind);
    let of_pod = of_pod.filter(is_forbidden);
    let of_containers: Vec<(&str, &str)> = containers(subject.spec)
        .filter_map(|container| Some((container.name, container.context.and_then(&of_container).filter(is_forbidden)?)))
        .collect();
    let names: Vec<&str> = of_containers.iter().map(|(name, _)| *name).collect();
    let kinds = of_pod.into_iter().chain(of_containers.iter().map(|(_, kind)| *kind)).map(str::to_owned).collect();
    (setters(of_pod.is_some(), &names), kinds)
}

/// Lists who sets a forbidden field, for a message: `pod` if `pod` is true, and then the containers. The caller joins
/// the parts with `and`.
pub(super) fn setters(pod: bool, containers: &[&str]) -> Vec<String> {
    let pod = pod.then(|| "pod".to_owned());
    pod.into_iter().chain((!containers.is_empty()).then(|| named("container", containers))).collect()
}

/// Formats names for a message: `container "a"` or `containers "a", "b"`.
pub(super) fn named(noun: &str, names: &[&str]) -> String {
    format!("{noun}{} {}", plural(names.len(), "", "s"), quoted(names))
}

pub(super) fn plural<'a>(count: usize, one: &'a str, many: &'a str) -> &'a str {
    if count == 1 { one } else { many }
}

/// Quotes and joins the items: `"a", "b"`.
pub(super) fn quoted<T: AsRef<str>>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| format!("\"{}\"", item.as_ref())).collect();
    items.join(", ")
}
