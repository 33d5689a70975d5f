//! Tables of objects before and after the steps.

use minipod_proto::{
    Kind,
    annotation_record::AnnotationRecord,
    claims, manifest,
    v1::{Document, Object},
    volume_data::{self, DataRecord, KEEP_SECONDS, StandbyProblem},
};

use super::{ACCOUNT, MARKED, TOKEN, ingress, object, owned_by};
use crate::{
    FORMAT, migrate_objects,
    steps::{self, Change, Facts, IgnoredOwners, json},
};

const APPROVED: &str =
    "spec: {signerName: kubernetes.io/kube-apiserver-client}, status: {conditions: [{type: Approved, status: 'True'}]}";
const SCOPED: &str = "spec: {scopeSelector: {matchExpressions: [{scopeName: CrossNamespacePodAffinity}]}}";
const IMPERSONATES: &str =
    "rules: [{verbs: [get, 'impersonate:user-info']}, {verbs: ['impersonate-on:user-info:get']}]";
const HEADLESS: &str = "labels: {service.kubernetes.io/headless: ''}";
const RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
const TRAFFIC: &str = "minipod.dev/enforced-traffic: 'true'";
const BALANCER: &str = "spec: {type: LoadBalancer}";
const LIMITED: &str = "spec: {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24]}";

fn annotations(entries: &str) -> String {
    format!("annotations: {{{entries}}}")
}

/// Also checks that the steps change nothing in their own result.
fn change_of(object: &Object, facts: &Facts) -> Change {
    let change = steps::migrate(object, facts).unwrap_or_else(|| panic!("unchanged: {object:?}"));
    assert!(steps::KINDS.contains(&object.kind_of().expect("a kind")) || facts.concerns_all_kinds());

    let second = change.object.as_ref().and_then(|migrated| steps::migrate(migrated, facts));
    assert!(second.is_none(), "{second:?}");
    change
}

#[test]
fn what_was_in_effect_stays() {
    let sleeps = "minipod.dev/sleep-after: 1m, minipod.dev/sleep-ignore-ports: '80', minipod.dev/enforced: 'true', \
                  minipod.dev/sleep-ignore-enforced: 'true'";
    let of_controller = "labels: {service.kubernetes.io/headless: '', endpointslice.kubernetes.io/managed-by: \
                         endpointslice-controller.k8s.io}";

    for (kind, meta, fields) in [
        (Kind::PersistentVolume, MARKED, ""),
        (Kind::ValidatingAdmissionPolicy, MARKED, ""),
        (Kind::ServiceCIDR, MARKED, ""),
        (Kind::CertificateSigningRequest, MARKED, APPROVED),
        (Kind::CertificateSigningRequest, "", "spec: {signerName: kubernetes.io/kube-apiserver-client}"),
        (Kind::Secret, &annotations("kubernetes.io/service-account.name: a, minipod.dev/enforced: 'true'"), TOKEN),
        (Kind::Secret, ACCOUNT, "type: Opaque"),
        (Kind::Role, &annotations("minipod.dev/constrained-impersonation: 'true'"), IMPERSONATES),
        (Kind::ClusterRole, "", &format!("aggregationRule: {{}}, {IMPERSONATES}")),
        (Kind::ClusterRole, "", "rules: [{verbs: ['*', impersonate]}]"),
        (Kind::ResourceQuota, &annotations("minipod.dev/enforced-scope: a"), SCOPED),
        (Kind::ResourceQuota, "", "spec: {hard: {count/jobs.batch: '1'}}"),
        (Kind::Namespace, MARKED, "spec: {finalizers: [example.com/a]}"),
        (Kind::StorageClass, "", "provisioner: nfs"),
        (Kind::HorizontalPodAutoscaler, MARKED, "spec: {metrics: [{type: External}]}"),
        (Kind::HorizontalPodAutoscaler, "", "spec: {metrics: [{type: Resource}]}"),
        (Kind::Deployment, &annotations(sleeps), ""),
        (Kind::Deployment, &annotations("minipod.dev/release: Guarded, minipod.dev/release-enforced: 'true'"), ""),
        (Kind::Service, &annotations(TRAFFIC), "spec: {healthCheckNodePort: 31000, trafficDistribution: PreferClose}"),
        (Kind::Service, HEADLESS, "spec: {clusterIP: None}"),
        (Kind::EndpointSlice, of_controller, ""),
        (Kind::Node, "", "spec: {taints: [{key: a, effect: NoExecute, timeAdded: '2026-01-01T00:00:00Z'}]}"),
        (Kind::Node, "", "status: {nodeInfo: {containerRuntimeVersion: 'containerd://2'}}"),
        (Kind::PersistentVolumeClaim, &annotations("minipod.dev/data: '{'"), ""),
        (Kind::ReplicaSet, &annotations("minipod.dev/images: a=b, minipod.dev/revision-pins: '{'"), ""),
        (Kind::Pod, &owned_by("a"), ""),
    ] {
        let change = steps::migrate(&object(kind, "a", meta, fields), &Facts::default());
        assert!(change.is_none(), "{kind} {meta} {fields}: {change:?}");
    }

    let built_in = format!("provisioner: {}", claims::PROVISIONER);
    for object in
        [object(Kind::StorageClass, claims::CLASS, "", &built_in), object(Kind::ServiceCIDR, "kubernetes", "", "")]
    {
        assert!(steps::migrate(&object, &Facts::default()).is_none(), "{object:?}");
    }
}

#[test]
fn an_object_without_effect_is_set_aside() {
    for (kind, name, fields) in [
        (Kind::PersistentVolume, "a", ""),
        (Kind::CertificateSigningRequest, "a", APPROVED),
        (Kind::ServiceCIDR, "a", ""),
        (Kind::ValidatingAdmissionPolicy, "a", ""),
        (Kind::ValidatingAdmissionPolicyBinding, "a", ""),
        (Kind::ResourceQuota, "a", SCOPED),
        (Kind::StorageClass, claims::CLASS, "provisioner: rancher.io/local-path"),
        (Kind::StorageClass, "a", &format!("provisioner: {}", claims::PROVISIONER)),
        (Kind::HorizontalPodAutoscaler, "a", "spec: {scaleTargetRef: {apiVersion: example.com/v1}}"),
        (Kind::HorizontalPodAutoscaler, "a", "spec: {metrics: [{type: Pods}]}"),
    ] {
        let change = change_of(&object(kind, name, "", fields), &Facts::default());

        assert!(change.object.is_none() && change.reasons.len() == 1, "{kind} {fields}: {change:?}");
        assert!(Facts::KINDS.contains(&kind), "the dependents of a {kind} would be deleted");
    }
}

#[test]
fn a_field_without_effect_is_set_aside() {
    let ignores =
        annotations("minipod.dev/sleep-after: 1m, minipod.dev/enforced: 'true', minipod.dev/sleep-ignore-paths: /");
    let sleeps = annotations("minipod.dev/sleep-after: 1m, minipod.dev/enforced: 'true'");
    let affinity = |seconds: u32| {
        format!(
            "spec: {{sessionAffinity: ClientIP, sessionAffinityConfig: {{clientIP: {{timeoutSeconds: {seconds}}}}}}}"
        )
    };
    let is_default = annotations("storageclass.kubernetes.io/is-default-class: 'true'");
    let tolerance = "spec: {behavior: {scaleUp: {tolerance: '0.5'}}}";

    let cases: [(Kind, [&str; 2], [&str; 2]); _] = [
        (Kind::Secret, [ACCOUNT, TOKEN], ["", TOKEN]),
        (Kind::Role, ["", IMPERSONATES], ["", "rules: [{verbs: [get]}]"]),
        (
            Kind::ResourceQuota,
            ["", "spec: {hard: {pods: '1', count/a.example.com: '1'}}"],
            ["", "spec: {hard: {pods: '1'}}"],
        ),
        (Kind::Namespace, ["", "spec: {finalizers: [kubernetes, a.b/c]}"], ["", "spec: {finalizers: [kubernetes]}"]),
        (Kind::StorageClass, [&is_default, "provisioner: nfs"], ["", "provisioner: nfs"]),
        (Kind::HorizontalPodAutoscaler, ["", tolerance], ["", "spec: {behavior: {scaleUp: {}}}"]),
        (
            Kind::StatefulSet,
            [&annotations("minipod.dev/sleep-after: 1m, minipod.dev/sleep-ignore-paths: /"), ""],
            ["", ""],
        ),
        (Kind::Deployment, [&ignores, ""], [&sleeps, ""]),
        (Kind::Deployment, [&annotations("minipod.dev/release: Guarded"), ""], ["", ""]),
        (Kind::Service, [&annotations("metallb.io/allow-shared-ip: a"), BALANCER], ["", BALANCER]),
        (Kind::Service, ["", "spec: {type: LoadBalancer, healthCheckNodePort: 31000}"], ["", BALANCER]),
        (Kind::Service, ["", "spec: {type: LoadBalancer, trafficDistribution: PreferClose}"], ["", BALANCER]),
        (Kind::Service, ["", &affinity(60)], ["", &affinity(10_800)]),
        (Kind::Service, [HEADLESS, BALANCER], ["", BALANCER]),
        (Kind::Service, [&annotations(&format!("{RANGES}: 192.0.2.0/24")), "spec: {}"], ["", "spec: {}"]),
        (
            Kind::Service,
            [&annotations(&format!("{RANGES}: 'lan, 192.0.2.0/24'")), BALANCER],
            [&annotations(&format!("{RANGES}: 192.0.2.0/24, {TRAFFIC}")), BALANCER],
        ),
        (Kind::EndpointSlice, [HEADLESS, ""], ["", ""]),
        (
            Kind::Node,
            ["", "spec: {taints: [{key: a, effect: NoExecute}]}"],
            ["", "spec: {taints: [{key: a, effect: NoSchedule}]}"],
        ),
    ];

    for (kind, before, after) in cases {
        let [original, expected] = [before, after].map(|[meta, fields]| object(kind, "a", meta, fields));
        let change = change_of(&original, &Facts::default());
        let mut migrated = change.object.expect("kept").to_json();
        assert_eq!(migrated, expected.to_json());
        assert!(!change.reasons.is_empty(), "{kind} {before:?}");

        for (pointer, value) in change.fields {
            json::set(&mut migrated, &pointer, value);
        }
        assert!(json::includes(&migrated, &original.to_json()), "{kind} {before:?} is not restored: {migrated}");
    }
}

#[test]
fn source_ranges_take_effect_in_both_releases() {
    let change = change_of(&object(Kind::Service, "a", "", LIMITED), &Facts::default());

    assert_eq!(change.object, Some(object(Kind::Service, "a", &annotations(TRAFFIC), LIMITED)));
    assert_eq!(change.reasons.len(), 1);
}

#[test]
fn an_autoscaler_that_loses_a_metric_still_scales_only_up() {
    let original =
        object(Kind::HorizontalPodAutoscaler, "a", "", "spec: {metrics: [{type: Resource}, {type: External}]}");
    let change = change_of(&original, &Facts::default());

    let spec = change.object.expect("kept").to_json()["spec"].take();
    assert_eq!(spec["metrics"].as_array().map(Vec::len), Some(1));
    assert_eq!(spec["behavior"]["scaleDown"]["selectPolicy"], "Disabled");
    assert!(spec["behavior"]["scaleUp"]["policies"].is_array(), "{spec}");
    assert_eq!(change.fields["/spec/behavior/scaleDown/selectPolicy"], "Max");
}

#[test]
fn all_owners_of_format_1_are_set_aside() {
    let facts = Facts { ignored_owners: IgnoredOwners::OfAll, ..Facts::default() };
    let change = change_of(&object(Kind::Pod, "a", &owned_by("gone"), ""), &facts);

    assert_eq!(change.object, Some(object(Kind::Pod, "a", "", "")));
}

#[test]
fn only_an_ingress_from_before_the_gateway_loses_the_gateways_class() {
    let by_field = object(Kind::Ingress, "a", "", "spec: {ingressClassName: minipod}");
    let by_annotation = object(Kind::Ingress, "a", &annotations("kubernetes.io/ingress.class: minipod"), "spec: {}");
    let foreign = object(Kind::Ingress, "a", "", "spec: {ingressClassName: traefik}");

    let facts = Facts { predates_format_3: true, ..Facts::default() };
    for ingress in [&by_field, &by_annotation] {
        let migrated = change_of(ingress, &facts).object.expect("kept");
        assert!(!migrated.to_json().to_string().contains("\"minipod\""), "{migrated:?}");
        assert!(steps::migrate(ingress, &Facts::default()).is_none());
    }
    assert!(steps::migrate(&foreign, &facts).is_none());
}

#[test]
fn no_class_or_setting_from_before_the_gateway_opens_a_port() {
    let custom = |kind: &str, spec: &str| {
        let yaml = format!(
            "{{apiVersion: gateway.networking.k8s.io/v1, kind: {kind}, metadata: {{name: a}}, spec: {{{spec}}}}}"
        );
        let document = Document::from_json(manifest::parse_value(&yaml).expect(&yaml)).expect(&yaml);
        Object::from(Document { collection: "gateway.networking.k8s.io/any/".to_owned(), ..document })
    };
    let settings = |name: &str| {
        let mut map = object(Kind::ConfigMap, name, "", "");
        "kube-system".clone_into(&mut map.meta_mut().expect("metadata").namespace);
        map
    };
    let facts = Facts { predates_format_3: true, ..Facts::default() };

    for opening in [
        object(Kind::IngressClass, "custom", "", "spec: {controller: minipod.dev/gateway}"),
        object(Kind::IngressClass, "minipod", "", "spec: {controller: minipod.dev/gateway}"),
        custom("GatewayClass", "controllerName: minipod.dev/gateway"),
        custom("Gateway", "gatewayClassName: minipod"),
        settings("minipod-gateway"),
        settings("minipod-addresses"),
    ] {
        assert_eq!(change_of(&opening, &facts).object, None, "{opening:?}");
        assert!(steps::migrate(&opening, &Facts::default()).is_none(), "{opening:?}");
    }

    for foreign in [
        object(Kind::IngressClass, "traefik", "", "spec: {controller: traefik.io/ingress-controller}"),
        custom("GatewayClass", "controllerName: traefik.io/gateway-controller"),
        custom("Gateway", "gatewayClassName: traefik"),
        object(Kind::ConfigMap, "minipod-gateway", "", ""),
        settings("coredns"),
    ] {
        assert!(steps::migrate(&foreign, &facts).is_none(), "{foreign:?}");
    }

    let service = object(Kind::Service, "a", &annotations("minipod.dev/also-at-loopback: 'true'"), "");
    assert_eq!(change_of(&service, &facts).object, Some(object(Kind::Service, "a", "", "")));
}

/// The result of a step that changes only how something is stored.
fn converted(object: &Object, facts: &Facts) -> Object {
    let change = change_of(object, facts);
    assert!(change.reasons.is_empty(), "{change:?}");
    change.object.expect("kept")
}

#[test]
fn records_get_their_missing_fields() {
    let record = r#"{"standbyProblem": "no automatic failover: why", "spares": [{"until": "2026-01-01T00:00:00Z"}],
        "backupProblem": "its newest backup is damaged in destination nas: why"}"#;
    let mut claim = object(Kind::PersistentVolumeClaim, "a", "", "");
    claim.meta_mut().expect("metadata").annotations.insert(volume_data::ANNOTATION.to_owned(), record.to_owned());

    let record = DataRecord::read(converted(&claim, &Facts::default()).meta()).expect("readable").expect("a record");
    assert_eq!(record.standby_problem_kind(), Some(StandbyProblem::FailoverHeld));
    assert_eq!(record.damaged_destination(), Some("nas"));
    assert_eq!(record.spares[0].remaining_seconds, Some(KEEP_SECONDS));
}

#[test]
fn pinned_images_become_pins_unless_they_have_one() {
    let pins = r#"minipod.dev/images: 'a=old,b=id', minipod.dev/revision-pins: '{"a": {"ids": {"amd64": "new"}}}'"#;
    let set = converted(&object(Kind::ReplicaSet, "a", &annotations(pins), ""), &Facts::default());

    let pins = minipod_api_types::revision_record::pins_of(set.meta()).expect("readable").0;
    assert_eq!([&pins["a"].ids["amd64"], &pins["b"].ids[""]], ["new", "id"]);
    assert_eq!(set.meta().annotations.len(), 1);
}

#[test]
fn statuses_get_their_current_form() {
    let status = "status: {nodeInfo: {containerRuntimeVersion: 'minipod://0.1.0'}, addresses: [{address: 192.0.2.1}]}";
    let node = object(Kind::Node, "a", "", status);
    let mut facts = Facts::default();
    facts.learn(&node);
    assert!(converted(&node, &facts).as_node().expect("a node").has_agent());

    let listing = |address: &str| {
        let status = format!("status: {{loadBalancer: {{ingress: [{{ip: {address}, ipMode: VIP}}]}}}}");
        object(Kind::Service, "a", "", &format!("{BALANCER}, {status}"))
    };
    assert!(converted(&listing("192.0.2.1"), &facts).to_json()["status"]["loadBalancer"]["ingress"].is_null());
    assert!(steps::migrate(&listing("192.0.2.2"), &facts).is_none());
}

#[test]
fn only_the_objects_of_an_earlier_backup_are_migrated() {
    let saved = vec![
        object(Kind::ValidatingAdmissionPolicy, "a", "", ""),
        object(Kind::Secret, "a", ACCOUNT, TOKEN),
        object(Kind::ConfigMap, "a", &owned_by("a"), ""),
        ingress("a", "server-alias: other.example"),
    ];

    let mut objects = saved.clone();
    assert_eq!(migrate_objects(FORMAT, &mut objects).len(), 0);
    assert_eq!(objects, saved);

    let warnings = migrate_objects(1, &mut objects);
    assert_eq!(warnings.len(), 3, "{warnings:?}");
    assert_eq!(objects[..2], [object(Kind::Secret, "a", "", TOKEN), saved[2].clone()]);
    assert_eq!(Vec::from_iter(objects[2].meta().annotations.keys()), ["minipod.dev/enforced"]);
}
