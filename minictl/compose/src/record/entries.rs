//! Derives the entries of the [`ProjectRecord`] from a plan. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use minictl_core::objects;
use minipod_api_types::image_pins::without_digest;
use minipod_api_types::{Ingress, Service, ServiceType};
use minipod_compose::ComposePlan;
use minipod_proto::publishing::{ADDRESS_ANNOTATION, ALL_NODES, NODES_ANNOTATION};
use minipod_proto::v1::{Object, Volume};
use minipod_proto::{Kind, templates};

use super::super::changes::ServiceGroup;
use super::super::closing::accepts_external_traffic;
use super::super::origin::ObjectOrigin;
use super::format::{MountSource, PersistentMount, ProjectRecord, StartCondition, WorkloadRecord};

/// The entry of each group, by workload name. `digest_of` gives the version of a workload's image that has no digest in
/// the plan.
pub fn of_groups(
    plan: &ComposePlan,
    groups: &[&ServiceGroup<'_>],
    digest_of: impl Fn(&Object, &str) -> Option<String>,
) -> BTreeMap<String, WorkloadRecord> {
    let mut outlines = outlines(plan);
    let mut entries = BTreeMap::new();

    for group in groups {
        let name = &group.workload.meta().name;
        let entry = WorkloadRecord {
            images: images(group.workload, &digest_of),
            volumes: persistent_mounts(group.workload),
            ports: group.needs.iter().copied().flat_map(openings).collect(),
            objects: group.needs.iter().copied().map(objects::name).collect(),
            ..outlines.remove(name.as_str()).unwrap_or_default()
        };
        entries.insert(name.clone(), entry);
    }

    entries
}

/// The services and the dependencies of each workload, including those that the command line leaves out.
fn outlines(plan: &ComposePlan) -> BTreeMap<&str, WorkloadRecord> {
    let workloads: BTreeMap<&str, &str> =
        plan.services.iter().map(|service| (service.name.as_str(), service.workload.as_str())).collect();
    let mut outlines: BTreeMap<&str, WorkloadRecord> = BTreeMap::new();

    for service in &plan.services {
        let mut depends_on: BTreeMap<String, StartCondition> = BTreeMap::new();
        for awaited in &service.waits_for {
            let Some(workload) = workloads.get(awaited.service.as_str()) else { continue };
            let strongest = depends_on.entry((*workload).to_owned()).or_insert(StartCondition::Started);
            *strongest = StartCondition::from(awaited.condition).max(*strongest);
        }
        let depth = depends_on.keys().filter_map(|name| outlines.get(name.as_str())).map(|other| other.depth + 1).max();

        let outline = outlines.entry(&service.workload).or_default();
        outline.services.push(service.name.clone());
        outline.depth = depth.unwrap_or(0);
        outline.depends_on = depends_on;
    }

    outlines
}

fn images(workload: &Object, digest_of: &impl Fn(&Object, &str) -> Option<String>) -> BTreeMap<String, String> {
    let pod = templates::pod_of(workload).unwrap_or_default();
    let mut images = BTreeMap::new();

    for container in pod.spec().all_containers() {
        let reference = &container.image;
        let written = reference.split_once('@').map(|(_, digest)| digest.to_owned());
        let digest = written.or_else(|| digest_of(workload, reference));
        images.insert(without_digest(reference).to_owned(), digest.unwrap_or_default());
    }

    images
}

/// The mounts of a workload whose data outlives its pods.
pub fn persistent_mounts(workload: &Object) -> Vec<PersistentMount> {
    let pod = templates::pod_of(workload).unwrap_or_default();
    let mut mounts = Vec::new();

    for container in pod.spec().all_containers() {
        for mount in &container.volume_mounts {
            let volume = pod.spec().volumes.iter().find(|volume| volume.name == mount.name);
            let Some(source) = volume.and_then(persistent_source) else { continue };

            mounts.push(PersistentMount {
                container: container.name.clone(),
                path: mount.mount_path.clone(),
                source,
                sub_path: mount.sub_path.clone(),
            });
        }
    }

    mounts
}

fn persistent_source(volume: &Volume) -> Option<MountSource> {
    let claim = volume.persistent_volume_claim.as_ref().map(|claim| MountSource::Claim(claim.claim_name.clone()));
    claim.or_else(|| Some(MountSource::HostPath(volume.host_path.as_ref()?.path.clone())))
}

/// The ways in from outside the cluster that an object opens, in words.
pub fn openings(object: &Object) -> BTreeSet<String> {
    if templates::pod_of(object).is_some_and(|pod| pod.spec().host_network) {
        return ["all its ports, in the network of its node".to_owned()].into();
    }
    if !accepts_external_traffic(object) {
        return BTreeSet::new();
    }

    let mut openings = BTreeSet::new();
    if object.kind_of() == Some(Kind::Ingress) {
        for rule in Ingress::of(object).spec.rules {
            openings.extend(rule.http().paths.iter().map(|path| format!("{}{}", rule.host, path.path)));
        }
        return openings;
    }

    let spec = Service::of(object).spec;
    let prefix = if spec.r#type == ServiceType::NodePort { "a node port for " } else { "" };
    let place = place_of(object);
    spec.ports.iter().map(|port| format!("{prefix}{}/{} {place}", port.protocol, port.port)).collect()
}

fn place_of(service: &Object) -> String {
    let annotations = &service.meta().annotations;
    let nodes = annotations.get(NODES_ANNOTATION).filter(|selector| selector.trim() != ALL_NODES);

    match (annotations.get(ADDRESS_ANNOTATION), nodes) {
        (None, None) => "on all nodes".to_owned(),
        (None, Some(nodes)) => format!("on the nodes with {nodes}"),
        (Some(address), None) => format!("at {address}"),
        (Some(address), Some(nodes)) => format!("at {address} on the nodes with {nodes}"),
    }
}

impl ProjectRecord {
    pub fn set_origin(&mut self, origin: &ObjectOrigin) {
        self.project.clone_from(&origin.project);
        self.directory.clone_from(&origin.directory);
        self.files.clone_from(&origin.files);
    }

    /// Records a workload that has come up. If `up` has not written it, it keeps the digests of its last entry, because
    /// an undo or an automatic update is no `up`.
    pub fn enter(&mut self, name: &str, mut entry: WorkloadRecord, is_written: bool) {
        if let Some(old) = self.workloads.get(name)
            && !is_written
            && old.images.keys().eq(entry.images.keys())
        {
            entry.images.clone_from(&old.images);
        }

        self.workloads.insert(name.to_owned(), entry);
    }
}
