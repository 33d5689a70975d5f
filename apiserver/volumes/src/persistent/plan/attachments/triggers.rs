//! Determines which VolumeAttachments to reconcile after an object changes.

use std::collections::BTreeSet;

use minipod_api_types::ClusterView;
use minipod_decisions::volumes::read;
use minipod_proto::{
    Kind, Resource, claims,
    v1::{Node, Object, Pod},
};
use minipod_volume_binding::{HANDLE, StorageIndex, StorageQuery, volume::Volume};

use super::{is_out_of_service, read_attachment, volume_by_name};

/// What to reconcile.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum AttachmentTask {
    /// The volume with this handle, for [`super::plan`].
    Handle(String),
    /// The status of this node, for [`super::attached_volumes`].
    Node(String),
}

/// The tasks that a change triggers. `after` is `None` for a removed object.
#[must_use]
pub fn attachment_tasks_after(
    (before, after): (Option<&Object>, Option<&Object>),
    index: &StorageIndex,
    view: &dyn ClusterView,
) -> BTreeSet<AttachmentTask> {
    let mut found = TaskCollector { index, view, tasks: BTreeSet::new() };
    match after.or(before).map(|object| (object.kind_of(), &object.meta().name)) {
        Some((Some(Kind::Node), name)) => {
            found.node(name, before.and_then(Object::as_node), after.and_then(Object::as_node));
        }
        Some((Some(Kind::CSIDriver), name)) => {
            let volumes = view.list(Kind::PersistentVolume, "");
            let of_driver = volumes.iter().filter_map(|volume| read(volume)?.csi()).filter(|csi| csi.driver == *name);
            found.tasks.extend(of_driver.map(|csi| AttachmentTask::Handle(csi.volume_handle)));
        }
        _ => before.into_iter().chain(after).for_each(|state| found.state(state)),
    }

    found.tasks
}

/// Each method adds the tasks that depend on one object.
struct TaskCollector<'a> {
    index: &'a StorageIndex,
    view: &'a dyn ClusterView,
    tasks: BTreeSet<AttachmentTask>,
}

impl TaskCollector<'_> {
    fn state(&mut self, object: &Object) {
        match object.kind_of() {
            Some(Kind::PersistentVolume) => {
                self.volume(read(object));
                for name in self.index.keys(StorageQuery::AttachmentsOfVolume, &object.meta().name) {
                    let Some(attachment) = self.view.get(Kind::VolumeAttachment, name) else { continue };
                    // Without the annotation, the node's status has the handle from the volume.
                    match attachment.meta().annotations.get(HANDLE) {
                        Some(handle) => drop(self.tasks.insert(AttachmentTask::Handle(handle.clone()))),
                        None => self.attachment(&attachment),
                    }
                }
            }
            Some(Kind::VolumeAttachment) => self.attachment(object),
            Some(Kind::PersistentVolumeClaim) => self.claim(object),
            _ => object.as_pod().into_iter().for_each(|pod| self.pod(pod)),
        }
    }

    fn volume(&mut self, volume: Option<Volume>) {
        self.tasks.extend(volume.and_then(|volume| volume.csi()).map(|csi| AttachmentTask::Handle(csi.volume_handle)));
    }

    fn claim(&mut self, object: &Object) {
        let claim = object.as_claim().filter(|claim| !claim.is_directory());
        self.volume(claim.and_then(|claim| volume_by_name(self.view, claim.volume_name())));
    }

    fn pod(&mut self, pod: &Pod) {
        for name in claims::all_of_pod(pod) {
            if let Some(claim) = self.view.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", pod.namespace())) {
                self.claim(&claim);
            }
        }
    }

    fn attachment(&mut self, object: &Object) {
        if let Some((csi, attachment)) = read_attachment(object, self.view) {
            self.tasks.extend(csi.map(|csi| AttachmentTask::Handle(csi.volume_handle)));
            self.tasks.insert(AttachmentTask::Node(attachment.node));
        }
    }

    fn node(&mut self, name: &str, before: Option<&Node>, after: Option<&Node>) {
        let index = self.index;
        let view = self.view;
        if before.map(is_out_of_service) != after.map(is_out_of_service) {
            let pods = index.keys(StorageQuery::PodsOnNode, name).filter_map(|key| view.get(Kind::Pod, key));
            let attachments = index.keys(StorageQuery::AttachmentsOnNode, name);
            let attachments = attachments.filter_map(|key| view.get(Kind::VolumeAttachment, key));
            pods.chain(attachments).for_each(|object| self.state(&object));
        }

        let statuses = [before, after].map(|node| node.map(Node::status));
        let [old, new] =
            statuses.map(|status| BTreeSet::from_iter(status.into_iter().flat_map(|status| &status.volumes_in_use)));
        let handles = old.symmetric_difference(&new).filter_map(|name| name.split_once('^'));
        self.tasks.extend(handles.map(|(_, handle)| AttachmentTask::Handle(handle.to_owned())));

        let [old, new] = statuses.map(|status| status.map_or(&[][..], |status| &status.volumes_attached));
        if old != new {
            self.tasks.insert(AttachmentTask::Node(name.to_owned()));
        }
    }
}
