//! Reads workloads for `minictl backup restore`: which pods belong to them, and which images they need.

use std::collections::BTreeSet;

use minictl_core::connection::Connection;
use minictl_core::console::print_warning;
use minictl_core::error::CliError;
use minictl_core::images::loaded;
use minictl_core::images::view::resolves_to_replica;
use minipod_api_types::{DecodedObject, Deployment};
use minipod_client::{ClientError, Query};
use minipod_proto::selector::LabelSelector;
use minipod_proto::v1::{Object, Pod};
use minipod_proto::{Kind, Resource, images, sleep, templates};

/// The kinds that contain a pod spec, each with the JSON pointer to it.
pub const POD_SPECS: [(Kind, &str); 8] = [
    (Kind::Pod, "/spec"),
    (Kind::Deployment, "/spec/template/spec"),
    (Kind::StatefulSet, "/spec/template/spec"),
    (Kind::DaemonSet, "/spec/template/spec"),
    (Kind::ReplicaSet, "/spec/template/spec"),
    (Kind::ReplicationController, "/spec/template/spec"),
    (Kind::Job, "/spec/template/spec"),
    (Kind::CronJob, "/spec/jobTemplate/spec/template/spec"),
];

/// A workload, or a pod without a controller.
pub struct Application {
    /// The workload or the pod.
    pub object: Object,
    selector: Option<LabelSelector>,
    /// Whether it should have a pod now.
    pub needs_pod: bool,
    images: Vec<String>,
}

impl Application {
    pub(crate) fn read(object: Object) -> Application {
        let pod = object.as_pod().cloned().or_else(|| templates::pod_of(&object)).unwrap_or_default();
        let images = images::of_spec(pod.spec()).map(|(image, _)| image.to_owned()).collect();
        let decoded = DecodedObject::from(object);
        let is_paused = decoded.content::<Deployment>().is_some_and(|deployment| deployment.spec.paused);
        let may_have_no_pods = is_paused || decoded.object().meta().annotations.contains_key(sleep::AFTER);
        let needs_pod = decoded.workload().is_some_and(|workload| workload.replicas > 0) && !may_have_no_pods;
        let selector = decoded.workload().and_then(|workload| workload.selector().ok());
        Application { object: decoded.into_object(), selector, needs_pod, images }
    }

    /// Whether the pod is one of its own.
    pub fn has(&self, pod: &Pod) -> bool {
        let meta = self.object.meta();
        let is_selected = self.selector.as_ref().is_some_and(|selector| selector.matches(&pod.meta().labels));
        let owner = pod.meta().controller().map_or(pod.uid(), |owner| &owner.uid);
        pod.namespace() == meta.namespace && (is_selected || owner == meta.uid)
    }
}

/// `NAMESPACE/NAME` of a pod's workload, or of a pod without one. Replacement pods have the same key.
pub fn owner_key(pod: &Pod) -> String {
    let owner = pod.meta().controller().map_or(pod.name(), |owner| &owner.name);
    let deployment =
        pod.meta().labels.get("pod-template-hash").and_then(|hash| owner.strip_suffix(&format!("-{hash}")));
    format!("{}/{}", pod.namespace(), deployment.unwrap_or(owner))
}

/// The objects of a kind; none if the user may not list them. An empty `namespace` means all namespaces.
pub async fn visible(connection: &Connection, kind: Kind, namespace: &str) -> Result<Vec<Object>, CliError> {
    match connection.client.list_objects(kind, &Query::namespace(namespace)).await {
        Err(ClientError::Denied { .. }) => Ok(Vec::new()),
        listed => Ok(listed?.items),
    }
}

/// The applications that have not finished. An empty `namespace` means all namespaces.
pub async fn list(connection: &Connection, namespace: &str) -> Result<Vec<Application>, CliError> {
    let mut all = Vec::new();
    for (kind, _) in POD_SPECS {
        let objects = visible(connection, kind, namespace).await?;
        all.extend(objects.into_iter().filter(super::choice::is_wanted).map(Application::read));
    }
    Ok(all)
}

/// Warns about images that no node has. Prints nothing if the user may not list images.
pub async fn warn_of_absent_images(connection: &Connection, applications: &[Application]) {
    if applications.is_empty() {
        return;
    }

    let Ok(listed) = connection.client.list_images(Vec::new()).await else { return };
    let present = listed.nodes.iter().flat_map(|node| &node.images);
    let present = present.flat_map(|image| image.names.iter().chain([&image.digest]));
    let present: BTreeSet<String> = present.flat_map(|name| keys_of(name)).collect();
    let needed: BTreeSet<&str> = applications.iter().flat_map(|app| &app.images).map(String::as_str).collect();
    let kept = loaded::visible(&connection.client).await;
    let is_absent = |name: &&str| !is_present(name, &present) && !resolves_to_replica(&kept, name);
    let absent = Vec::from_iter(needed.into_iter().filter(is_absent));

    if !absent.is_empty() {
        print_warning!(
            "no node has these images: {}. Load those that no registry has: minictl image load FILE",
            absent.join(", ")
        );
    }
}

/// A guarded rollout pulls by digest, which sets no tag. Such a name therefore stands for its whole repository.
fn keys_of(name: &str) -> Vec<String> {
    let mut keys = vec![images::key(name)];
    if name.contains('@') {
        keys.push(repository_key(name));
    }
    keys
}

fn repository_key(reference: &str) -> String {
    format!("{}:*", images::repository(reference))
}

fn is_present(reference: &str, keys: &BTreeSet<String>) -> bool {
    keys.contains(&images::key(reference)) || keys.contains(&repository_key(reference))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_image_that_was_pulled_by_digest_needs_no_load() {
        let keys = ["docker.io/library/db@sha256:1", "web:latest"].into_iter().flat_map(keys_of).collect();
        assert!(is_present("db:17", &keys));
        assert!(is_present("web", &keys));
        assert!(!is_present("web:2", &keys));
    }
}
