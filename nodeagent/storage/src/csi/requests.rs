//! Builds the requests that the node agent sends to a CSI driver.

use minipod_proto::claims::{ONE_NODE, ONE_POD};
use minipod_proto::v1::{DriverVolume, VolumeDescription};

use super::v1::volume_capability::{Access, FileSystem};
use super::v1::{
    AccessMode, Capability, Empty, ExpandRequest, PublishRequest, StageRequest, VolumeCapability, expand_request,
};
use crate::records::MountRecord;

/// Creates the requests for one volume of one pod.
pub(crate) struct Requests<'a> {
    pub volume: &'a VolumeDescription,
    pub csi: &'a DriverVolume,
    pub record: &'a MountRecord,
    pub capabilities: &'a [Capability],
}

impl Requests<'_> {
    pub(crate) fn stage(&self) -> StageRequest {
        StageRequest {
            handle: self.csi.handle.clone(),
            publish_context: self.csi.publish_context.clone(),
            staging_path: self.staging_path(),
            capability: Some(self.capability()),
            secrets: self.csi.stage_secrets.clone(),
            attributes: self.csi.attributes.clone(),
        }
    }

    pub(crate) fn publish(&self) -> PublishRequest {
        // The pod info attributes come last, so that the author of an inline volume cannot pose as another pod.
        let mut attributes = self.csi.attributes.clone();
        attributes.extend(self.csi.pod_attributes.clone());
        PublishRequest {
            handle: self.csi.handle.clone(),
            publish_context: self.csi.publish_context.clone(),
            staging_path: self.staging_path(),
            target_path: self.record.target.display().to_string(),
            capability: Some(self.capability()),
            read_only: self.volume.read_only,
            secrets: self.csi.publish_secrets.clone(),
            attributes,
        }
    }

    pub(crate) fn expand(&self) -> ExpandRequest {
        ExpandRequest {
            handle: self.csi.handle.clone(),
            target_path: self.record.target.display().to_string(),
            size: Some(expand_request::Size { least_bytes: self.csi.size_bytes }),
            staging_path: self.staging_path(),
            capability: Some(self.capability()),
            secrets: self.csi.expand_secrets.clone(),
        }
    }

    fn staging_path(&self) -> String {
        let staging = self.record.csi.as_ref().and_then(|csi| csi.staging.as_ref());
        staging.map(|path| path.display().to_string()).unwrap_or_default()
    }

    fn capability(&self) -> VolumeCapability {
        let group = self.record.fs_group.filter(|_| self.capabilities.contains(&Capability::MountGroup));
        let file_system = FileSystem {
            fs_type: self.volume.fs_type.clone(),
            options: self.volume.mount_options.clone(),
            group: group.map(|group| group.to_string()).unwrap_or_default(),
        };
        VolumeCapability {
            block: self.volume.block.then_some(Empty {}),
            file_system: (!self.volume.block).then_some(file_system),
            access: Some(Access { mode: self.access_mode().into() }),
        }
    }

    /// As in Kubernetes, the PersistentVolume's first access mode is used.
    fn access_mode(&self) -> AccessMode {
        match self.volume.access_modes.first().map_or(ONE_NODE, String::as_str) {
            "ReadOnlyMany" => AccessMode::ManyReaders,
            "ReadWriteMany" => AccessMode::ManyWriters,
            _ if !self.capabilities.contains(&Capability::PodModes) => AccessMode::OneNode,
            ONE_POD => AccessMode::OnePod,
            _ => AccessMode::PodsOfOneNode,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_driver_gets_only_the_access_modes_and_mount_group_that_it_supports() {
        let newer = [Capability::PodModes, Capability::MountGroup];
        let csi = DriverVolume {
            attributes: [("pod".into(), "other".into())].into(),
            pod_attributes: [("pod".into(), "own".into())].into(),
            ..DriverVolume::default()
        };

        let record = MountRecord { fs_group: Some(7), ..MountRecord::default() };
        for (mode, capabilities, expected, group) in [
            (ONE_POD, &[][..], AccessMode::OneNode, ""),
            (ONE_POD, &newer, AccessMode::OnePod, "7"),
            (ONE_NODE, &newer, AccessMode::PodsOfOneNode, "7"),
            ("ReadWriteMany", &[], AccessMode::ManyWriters, ""),
            ("ReadOnlyMany", &newer, AccessMode::ManyReaders, "7"),
        ] {
            let volume = VolumeDescription { access_modes: vec![mode.into()], ..VolumeDescription::default() };
            let request = Requests { volume: &volume, csi: &csi, record: &record, capabilities }.publish();
            let capability = request.capability.expect("a capability");
            assert_eq!(capability.access.expect("a mode").mode(), expected, "{mode}");
            assert_eq!(capability.file_system.expect("a file system").group, group, "{mode}");
            assert_eq!(request.attributes["pod"], "own");
        }
    }
}
