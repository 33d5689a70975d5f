//! Derives the objects of one `compose run` from the plan of its service. No I/O.
//!
//! The pod gets its own name as the value of the service label, so no Service leads to it. It has no
//! `pod-template-hash`, so no ReplicaSet adopts it. It gets copies of the service's Secrets and ConfigMaps, because
//! changing the originals would roll out the running service.

use minictl_core::error::CliError;
use minipod_compose::{ComposePlan, PlannedService, PlannedUpload, SERVICE_LABEL};
use minipod_proto::v1::{EmptyDirVolumeSource, Object, ObjectMeta, Pod, Volume};
use minipod_proto::{Kind, Resource, container_exits, templates};
use serde_json::Value;

use crate::changes::is_workload;
use crate::daily::{RUN_LABEL, anonymous_volumes};
use crate::stored::service_of;

/// What the command line says about the pod.
#[derive(Debug, Clone, Default)]
pub struct RunSettings {
    pub service: String,
    pub pod_name: String,
    pub is_attached: bool,
    pub has_tty: bool,
    /// Whether the pod stands in for the service's own pods.
    pub takes_ports: bool,
}

#[derive(Debug)]
pub struct RunManifests {
    /// Objects of the project that the pod needs. Those that exist stay as they are.
    pub shared: Vec<Object>,
    /// Objects that are deleted with the pod.
    pub private: Vec<Object>,
    pub pod: Pod,
    pub container: String,
    pub uploads: Vec<PlannedUpload>,
}

impl RunManifests {
    pub fn of(plan: &ComposePlan, settings: &RunSettings) -> Result<RunManifests, CliError> {
        let name = &settings.service;
        let Some(service) = plan.services.iter().find(|service| service.name == *name) else {
            return Err(CliError::FailedWithoutHint(format!("the service {name} is not active")));
        };
        if service.container != service.workload {
            let message = format!("a new pod cannot join the network of {}, which {name} uses", service.workload);
            return Err(CliError::failed(message, format!("run the command with: minictl compose exec {name}")));
        }

        if plan.services.iter().any(|other| other.workload == settings.pod_name) {
            let message = format!("the name of the service {} would lead to this pod", settings.pod_name);
            return Err(CliError::usage(message, "choose another --name"));
        }

        let is_needed = |users: &[String]| users.is_empty() || users.contains(name);
        let needed = plan.objects.iter().filter(|planned| is_needed(&planned.services));
        let (workloads, others): (Vec<&Object>, Vec<&Object>) =
            needed.map(|planned| &planned.object).partition(|object| is_workload(object));

        let template = workloads.into_iter().find_map(templates::pod_of).unwrap_or_default();
        let mut manifests = RunManifests {
            shared: Vec::new(),
            private: Vec::new(),
            pod: pod_of(template, &plan.namespace, service, settings),
            container: service.container.clone(),
            uploads: service.uploads.clone(),
        };
        for object in others {
            manifests.add(object, settings);
        }

        Ok(manifests)
    }

    fn add(&mut self, object: &Object, settings: &RunSettings) {
        let is_of_service = service_of(object.meta()) == Some(self.container.as_str());
        match object.kind_of() {
            Some(Kind::Namespace | Kind::BackupPlan | Kind::Ingress) => {}
            Some(kind @ (Kind::Secret | Kind::ConfigMap)) => {
                let copy = self.private_copy(object);
                if rename_references(&mut self.pod, kind, &object.meta().name, &copy.meta().name) {
                    self.private.push(copy);
                }
            }
            Some(Kind::Service) if !settings.takes_ports => {}
            Some(Kind::NetworkPolicy) if is_of_service && !settings.takes_ports => {
                let policy = policy_for_pod(self.private_copy(object), &settings.pod_name);
                self.private.push(policy);
            }
            Some(Kind::PersistentVolumeClaim) if !self.uses_claim(&object.meta().name) => {}
            _ => self.shared.push(object.clone()),
        }
    }

    fn uses_claim(&self, name: &str) -> bool {
        minipod_proto::claims::of_pod(&self.pod).contains(name)
    }

    /// The copy lacks the project's label, so that `up` ignores it.
    fn private_copy(&self, object: &Object) -> Object {
        let mut copy = object.clone();
        if let Some(meta) = copy.meta_mut() {
            *meta = ObjectMeta {
                name: format!("{}.{}", self.pod.name(), meta.name),
                namespace: meta.namespace.clone(),
                labels: [(RUN_LABEL.to_owned(), self.container.clone())].into(),
                ..ObjectMeta::default()
            };
        }
        copy
    }
}

fn pod_of(mut pod: Pod, namespace: &str, service: &PlannedService, settings: &RunSettings) -> Pod {
    // As in Docker, anonymous volumes are new, and have the image's files.
    let anonymous = anonymous_volumes(&pod, service);
    for volume in pod.spec_mut().volumes.iter_mut().filter(|volume| anonymous.contains(&volume.name)) {
        let empty_dir = Some(EmptyDirVolumeSource::default());
        *volume = Volume { name: volume.name.clone(), empty_dir, ..Volume::default() };
    }

    let meta = pod.meta_mut();
    meta.name.clone_from(&settings.pod_name);
    namespace.clone_into(&mut meta.namespace);
    meta.annotations.remove(container_exits::ANNOTATION);
    meta.labels.insert(RUN_LABEL.to_owned(), service.container.clone());
    if !settings.takes_ports {
        meta.labels.insert(SERVICE_LABEL.to_owned(), settings.pod_name.clone());
    }

    let spec = pod.spec_mut();
    let mut container = spec.container(&service.container).cloned().unwrap_or_default();
    container.restart_policy.clear();
    container.liveness_probe = None;
    container.readiness_probe = None;
    container.startup_probe = None;
    if settings.is_attached {
        // Only with `stdinOnce` does the node keep all output for the first client.
        container.stdin = true;
        container.stdin_once = true;
        container.tty = settings.has_tty;
    }

    spec.containers = vec![container];
    spec.init_containers.retain(|other| !other.is_sidecar());
    "Never".clone_into(&mut spec.restart_policy);
    if !settings.takes_ports && spec.hostname == service.container {
        // Otherwise the service's name would lead to this pod, as in `run db psql -h db`.
        spec.hostname.clear();
    }

    pod
}

/// Makes a copy of the service's NetworkPolicy select the pod. The rules that open its published ports are dropped.
fn policy_for_pod(policy: Object, pod_name: &str) -> Object {
    let Some(mut document) = policy.as_document().cloned() else { return policy };
    let mut content = Value::Object(document.fields().unwrap_or_default());

    content["spec"]["podSelector"]["matchLabels"][SERVICE_LABEL] = pod_name.into();
    minictl_core::objects::remove_field(&mut content, &["spec", "ingress"]);

    document.set_content(content);
    document.into()
}

/// Makes a pod use another Secret or ConfigMap. Returns whether it has used the old one.
fn rename_references(pod: &mut Pod, kind: Kind, old: &str, new: &str) -> bool {
    let spec = pod.spec_mut();
    let containers = spec.containers.iter_mut().chain(&mut spec.init_containers);
    let sources =
        containers.flat_map(|container| &mut container.env).filter_map(|variable| variable.value_from.as_mut());

    let mut references: Vec<&mut String> = Vec::new();
    if kind == Kind::Secret {
        references.extend(sources.filter_map(|source| Some(&mut source.secret_key_ref.as_mut()?.name)));
        references.extend(spec.volumes.iter_mut().filter_map(|volume| Some(&mut volume.secret.as_mut()?.secret_name)));
    } else {
        references.extend(spec.volumes.iter_mut().filter_map(|volume| Some(&mut volume.config_map.as_mut()?.name)));
    }

    references.retain(|name| *name == old);
    for name in &mut references {
        new.clone_into(name);
    }
    !references.is_empty()
}
