//! The inputs of an attempt to start a container or to create the pod's volumes: the images on the node, and the pod's
//! ConfigMaps and Secrets.
//!
//! After a failure the worker (the pod's task) waits for the back-off. If the inputs have changed since the attempt
//! began, the worker tries again at once.

use std::sync::atomic::Ordering;

use minipod_proto::container_reasons::WaitingReason;
use minipod_proto::fill::{AWAITS_UPLOAD, FillSource};
use minipod_proto::references::Reference;
use minipod_proto::v1::PodSpec;

use super::Worker;
use crate::api::sources::KnownObjects;
use crate::image::cluster::NamedVersion;
use crate::image::{Digest, ImageRecord};
use crate::pod::plan::model::{Image, Step};
use crate::volumes::fill::{volumes_to_fill, whole_mounts};

/// The inputs of one attempt to start a container or to create the pod's volumes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct RetryInputs {
    /// The id of each image that the attempt needs. `None` for an image that the node does not have.
    images: Vec<Option<Digest>>,
    /// How many of these images are known to be damaged.
    damaged_images: usize,
    /// For cluster images (loaded with `minictl image load`), their versions and the nodes that hold their replicas.
    versions: Vec<NamedVersion>,
    /// The objects that the pod refers to, such as ConfigMaps and Secrets.
    sources: KnownObjects,
    /// The Secrets among `sources` that contain registry credentials.
    credentials: KnownObjects,
    /// The generation of the node's devices, if the container needs some.
    devices: Option<u64>,
    /// The number of volumes that the node has populated with initial content.
    fills: u64,
}

impl RetryInputs {
    /// Whether an attempt that failed for `reason` may succeed with the inputs `now`. A failed pull depends only on
    /// images and registry credentials, not on values that containers read.
    fn differ(&self, now: &Self, reason: &str) -> bool {
        match reason {
            _ if WaitingReason::of(reason).awaits_image() => {
                self.images != now.images || self.versions != now.versions || self.credentials != now.credentials
            }
            AWAITS_UPLOAD => self.fills != now.fills,
            _ => *self != Self { fills: self.fills, ..now.clone() },
        }
    }
}

/// The name of the container that the step is for. The name is empty for the pod's volumes. `None` for steps that do
/// not depend on `RetryInputs`.
fn subject(step: &Step) -> Option<&str> {
    match step {
        Step::PrepareImage { name, .. } | Step::StartContainer { name, .. } => Some(name),
        Step::PrepareVolumes => Some(""),
        _ => None,
    }
}

impl Worker {
    /// Stores the inputs of a step that begins.
    pub(super) fn record_retry_inputs(&mut self, step: &Step) {
        if let Some(name) = subject(step) {
            self.retry_inputs.insert(name.to_owned(), Box::new(self.retry_inputs_of(name)));
        }
    }

    /// Drops the inputs of a step that has succeeded.
    pub(super) fn forget_retry_inputs(&mut self, step: &Step) {
        if let Some(name) = subject(step) {
            self.retry_inputs.remove(name);
        }
    }

    fn retry_inputs_of(&self, name: &str) -> RetryInputs {
        let images: Vec<String> = match name {
            "" => self
                .pod
                .spec()
                .volumes
                .iter()
                .filter_map(|volume| Some(volume.image.as_ref()?.reference.clone()))
                .chain(self.images_that_fill())
                .collect(),
            name => vec![self.image_of(name)],
        };

        let versions = images.iter().filter_map(|image| self.host.images.cluster.find(image)).collect();
        let store = &self.host.images.store;
        let records: Vec<Option<ImageRecord>> = images.iter().map(|image| store.get(image)).collect();
        let damaged_images = records.iter().flatten().filter(|record| store.refuse_if_damaged(record).is_err()).count();
        let images = records.into_iter().map(|record| Some(record?.id)).collect();

        let container =
            self.pod.spec().container(name).filter(|container| self.host.devices.concerns(self.pod.spec(), container));
        let devices = container.map(|_| *self.host.devices.generation().borrow());

        let sources = self.host.sources.of_pod(&self.pod);
        let mut credentials = sources.clone();
        credentials.retain(|reference, _| is_pull_secret(self.pod.spec(), reference));

        let fills = self.host.fills.load(Ordering::SeqCst);
        RetryInputs { images, damaged_images, versions, sources, credentials, devices, fills }
    }

    /// The images from which the pod's volumes get their initial content.
    fn images_that_fill(&self) -> Vec<String> {
        volumes_to_fill(&self.pod, FillSource::Image)
            .into_iter()
            .flat_map(|volume| whole_mounts(&self.pod, &volume.name))
            .map(|(container, _)| container.image.clone())
            .collect()
    }

    /// Cancels the back-off of failed attempts whose inputs have changed.
    pub(super) fn cancel_needless_backoffs(&mut self) {
        let failed = |image: &Image| matches!(image, Image::Failed { .. });
        let names = self
            .observed
            .containers
            .iter()
            .filter(|(_, observed)| failed(&observed.image))
            .map(|(name, _)| name.clone());

        for name in names.collect::<Vec<_>>() {
            let Some(before) = self.retry_inputs.get(&name) else { continue };
            let now = self.retry_inputs_of(&name);
            if let Some(Image::Failed { reason, retry_ms, .. }) =
                self.observed.containers.get_mut(&name).map(|observed| &mut observed.image)
                && before.differ(&now, reason)
            {
                *retry_ms = 0;
            }
        }

        if self.observed.blocked.contains_key(&Step::PrepareVolumes)
            && let Some(before) = self.retry_inputs.get("")
            && before.differ(&self.retry_inputs_of(""), &self.observed.volume_image.0)
        {
            self.observed.blocked.remove(&Step::PrepareVolumes);
        }
    }
}

fn is_pull_secret(spec: &PodSpec, reference: &Reference) -> bool {
    matches!(reference, Reference::Secret(name) if spec.image_pull_secrets.iter().any(|secret| secret.name == *name))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use minipod_proto::v1::{EnvVar, EnvVarSource, ObjectMeta, Secret, SecretKeySelector};

    use super::*;
    use crate::api::sources::Content;
    use crate::pod::execute::StepError;
    use crate::pod::worker::tests::{Fixture, NAMESPACE};

    #[test]
    fn only_the_missing_input_cancels_a_backoff() {
        let known = |value: &str| -> KnownObjects {
            let data = [("k".to_owned(), value.as_bytes().to_vec())].into();
            let content = Arc::new(Content { data, ..Content::default() });
            [(Reference::Secret("s".to_owned()), content)].into()
        };

        let image = |text: &str| vec![Digest::parse(&format!("sha256:{}", text.repeat(64)))];
        let before =
            RetryInputs { images: image("a"), sources: known("1"), credentials: known("1"), ..RetryInputs::default() };
        let resent = RetryInputs { sources: known("1"), ..before.clone() };
        let new_value = RetryInputs { sources: known("2"), ..before.clone() };
        let new_credentials = RetryInputs { sources: known("2"), credentials: known("2"), ..before.clone() };
        let loaded = RetryInputs { images: image("b"), ..before.clone() };
        let cases = [
            // For each reason, whether to retry: after a reconnect has resent the same objects, after a value that
            // containers read has changed, after registry credentials have changed, and after the image was loaded.
            ("ErrImagePull", [false, false, true, true]),
            ("ImagePullBackOff", [false, false, true, true]),
            ("ErrImageNeverPull", [false, false, true, true]),
            ("CreateContainerConfigError", [false, true, true, true]),
            ("", [false, true, true, true]),
        ];
        for (reason, expected) in cases {
            let got = [&resent, &new_value, &new_credentials, &loaded].map(|now| before.differ(now, reason));
            assert_eq!(got, expected, "{reason}");
        }

        let damaged = RetryInputs { damaged_images: 1, ..before.clone() };
        assert!(damaged.differ(&before, "CreateContainerConfigError"), "the image has been repaired");
    }

    #[tokio::test]
    async fn an_input_that_arrives_during_a_failing_start_is_not_missed() {
        let source = SecretKeySelector { name: "late".into(), key: "k".into(), optional: None };
        let value_from = Some(Box::new(EnvVarSource { secret_key_ref: Some(source), ..EnvVarSource::default() }));
        let env = vec![EnvVar { name: "K".into(), value_from, ..EnvVar::default() }];
        let mut fixture = Fixture::new(|pod| pod.spec_mut().containers[0].env = env);
        let host = &fixture.host;
        let worker = &mut fixture.worker;
        let start = Step::StartContainer { name: "app".into(), attempt: 0 };
        let mut waits = Vec::new();

        for secret_arrives in [false, true] {
            worker.record_retry_inputs(&start);
            if secret_arrives {
                let metadata = ObjectMeta { name: "late".into(), namespace: NAMESPACE.into(), ..ObjectMeta::default() };
                host.sources.secret(&Secret { metadata: Some(metadata), ..Secret::default() });
            }
            worker.handle_outcome(start.clone(), Err(StepError::Config("secret \"late\" not found".into()))).await;
            worker.cancel_needless_backoffs();
            let Image::Failed { retry_ms, .. } = worker.observed.container("app").image else { panic!("it failed") };
            waits.push(retry_ms > 0);
        }

        assert_eq!(waits, [true, false]);
    }
}
