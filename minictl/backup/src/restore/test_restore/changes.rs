//! Rewrites the objects of a test restore (`backup restore --into-namespace`) so that they cannot interfere with the
//! original namespace. No I/O.

use minictl_core::objects;
use minictl_core::volumes::operations;
use minipod_api_types::{
    JsonField, NetworkPolicy, NetworkPolicyPeer, NetworkPolicySpec, NetworkPolicyType, ServiceSpec, ServiceType,
    ValueTypeError,
};
use minipod_identity::rbac::Subject;
// `data_kinds` has the API kinds for backups and volume moves, but this constructor is not limited to them.
use minipod_proto::annotation_record::RecordError;
use minipod_proto::data_kinds::new_object;
use minipod_proto::v1::{
    Container, Object, ObjectMeta, PersistentVolumeClaim, PersistentVolumeClaimSpec, PodSpec, Volume,
};
use minipod_proto::{Kind, claims, selector::LabelSelector};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::super::workloads::POD_SPECS;
use super::{ORIGINAL, POLICY, TestRestore, host_paths};

/// Prefixes of the labels and annotations that the namespace keeps. Policies and Gateways of other namespaces may
/// select any other label.
const NAMESPACE_KEYS: [&str; 2] = ["pod-security.kubernetes.io/", "minipod.dev/service-links"];
pub const ENFORCE_LABEL: &str = "pod-security.kubernetes.io/enforce";
/// The label that holds each namespace's name.
const NAME_LABEL: &str = "kubernetes.io/metadata.name";

/// Why a test restore skips an object.
#[derive(Debug, thiserror::Error)]
pub enum SkipReason {
    #[error("it would take the original's host names")]
    HostNames,
    #[error("it leads out of the namespace")]
    LeadsOut,
    #[error("its controller could act outside of the namespace")]
    UnknownEffect,
    #[error("minictl cannot check it: {0}")]
    Unreadable(#[from] serde_json::Error),
    #[error("minictl cannot check it: {0}")]
    WrongValue(ValueTypeError),
    #[error(transparent)]
    Record(#[from] RecordError),
}

impl TestRestore<'_> {
    /// The metadata of the new namespace.
    pub fn namespace(self, original: ObjectMeta) -> ObjectMeta {
        let [labels, annotations] = [original.labels, original.annotations].map(|mut entries| {
            entries.retain(|key, _| NAMESPACE_KEYS.iter().any(|start| key.starts_with(start)));
            entries
        });
        ObjectMeta { labels, annotations, ..operations::named("", self.to) }
    }

    /// The NetworkPolicy that isolates the namespace. DNS needs no rule, because a pod can always reach its node.
    pub(super) fn policy(self) -> Object {
        let annotations = [(ORIGINAL.to_owned(), self.from.to_owned())].into();
        let spec = json!({"podSelector": {}, "policyTypes": ["Egress"], "egress": [{"to": [{"podSelector": {}}]}]});
        new_object(Kind::NetworkPolicy, &ObjectMeta { annotations, ..operations::named(self.to, POLICY) }, &spec)
    }

    /// The object for the new namespace, and a description of each change. Kinds not listed here are skipped.
    /// `original` is the saved namespace, and `saved_claims` are its PVCs.
    pub(super) fn copy(
        self,
        saved: Object,
        original: &ObjectMeta,
        saved_claims: &[&PersistentVolumeClaim],
    ) -> Result<(Object, Vec<String>), SkipReason> {
        let kind = saved.kind_of().ok_or(SkipReason::UnknownEffect)?;
        let mut json = objects::json(&super::super::sanitize::object(&saved)?);
        let mut changes = Vec::new();
        let pod_spec = POD_SPECS.iter().find(|(workload_kind, _)| *workload_kind == kind);
        if let Some((_, pointer)) = pod_spec {
            let user = minipod_volume_binding::host_claims::user_key(kind.name(), &saved.meta().name);
            edit(&mut json, pointer, |spec| host_paths::use_copies(spec, &user, saved_claims, &mut changes))?;
            edit(&mut json, pointer, |spec| change_pod(spec, &mut changes))?;
        }

        match kind {
            Kind::Job | Kind::CronJob | Kind::BackupPlan => {
                json["spec"]["suspend"] = true.into();
                changes.push("is suspended".to_owned());
            }
            Kind::StatefulSet => {
                for template in items(&mut json, "/spec/volumeClaimTemplates") {
                    edit(template, "/spec", |spec| change_claim_template(spec, &mut changes))?;
                }
            }
            Kind::Sidecar => {
                edit(&mut json, "/spec/container", |container| change_container(container, &mut changes))?;
                for volume in items(&mut json, "/spec/volumes") {
                    edit(volume, "", |volume| change_volume(volume, &mut changes))?;
                }
            }
            Kind::RoleBinding => {
                edit(&mut json, "/subjects", |all: &mut Vec<Subject>| all.retain_mut(|subject| self.adopt(subject)))?;
                changes.push(format!("binds only accounts of {}", self.to));
            }
            Kind::Service => {
                edit_spec(&mut json, |spec| change_service(spec, &mut changes))?;
                // Add-ons allocate addresses and DNS names based on annotations.
                let annotations = json["metadata"].as_object_mut().and_then(|meta| meta.remove("annotations"));
                changes.extend(annotations.map(|_| "has no annotations".to_owned()));
            }
            Kind::NetworkPolicy => edit_spec(&mut json, |spec| self.change_policy(spec, original, &mut changes))?,
            Kind::Ingress => return Err(SkipReason::HostNames),
            Kind::Endpoints | Kind::EndpointSlice => return Err(SkipReason::LeadsOut),
            Kind::ConfigMap | Kind::Secret | Kind::ServiceAccount | Kind::Role | Kind::LimitRange => {}
            Kind::ResourceQuota | Kind::PodDisruptionBudget | Kind::HorizontalPodAutoscaler => {}
            _ if pod_spec.is_some() => {}
            _ => return Err(SkipReason::UnknownEffect),
        }

        json["metadata"]["namespace"] = self.to.into();
        changes.dedup();
        Ok((Object::from_json(kind, json)?, changes))
    }

    /// Maps a ServiceAccount of the original namespace to the new one, and returns false for any other subject. A
    /// tenant must not gain permissions in a namespace that its admission policies do not cover.
    fn adopt(self, subject: &mut Subject) -> bool {
        let TestRestore { from, to } = self;
        if subject.kind == Kind::ServiceAccount.name() && ["", from].contains(&subject.namespace.as_str()) {
            to.clone_into(&mut subject.namespace);
        } else if subject.name == format!("system:serviceaccounts:{from}") {
            subject.name = format!("system:serviceaccounts:{to}");
        } else if let Some(account) = subject.name.strip_prefix(&format!("system:serviceaccount:{from}:")) {
            subject.name = format!("system:serviceaccount:{to}:{account}");
        } else {
            return false;
        }

        true
    }

    /// NetworkPolicies are additive, so every egress rule must be removed.
    fn change_policy(
        self,
        spec: &mut NetworkPolicySpec,
        original: &ObjectMeta,
        changes: &mut Vec<String>,
    ) -> Result<(), SkipReason> {
        if spec.policy_types == [NetworkPolicyType::Egress] {
            return Err(SkipReason::LeadsOut);
        }
        if !std::mem::take(&mut spec.egress).is_empty() {
            changes.push("has no rules for egress".to_owned());
        }

        let mut labels = original.labels.clone();
        labels.insert(NAME_LABEL.to_owned(), self.from.to_owned());

        // The new namespace lacks the labels by which the original admits its own pods.
        for rule in &mut spec.ingress {
            for peer in rule.from.clone() {
                let wanted = peer.namespace_selector.and_then(|wanted| LabelSelector::from_message(&wanted).ok());
                if wanted.is_some_and(|wanted| wanted.matches(&labels)) {
                    let pod_selector = Some(peer.pod_selector.unwrap_or_default());
                    rule.from.push(NetworkPolicyPeer { pod_selector, ..NetworkPolicyPeer::default() });
                    changes.push(format!("admits the pods of {} as those of {}", self.to, self.from));
                }
            }
        }

        Ok(())
    }
}

/// The original's Pod Security level, if the other namespace has a weaker one or none.
pub fn weakened_pod_security_level<'a>(original: &'a ObjectMeta, other: &ObjectMeta) -> Option<&'a str> {
    let level = original.labels.get(ENFORCE_LABEL).filter(|level| *level != "privileged")?;
    other
        .labels
        .get(ENFORCE_LABEL)
        .is_none_or(|other_level| other_level != level && other_level != "restricted")
        .then_some(level)
}

/// Whether a NetworkPolicy allows connections to anything but pods of its own namespace.
pub fn opens_egress(policy: &Object) -> bool {
    let is_outside = |peer: &NetworkPolicyPeer| peer.ip_block.is_some() || peer.namespace_selector.is_some();
    NetworkPolicy::of(policy).spec.egress.iter().any(|rule| rule.to.is_empty() || rule.to.iter().any(is_outside))
}

/// Makes a PVC use a new node-local directory instead of a PersistentVolume.
pub fn use_directory(spec: &mut PersistentVolumeClaimSpec) {
    // Keep ReadWriteOncePod (`ONE_POD`). Any other access mode becomes ReadWriteOnce (`ONE_NODE`).
    let mode = if spec.access_modes == [claims::ONE_POD] { claims::ONE_POD } else { claims::ONE_NODE };
    *spec = PersistentVolumeClaimSpec {
        access_modes: vec![mode.to_owned()],
        storage_class_name: claims::CLASS.to_owned(),
        resources: spec.resources.take(),
        ..PersistentVolumeClaimSpec::default()
    };
}

fn change_claim_template(spec: &mut PersistentVolumeClaimSpec, changes: &mut Vec<String>) {
    if spec.storage_class_name != claims::CLASS {
        changes.push(format!("gives new PVCs the class {}", claims::CLASS));
    }
    use_directory(spec);
}

fn change_pod(spec: &mut PodSpec, changes: &mut Vec<String>) {
    let shared =
        [("hostNetwork", &mut spec.host_network), ("hostPID", &mut spec.host_pid), ("hostIPC", &mut spec.host_ipc)];
    for (field, is_set) in shared {
        // Clear the flag, and report a change if it was set.
        changes.extend(std::mem::take(is_set).then(|| format!("has no {field}")));
    }

    // With a high priority, a copy would preempt other pods.
    if !std::mem::take(&mut spec.priority_class_name).is_empty() {
        spec.priority = None;
        spec.preemption_policy.clear();
        changes.push("has no priority class".to_owned());
    }

    for container in spec.init_containers.iter_mut().chain(&mut spec.containers) {
        change_container(container, changes);
    }
    for volume in &mut spec.volumes {
        change_volume(volume, changes);
    }
}

fn change_container(container: &mut Container, changes: &mut Vec<String>) {
    for port in container.ports.iter_mut().filter(|port| port.host_port != 0) {
        changes.push(format!("has no hostPort {}", std::mem::take(&mut port.host_port)));
        port.host_ip.clear();
    }

    // The node sends these requests itself, so no NetworkPolicy blocks them.
    let probes = [&mut container.liveness_probe, &mut container.readiness_probe, &mut container.startup_probe];
    let probes = probes.into_iter().flatten().map(|probe| (probe.http_get.as_mut(), probe.tcp_socket.as_mut()));
    let hooks = container.lifecycle.iter_mut().flat_map(|hooks| [&mut hooks.post_start, &mut hooks.pre_stop]).flatten();
    for (http, tcp) in probes.chain(hooks.map(|hook| (hook.http_get.as_mut(), hook.tcp_socket.as_mut()))) {
        let host = http.map(|call| &mut call.host).or(tcp.map(|call| &mut call.host)).filter(|host| !host.is_empty());
        changes.extend(host.map(|host| format!("calls its own pod in place of {}", std::mem::take(host))));
    }
}

fn change_volume(volume: &mut Volume, changes: &mut Vec<String>) {
    if volume.host_path.is_some() || volume.nfs.is_some() || volume.csi.is_some() {
        changes.push(format!("has an empty directory as volume {}", volume.name));
        *volume = Volume { name: volume.name.clone(), empty_dir: Some(Default::default()), ..Volume::default() };
    }
    let template = volume.ephemeral.as_mut().and_then(|source| source.volume_claim_template.as_mut());
    if let Some(spec) = template.and_then(|template| template.spec.as_mut()) {
        change_claim_template(spec, changes);
    }
}

fn change_service(spec: &mut ServiceSpec, changes: &mut Vec<String>) -> Result<(), SkipReason> {
    if spec.r#type == ServiceType::ExternalName {
        return Err(SkipReason::LeadsOut);
    }

    // These fields matter only outside of the cluster.
    let inside = ServiceSpec {
        r#type: ServiceType::ClusterIP,
        allocate_load_balancer_node_ports: None,
        external_ips: Vec::new(),
        external_traffic_policy: Default::default(),
        health_check_node_port: 0,
        load_balancer_class: None,
        load_balancer_ip: String::new(),
        load_balancer_source_ranges: Vec::new(),
        ..spec.clone()
    };
    if inside != *spec {
        *spec = inside;
        spec.ports.iter_mut().for_each(|port| port.node_port = 0);
        changes.push("has only a cluster IP".to_owned());
    }

    Ok(())
}

/// Edits the spec of a JSON-encoded object through its typed representation.
fn edit_spec<T: JsonField + Default>(
    json: &mut Value,
    change: impl FnOnce(&mut T) -> Result<(), SkipReason>,
) -> Result<(), SkipReason> {
    let mut spec = T::default();
    let mut faults = Vec::new();
    spec.read(json["spec"].take(), &mut faults);
    faults.pop().map_or_else(|| change(&mut spec), |fault| Err(SkipReason::WrongValue(fault)))?;
    json["spec"] = spec.write();
    Ok(())
}

/// Edits the value at a JSON pointer, if it exists.
fn edit<T: Serialize + DeserializeOwned>(
    json: &mut Value,
    pointer: &str,
    change: impl FnOnce(&mut T),
) -> serde_json::Result<()> {
    if let Some(part) = json.pointer_mut(pointer) {
        let mut typed = serde_json::from_value(part.take())?;
        change(&mut typed);
        *part = serde_json::to_value(typed)?;
    }
    Ok(())
}

fn items<'a>(json: &'a mut Value, pointer: &str) -> std::slice::IterMut<'a, Value> {
    json.pointer_mut(pointer).and_then(Value::as_array_mut).map(|list| list.iter_mut()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::super::super::sanitize::{self, tests::saved};
    use super::*;

    const TEST_RESTORE: TestRestore<'_> = TestRestore { from: "gone", to: "copy" };
    /// Strings from the original that must not appear in any copy.
    const TAKEN: [&str; 7] = ["gone", "31000", "hostNetwork", "hostPID", "LoadBalancer", "ReadWriteMany", "\"egress"];

    #[test]
    fn a_test_restore_takes_over_nothing_from_the_original() {
        let container = "{name: c, image: stays, ports: [{containerPort: 31, hostPort: 31000}], livenessProbe: \
                         {tcpSocket: {host: gone, port: 1}}, lifecycle: {preStop: {httpGet: {host: gone, port: 1}}}}";
        let claim = "{spec: {storageClassName: gone, volumeName: gone, accessModes: [ReadWriteMany]}}";
        let volumes = format!(
            "volumes: [{{name: a, hostPath: {{path: /gone}}}}, {{name: b, nfs: {{server: gone, path: /}}}}, \
             {{name: c, csi: {{driver: gone}}}}, {{name: d, ephemeral: {{volumeClaimTemplate: {claim}}}}}]"
        );
        let pod = format!(
            "spec: {{hostNetwork: true, hostPID: true, priorityClassName: gone, containers: [{container}], \
             initContainers: [{container}], {volumes}}}"
        );
        let workload = format!("spec: {{template: {{{pod}}}}}");
        let service = "spec: {type: LoadBalancer, loadBalancerIP: gone, ports: [{port: 80, nodePort: 31000}]}";
        let subjects = "subjects: [{kind: ServiceAccount, namespace: gone}, {name: 'system:serviceaccount:gone:a'}, \
                        {name: 'system:serviceaccounts:gone'}, {kind: User, name: gone}]";
        let policy = "spec: {policyTypes: [Ingress, Egress], egress: [{}], ingress: [{from: [{namespaceSelector: \
                      {matchLabels: {team: a}}}]}]}";
        let labels = "labels: {team: a, pod-security.kubernetes.io/enforce: baseline}";
        let namespace = saved(Kind::Namespace, labels, "").meta().clone();

        for (kind, meta, fields, want) in [
            (Kind::Pod, "", pod.as_str(), "stays"),
            (Kind::Deployment, "", &workload, "emptyDir"),
            (Kind::DaemonSet, "", &workload, "stays"),
            (Kind::Job, "", &workload, "\"suspend\":true"),
            (Kind::CronJob, "", &format!("spec: {{jobTemplate: {{{workload}}}}}"), "\"suspend\":true"),
            (Kind::BackupPlan, "", "spec: {}", "\"suspend\":true"),
            (Kind::StatefulSet, "", &format!("spec: {{volumeClaimTemplates: [{claim}]}}"), "local-path"),
            (Kind::Sidecar, "", &format!("spec: {{container: {container}, {volumes}}}"), "stays"),
            (Kind::Service, "annotations: {hostname: gone}", service, "\"port\":80"),
            (Kind::Service, "", "spec: {type: ClusterIP, externalIPs: [gone]}", "ClusterIP"),
            (Kind::RoleBinding, "", subjects, "serviceaccount:copy:a"),
            (Kind::NetworkPolicy, "", policy, "{\"podSelector\":{}}"),
        ] {
            let original = saved(kind, &format!("namespace: gone, {meta}"), fields);
            let (copy, changes) = TEST_RESTORE.copy(original, &namespace, &[]).expect(fields);
            let text = objects::json(&copy).to_string();
            assert!(text.contains(want) && !TAKEN.iter().any(|word| text.contains(word)), "{text}");
            assert!(copy.meta().namespace == "copy" && !changes.is_empty(), "{text}");
        }

        let namespace = TEST_RESTORE.namespace(namespace);
        assert_eq!(Vec::from_iter(namespace.labels.values()), ["baseline"]);
        for (level, want) in [("privileged", Some("baseline")), ("baseline", None), ("restricted", None)] {
            let other = saved(Kind::Namespace, &format!("labels: {{{ENFORCE_LABEL}: {level}}}"), "");
            assert_eq!(weakened_pod_security_level(&namespace, other.meta()), want);
        }
    }

    #[test]
    fn objects_that_act_outside_are_left_out() {
        let route = r#"{"apiVersion": "gateway.networking.k8s.io/v1", "kind": "HTTPRoute"}"#;
        for object in [
            saved(Kind::Ingress, "", ""),
            saved(Kind::Endpoints, "", ""),
            saved(Kind::Service, "", "spec: {type: ExternalName}"),
            saved(Kind::NetworkPolicy, "", "spec: {policyTypes: [Egress], egress: [{}]}"),
            saved(Kind::Deployment, "", "spec: {template: {spec: {volumes: [{iscsi: {}}]}}}"),
            sanitize::parse(route).expect("an object"),
        ] {
            assert!(TEST_RESTORE.copy(object.clone(), &ObjectMeta::default(), &[]).is_err(), "{object:?}");
        }
    }

    #[test]
    fn a_policy_that_allows_egress_is_detected() {
        for (rules, want) in [
            ("", false),
            ("{to: [{podSelector: {}}]}", false),
            ("{ports: [{port: 25}]}", true),
            ("{to: [{podSelector: {}}, {ipBlock: {}}]}", true),
            ("{to: [{podSelector: {}, namespaceSelector: {}}]}", true),
        ] {
            assert_eq!(opens_egress(&saved(Kind::NetworkPolicy, "", &format!("spec: {{egress: [{rules}]}}"))), want);
        }
    }
}
