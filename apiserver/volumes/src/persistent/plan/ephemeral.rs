//! Creates the PVCs for a pod's generic ephemeral volumes. The pod owns them, so the garbage collector deletes them
//! with it.

use minipod_api_types::ClusterView;
use minipod_decisions::owner::reference_to;
use minipod_proto::{
    Kind, Resource, claims,
    v1::{ObjectMeta, PersistentVolumeClaim as Claim, PersistentVolumeClaimTemplate, Pod},
};

/// The next step for one ephemeral volume.
#[derive(Debug, Clone, PartialEq)]
pub enum EphemeralStep {
    /// Creates the claim.
    Create(Claim),
    /// Replaces the claim, if the stored one still has this resourceVersion.
    Put(Claim),
    /// Another PVC has the name. The string is the message for users.
    Conflict(String),
}

/// The next steps for a pod.
#[must_use]
pub fn plan(pod: &Pod, view: &dyn ClusterView) -> Vec<EphemeralStep> {
    if pod.is_terminating() || pod.is_terminal() {
        return Vec::new();
    }

    let steps = pod.spec().volumes.iter().filter_map(|volume| {
        let template = volume.ephemeral.as_ref()?.volume_claim_template.as_ref()?;
        let name = claims::of_volume(pod, volume)?;
        match view.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", pod.namespace())) {
            Some(stored) => follow(pod, stored.as_claim()?),
            None => Some(EphemeralStep::Create(new_claim(pod, name, template))),
        }
    });
    steps.collect()
}

fn follow(pod: &Pod, claim: &Claim) -> Option<EphemeralStep> {
    if let Err(why) = claims::check_owner(pod, claim) {
        return Some(EphemeralStep::Conflict(why));
    }
    // A pod with a preset `nodeName` is bound before its PVC exists, so scheduling has not chosen a node for the
    // directory with which the built-in provisioner backs the PVC.
    let node = pod.node_name().filter(|_| claim.is_directory() && claim.node().is_none())?;
    let mut next = claim.clone();
    next.bind(node);
    Some(EphemeralStep::Put(next))
}

fn new_claim(pod: &Pod, name: String, template: &PersistentVolumeClaimTemplate) -> Claim {
    let owner = reference_to(&pod.clone().into());
    let ObjectMeta { labels, mut annotations, .. } = template.metadata.clone().unwrap_or_default();
    annotations.extend(pod.node_name().map(|node| (claims::SELECTED_NODE.to_owned(), node.to_owned())));
    let namespace = pod.namespace().to_owned();
    let meta = ObjectMeta { name, namespace, labels, annotations, owner_references: vec![owner], ..Default::default() };
    Claim { metadata: Some(meta), spec: template.spec.clone(), ..Claim::default() }
}
