//! Fills in the same defaults as Kubernetes when an object is created. All later code can rely on complete objects.
//!
//! Applying the defaults a second time changes nothing. The API server sets the values that depend on other objects
//! (the priority from a PriorityClass) or on the time. Kinds that are stored as JSON (`Document`) get no field defaults
//! here.

use std::collections::BTreeMap;

use crate::{
    Kind, apparmor, claims,
    pod_defaults::{SetDefaults, SetIfUnset},
    quantity::Quantity,
    resources::{CPU, MEMORY, amount_text},
    v1::{
        Container, ContainerPort, DownwardApiVolumeFile, EnvVar, EphemeralContainer, Namespace, NamespaceStatus,
        NodeStatus, Object, Pod, PodSpec, Probe, ResourceRequirements, Secret, Volume, WindowsSecurityContextOptions,
        object,
    },
};

/// The namespace of objects whose manifest specifies none.
pub const NAMESPACE: &str = "default";
/// The key of a label that every namespace has. The label's value is the namespace's name.
const NAMESPACE_LABEL: &str = "kubernetes.io/metadata.name";
/// The scheduler of pods whose manifest specifies none.
pub const SCHEDULER: &str = "default-scheduler";

/// Fills in the defaults of any kind of object, including its apiVersion, kind and namespace.
pub fn apply(object: &mut Object) {
    object.set_type();
    if object.kind_of().is_some_and(|kind| kind.namespaced() && kind != Kind::Custom)
        && let Some(meta) = object.meta_mut()
    {
        meta.namespace.set_if_unset(NAMESPACE);
    }

    match &mut object.kind {
        Some(object::Kind::Pod(pod)) => apply_pod(pod),
        Some(object::Kind::Secret(secret)) => apply_secret(secret),
        Some(object::Kind::Namespace(namespace)) => {
            let status = namespace.status.get_or_insert_with(NamespaceStatus::default);
            status.phase.set_if_unset("Active");
            label_namespace(namespace);
        }
        Some(object::Kind::Node(node)) => {
            if let Some(status) = &mut node.status {
                apply_node_status(status);
            }
        }
        Some(object::Kind::PriorityClass(class)) => class.preemption_policy.set_if_unset("PreemptLowerPriority"),
        Some(object::Kind::Event(event)) => event.r#type.set_if_unset("Normal"),
        Some(object::Kind::PersistentVolumeClaim(claim)) => claims::set_defaults(claim),
        Some(object::Kind::ConfigMap(_) | object::Kind::PodDisruptionBudget(_) | object::Kind::Document(_)) | None => {}
    }
}

/// Labels a namespace with its name, so that selectors can select it by name (KEP-2161). Does nothing while the
/// namespace has no name. The API server calls this again after generating a name from generateName.
pub fn label_namespace(namespace: &mut Namespace) {
    if let Some(meta) = namespace.metadata.as_mut().filter(|meta| !meta.name.is_empty()) {
        meta.labels.insert(NAMESPACE_LABEL.to_owned(), meta.name.clone());
    }
}

fn apply_secret(secret: &mut Secret) {
    for (key, text) in std::mem::take(&mut secret.string_data) {
        secret.data.insert(key, text.into());
    }
    secret.r#type.set_if_unset("Opaque");
}

/// Pods may use all of a node's capacity, unless the node reports a smaller allocatable amount.
fn apply_node_status(status: &mut NodeStatus) {
    for (name, amount) in &status.capacity {
        status.allocatable.entry(name.clone()).or_insert_with(|| amount.clone());
    }
}

/// Fills in the defaults of a pod.
fn apply_pod(pod: &mut Pod) {
    apparmor_from_annotations(pod);
    let spec = pod.spec_mut();
    spec.set_defaults();
    spec.enable_service_links.get_or_insert(true);
    drop_if_empty(&mut spec.security_context.get_or_insert_default().windows_options);

    // A manifest template leaves a reference without a name if the template's variable is empty. Kubernetes ignores
    // such references too.
    spec.image_pull_secrets.retain(|secret| !secret.name.is_empty());

    // serviceAccount is the old name of serviceAccountName. Both fields get the same value.
    if spec.service_account_name.is_empty() {
        spec.service_account_name.clone_from(&spec.service_account);
    }

    spec.service_account.clone_from(&spec.service_account_name);
    spec.volumes.iter_mut().for_each(volume);
    let host_network = spec.host_network;
    spec.init_containers.iter_mut().chain(&mut spec.containers).for_each(|one| container(one, host_network));
    spec.ephemeral_containers.iter_mut().for_each(ephemeral);
    pod_level_requests(spec);
    for constraint in &mut spec.topology_spread_constraints {
        constraint.node_affinity_policy.set_if_unset("Honor");
        constraint.node_taints_policy.set_if_unset("Ignore");
    }
}

/// Drops empty options. Earlier releases stored a pod without them, and its manifest must still match.
fn drop_if_empty(options: &mut Option<Box<WindowsSecurityContextOptions>>) {
    options.take_if(|options| {
        let texts = [&options.gmsa_credential_spec_name, &options.gmsa_credential_spec, &options.run_as_user_name];
        options.host_process != Some(true) && texts.iter().all(|text| text.is_empty())
    });
}

/// Copies AppArmor profiles from annotations to the field appArmorProfile, unless the field is set. Validation reports
/// invalid annotations.
fn apparmor_from_annotations(pod: &mut Pod) {
    let annotations = pod.metadata.iter().flat_map(|meta| &meta.annotations);
    let profile = |(key, value): (&String, &String)| {
        let name = key.strip_prefix(apparmor::ANNOTATION)?;
        Some((name.to_owned(), apparmor::from_annotation(value).ok()?))
    };
    let profiles: Vec<_> = annotations.filter_map(profile).collect();
    let spec = pod.spec_mut();

    for (name, profile) in profiles {
        let mut containers = spec.init_containers.iter_mut().chain(&mut spec.containers);
        if let Some(container) = containers.find(|container| container.name == name) {
            container.security_context.get_or_insert_default().app_armor_profile.get_or_insert(profile);
        }
    }
}

/// If the pod has pod-level limits (`spec.resources`, KEP-2837), fills in its missing pod-level requests. Each missing
/// request becomes the sum of the containers' requests, or the limit if that sum is 0.
fn pod_level_requests(spec: &mut PodSpec) {
    if spec.resources.as_ref().is_none_or(|resources| resources.limits.is_empty()) {
        return;
    }

    let containers = PodSpec { resources: None, overhead: BTreeMap::new(), ..spec.clone() };
    // If the sum cannot be computed, validation reports the reason.
    let sum = crate::resources::pod_requests(&containers).unwrap_or_default();
    let Some(resources) = &mut spec.resources else { return };
    for name in [CPU, MEMORY] {
        let amount = sum.get(name);
        if amount > 0 {
            resources.requests.entry(name.to_owned()).or_insert_with(|| amount_text(name, amount));
        }
    }

    requests_from_limits(resources);
}

/// As in Kubernetes, CPU amounts are rounded up to whole millicores.
fn round_cpu(resources: &mut ResourceRequirements) {
    for text in [resources.limits.get_mut(CPU), resources.requests.get_mut(CPU)].into_iter().flatten() {
        if let Some(amount) = text.parse::<Quantity>().ok().filter(|it| it.sign() > 0 && !it.is_whole_in(1000)) {
            *text = Quantity::from_milli(amount.milli_value_ceil()).to_string();
        }
    }
}

fn requests_from_limits(resources: &mut ResourceRequirements) {
    round_cpu(resources);
    for (name, limit) in &resources.limits {
        resources.requests.entry(name.clone()).or_insert_with(|| limit.clone());
    }
}

/// Fills in the defaults of a debug container. It has no ports, probes, resources or hooks, so it needs no defaults for
/// these.
fn ephemeral(debug: &mut EphemeralContainer) {
    debug.image_pull_policy.set_if_unset(pull_policy(&debug.image));
    debug.set_defaults();
    debug.security_context.iter_mut().for_each(|context| drop_if_empty(&mut context.windows_options));
    debug.env.iter_mut().for_each(variable);
    // kubectl sends `resources: {}`, which sets nothing.
    debug.resources.take_if(|resources| *resources == ResourceRequirements::default());
}

fn container(container: &mut Container, host_network: bool) {
    container.image_pull_policy.set_if_unset(pull_policy(&container.image));
    container.set_defaults();
    container.security_context.iter_mut().for_each(|context| drop_if_empty(&mut context.windows_options));
    if let Some(resources) = &mut container.resources {
        requests_from_limits(resources);
    }

    container.ports.iter_mut().for_each(|one| port(one, host_network));
    for policy in &mut container.resize_policy {
        policy.restart_policy.set_if_unset("NotRequired");
    }

    container.env.iter_mut().for_each(variable);
    let probes = [&mut container.liveness_probe, &mut container.readiness_probe, &mut container.startup_probe];
    probes.into_iter().flatten().for_each(|one| probe(one));
    if let Some(lifecycle) = &mut container.lifecycle {
        for handler in [&mut lifecycle.post_start, &mut lifecycle.pre_stop].into_iter().flatten() {
            handler.http_get.set_defaults();
        }
    }
}

fn variable(variable: &mut EnvVar) {
    if let Some(source) = &mut variable.value_from {
        source.field_ref.set_defaults();
        source.resource_field_ref.set_defaults();
    }
}

fn port(port: &mut ContainerPort, host_network: bool) {
    port.set_defaults();
    if host_network && port.host_port == 0 {
        port.host_port = port.container_port;
    }
}

fn probe(probe: &mut Probe) {
    probe.set_defaults();
    probe.http_get.set_defaults();
    probe.grpc.set_defaults();
}

fn volume(volume: &mut Volume) {
    if volume.source_types().iter().all(|(_, is_set)| !is_set) {
        // As in Kubernetes, a volume without a type is an emptyDir.
        volume.empty_dir.get_or_insert_default();
    }

    if let Some(template) = volume.ephemeral.as_mut().and_then(|source| source.volume_claim_template.as_mut()) {
        // Go clients always send the metadata, which must not count as a change to the pod.
        template.metadata.get_or_insert_default();
        template.spec.get_or_insert_default().volume_mode.set_if_unset(crate::claims::FILESYSTEM);
    }

    volume.config_map.set_defaults();
    volume.secret.set_defaults();
    if let Some(source) = &mut volume.downward_api {
        source.set_defaults();
        source.items.iter_mut().for_each(downward_file);
    }

    if let Some(source) = &mut volume.projected {
        source.set_defaults();
        for projection in &mut source.sources {
            projection.service_account_token.set_defaults();
            if let Some(files) = &mut projection.downward_api {
                files.items.iter_mut().for_each(downward_file);
            }
        }
    }

    if let Some(source) = &mut volume.image {
        source.pull_policy.set_if_unset(pull_policy(&source.reference));
    }
}

fn downward_file(file: &mut DownwardApiVolumeFile) {
    file.field_ref.set_defaults();
    file.resource_field_ref.set_defaults();
}

/// The default pull policy: `Always` for an image with the tag latest or without a tag, `IfNotPresent` for an image
/// with another tag or a digest.
pub fn pull_policy(image: &str) -> &'static str {
    if image.contains('@') {
        return "IfNotPresent";
    }
    // A colon before the last slash belongs to the registry's port.
    let name = image.rsplit_once('/').map_or(image, |(_, name)| name);
    match name.split_once(':') {
        None | Some((_, "latest" | "")) => "Always",
        Some(_) => "IfNotPresent",
    }
}

#[cfg(test)]
#[path = "defaults_tests.rs"]
mod tests;
