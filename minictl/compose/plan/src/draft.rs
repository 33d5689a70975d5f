//! Drafts: the project and pod templates under construction while a Compose project is translated into Kubernetes
//! objects. The other modules fill them in.

use std::collections::{BTreeMap, BTreeSet};

use minipod_compose_file::{ComposeProject, ComposeService, FileLocation};
use minipod_proto::{
    Kind,
    fill::FillSource,
    v1::{Container, PodSpec, Volume, VolumeMount},
};
use serde_json::Value;
use sha2::Sha256;

use crate::{
    diagnostics::Diagnostics,
    extension::{ServiceExtension, VolumeExtension},
    facts::ClusterFacts,
    local::LocalFiles,
    object_set::{ComposeObjectSet, DraftObject},
    plan::PlannedUpload,
};

/// The inputs, and the results that belong to no single pod.
pub(crate) struct ProjectDraft<'a> {
    pub project: &'a ComposeProject,
    pub namespace: String,
    pub files: &'a dyn LocalFiles,
    pub facts: &'a ClusterFacts,
    pub volume_defaults: VolumeExtension,
    pub diagnostics: Diagnostics,
    pub objects: ComposeObjectSet,
}

impl ProjectDraft<'_> {
    /// Adds an object that belongs to this service alone.
    pub fn add_service_object(
        &mut self,
        member: &PodMember,
        kind: Kind,
        name: &str,
        at: (&FileLocation, &str),
        fields: Value,
    ) {
        let location = at.0.clone();
        let key = member.key(at.1);
        let owner = Some(member.id.clone());
        self.add(DraftObject { kind, name: name.to_owned(), key, location, owner, fields }, &[member.name]);
    }

    pub fn add(&mut self, draft: DraftObject, users: &[&str]) {
        self.objects.add(draft, users, &mut self.diagnostics);
    }
}

/// A Compose service, which becomes one container of a pod.
pub(crate) struct PodMember<'a> {
    /// The service name in the Compose file.
    pub name: &'a str,
    /// The name of its container and objects.
    pub id: String,
    pub service: &'a ComposeService,
    pub extension: ServiceExtension,
}

impl PodMember<'_> {
    /// The full path of a key below the service, or of the service itself if `key` is empty.
    pub fn key(&self, key: &str) -> String {
        format!("services.{}{}{key}", self.name, if key.is_empty() { "" } else { "." })
    }

    pub fn has_network_mode(&self, mode: &str) -> bool {
        self.service.network_mode.as_ref().is_some_and(|own| own.value == mode)
    }
}

/// A workload's pod template under construction. `fill` specifies the initial content of its volumes: the image's
/// files, or an upload from the user's machine.
#[derive(Default)]
pub(crate) struct PodDraft {
    pub spec: PodSpec,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    pub fill: BTreeMap<String, FillSource>,
    pub uploads: Vec<PlannedUpload>,
    /// A hash of the ConfigMaps and Secrets that the pod uses.
    pub contents: Sha256,
    /// The old pods must terminate before new ones start.
    pub is_exclusive: bool,
    /// It mounts a PVC, or writes to a host path with data. Other pods reference PVCs only to stay on their node.
    pub has_data: bool,
    /// The PVCs that the pod uses.
    pub claims: BTreeSet<String>,
}

impl PodDraft {
    pub fn add_volume(&mut self, volume: Volume) {
        self.claims.extend(volume.persistent_volume_claim.iter().map(|claim| claim.claim_name.clone()));
        if !self.spec.volumes.contains(&volume) {
            self.spec.volumes.push(volume);
        }
    }

    /// Adds the volume to the pod and mounts it in the container. Fills in `mount.name`.
    pub fn mount(&mut self, container: &mut Container, volume: Volume, mount: VolumeMount) {
        container.volume_mounts.push(VolumeMount { name: volume.name.clone(), ..mount });
        self.has_data |= volume.persistent_volume_claim.is_some();
        self.add_volume(volume);
    }
}
