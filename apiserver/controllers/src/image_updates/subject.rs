//! Gives automatic image updates one view of a guarded Deployment or a Sidecar.

use std::collections::BTreeSet;

use minipod_api_types::{
    Deployment,
    image_pins::{ImagePin, ImagePins, is_pinnable},
    image_updates::{ImageUpdate, SIDECAR_UNDO},
    revision_record::{DESIRED, RevisionHistory, RevisionRequest},
};
use minipod_cluster_images::object_name;
use minipod_decisions::{
    node_queries::WantedImage,
    sidecar::{history, selection::Selection, versions},
};
use minipod_proto::{
    Kind, Resource,
    annotation_record::AnnotationRecord,
    guarded_rollouts::{GuardVerdict, RolloutPhase},
    sidecars::{Phase, Revision, Sidecar},
    templates,
    v1::{Object, ObjectMeta, Time},
};

use crate::{
    ClusterView, PlannedWrite, SharedObject,
    deployment::{unstarted_pins, wanted_images},
    owner::StoredDocument,
};

const PAUSED: &str = "its rollouts are paused";

/// The state of the newest rollout, whoever has started it.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RolloutState {
    InProgress,
    Succeeded,
    Failed {
        cause: String,
        /// Whether it has rolled back, and differed from the serving revision only in its pins.
        allows_updates: bool,
    },
}

/// An object with automatic updates.
pub(super) struct UpdateSubject {
    pub document: StoredDocument,
    /// `None` for a Deployment.
    pub sidecar: Option<Sidecar>,
    pub state: RolloutState,
    /// Why runs are skipped, if the user wants that.
    pub idle_reason: Option<&'static str>,
    /// Identifies the last good revision.
    pub base: String,
    /// The pins of the last good revision.
    pub serving: ImagePins,
    /// The pins of the newest rollout.
    pub newest: ImagePins,
    /// The digests of the revisions that have served or failed.
    pub known_digests: BTreeSet<String>,
}

impl UpdateSubject {
    /// `None` for an object that is being deleted, or cannot be read.
    pub fn of(document: StoredDocument, view: &dyn ClusterView) -> Option<UpdateSubject> {
        match document.kind {
            _ if document.is_terminating() => None,
            Kind::Deployment => UpdateSubject::of_deployment(document, view),
            _ => UpdateSubject::of_sidecar(document),
        }
    }

    fn of_deployment(document: StoredDocument, view: &dyn ClusterView) -> Option<UpdateSubject> {
        let meta = document.meta();
        let deployment = document.object.content::<Deployment>()?;
        let verdict = GuardVerdict::of(meta).ok()?.unwrap_or_default();
        let sets = document.children(view, Kind::ReplicaSet);
        let history = RevisionHistory::of(meta, sets.iter().map(|set| &**set)).ok()?;
        let good = history.last_good().cloned().unwrap_or_default();
        let current = history.current().cloned().unwrap_or_default();

        let is_verdict_final = meta.annotations.contains_key(DESIRED)
            && deployment.status.observed_generation >= meta.generation
            && RevisionRequest::read(meta).ok()?.is_none()
            && verdict.retry_at_ms.is_none();
        let state = match verdict.phase {
            _ if !is_verdict_final => RolloutState::InProgress,
            RolloutPhase::Watching | RolloutPhase::GoingBack => RolloutState::InProgress,
            RolloutPhase::Released => RolloutState::Succeeded,
            phase => RolloutState::Failed {
                cause: verdict.cause,
                allows_updates: phase == RolloutPhase::RolledBack
                    && current.template == good.template
                    && current.copies == good.copies,
            },
        };

        let idle_reason = match document.workload_fields()?.replicas {
            0 => Some("it has no replicas to verify an update"),
            _ => deployment.spec.paused.then_some(PAUSED),
        };
        let digests = history
            .revisions
            .iter()
            .filter(|revision| revision.has_served != Some(false) || revision.failed_as.is_some())
            .flat_map(|revision| revision.pins.keys());
        Some(UpdateSubject {
            sidecar: None,
            state,
            idle_reason,
            base: good.set,
            serving: good.pins,
            newest: current.pins,
            known_digests: digests.map(str::to_owned).collect(),
            document,
        })
    }

    fn of_sidecar(document: StoredDocument) -> Option<UpdateSubject> {
        let sidecar = Sidecar::read(document.object.as_document()?)?;
        let status = &sidecar.status;
        let stable = status.find(status.stable_revision);

        let state = match (status.phase, history::failure_summary(status)) {
            (Phase::Complete, None) if status.revision == status.stable_revision => RolloutState::Succeeded,
            (Phase::RolledBack | Phase::Failed, Some(cause)) => RolloutState::Failed {
                cause,
                allows_updates: status.phase == Phase::RolledBack
                    && stable.is_some_and(|stable| stable.template == sidecar.spec.template),
            },
            _ => RolloutState::InProgress,
        };

        let idle_reason = if stable.is_some_and(|stable| stable.released) {
            sidecar.spec.paused.then_some(PAUSED)
        } else {
            Some("no pod has run it yet")
        };
        let pinned = status
            .revisions
            .iter()
            .filter(|revision| revision.released || !revision.failure.is_empty())
            .filter_map(|revision| revision.image.as_ref());
        Some(UpdateSubject {
            state,
            idle_reason,
            base: status.stable_revision.to_string(),
            serving: pins_of(stable),
            newest: pins_of(status.find(status.revision)),
            known_digests: pinned.map(|image| image.digest.clone()).collect(),
            sidecar: Some(sidecar),
            document,
        })
    }

    pub fn meta(&self) -> &ObjectMeta {
        self.document.meta()
    }

    /// The digest that serves for a reference. It is empty for a loaded or unpinned image.
    pub fn serving_digest(&self, reference: &str) -> &str {
        self.serving.get(reference).map_or("", |pin| &pin.digest)
    }

    /// The pods that an update would affect.
    pub fn pods(&self, view: &dyn ClusterView) -> Vec<SharedObject> {
        let mut pods = match &self.sidecar {
            Some(sidecar) => Selection::of(sidecar).pods(view),
            None => view
                .get(Kind::ReplicaSet, &self.document.key_of(&self.base))
                .and_then(StoredDocument::of)
                .map(|set| set.children(view, Kind::Pod))
                .unwrap_or_default(),
        };
        pods.retain(|object| object.as_pod().is_some_and(crate::pods::is_active));
        pods
    }

    /// The images that follow a registry's tag. The name of a loaded image may belong to a stranger in a registry.
    pub fn registry_images(&self, view: &dyn ClusterView) -> Vec<WantedImage> {
        let mut all = match &self.sidecar {
            Some(sidecar) => Vec::from_iter(image_of_sidecar(sidecar, &self.pods(view))),
            None => templates::pod_of(&self.document.object).map(|pod| wanted_images(&pod, view)).unwrap_or_default(),
        };
        all.retain(|image| {
            image.pull_policy != "Never"
                && is_pinnable(&image.reference)
                && !self.serving_digest(&image.reference).is_empty()
                && view.get(Kind::ClusterImage, &object_name(&image.reference)).is_none()
        });

        for image in &mut all {
            "Always".clone_into(&mut image.pull_policy);
        }
        all.sort();
        all.dedup();
        all
    }

    /// Adds the request for an update's rollout to `object`, an edited copy of this one. The spec does not change.
    pub fn request_rollout(&self, mut object: Object, update: &ImageUpdate, now: Time) -> PlannedWrite {
        let mut pins = self.serving.clone();
        pins.0.extend(update.changes.iter().map(|change| (change.reference.clone(), change.to.clone())));

        let Some(mut sidecar) = self.sidecar.clone() else {
            if let Some(meta) = object.meta_mut() {
                RevisionRequest::for_pins(pins).write(meta);
            }
            return PlannedWrite::Update(object);
        };

        let reference = &sidecar.spec.template.container.image;
        let image = pins.get(reference).map(|pin| pin.to_pinned_image(reference));
        history::record_image_update(&mut sidecar, image, &format!("automatic update of {}", update.summary()), now);
        self.write_sidecar_status(&sidecar, &object)
    }

    /// The pins of a stopped rollout that has reached no pod.
    pub fn unstarted_pins(&self, view: &dyn ClusterView) -> Option<ImagePins> {
        let Some(Sidecar { status, .. }) = &self.sidecar else { return unstarted_pins(&self.document, view) };
        let is_unstarted = status.phase == Phase::Paused && status.step <= 1 && status.updated_pods == 0;
        is_unstarted.then(|| self.newest.clone())
    }

    /// Like [`Self::request_rollout`], for the images of the last good revision.
    pub fn request_serving_images(&self, mut object: Object, now: Time) -> PlannedWrite {
        let Some(mut sidecar) = self.sidecar.clone() else {
            if let Some(meta) = object.meta_mut() {
                RevisionRequest::for_pins(self.serving.clone()).write(meta);
            }
            return PlannedWrite::Update(object);
        };

        sidecar.metadata.annotations.insert(SIDECAR_UNDO.to_owned(), self.base.clone());
        history::record_spec(&mut sidecar, None, now);
        self.write_sidecar_status(&sidecar, &object)
    }

    /// Writes the status of `sidecar` together with the annotations of `object`.
    fn write_sidecar_status(&self, sidecar: &Sidecar, object: &Object) -> PlannedWrite {
        let mut written = self.document.edited_copy(|json| json["status"] = serde_json::json!(sidecar.status));
        if let Some(meta) = written.meta_mut() {
            meta.annotations.clone_from(&object.meta().annotations);
        }
        PlannedWrite::Status(written)
    }
}

fn pins_of(revision: Option<&Revision>) -> ImagePins {
    let pinned = revision.and_then(|revision| revision.image.as_ref());
    ImagePins(pinned.iter().map(|image| (image.name.clone(), ImagePin::from(*image))).collect())
}

fn image_of_sidecar(sidecar: &Sidecar, pods: &[SharedObject]) -> Option<WantedImage> {
    let injected = versions::of(sidecar, sidecar.status.find(sidecar.status.stable_revision)?, false);
    let container = injected.container?;

    // An injected sidecar can also use the credentials of its pod.
    let mut pull_secrets = injected.image_pull_secrets;
    if pull_secrets.is_empty()
        && let Some(pod) =
            pods.iter().filter_map(|object| object.as_pod()).find(|pod| !pod.spec().image_pull_secrets.is_empty())
    {
        pull_secrets
            .extend(pod.spec().image_pull_secrets.iter().map(|secret| format!("{}/{}", pod.namespace(), secret.name)));
    }

    Some(WantedImage { reference: container.image, pull_policy: container.image_pull_policy, pull_secrets })
}
