//! Tests how objects are charged against a ResourceQuota.

use minipod_api_types::DecodedObject;
use minipod_decisions::quota::QuotaError;
use minipod_decisions::quota::charge;
use minipod_proto::{
    Kind, manifest,
    v1::{Document, Object},
};

use crate::fake::Cluster;

fn object(kind: Kind, spec: &str) -> Object {
    let json = manifest::parse_value(&format!("{{kind: {kind}, metadata: {{name: a}}, spec: {spec}}}")).expect("YAML");
    Object::from_json(kind, json).expect("an object")
}

/// The quota usage after `new` is created in an empty namespace.
fn used(quota: &Object, new: &Object) -> String {
    match charge(quota, (None, &new.clone().into()), Cluster::default().context().view) {
        Ok(Some(status)) => status["used"].to_string().replace('"', ""),
        Ok(None) => "nothing".to_owned(),
        Err(why) => {
            let message = why.into_message();
            let explanation = message.rsplit(" - ").next().unwrap_or_default();
            format!("refused: {}", explanation.split(':').next().unwrap_or_default())
        }
    }
}

#[test]
fn a_quota_error_starts_with_the_kubernetes_message() {
    let stated = "{name: b, resources: {requests: {cpu: 300m, memory: 450Mi}}}";
    for (hard, containers, is_exceeded, want) in [
        (
            "cpu: 200m, memory: 400Mi, pods: '1'",
            stated.to_owned(),
            true,
            "exceeded quota: a, requested: cpu=300m,memory=450Mi, used: cpu=0,memory=0, limited: cpu=200m,memory=400Mi \
             - cpu: 0 of 200m are used, and this needs 300m more; memory: 0 of 400Mi are used, and \
             this needs 450Mi more",
        ),
        (
            "requests.cpu: '1', limits.memory: 1Gi",
            format!("{{name: c}}, {stated}"),
            false,
            "failed quota: a: must specify limits.memory for: b,c; requests.cpu for: c - container c \
             must state resources.limits.memory",
        ),
    ] {
        let quota = object(Kind::ResourceQuota, &format!("{{hard: {{{hard}}}}}"));
        let pod = object(Kind::Pod, &format!("{{containers: [{containers}]}}"));
        let error = charge(&quota, (None, &pod.into()), Cluster::default().context().view).expect_err("a rejection");
        assert_eq!(matches!(error, QuotaError::Exceeded(_)), is_exceeded);
        assert_eq!(error.into_message(), want);
    }
}

#[test]
fn a_resize_of_the_whole_pod_is_charged_and_frees_nothing_until_it_is_done() {
    let amounts = |size: &str| format!("resources: {{requests: {{memory: {size}}}, limits: {{memory: {size}}}}}");
    let pod = |size: &str, status: &str| {
        object(Kind::Pod, &format!("{{containers: [{{name: c}}], {}}}, status: {{{status}}}", amounts(size)))
    };
    let quota = object(Kind::ResourceQuota, "{hard: {limits.memory: 3Gi, memory: 3Gi}}");
    let old = DecodedObject::from(pod("1Gi", ""));
    let cluster = Cluster::default();
    let grown = |size| charge(&quota, (Some(&old), &pod(size, "").into()), cluster.context().view);
    assert_eq!(grown("3Gi").expect("it fits").expect("a charge")["used"]["memory"], "2Gi");
    assert!(grown("5Gi").is_err_and(|why| why.into_message().contains("requested: limits.memory=4Gi,memory=4Gi,")));

    let shrinking = format!(
        "conditions: [{{type: PodResizeInProgress, status: 'True'}}], allocatedResources: {{memory: 1Gi}}, {}",
        amounts("2Gi")
    );
    assert_eq!(used(&quota, &pod("1Gi", &shrinking)), "{limits.memory:2Gi,memory:2Gi}");
    assert_eq!(used(&quota, &pod("1Gi", "")), "{limits.memory:1Gi,memory:1Gi}");
}

#[test]
fn a_sum_that_overflows_hides_no_other() {
    let container = "{name: c, resources: {limits: {cpu: '2', ephemeral-storage: 7Ei}}}";
    let pod = object(Kind::Pod, &format!("{{containers: [{container}, {container}]}}"));
    for (hard, want) in [
        ("limits.cpu: 100m", "refused: limits.cpu"),
        ("limits.cpu: '5'", "{limits.cpu:4}"),
        ("limits.ephemeral-storage: 7Ei", "refused: limits.ephemeral-storage"),
    ] {
        assert_eq!(used(&object(Kind::ResourceQuota, &format!("{{hard: {{{hard}}}}}")), &pod), want);
    }
}

#[test]
fn an_overflowing_count_saturates() {
    let pod = |name: &str| {
        format!(
            "kind: Pod\nmetadata: {{name: {name}}}\nspec: {{containers: [{{resources: {{limits: {{memory: 7Ei}}}}}}]}}"
        )
    };
    let quota = "kind: ResourceQuota\nmetadata: {name: q}\nspec: {hard: {limits.memory: 1Gi}}".to_owned();
    let cluster = Cluster::with(&[pod("a"), pod("b"), quota].join("\n---\n"));
    assert_eq!(cluster.column("ResourceQuota", "/status/used/limits.memory"), i64::MAX.to_string());
}

#[test]
fn a_service_uses_the_node_ports_that_it_gets() {
    let quota = object(Kind::ResourceQuota, "{hard: {services.nodeports: '9'}}");
    let without = "type: LoadBalancer, allocateLoadBalancerNodePorts: false";
    for (fields, second, want) in [
        ("type: ClusterIP", "", "nothing"),
        ("type: NodePort", "", "{services.nodeports:2}"),
        ("type: LoadBalancer", "nodePort: 30000", "{services.nodeports:2}"),
        (without, "", "nothing"),
        (without, "nodePort: 30000", "{services.nodeports:1}"),
    ] {
        let service = object(Kind::Service, &format!("{{{fields}, ports: [{{port: 1}}, {{port: 2, {second}}}]}}"));
        assert_eq!(used(&quota, &service), want, "{fields} {second}");
    }
}

#[test]
fn affinity_to_other_namespaces_counts() {
    let quota = object(Kind::ResourceQuota, "{hard: {pods: '0'}, scopes: [CrossNamespacePodAffinity]}");
    let required = |term: &str| format!("requiredDuringSchedulingIgnoredDuringExecution: [{{{term}}}]");
    let preferred =
        |term: &str| format!("preferredDuringSchedulingIgnoredDuringExecution: [{{podAffinityTerm: {{{term}}}}}]");

    for part in ["podAffinity", "podAntiAffinity"] {
        for (rule, want) in [
            (required("topologyKey: a"), "nothing"),
            (required("namespaces: [b]"), "refused: pods"),
            (required("namespaceSelector: {}"), "refused: pods"),
            (preferred("namespaces: [b]"), "refused: pods"),
        ] {
            let pod = object(Kind::Pod, &format!("{{affinity: {{{part}: {{{rule}}}}}}}"));
            assert_eq!(used(&quota, &pod), want, "{part} {rule}");
        }
    }
}

#[test]
fn an_update_is_charged_when_it_moves_a_pod_into_the_scope() {
    let old = DecodedObject::from(object(Kind::Pod, "{containers: [{name: c}]}"));
    let new = DecodedObject::from(object(Kind::Pod, "{containers: [{name: c}], activeDeadlineSeconds: 5}"));
    let cluster = Cluster::default();
    for (hard, want) in [("pods: '0'", "exceeded quota: a, requested: pods=1"), ("cpu: '1'", "failed quota: a: must")] {
        let quota = object(Kind::ResourceQuota, &format!("{{hard: {{{hard}}}, scopes: [Terminating]}}"));
        let charged = |old, new| charge(&quota, (Some(old), new), cluster.context().view);
        assert!(charged(&old, &new).is_err_and(|why| why.into_message().contains(want)), "{hard}");
        assert_eq!(charged(&new, &new), Ok(None), "{hard}");
    }
}

#[test]
fn custom_resources_count() {
    let quota = object(Kind::ResourceQuota, "{hard: {count/backups.example.com: '1'}}");
    let custom = |collection: &str| Object::from(Document { collection: collection.to_owned(), ..Document::default() });
    assert_eq!(used(&quota, &custom("example.com/backups/")), "{count/backups.example.com:1}");
    assert_eq!(used(&quota, &custom("example.org/backups/")), "nothing");
}

#[test]
fn finished_moves_and_restores_do_not_count() {
    for kind in [Kind::VolumeMove, Kind::VolumeRestore] {
        let quota = object(Kind::ResourceQuota, &format!("{{hard: {{count/{}.minipod.dev: '1'}}}}", kind.plural()));
        for (phase, counts) in [("Waiting", true), ("Starting", true), ("Succeeded", false), ("Failed", false)] {
            let mut request = object(kind, &format!("{{}}, status: {{phase: {phase}}}"));
            assert_eq!(used(&quota, &request).ends_with(":1}"), counts, "{kind} {phase}");
            request.meta_mut().expect("metadata").finalizers.push("example.com/keep".into());
            assert!(used(&quota, &request).ends_with(":1}"), "{kind} {phase}");
        }
    }
}
