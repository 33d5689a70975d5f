//! An index of the relations between PersistentVolumes, PVCs, VolumeAttachments and pods, which avoids full scans.
//! Volumes and attachments arrive as JSON-encoded objects (`Document`).

use std::collections::BTreeSet;

use minipod_api_types::{PersistentVolumePhase, VolumeAttachment};
use minipod_proto::{
    Kind, Resource, claims,
    quantity::Quantity,
    v1::{Document, Object, PersistentVolumeClaim as Claim, Pod},
};

use crate::volume::Volume;

/// Annotation of an attachment: the driver's volume handle. The PersistentVolume may be deleted before the attachment.
pub const HANDLE: &str = "minipod.dev/volume-handle";

/// A query to the [`StorageIndex`]. Each variant says which name the query needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StorageQuery {
    /// The volumes whose `claimRef` has this `namespace/name`.
    VolumesOfClaim,
    /// The volumes with this `volumeHandle`, of any driver.
    VolumesOfHandle,
    /// The volumes of this class that have no `claimRef`, ordered by [`Volume::rank`].
    FreeVolumes,
    /// The volumes of this class whose phase is not `Bound`.
    UnboundVolumes,
    /// The PVCs that refer to this volume, or whose node-local directory it represents.
    ClaimsOfVolume,
    /// The *waiting* PVCs of this class: they refer to no volume, and have no directory on a node.
    WaitingClaims,
    /// The waiting PVCs that have selected this node.
    WaitingOnNode,
    /// The bound pods with the PVC of this `namespace/name`.
    PodsOfClaim,
    /// The pods on this node that have PVCs.
    PodsOnNode,
    /// The attachments with this handle in their annotation [`HANDLE`].
    AttachmentsOfHandle,
    /// The attachments that refer to this volume.
    AttachmentsOfVolume,
    /// The attachments to this node.
    AttachmentsOnNode,
}

/// The keys of the objects in each [`StorageQuery`].
#[derive(Debug, Default)]
pub struct StorageIndex(BTreeSet<Member>);

/// An index entry. The field order keeps the results of one query (a *group*) together.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Member {
    group: StorageQuery,
    name: Box<str>,
    /// Only free volumes have a rank.
    rank: Option<Box<(usize, Option<Quantity>)>>,
    key: Box<str>,
}

impl Member {
    fn new(group: StorageQuery, name: &str, key: &str) -> Member {
        Member { group, name: name.into(), rank: None, key: key.into() }
    }
}

impl StorageIndex {
    /// The kinds that an index keeps.
    pub const KINDS: [Kind; 4] =
        [Kind::PersistentVolume, Kind::PersistentVolumeClaim, Kind::VolumeAttachment, Kind::Pod];

    /// Applies a change to an object. Replaying changes that the index already has converges to the correct state.
    pub fn change(&mut self, before: Option<&Object>, after: Option<&Object>) {
        for member in before.into_iter().flat_map(memberships) {
            self.0.remove(&member);
        }
        self.0.extend(after.into_iter().flat_map(memberships));
    }

    /// The keys of the matching objects, sorted by key unless the query specifies another order.
    pub fn keys<'a>(&'a self, group: StorageQuery, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.members(group, name).map(|member| &*member.key)
    }

    /// The [free volumes](StorageQuery::FreeVolumes) of the PVC's class that are large enough.
    pub fn free_volumes_for<'a>(&'a self, claim: &'a Claim) -> impl Iterator<Item = &'a str> {
        let wanted: Option<Quantity> = claims::size(claim).and_then(|size| size.parse().ok());
        let free = self.members(StorageQuery::FreeVolumes, claim.class());
        free.filter(move |member| member.rank.as_ref().is_some_and(|rank| rank.1 >= wanted)).map(|member| &*member.key)
    }

    fn members<'a>(&'a self, group: StorageQuery, name: &'a str) -> impl Iterator<Item = &'a Member> {
        let later = self.0.range(Member::new(group, name, "")..);
        later.take_while(move |member| member.group == group && *member.name == *name)
    }
}

fn memberships(object: &Object) -> Vec<Member> {
    let members = match object.kind_of() {
        Some(Kind::PersistentVolume) => object.as_document().and_then(Volume::read).as_ref().map(of_volume),
        Some(Kind::VolumeAttachment) => object.as_document().map(of_attachment),
        _ => object.as_claim().map(of_claim).or_else(|| object.as_pod().map(of_pod)),
    };
    members.unwrap_or_default()
}

fn of_volume(volume: &Volume) -> Vec<Member> {
    let member = |group, name: &str| Member::new(group, name, &volume.meta.name);
    let class = &volume.spec.storage_class_name;
    let mut members = Vec::new();
    if let Some(claim) = volume.claim_key() {
        members.push(member(StorageQuery::VolumesOfClaim, &claim));
    } else {
        members.push(Member { rank: Some(Box::new(volume.rank())), ..member(StorageQuery::FreeVolumes, class) });
    }

    if volume.status.phase != PersistentVolumePhase::Bound {
        members.push(member(StorageQuery::UnboundVolumes, class));
    }

    members.extend(volume.csi().map(|csi| member(StorageQuery::VolumesOfHandle, &csi.volume_handle)));
    members
}

fn of_claim(claim: &Claim) -> Vec<Member> {
    let key = claim.key();
    let mut members = Vec::new();
    if !claim.volume_name().is_empty() {
        members.push(Member::new(StorageQuery::ClaimsOfVolume, claim.volume_name(), &key));
    } else if !claim.is_directory() || claim.prefers_volume() {
        members.push(Member::new(StorageQuery::WaitingClaims, claim.class(), &key));
        members.extend(claim.selected_node().map(|node| Member::new(StorageQuery::WaitingOnNode, node, &key)));
    }

    members.extend(claim.node().map(|_| Member::new(StorageQuery::ClaimsOfVolume, &claim.own_volume_name(), &key)));
    members
}

fn of_pod(pod: &Pod) -> Vec<Member> {
    let key = pod.key();
    let names = claims::all_of_pod(pod);
    let Some(node) = pod.node_name().filter(|_| !names.is_empty()) else { return Vec::new() };
    let of_claim = |name: &String| Member::new(StorageQuery::PodsOfClaim, &format!("{}/{name}", pod.namespace()), &key);
    names.iter().map(of_claim).chain([Member::new(StorageQuery::PodsOnNode, node, &key)]).collect()
}

fn of_attachment(document: &Document) -> Vec<Member> {
    let meta = document.meta();
    let spec = VolumeAttachment::of_document(document).spec;
    let named = [
        (StorageQuery::AttachmentsOnNode, Some(&spec.node_name)),
        (StorageQuery::AttachmentsOfVolume, spec.source.persistent_volume_name.as_ref()),
        (StorageQuery::AttachmentsOfHandle, meta.annotations.get(HANDLE)),
    ];
    named.into_iter().filter_map(|(group, name)| Some(Member::new(group, name?, &meta.name))).collect()
}
