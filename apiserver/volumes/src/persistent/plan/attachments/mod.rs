//! Decides which CSI volumes are attached to which nodes. A VolumeAttachment asks the driver's attacher to attach a
//! volume, and the attacher's finalizer keeps a deleted one until the volume is detached.

mod triggers;

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::{CSIDriver, ClusterView, SharedObject, VolumeAttachment, VolumeAttachmentStatus};
use minipod_decisions::owner::document;
use minipod_proto::{
    Kind, Resource, claims, node_loss,
    v1::{AttachedVolume, Node, Object, ObjectMeta, Pod},
};
use minipod_volume_binding::{
    HANDLE, StorageIndex, StorageQuery,
    volume::{CsiVolume, Volume},
};
use serde_json::json;

use super::{StorageNotice, attachment_name, is_out_of_service, volume_by_name};

pub use self::triggers::{AttachmentTask, attachment_tasks_after};

/// The prefix of a CSI volume's name in the status of a node.
const PREFIX: &str = "kubernetes.io/csi/";

/// The next writes for one volume.
#[derive(Debug, Default)]
pub struct AttachmentPlan {
    /// New attachments. They are valid only if nobody else has created one since the view was read.
    pub attach: Vec<Object>,
    /// Attachments to delete.
    pub detach: Vec<Detach>,
    /// Events for the pods whose volume cannot be attached.
    pub notices: Vec<StorageNotice>,
}

/// The deletion of an attachment.
#[derive(Debug)]
pub struct Detach {
    /// The attachment.
    pub meta: ObjectMeta,
    /// Its node.
    pub node: String,
    /// The Node must still have this revision, because its agent may start using the volume. 0 for a deleted Node.
    pub node_revision: i64,
}

struct Attachment {
    meta: ObjectMeta,
    node: String,
    is_for_many_nodes: bool,
    status: VolumeAttachmentStatus,
}

impl Attachment {
    /// Whether minipod created the attachment, and it is not being deleted. An attachment with a different name belongs
    /// to a third party.
    fn is_ours_and_wanted(&self, csi: &CsiVolume) -> bool {
        self.meta.name == attachment_name(csi, &self.node) && self.meta.deletion_timestamp.is_none()
    }
}

type Attachments = BTreeMap<CsiVolume, Vec<Attachment>>;

/// Plans for the volume with this handle. Several PersistentVolumes may refer to it.
#[must_use]
pub fn plan(handle: &str, index: &StorageIndex, view: &dyn ClusterView) -> AttachmentPlan {
    let names: Vec<&str> = index.keys(StorageQuery::VolumesOfHandle, handle).collect();
    let of_volumes = names.iter().flat_map(|name| index.keys(StorageQuery::AttachmentsOfVolume, name));
    let keys: BTreeSet<&str> = of_volumes.chain(index.keys(StorageQuery::AttachmentsOfHandle, handle)).collect();
    let mut attachments = read_attachments(keys, view);
    attachments.retain(|csi, _| csi.volume_handle == handle);

    let volumes: Vec<Volume> = names.iter().filter_map(|name| volume_by_name(view, name)).collect();
    let mut plan = AttachmentPlan::default();
    let mut needed = BTreeSet::new();
    for volume in &volumes {
        let csi = volume.csi().filter(|csi| csi.volume_handle == handle && is_attach_required(&csi.driver, view));
        let Some(csi) = csi else { continue };
        for pod in users_of(volume, index, view).iter().filter_map(|user| user.as_pod()) {
            let node = view.get(Kind::Node, &pod.spec().node_name);
            if let Some(node) = serving(node.as_ref()) {
                needed.insert(attachment_name(&csi, node.name()));
                plan.provide(pod, volume, &csi, attachments.entry(csi.clone()).or_default());
            }
        }
    }

    for (csi, all) in &attachments {
        let unneeded = all.iter().filter(|attachment| !needed.contains(&attachment.meta.name));
        for Attachment { meta, node, .. } in unneeded.filter(|attachment| attachment.is_ours_and_wanted(csi)) {
            let stored = view.get(Kind::Node, node);
            let in_use = serving(stored.as_ref()).map(|node| &node.status().volumes_in_use);
            if in_use.is_none_or(|names| !names.contains(&name_in_status(csi))) {
                let node_revision = stored.as_ref().and_then(|node| node.as_node()).map_or(0, |node| node.revision());
                plan.detach.push(Detach { meta: meta.clone(), node: node.clone(), node_revision });
            }
        }
    }

    plan
}

/// The new `status.volumesAttached` of a node. `None` if the stored one is up to date, or the node is gone.
#[must_use]
pub fn attached_volumes(node: &str, index: &StorageIndex, view: &dyn ClusterView) -> Option<Vec<AttachedVolume>> {
    let object = view.get(Kind::Node, node)?;
    let stored = &object.as_node()?.status().volumes_attached;
    let mut next: Vec<AttachedVolume> =
        stored.iter().filter(|volume| !volume.name.starts_with(PREFIX)).cloned().collect();
    for (csi, all) in read_attachments(index.keys(StorageQuery::AttachmentsOnNode, node), view) {
        if all.iter().any(|attachment| attachment.is_ours_and_wanted(&csi) && attachment.status.attached) {
            next.push(AttachedVolume { name: name_in_status(&csi), ..Default::default() });
        }
    }

    (next != *stored).then_some(next)
}

fn serving(node: Option<&SharedObject>) -> Option<&Node> {
    node?.as_node().filter(|node| !is_out_of_service(node))
}

fn name_in_status(csi: &CsiVolume) -> String {
    format!("{PREFIX}{}^{}", csi.driver, csi.volume_handle)
}

impl AttachmentPlan {
    /// Attaches a volume for a pod, or reports why the pod must wait. `present` holds the volume's existing
    /// attachments.
    fn provide(&mut self, pod: &Pod, volume: &Volume, csi: &CsiVolume, present: &mut Vec<Attachment>) {
        let node = &pod.spec().node_name;
        let name = attachment_name(csi, node);
        let volume_name = &volume.meta.name;
        let is_for_many_nodes = volume.is_for_many_nodes();
        let is_blocking = |other: &&Attachment| other.node != *node && !(is_for_many_nodes && other.is_for_many_nodes);
        let problem = if let Some(own) = present.iter().find(|attachment| attachment.meta.name == name) {
            let error = own.status.attach_error.as_ref().filter(|_| !own.status.attached);
            error.map(|error| format!("AttachVolume.Attach failed for volume {volume_name:?} : {}", error.message))
        } else if let Some(other) = present.iter().find(is_blocking) {
            Some(format!(
                "Multi-Attach error for volume {volume_name:?}: only one node may use it, and it is attached to {}. \
                 If that machine is off, give its node the taint {}:NoExecute",
                other.node,
                node_loss::OUT_OF_SERVICE
            ))
        } else {
            let annotations = [(HANDLE.to_owned(), csi.volume_handle.clone())].into();
            let meta = ObjectMeta { name, annotations, ..ObjectMeta::default() };
            let source = json!({"persistentVolumeName": volume_name});
            let content = json!({"spec": {"attacher": csi.driver, "nodeName": node, "source": source}});
            self.attach.push(document(Kind::VolumeAttachment, meta.clone(), content));
            present.push(Attachment { meta, node: node.clone(), is_for_many_nodes, status: Default::default() });
            None
        };
        self.notices
            .extend(problem.map(|why| StorageNotice::warning(Kind::Pod, pod.meta(), "FailedAttachVolume", why)));
    }
}

fn read_attachments<'a>(keys: impl IntoIterator<Item = &'a str>, view: &dyn ClusterView) -> Attachments {
    let mut all = Attachments::new();
    for object in keys.into_iter().filter_map(|key| view.get(Kind::VolumeAttachment, key)) {
        if let Some((Some(csi), attachment)) = read_attachment(&object, view) {
            all.entry(csi).or_default().push(attachment);
        }
    }
    all
}

/// The attachment, paired with its volume if the handle is known.
fn read_attachment(object: &Object, view: &dyn ClusterView) -> Option<(Option<CsiVolume>, Attachment)> {
    let VolumeAttachment { spec, status, .. } = VolumeAttachment::of_document(object.as_document()?);
    let meta = object.meta().clone();
    let volume = volume_by_name(view, spec.source.persistent_volume_name());
    let handle = meta.annotations.get(HANDLE).cloned().or_else(|| Some(volume.as_ref()?.csi()?.volume_handle));
    let csi = handle.map(|volume_handle| CsiVolume { driver: spec.attacher, volume_handle });
    let is_for_many_nodes = volume.is_some_and(|volume| volume.is_for_many_nodes());
    Some((csi, Attachment { meta, node: spec.node_name, is_for_many_nodes, status }))
}

/// The bound pods that use a volume and have not terminated.
fn users_of(volume: &Volume, index: &StorageIndex, view: &dyn ClusterView) -> Vec<SharedObject> {
    let mut users = Vec::new();
    for key in index.keys(StorageQuery::ClaimsOfVolume, &volume.meta.name) {
        let stored = view.get(Kind::PersistentVolumeClaim, key);
        // A user may write any `volumeName` into a PVC, so only the PVC that the volume references counts.
        let claim = stored.as_ref().and_then(|stored| stored.as_claim());
        let Some(claim) = claim.filter(|claim| !claim.is_directory() && volume.is_bound_to(claim)) else { continue };
        let is_user = |pod: &Pod| !pod.is_terminal() && claims::check_owner(pod, claim).is_ok();
        let pods = index.keys(StorageQuery::PodsOfClaim, key).filter_map(|key| view.get(Kind::Pod, key));
        // The pod may be newer than the index, and be a different pod with the same name.
        let has_claim = |pod: &Pod| claims::all_of_pod(pod).contains(claim.name());
        users.extend(pods.filter(|pod| pod.as_pod().is_some_and(|pod| has_claim(pod) && is_user(pod))));
    }

    users
}

fn is_attach_required(driver: &str, view: &dyn ClusterView) -> bool {
    let stated = view.get_typed::<CSIDriver>(driver).and_then(|driver| driver.spec.attach_required);
    stated.unwrap_or(true)
}
