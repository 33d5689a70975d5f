//! Everything that knows about projects which an earlier release has started. The datastore's migration cannot convert
//! them, because their current form follows from the user's Compose files. So `up` does it.
//!
//! - **Data stays where it is.** A project that has run without a data record keeps its `dir-*` PVCs, its copies and its
//!   host paths. Its first `up` records these places.
//! - **A workload without the marker annotation** keeps its pods if its template only lacks the restart policies and the
//!   port names. Otherwise it gets new pods once, unless that could cost data.
//! - **Variables in a pod template** move into a Secret when the pods are replaced anyway.

use std::{collections::BTreeSet, path::Path};

use minipod_proto::{
    Kind, container_exits, templates,
    v1::{Object, Pod},
};

use crate::{
    data_layout::ClusterData,
    declared::is_bind_mount_name,
    facts::ClusterFacts,
    plan::{ComposePlan, PlannedService},
};

/// The annotation of a workload that has the current translation.
const MARKER: &str = "compose.minipod.dev/translation";
const MARKER_VALUE: &str = "2";

/// Whether a project without a data record depends on the places that it has. Volumes that were imported before the
/// first `up` do not count.
pub(crate) fn has_run_before(cluster: &ClusterData) -> bool {
    let is_elsewhere = |node: &String| cluster.this_node.as_ref().is_some_and(|this_node| this_node != node);
    let mut claims = cluster.claims.iter().filter(|(_, claim)| claim.is_of_project);

    !cluster.workloads.is_empty()
        || claims.any(|(name, claim)| is_bind_mount_name(name) || claim.node.as_ref().is_some_and(is_elsewhere))
}

/// The containers of the workloads that keep their pods, and have a variable outside of a Secret.
#[must_use]
pub fn services_with_plain_variables(stored: &[Object], replaced: &BTreeSet<String>) -> BTreeSet<String> {
    let kept = stored.iter().filter(|object| !replaced.contains(&object.meta().name));

    let mut services = BTreeSet::new();
    for pod in kept.filter_map(templates::pod_of) {
        let mut variables = pod.spec().all_containers().flat_map(|container| &container.env);
        if variables.any(|variable| variable.value_from.is_none()) {
            services.extend(pod.spec().all_containers().map(|container| container.name.clone()));
        }
    }

    services
}

/// Marks the planned workloads, except those that can keep the unmarked template which they have. Returns the names of
/// these, whose templates the caller must not extend.
///
/// `keeps_pods(stored, planned)` tells whether applying a workload leaves its pods running.
pub fn mark_or_keep_templates(
    plan: &mut ComposePlan,
    stored: &[Object],
    keeps_pods: impl Fn(&Object, &Object) -> bool,
) -> BTreeSet<String> {
    let mut kept = BTreeSet::new();

    for planned in plan.objects.iter_mut().map(|planned| &mut planned.object).filter(|object| is_workload(object)) {
        let name = planned.meta().name.clone();
        if let Some(old) = unmarked_workload(stored, &name)
            && old.kind_of() == planned.kind_of()
            && let Some(candidate) = without_restart_policies(planned)
            && keeps_pods(old, &candidate)
        {
            *planned = candidate;
            kept.insert(name);
        } else if let Some(meta) = planned.meta_mut() {
            meta.annotations.insert(MARKER.to_owned(), MARKER_VALUE.to_owned());
        }
    }

    kept
}

/// `None` for a Job, which has no such policies.
fn without_restart_policies(workload: &Object) -> Option<Object> {
    let mut json = workload.to_json();
    let metadata = json.pointer_mut("/spec/template/metadata")?.as_object_mut()?;

    let annotations = metadata.get_mut("annotations")?.as_object_mut()?;
    annotations.remove(container_exits::ANNOTATION)?;
    if annotations.is_empty() {
        metadata.remove("annotations");
    }

    Object::from_json(Kind::Deployment, json).ok()
}

fn is_workload(object: &Object) -> bool {
    matches!(object.kind_of(), Some(Kind::Deployment | Kind::Job))
}

fn unmarked_workload<'a>(stored: &'a [Object], name: &str) -> Option<&'a Object> {
    let workload = stored.iter().find(|object| is_workload(object) && object.meta().name == name)?;
    (!workload.meta().annotations.contains_key(MARKER)).then_some(workload)
}

/// What happens to a service whose unmarked workload gets new pods.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Recreation {
    /// All its data is in volumes that the new pods mount too.
    Harmless,
    /// Its image has a `VOLUME` at this path, which has been a part of the container and would be empty.
    EmptiesPath(String),
    /// Nobody knows whether its image has such a `VOLUME`.
    UnknownImage,
}

impl Recreation {
    /// `None` if the service's workload is marked, is new, or keeps its pods.
    #[must_use]
    pub fn of(service: &PlannedService, plan: &ComposePlan, stored: &[Object], facts: &ClusterFacts) -> Option<Self> {
        let old = unmarked_workload(stored, &service.workload)?;
        if old.kind_of() == Some(service.workload_kind) && !facts.replaced_workloads.contains(&service.workload) {
            return None;
        }
        if old.kind_of() == Some(Kind::Job) {
            return Some(Recreation::Harmless);
        }

        // A service that joins the pod has no data yet.
        let Some(old_paths) = mount_paths(&templates::pod_of(old)?, service) else { return Some(Recreation::Harmless) };
        let Some(image) = facts.images.of_services.get(&service.name) else { return Some(Recreation::UnknownImage) };

        let mut planned = plan.objects.iter().map(|planned| &planned.object);
        let new = planned.find(|object| is_workload(object) && object.meta().name == service.workload)?;
        let new_paths = mount_paths(&templates::pod_of(new)?, service)?;

        let is_of_image = |path: &str| image.volumes.iter().any(|own| Path::new("/").join(own) == Path::new(path));
        let emptied = new_paths.into_iter().find(|path| is_of_image(path) && !old_paths.contains(path));
        Some(emptied.map_or(Recreation::Harmless, Recreation::EmptiesPath))
    }

    /// Says what would happen to `service`.
    #[must_use]
    pub fn describe(&self, service: &str) -> String {
        let consequence = match self {
            Recreation::Harmless => "Its volumes keep their data".to_owned(),
            Recreation::EmptiesPath(path) => format!("They would lack its data in {path}, its image's VOLUME"),
            Recreation::UnknownImage => {
                "They would lack its data in any VOLUME of its image, which is unknown".to_owned()
            }
        };

        format!("service {service} needs new pods once, because an earlier release has started it. {consequence}")
    }
}

/// `None` if the pod lacks the service's container.
fn mount_paths(pod: &Pod, service: &PlannedService) -> Option<BTreeSet<String>> {
    let container = pod.spec().all_containers().find(|container| container.name == service.container)?;
    Some(container.volume_mounts.iter().map(|mount| mount.mount_path.clone()).collect())
}
