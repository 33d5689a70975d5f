//! What the previous release, 0.1.3, needs from this one, during an upgrade and after `minictl upgrade undo`.
//!
//! It ignores some objects and settings unless they have a *marker*, an annotation. So every write sets the markers
//! while the cluster is at that release's level. This release never reads them.

use minipod_api_types::{
    CertificateSigningRequest, HorizontalPodAutoscaler, Ingress, MetricSourceType, QuotaScope, ResourceQuota, Service,
    ServiceType, StorageClass, TrafficDistribution,
    namespace::NAMESPACE_CONTENTS,
    quota::custom_count,
    service_cidr,
    service_traffic::{self, HEADLESS},
};
use minipod_apiserver_gateway_rules::previous_release::needs_marker;
use minipod_apiserver_kinds::{ObjectDraft, Subresource};
use minipod_decisions::exposure::sharing_key;
use minipod_identity::rbac::policy::impersonation::is_constrained_verb;
use minipod_kube_schema::{elements, text};
use minipod_proto::{Kind, accounts::TOKEN_SECRET, claims, guarded_rollouts, sleep, sleep_ignore, v1::object};

use crate::request::{Origin, WriteRequest};

/// The highest level of the previous release.
const LEVEL: i32 = 1;

const ENFORCED: &str = "minipod.dev/enforced";
const TRAFFIC: &str = "minipod.dev/enforced-traffic";
const QUOTA_SCOPE: &str = "minipod.dev/enforced-scope";
const CUSTOM_COUNTS: &str = "minipod.dev/counts-custom-resources";
const IMPERSONATION: &str = "minipod.dev/constrained-impersonation";
const GUARDED_ROLLOUTS: &str = "minipod.dev/release-enforced";
const SLEEP_IGNORE: &str = "minipod.dev/sleep-ignore-enforced";
const MARKERS: [&str; 7] =
    [ENFORCED, TRAFFIC, QUOTA_SCOPE, CUSTOM_COUNTS, IMPERSONATION, GUARDED_ROLLOUTS, SLEEP_IGNORE];

/// Gives a sent object the stored markers, so that a manifest without them counts as unchanged.
pub(crate) fn keep_markers(level: i32, old: &ObjectDraft, new: &mut ObjectDraft) {
    if level > LEVEL {
        return;
    }

    for key in MARKERS {
        if let Some(value) = old.meta().annotations.get(key) {
            new.meta_mut().annotations.insert(key.to_owned(), value.clone());
        }
    }
}

/// Adds the markers that an admitted object needs, and removes those that it no longer needs.
pub(crate) fn set_markers(level: i32, request: &WriteRequest<'_>, new: &mut ObjectDraft) {
    if level <= LEVEL && request.subresource != Subresource::Status {
        mark(new, request.origin == Origin::Client);
    }
}

fn mark(object: &mut ObjectDraft, is_from_client: bool) {
    for (key, is_needed) in markers(object, is_from_client) {
        let annotations = &mut object.meta_mut().annotations;
        if is_needed {
            let value = if key == QUOTA_SCOPE { "CrossNamespacePodAffinity" } else { "true" };
            annotations.insert(key.to_owned(), value.to_owned());
        } else {
            annotations.remove(key);
        }
    }
}

/// The markers of an object's kind, and whether it needs each.
fn markers(object: &ObjectDraft, is_from_client: bool) -> Vec<(&'static str, bool)> {
    let Some(kind) = object.kind_of() else { return Vec::new() };
    let meta = object.meta();
    let has = |key: &str| meta.annotations.contains_key(key);

    match kind {
        Kind::PersistentVolume | Kind::ValidatingAdmissionPolicy | Kind::ValidatingAdmissionPolicyBinding => {
            vec![(ENFORCED, true)]
        }
        Kind::ServiceCIDR => vec![(ENFORCED, service_cidr::is_additional(meta))],
        Kind::Secret | Kind::Namespace => vec![(ENFORCED, is_token_secret_or_has_finalizers(object))],
        Kind::CertificateSigningRequest => {
            let request = object.typed_with_faults::<CertificateSigningRequest>();
            let was_signed = has(ENFORCED) && !request.value.status.certificate.is_empty();
            vec![(ENFORCED, was_signed || request.awaits_built_in_signer())]
        }
        Kind::StorageClass => {
            let class = object.typed::<StorageClass>();
            let is_additional = meta.name != claims::CLASS && class.provisioner == claims::PROVISIONER;
            vec![(ENFORCED, is_additional || class.displaces_built_in(meta))]
        }
        Kind::HorizontalPodAutoscaler => vec![(ENFORCED, is_extended_autoscaler(object))],
        Kind::Ingress => vec![(ENFORCED, needs_marker(meta, &object.typed::<Ingress>().spec))],
        Kind::Role | Kind::ClusterRole => {
            let content = object.content();
            let mut verbs = elements(&content["rules"]).iter().flat_map(|rule| elements(&rule["verbs"]));
            let is_aggregated = !content["aggregationRule"].is_null();
            vec![(IMPERSONATION, !is_aggregated && verbs.any(|verb| is_constrained_verb(text(verb))))]
        }
        Kind::ResourceQuota => {
            let spec = object.typed::<ResourceQuota>().spec;
            let selected = spec.scope_selector().match_expressions.iter().map(|rule| &rule.scope_name);
            let has_scope =
                spec.scopes.iter().chain(selected).any(|scope| *scope == QuotaScope::CrossNamespacePodAffinity);
            vec![(QUOTA_SCOPE, has_scope), (CUSTOM_COUNTS, spec.hard.keys().any(|name| custom_count(name).is_some()))]
        }
        Kind::Deployment | Kind::StatefulSet => {
            let ignores_traffic =
                [sleep_ignore::PORTS, sleep_ignore::PATHS, sleep_ignore::CLIENTS].into_iter().any(has);
            vec![
                (ENFORCED, has(sleep::AFTER)),
                (SLEEP_IGNORE, has(sleep::AFTER) && ignores_traffic),
                (GUARDED_ROLLOUTS, kind == Kind::Deployment && guarded_rollouts::is_guarded(meta)),
            ]
        }
        Kind::Service => vec![(ENFORCED, sharing_key(meta).is_some()), (TRAFFIC, has_traffic_rules(object))],
        // The controllers copy the label from Services for which no node has rules anyway.
        Kind::EndpointSlice => vec![(TRAFFIC, meta.labels.contains_key(HEADLESS) && (is_from_client || has(TRAFFIC)))],
        _ => Vec::new(),
    }
}

fn is_token_secret_or_has_finalizers(object: &ObjectDraft) -> bool {
    match &object.maybe_without_text().kind {
        Some(object::Kind::Secret(secret)) => secret.r#type == TOKEN_SECRET,
        Some(object::Kind::Namespace(namespace)) => {
            namespace.spec.iter().flat_map(|spec| &spec.finalizers).any(|name| name != NAMESPACE_CONTENTS)
        }
        _ => false,
    }
}

/// Whether an autoscaler uses a custom workload kind, a metrics adapter or a tolerance.
fn is_extended_autoscaler(autoscaler: &ObjectDraft) -> bool {
    const OF_ADAPTERS: [MetricSourceType; 3] =
        [MetricSourceType::Pods, MetricSourceType::Object, MetricSourceType::External];

    let spec = autoscaler.typed::<HorizontalPodAutoscaler>().spec;
    let group = spec.scale_target_ref.api_version.split_once('/').unwrap_or_default().0;
    Kind::is_custom_group(group)
        || spec.metrics.iter().any(|metric| OF_ADAPTERS.contains(&metric.r#type))
        || [&spec.behavior().scale_up, &spec.behavior().scale_down].iter().any(|rules| rules.tolerance.is_some())
}

fn has_traffic_rules(service: &ObjectDraft) -> bool {
    let content = service.typed_with_faults::<Service>();
    let spec = &content.value.spec;
    if spec.r#type == ServiceType::ExternalName || spec.is_headless() {
        return false;
    }

    service_traffic::source_ranges(service.meta(), &content).is_some()
        || spec.health_check_node_port != 0
        || spec.traffic_distribution != TrafficDistribution::Unset
        || service_traffic::own_affinity_s(spec).is_some()
        || service_traffic::other_proxy(service.meta()).is_some()
}

#[cfg(test)]
mod tests {
    use minipod_proto::{manifest, v1::Object};

    use super::*;
    use crate::request::Operation;

    fn object(kind: Kind, meta: &str, fields: &str) -> ObjectDraft {
        let yaml = format!("{{kind: {kind}, metadata: {{name: a, {meta}}}, {fields}}}");
        Object::from_json(kind, manifest::parse_value(&yaml).expect(&yaml)).expect(&yaml).into()
    }

    fn markers_of(object: &ObjectDraft) -> Vec<&'static str> {
        MARKERS.into_iter().filter(|key| object.meta().annotations.contains_key(*key)).collect()
    }

    #[test]
    fn an_object_gets_the_markers_that_the_previous_release_reads() {
        let approved = "spec: {signerName: kubernetes.io/kube-apiserver-client}, status: {conditions: [{type: Approved, \
                        status: 'True'}]}";
        let quota = "spec: {scopes: [CrossNamespacePodAffinity], hard: {count/a.example.com: '1'}}";
        let sleeps = format!("annotations: {{{}: 1m, {}: '80'}}", sleep::AFTER, sleep_ignore::PORTS);
        let headless = "labels: {service.kubernetes.io/headless: ''}";
        let local = "type: LoadBalancer, externalTrafficPolicy: Local";

        let cases: [(Kind, &str, &str, &[&str]); _] = [
            (Kind::PersistentVolume, "", "", &[ENFORCED]),
            (Kind::ValidatingAdmissionPolicy, "", "", &[ENFORCED]),
            (Kind::ValidatingAdmissionPolicyBinding, "", "", &[ENFORCED]),
            (Kind::ServiceCIDR, "", "", &[ENFORCED]),
            (Kind::Secret, "", "type: kubernetes.io/service-account-token", &[ENFORCED]),
            (Kind::Secret, "", "type: Opaque", &[]),
            (Kind::Namespace, "", "spec: {finalizers: [example.com/a]}", &[ENFORCED]),
            (Kind::Namespace, "", "spec: {finalizers: [kubernetes]}", &[]),
            (Kind::CertificateSigningRequest, "", approved, &[ENFORCED]),
            (Kind::CertificateSigningRequest, "annotations: {minipod.dev/enforced: 'true'}", "", &[]),
            (Kind::StorageClass, "annotations: {storageclass.kubernetes.io/is-default-class: 'true'}", "", &[ENFORCED]),
            (Kind::StorageClass, "", "provisioner: nfs", &[]),
            (Kind::HorizontalPodAutoscaler, "", "spec: {metrics: [{type: External}]}", &[ENFORCED]),
            (Kind::HorizontalPodAutoscaler, "", "spec: {metrics: [{type: Resource}]}", &[]),
            (Kind::Ingress, "annotations: {nginx.ingress.kubernetes.io/server-alias: b}", "", &[ENFORCED]),
            (Kind::Role, "", "rules: [{verbs: ['impersonate:user-info']}]", &[IMPERSONATION]),
            (Kind::ClusterRole, "", "rules: [{verbs: ['*']}]", &[]),
            (Kind::ResourceQuota, "", quota, &[QUOTA_SCOPE, CUSTOM_COUNTS]),
            (Kind::StatefulSet, &sleeps, "", &[ENFORCED, SLEEP_IGNORE]),
            (Kind::Deployment, "annotations: {minipod.dev/release: Guarded}", "", &[GUARDED_ROLLOUTS]),
            (Kind::Deployment, "annotations: {minipod.dev/release-enforced: 'true'}", "", &[]),
            (Kind::Service, "annotations: {minipod.dev/shared-address: a}", "", &[ENFORCED]),
            (Kind::Service, "", "spec: {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24]}", &[TRAFFIC]),
            (Kind::Service, "", &format!("spec: {{{local}, healthCheckNodePort: 31000}}"), &[TRAFFIC]),
            (Kind::Service, "", &format!("spec: {{{local}}}"), &[]),
            (Kind::Service, "", "spec: {trafficDistribution: PreferClose}", &[TRAFFIC]),
            (Kind::Service, headless, "", &[TRAFFIC]),
            (Kind::Service, headless, "spec: {clusterIP: None}", &[]),
            (Kind::EndpointSlice, headless, "", &[TRAFFIC]),
        ];

        for (kind, meta, fields, expected) in cases {
            let mut object = object(kind, meta, fields);
            mark(&mut object, true);

            assert_eq!(markers_of(&object), expected, "{kind} {meta} {fields}");
        }
    }

    #[test]
    fn markers_end_with_the_level_of_the_previous_release() {
        let request = WriteRequest::by_server(Operation::Update, Kind::PersistentVolume);
        let stored = object(Kind::PersistentVolume, "annotations: {minipod.dev/enforced: 'true'}", "");

        for (level, count) in [(LEVEL, 1), (LEVEL + 1, 0)] {
            let mut kept = object(Kind::PersistentVolume, "", "");
            let mut set = kept.clone();
            keep_markers(level, &stored, &mut kept);
            set_markers(level, &request, &mut set);

            assert_eq!([markers_of(&kept).len(), markers_of(&set).len()], [count; 2], "level {level}");
        }
    }
}
