//! Explains why a pod must wait for its PVCs, regardless of the node.

use minipod_api_types::PersistentVolumePhase;
use minipod_proto::{Resource, claims, unsupported, v1::PersistentVolumeClaim as Claim};

use crate::Inventory;

/// Why a PVC has no usable volume. Each variant has a user-facing message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum VolumeWaitReason {
    /// The PVC has found its volume, and the API server is about to bind the two.
    Binding(String),
    /// A provisioner has to create the volume.
    Provisioner(String),
    /// No volume fits, and no provisioner will create one.
    NoVolume(String),
    /// The PVC's volume no longer exists.
    Lost(String),
}

impl VolumeWaitReason {
    /// The message for users.
    #[must_use]
    pub fn into_message(self) -> String {
        let (VolumeWaitReason::Binding(text)
        | VolumeWaitReason::Provisioner(text)
        | VolumeWaitReason::NoVolume(text)
        | VolumeWaitReason::Lost(text)) = self;
        text
    }

    /// Whether the wait should resolve without user action.
    #[must_use]
    pub fn is_in_progress(&self) -> bool {
        matches!(self, VolumeWaitReason::Binding(_) | VolumeWaitReason::Provisioner(_))
    }
}

impl Inventory {
    /// Why no node can be chosen for a pod with these PVCs, none of which is a built-in directory volume. While any PVC
    /// still needs a node, PVCs that already have one are ignored, because only scheduling the pod can select that
    /// node.
    #[must_use]
    pub fn wait_of_pod(&self, claims: &[&Claim]) -> Option<VolumeWaitReason> {
        let has_open_claim = claims.iter().any(|claim| self.needs_node(claim));
        let counted =
            claims.iter().filter(|it| !(has_open_claim && it.selected_node().is_some() && it.volume_name().is_empty()));
        counted.filter_map(|claim| self.volume_wait_reason(claim)).min_by_key(VolumeWaitReason::is_in_progress)
    }

    /// `None` if the PVC has its volume, or only waits for its first pod.
    #[must_use]
    pub fn volume_wait_reason(&self, claim: &Claim) -> Option<VolumeWaitReason> {
        if !claim.volume_name().is_empty() {
            return self.wait_for_named(claim);
        }

        let name = claim.name();
        let class_name = claim.class();
        let class = self.classes.get(class_name);
        let provisioner = class.and_then(|class| class.external_provisioner());
        let has_offer = self.offers(claim).next().is_some();
        let is_promised = self.volumes().any(|volume| volume.is_prebound_to(claim));
        if !is_promised && self.needs_node(claim) && (has_offer || provisioner.is_some()) {
            return None;
        }
        if is_promised || (has_offer && claim.selected_node().is_none()) {
            return Some(being_bound(claim));
        }

        if let Some(provisioner) = provisioner {
            let node_suffix = claim.selected_node().map(|node| format!(" for node {node}")).unwrap_or_default();
            return Some(VolumeWaitReason::Provisioner(format!(
                "persistentvolumeclaim {name:?} waits until the provisioner {provisioner} has made its volume{node_suffix}. \
                 If this lasts, read the PVC's events, and check that the provisioner runs"
            )));
        }

        let of_class = self.volumes().filter(|volume| volume.spec.storage_class_name == class_name);
        let mut near = of_class.filter(|volume| volume.status.phase != PersistentVolumePhase::Bound);
        let near =
            near.find_map(|volume| Some(format!("The volume {:?} {}", volume.meta.name, volume.refusal(claim)?)));
        if let Some(near) = near.filter(|_| class_name != claims::CLASS) {
            return Some(VolumeWaitReason::NoVolume(format!(
                "no available PersistentVolume fits persistentvolumeclaim {name:?}. {near}"
            )));
        }

        let why = match class {
            _ if class_name.is_empty() => "it has no storage class".to_owned(),
            None => format!("its storage class {class_name:?} does not exist"),
            Some(class) if class.provisioner == claims::PROVISIONER && claim.why_no_directory().is_none() => {
                format!("its class {class_name:?} is new, or has invalid parameters")
            }
            Some(_) => claim.why_no_directory().unwrap_or_else(|| format!("its class {class_name:?} makes none")),
        };
        Some(VolumeWaitReason::NoVolume(format!(
            "no available PersistentVolume fits persistentvolumeclaim {name:?}, and {why}"
        )))
    }

    fn wait_for_named(&self, claim: &Claim) -> Option<VolumeWaitReason> {
        let subject = format!("PersistentVolume {:?} of persistentvolumeclaim {:?}", claim.volume_name(), claim.name());
        if claim.is_lost() {
            return Some(VolumeWaitReason::Lost(format!(
                "the {subject} is gone or is bound to another PVC, so this one is Lost"
            )));
        }

        let Some(volume) = self.volumes.get(claim.volume_name()) else {
            // A scheduler may see a PVC before its new volume.
            let is_new = claim.is_bound() || claim.selected_node().is_some();
            let text = format!("the {subject} does not exist");
            return Some(if is_new { VolumeWaitReason::Binding(text) } else { VolumeWaitReason::NoVolume(text) });
        };

        if let Some(why) = volume.refusal(claim) {
            return Some(VolumeWaitReason::NoVolume(format!("the {subject} {why}")));
        }

        for source in volume.spec.sources().keys() {
            if let Some(advice) = unsupported::volume_alternative(source) {
                return Some(VolumeWaitReason::NoVolume(format!(
                    "nodes cannot mount the type {source} of the {subject}: {advice}"
                )));
            }
        }

        (!claim.is_bound() || !volume.is_bound_to(claim)).then(|| being_bound(claim))
    }
}

fn being_bound(claim: &Claim) -> VolumeWaitReason {
    VolumeWaitReason::Binding(format!(
        "persistentvolumeclaim {:?} is not bound to its PersistentVolume yet",
        claim.name()
    ))
}
