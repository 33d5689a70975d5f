//! Decides whether a pod can move to another revision [in place](minipod_proto::in_place), and what it then looks like.
//!
//! A container is *replaceable* unless it is a plain init container, which has done its work for the whole pod. Of such
//! a container, the image, the command, the environment and the mounted ConfigMaps and Secrets may change.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use minipod_api_types::{image_pins::ImagePins, revision_record::HASH_LABEL};
use minipod_proto::{
    Resource,
    image_pins::POD_ANNOTATION,
    images,
    in_place::RESTART_PREFIX,
    injected_sidecars,
    v1::{Container, ContainerVersion, InPlaceUpdate, Pod, PodSpec, Time, Volume},
    validate::changed_fields,
};

use crate::ObjectRef;

/// What the pods of one revision run.
pub struct RevisionContent {
    /// The template, which refers to the revision's copies of its ConfigMaps and Secrets.
    pub pod: Pod,
    /// The content of its images.
    pub pins: ImagePins,
}

/// The difference between two revisions, if it allows an update in place.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ContainerChanges {
    /// The containers to replace.
    pub containers: BTreeSet<String>,
    /// The ConfigMap and Secret volumes that are changed, added or removed.
    pub volumes: BTreeSet<String>,
}

/// A difference that needs a new pod: the path of its field, such as `spec.containers[0].resources`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FixedField(pub String);

/// The move of one pod to another ReplicaSet.
#[derive(Debug, Clone, PartialEq)]
pub struct PodRevision {
    /// The pod.
    pub target: ObjectRef,
    /// The uid of its present ReplicaSet.
    pub owner: String,
    /// The pod that the other ReplicaSet would create.
    pub wanted: Pod,
    /// How the two ReplicaSets differ.
    pub changes: ContainerChanges,
}

impl RevisionContent {
    /// What changes for a pod that moves from this revision to `new`.
    ///
    /// # Errors
    /// With the first field that needs a new pod.
    pub fn changes_to(&self, new: &RevisionContent) -> Result<ContainerChanges, FixedField> {
        let old_fixed = fixed_part(&self.pod);
        require_equal(&old_fixed, &fixed_part(&new.pod))?;
        if let Some((image, _)) =
            images::of_spec(old_fixed.spec()).find(|(image, _)| !image.is_empty() && !self.has_same_content(new, image))
        {
            return Err(FixedField(format!("the image {image}")));
        }

        let old_spec = self.pod.spec();
        let new_spec = new.pod.spec();
        let volumes = changed_volumes(old_spec, new_spec);
        let containers: BTreeSet<String> = old_spec
            .all_containers()
            .zip(new_spec.all_containers())
            .filter(|(before, after)| {
                before != after
                    || restart_time(&self.pod, after) != restart_time(&new.pod, after)
                    || !self.has_same_content(new, &after.image)
                    || after.volume_mounts.iter().any(|mount| volumes.contains(&mount.name))
            })
            .map(|(_, after)| after.name.clone())
            .collect();

        let mut init_containers = new_spec.init_containers.iter().filter(|container| !container.is_sidecar());
        match init_containers.find(|container| containers.contains(&container.name)) {
            Some(init) => Err(FixedField(format!("metadata.annotations.{RESTART_PREFIX}{}", init.name))),
            None => Ok(ContainerChanges { containers, volumes }),
        }
    }

    /// Images that exist only on individual nodes have no pin in either revision.
    fn has_same_content(&self, other: &RevisionContent, image: &str) -> bool {
        match (self.pins.get(image), other.pins.get(image)) {
            (Some(own), Some(others)) => own.is_same_content(others),
            (own, others) => own == others,
        }
    }
}

impl ContainerChanges {
    /// Whether one of the containers can write to a PVC or a host path of this pod.
    pub fn touches_data(&self, spec: &PodSpec) -> bool {
        let containers = spec.all_containers().filter(|container| self.containers.contains(&container.name));
        containers.flat_map(writable_volumes).filter_map(|name| volume(spec, name)).any(holds_data)
    }

    /// Adds the containers that restart with a changed one. `rules` is a list such as `app=db,worker=app`.
    pub fn add_dependents(&mut self, rules: &str, spec: &PodSpec) {
        let is_replaceable = |name: &str| {
            spec.containers.iter().any(|app| app.name == name)
                || spec.container(name).is_some_and(Container::is_sidecar)
        };
        let rules =
            || rules.split(',').filter_map(|rule| rule.split_once('=')).filter(|(name, _)| is_replaceable(name));

        while let Some((dependent, _)) =
            rules().find(|(dependent, cause)| self.containers.contains(*cause) && !self.containers.contains(*dependent))
        {
            self.containers.insert(dependent.to_owned());
        }
    }

    /// The containers, as the object of a sentence.
    pub fn describe(&self) -> String {
        let names: Vec<&str> = self.containers.iter().map(String::as_str).collect();
        match names[..] {
            [] => "no container".to_owned(),
            [only] => format!("only container {only}"),
            _ => format!("only the containers {}", names.join(", ")),
        }
    }
}

impl PodRevision {
    /// The `stored` pod with its new owner and containers. `admitted` is [`PodRevision::wanted`] as admission leaves it.
    ///
    /// # Errors
    /// If the stored pod differs in a field that cannot change, for example because a webhook has added it.
    pub fn apply(&self, stored: &Pod, admitted: &Pod, now: Time) -> Result<Pod, FixedField> {
        let mut pod = stored.clone();
        injected_sidecars::hide(&mut pod)
            .map_err(|_| FixedField(format!("metadata.annotations.{}", injected_sidecars::ANNOTATION)))?;
        let before = pod.spec().clone();
        self.take_containers(pod.spec_mut(), admitted.spec())?;
        let volumes = changed_volumes(&before, pod.spec()).into_iter().collect();
        injected_sidecars::show(&mut pod);

        take_owner(&mut pod, admitted);
        pod.meta_mut().generation += 1;
        let generation = pod.meta().generation;
        let new_owner = pod.meta().controller().map(|owner| owner.uid.as_str()).unwrap_or_default();
        let containers = self.next_versions(before.in_place_update(), new_owner, generation);

        let update =
            InPlaceUpdate { generation, time: Some(now), previous_owner: self.owner.clone(), containers, volumes };
        pod.spec_mut().additions.get_or_insert_default().in_place_update = Some(update);
        Ok(pod)
    }

    fn take_containers(&self, spec: &mut PodSpec, admitted: &PodSpec) -> Result<(), FixedField> {
        let stored = spec.clone();
        let mut volumes: BTreeSet<&str> = self.changes.volumes.iter().map(String::as_str).collect();

        let containers = spec.init_containers.iter_mut().chain(&mut spec.containers);
        for container in containers.filter(|container| self.changes.containers.contains(&container.name)) {
            let name = container.name.clone();
            let wanted = admitted.container(&name).ok_or_else(|| FixedField(format!("container {name}")))?;

            // The pod may have been resized.
            let next = Container { resources: container.resources.clone(), ..wanted.clone() };
            let fields = changed_fields(&fixed_container(container, &stored), &fixed_container(&next, admitted));
            if let Some(field) = fields.first() {
                return Err(FixedField(format!("{field} of container {name}")));
            }

            volumes.extend(used_volumes(wanted).filter(|name| is_configuration(admitted, name)));
            *container = next;
        }

        for name in volumes {
            let position = spec.volumes.iter().position(|volume| volume.name == name);
            match (position, volume(admitted, name)) {
                (Some(position), Some(wanted)) => spec.volumes[position] = wanted.clone(),
                (Some(position), None) => drop(spec.volumes.remove(position)),
                (None, wanted) => spec.volumes.extend(wanted.cloned()),
            }
        }

        Ok(())
    }

    /// A return to the previous ReplicaSet swaps the versions. So a container that the node has not stopped yet keeps
    /// running.
    fn next_versions(&self, last: Option<&InPlaceUpdate>, new_owner: &str, generation: i64) -> Vec<ContainerVersion> {
        let is_return = last.is_some_and(|last| last.previous_owner == new_owner);
        let mut versions = last.map(|last| last.containers.clone()).unwrap_or_default();
        for name in &self.changes.containers {
            if versions.iter().all(|version| version.name != *name) {
                versions.push(ContainerVersion { name: name.clone(), current: 0, previous: 0 });
            }
        }

        for version in &mut versions {
            let next = if is_return && version.previous != version.current {
                version.previous
            } else if self.changes.containers.contains(&version.name) {
                generation
            } else {
                version.current
            };
            version.previous = std::mem::replace(&mut version.current, next);
        }

        versions
    }
}

/// Copies the metadata that tells to which revision a pod belongs.
fn take_owner(pod: &mut Pod, admitted: &Pod) {
    let wanted = admitted.meta();
    let meta = pod.meta_mut();

    meta.owner_references.retain(|owner| owner.controller != Some(true));
    meta.owner_references.extend(wanted.controller().cloned());
    meta.labels.extend(wanted.labels.get(HASH_LABEL).map(|hash| (HASH_LABEL.to_owned(), hash.clone())));
    meta.annotations.retain(|key, _| !is_of_revision(key));
    meta.annotations.extend(wanted.annotations.clone().into_iter().filter(|(key, _)| is_of_revision(key)));
}

fn is_of_revision(annotation: &str) -> bool {
    annotation == POD_ANNOTATION || annotation.starts_with(RESTART_PREFIX)
}

fn restart_time<'a>(pod: &'a Pod, container: &Container) -> Option<&'a String> {
    pod.meta().annotations.get(&format!("{RESTART_PREFIX}{}", container.name))
}

fn require_equal(old: &Pod, new: &Pod) -> Result<(), FixedField> {
    let Some(mut path) = changed_fields(old, new).into_iter().next() else { return Ok(()) };

    // These lists lack their ConfigMaps and Secrets here, so an index would mislead.
    for list in [".volumes", ".volumeMounts"] {
        if let Some(start) = path.find(&format!("{list}[")) {
            path.truncate(start + list.len());
        }
    }
    Err(FixedField(path))
}

/// A template without all that may change in place.
fn fixed_part(pod: &Pod) -> Pod {
    let spec = pod.spec();
    let mut fixed = pod.clone();
    fixed.meta_mut().annotations.retain(|key, _| !key.starts_with(RESTART_PREFIX));
    let PodSpec { init_containers, containers, volumes, .. } = fixed.spec_mut();

    let sidecars = init_containers.iter_mut().filter(|container| container.is_sidecar());
    for container in sidecars.chain(containers) {
        *container = fixed_container(container, spec);
    }

    let used_by_init: BTreeSet<&str> = init_containers.iter().flat_map(used_volumes).collect();
    volumes.retain(|volume| !volume.is_configuration() || used_by_init.contains(volume.name.as_str()));
    fixed
}

fn fixed_container(container: &Container, spec: &PodSpec) -> Container {
    let mut fixed = Container {
        image: String::new(),
        image_pull_policy: String::new(),
        command: Vec::new(),
        args: Vec::new(),
        env: Vec::new(),
        env_from: Vec::new(),
        ..container.clone()
    };
    fixed.volume_mounts.retain(|mount| !is_configuration(spec, &mount.name));
    fixed
}

fn changed_volumes(old: &PodSpec, new: &PodSpec) -> BTreeSet<String> {
    let names = old.volumes.iter().chain(&new.volumes).map(|volume| &volume.name);
    names.filter(|name| volume(old, name) != volume(new, name)).cloned().collect()
}

fn used_volumes(container: &Container) -> impl Iterator<Item = &str> {
    let mounts = container.volume_mounts.iter().map(|mount| mount.name.as_str());
    mounts.chain(container.volume_devices.iter().map(|device| device.name.as_str()))
}

fn writable_volumes(container: &Container) -> impl Iterator<Item = &str> {
    let mounts = container.volume_mounts.iter().filter(|mount| !mount.read_only).map(|mount| mount.name.as_str());
    mounts.chain(container.volume_devices.iter().map(|device| device.name.as_str()))
}

fn volume<'a>(spec: &'a PodSpec, name: &str) -> Option<&'a Volume> {
    spec.volumes.iter().find(|volume| volume.name == name)
}

fn is_configuration(spec: &PodSpec, name: &str) -> bool {
    volume(spec, name).is_some_and(Volume::is_configuration)
}

fn holds_data(volume: &Volume) -> bool {
    volume.persistent_volume_claim.is_some() || volume.host_path.is_some()
}
