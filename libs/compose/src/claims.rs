//! Creates the PersistentVolumeClaims (PVCs) of a Compose project, and keeps services that share a PVC on the same
//! node.

use std::collections::{BTreeMap, BTreeSet};

use minipod_compose_file::{ComposeProblem, FileLocation};
use minipod_proto::{
    Kind,
    claims::ONE_NODE,
    v1::{PersistentVolumeClaimVolumeSource, Volume},
};
use serde_json::json;

use crate::{
    draft::{PodDraft, ProjectDraft},
    extension::VolumeExtension,
    groups::ServiceGroup,
    names::{label_of, object_name},
    object_set::DraftObject,
    resources::NODE_LABEL,
    unsupported_keys::LABELS,
};

/// The built-in StorageClass does not enforce a size.
const DEFAULT_SIZE: &str = "1Gi";

/// The pod volume for a PVC.
pub(crate) fn volume_of(claim: &str) -> Volume {
    let source = PersistentVolumeClaimVolumeSource { claim_name: claim.to_owned(), read_only: false };
    Volume { name: label_of(&[claim]), persistent_volume_claim: Some(source), ..Volume::default() }
}

/// Adds a PVC. `key` is the Compose key that declares it.
pub(crate) fn add(
    draft: &mut ProjectDraft,
    name: &str,
    (location, key): (&FileLocation, String),
    own: &VolumeExtension,
) {
    let defaults = &draft.volume_defaults;
    let size = own.size.as_deref().or(defaults.size.as_deref()).unwrap_or(DEFAULT_SIZE);
    let mut spec = json!({"accessModes": [ONE_NODE], "resources": {"requests": {"storage": size}}});
    if let Some(class) = own.class.as_deref().or(defaults.class.as_deref()) {
        spec["storageClassName"] = class.into();
    }

    let kind = Kind::PersistentVolumeClaim;
    let name = name.to_owned();
    let location = location.clone();
    draft.add(DraftObject { kind, name, key, location, owner: None, fields: json!({"spec": spec}) }, &[]);
}

/// Creates PVCs for the top-level `volumes`, and returns a map from volume name to PVC name.
pub(crate) fn of_named_volumes<'a>(draft: &mut ProjectDraft<'a>) -> BTreeMap<&'a str, String> {
    let mut claims = BTreeMap::new();
    for (name, volume) in &draft.project.volumes {
        let key = format!("volumes.{name}");
        let diagnostics = &mut draft.diagnostics;
        let extension = VolumeExtension::read(volume.minipod.as_ref(), format!("{key}.x-minipod"), diagnostics);
        if volume.external {
            let claim = object_name(volume.name.as_ref().map_or(name, |name| &name.value));
            let advice = format!("is external: create the PersistentVolumeClaim {claim}, or remove `external`");
            draft.objects.add_external(
                Kind::PersistentVolumeClaim,
                &claim,
                ComposeProblem::new(&volume.location, &key, advice),
                &[],
            );
            if let Some(section) = &volume.minipod {
                diagnostics.without_effect(&section.location, format!("{key}.x-minipod"), "the volume is external");
            }

            claims.insert(name.as_str(), claim);
            continue;
        }

        let driver = volume.driver.iter().filter(|driver| driver.value != "local");
        if let Some(option) = driver.chain(volume.driver_opts.values()).next() {
            let message = "drivers and their options are not supported: mount a path of the node, name a StorageClass \
                           in `x-minipod: {class: NAME}`, or create a claim and write `external: true`";
            diagnostics.refuse(&option.location, &key, message);
        }

        if let Some(own_name) = &volume.name {
            diagnostics.without_effect(&own_name.location, format!("{key}.name"), "the claim is named after the key");
        }
        if let Some(label) = volume.labels.values().next() {
            diagnostics.without_effect(&label.location, format!("{key}.labels"), LABELS);
        }

        let claim = label_of(&[name]);
        add(draft, &claim, (&volume.location, key), &extension);
        claims.insert(name.as_str(), claim);
    }

    claims
}

/// Keeps pods that share PVCs on one node.
///
/// A PVC is provisioned on the node of the first pod that uses it. If two pods landed on different nodes, a third that
/// shares a PVC with each could never start. So all pods linked through PVCs reference one common PVC, even if they do
/// not mount it. Unlike pod affinity, this also works while the other pods do not exist, and the PVCs move together.
pub(crate) fn colocate_pods_sharing_claims(draft: &mut ProjectDraft, groups: &[ServiceGroup], pods: &mut [PodDraft]) {
    let mut users: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (position, pod) in pods.iter().enumerate() {
        pod.claims.iter().for_each(|claim| users.entry(claim.clone()).or_default().push(position));
    }

    let mut by_use: Vec<String> = users.keys().cloned().collect();
    by_use.sort_by_key(|claim| std::cmp::Reverse(users[claim].len()));
    for common in by_use {
        let mut linked = BTreeSet::new();
        let mut pending = vec![common.clone()];
        while let Some(claim) = pending.pop() {
            for position in users.remove(&claim).unwrap_or_default() {
                if linked.insert(position) {
                    pending.extend(pods[position].claims.iter().cloned());
                }
            }
        }

        let node = linked.iter().find_map(|position| pods[*position].spec.node_selector.get(NODE_LABEL).cloned());
        for position in linked {
            let pod = &mut pods[position];
            let leader = groups[position].leader();
            pod.add_volume(volume_of(&common));
            if let Some(node) = &node
                && pod.spec.node_selector.entry(NODE_LABEL.to_owned()).or_insert_with(|| node.clone()) != node
            {
                let message = "shares volumes with a service that names another node: name the same node";
                draft.diagnostics.refuse(&leader.service.location, leader.key(""), message);
            }
        }
    }

    for (group, pod) in groups.iter().zip(pods) {
        pod.claims.iter().for_each(|claim| draft.objects.add_users(Kind::PersistentVolumeClaim, claim, &group.names()));
    }
}
