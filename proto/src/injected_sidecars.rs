//! Injected sidecars: the containers that a pod gets from [Sidecar objects](crate::sidecars). Public names call them
//! `helpers`.
//!
//! `spec.helpers` lists every *version* of an injected sidecar that may be running. Each version has its own container
//! name on the node (its *run name*), so two can overlap during an update (a *handover*). Kubernetes clients do not
//! know that field, so [`show`] mirrors the current versions into `initContainers` and `volumes`, and lists these
//! copies in [`ANNOTATION`].

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::{
    Resource,
    annotation_record::{AnnotationRecord, RecordError},
    container_reasons::WaitingReason,
    resources::{ResourceError, Resources, container_requests},
    v1::{Container, ContainerPort, PinnedImage, Pod, PodSidecar, PodSidecarStatus, PodSpec, PodStatus},
};

/// The pod annotation that lists its injected sidecars, as JSON.
pub const ANNOTATION: &str = "minipod.dev/sidecars";
/// The status reason of a version that is waiting for its turn to start.
pub const POD_INITIALIZING: &str = WaitingReason::PodInitializing.as_str();
/// The reason of a version that the node is preparing or starting.
pub const CREATING: &str = WaitingReason::ContainerCreating.as_str();
/// The reason of a version that waits until an old one has terminated.
pub const HANDING_OVER: &str = WaitingReason::HandingOver.as_str();

/// The role of an injected sidecar's version during an update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// The desired version.
    Current,
    /// Runs until the current version takes over.
    Predecessor,
    /// Is being terminated.
    Leaving,
}

impl PodSidecar {
    /// The version's role.
    pub fn role(&self) -> Role {
        match self.role.as_str() {
            "Predecessor" => Role::Predecessor,
            "Leaving" => Role::Leaving,
            _ => Role::Current,
        }
    }

    /// Sets the version's role.
    pub fn set_role(&mut self, role: Role) {
        let name = match role {
            Role::Current => "Current",
            Role::Predecessor => "Predecessor",
            Role::Leaving => "Leaving",
        };
        name.clone_into(&mut self.role);
    }

    /// The container's name, as users see it.
    pub fn name(&self) -> &str {
        self.container.as_ref().map_or("", |container| &container.name)
    }

    /// The ports that the version declares.
    pub fn ports(&self) -> &[ContainerPort] {
        self.container.as_ref().map_or(&[], |container| &container.ports)
    }

    /// The name that a volume has on the node for this version.
    pub fn volume_run_name<'a>(&'a self, volume: &'a str) -> &'a str {
        self.volume_run_names.get(volume).map_or(volume, String::as_str)
    }
}

impl PinnedImage {
    /// Whether both pin the same image name to different content. One digest has a different image id on each
    /// architecture.
    pub fn contradicts(&self, other: &PinnedImage) -> bool {
        let has_same_id = self.id == other.id && !self.id.is_empty();
        let has_same_digest = self.digest == other.digest && !self.digest.is_empty();
        self.name == other.name && self != other && !has_same_id && !has_same_digest
    }
}

impl PodSpec {
    /// The current version of each injected sidecar.
    pub fn current_helpers(&self) -> impl Iterator<Item = &PodSidecar> {
        self.helpers.iter().filter(|sidecar| sidecar.role() == Role::Current)
    }

    /// The current version of the injected sidecar whose container has this name.
    pub fn helper(&self, container: &str) -> Option<&PodSidecar> {
        self.current_helpers().find(|sidecar| sidecar.name() == container)
    }

    /// The version of a Sidecar's injected sidecar that has this role.
    pub fn helper_from(&self, source: &str, role: Role) -> Option<&PodSidecar> {
        self.helpers.iter().find(|sidecar| sidecar.source == source && sidecar.role() == role)
    }

    /// The version that has this name on the node.
    pub fn helper_run_as(&self, run_name: &str) -> Option<&PodSidecar> {
        self.helpers.iter().find(|sidecar| sidecar.run_name == run_name)
    }
}

impl Pod {
    /// The ports of all containers. An injected sidecar contributes its old version's ports while only that version is
    /// ready.
    pub fn serving_ports(&self) -> impl Iterator<Item = &ContainerPort> {
        let spec = self.spec();
        let is_ready = move |version: &PodSidecar| self.status().of_helper(version).is_some_and(|status| status.ready);
        spec.all_containers().flat_map(move |container| {
            let unready = spec.helper(&container.name).filter(|current| !is_ready(current));
            let old = unready.and_then(|current| spec.helper_from(&current.source, Role::Predecessor));
            old.filter(|old| is_ready(old)).map_or(&container.ports[..], PodSidecar::ports)
        })
    }
}

impl PodStatus {
    /// The status that the node reports for a version.
    pub fn of_helper(&self, sidecar: &PodSidecar) -> Option<&PodSidecarStatus> {
        self.helpers.iter().find(|status| status.run_name == sidecar.run_name)
    }
}

/// An entry of [`ANNOTATION`].
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
struct AnnotationEntry {
    container: String,
    from: String,
    revision: i64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    volumes: Vec<String>,
}

impl AnnotationEntry {
    fn of(sidecar: &PodSidecar) -> AnnotationEntry {
        AnnotationEntry {
            container: sidecar.name().to_owned(),
            from: sidecar.source.clone(),
            revision: sidecar.revision,
            volumes: sidecar.volumes.iter().map(|volume| volume.name.clone()).collect(),
        }
    }
}

/// The value of [`ANNOTATION`]. It repeats `spec.helpers`, for the sake of exported pods.
#[derive(Debug, Default, Serialize, Deserialize)]
struct ShownSidecars(Vec<AnnotationEntry>);

impl AnnotationRecord for ShownSidecars {
    const KEY: &'static str = ANNOTATION;
}

/// Removes everything that [`show`] has added. This works for an exported pod too, which lacks `spec.helpers`.
///
/// # Errors
/// If [`ANNOTATION`] is unreadable, so that injected containers cannot be told from the pod's own.
pub fn hide(pod: &mut Pod) -> Result<(), RecordError> {
    let ShownSidecars(listed) = ShownSidecars::read(pod.meta())?.unwrap_or_default();
    remove_shown(pod, listed);
    Ok(())
}

fn remove_shown(pod: &mut Pod, mut listed: Vec<AnnotationEntry>) {
    if let Some(meta) = &mut pod.metadata {
        meta.annotations.remove(ANNOTATION);
    }

    listed.extend(pod.spec().current_helpers().map(AnnotationEntry::of));
    let Some(spec) = pod.spec.as_mut().filter(|_| !listed.is_empty()) else { return };
    let containers: BTreeSet<&String> = listed.iter().map(|entry| &entry.container).collect();
    let volumes: BTreeSet<&String> = listed.iter().flat_map(|entry| &entry.volumes).collect();
    spec.init_containers.retain(|container| !containers.contains(&container.name));
    spec.volumes.retain(|volume| !volumes.contains(&volume.name));
}

/// Copies the current versions into the fields that Kubernetes' clients know. The pod must not already have such
/// copies.
pub fn show(pod: &mut Pod) {
    let spec = pod.spec_mut();
    spec.helpers.sort_by(|a, b| (a.position, &a.source).cmp(&(b.position, &b.source)));
    let current: Vec<PodSidecar> = spec.current_helpers().cloned().collect();
    if current.is_empty() {
        return;
    }
    add_to_spec(spec, &current);
    ShownSidecars(current.iter().map(AnnotationEntry::of).collect()).write(pod.meta_mut());
}

/// Changes `spec.helpers`, and refreshes the copies.
pub fn edit(pod: &mut Pod, change: impl FnOnce(&mut Vec<PodSidecar>)) {
    // `spec.helpers` is the source of the annotation, so an unreadable one loses nothing here.
    if hide(pod).is_err() {
        remove_shown(pod, Vec::new());
    }
    change(&mut pod.spec_mut().helpers);
    show(pod);
}

/// Inserts the containers of these versions before or after the pod's own init containers, and adds their volumes.
pub fn add_to_spec(spec: &mut PodSpec, sidecars: &[PodSidecar]) {
    let containers = |starts_with_app: bool| -> Vec<Container> {
        let chosen = sidecars.iter().filter(|sidecar| sidecar.starts_with_app == starts_with_app);
        chosen.filter_map(|sidecar| sidecar.container.clone()).collect()
    };
    spec.init_containers.splice(..0, containers(false));
    spec.init_containers.extend(containers(true));
    for volume in sidecars.iter().flat_map(|sidecar| &sidecar.volumes) {
        if spec.volumes.iter().all(|other| other.name != volume.name) {
            spec.volumes.push(volume.clone());
        }
    }
}

/// The host ports that only outgoing versions have. They stay reserved, so that a rollback is possible.
pub(crate) fn outgoing_host_ports(spec: &PodSpec) -> Vec<&ContainerPort> {
    let outgoing = spec.helpers.iter().filter(|sidecar| sidecar.role() != Role::Current);
    let mut ports: Vec<&ContainerPort> = Vec::new();
    for port in outgoing.flat_map(|sidecar| &sidecar.container).flat_map(|container| &container.ports) {
        let mut known = spec.all_containers().flat_map(|container| &container.ports).chain(ports.iter().copied());
        if port.host_port > 0 && !known.any(|it| it.host_port == port.host_port && it.protocol == port.protocol) {
            ports.push(port);
        }
    }
    ports
}

/// The resources that outgoing versions need beyond those of the current ones. A version that terminates before the
/// current one starts needs only the amount by which it is larger.
pub(crate) fn outgoing_requests(spec: &PodSpec) -> Result<Resources, ResourceError> {
    let requests =
        |sidecar: &PodSidecar| sidecar.container.as_ref().map_or(Ok(Resources::default()), container_requests);
    let mut sum = Resources::default();
    for outgoing in spec.helpers.iter().filter(|sidecar| sidecar.role() != Role::Current) {
        let mut extra = requests(outgoing)?;
        if let Some(current) = spec.helper_from(&outgoing.source, Role::Current)
            && !(current.overlaps && outgoing.role() == Role::Predecessor)
        {
            extra = Resources::default().max(&extra.checked_sub(&requests(current)?)?);
        }
        sum = sum.checked_add(&extra)?;
    }

    Ok(sum)
}
