//! Finds the token Secrets, certificate requests, autoscalers and Services that an earlier version has stored without
//! effect.

use minipod_kube_schema::{dormant::is_dormant, service_traffic};
use minipod_proto::{Kind, v1::Object};

use crate::check::facts::Facts;
use crate::check::finding::Judgement;

/// Each kind, what its objects lack, and what to know before the write.
const KINDS: [(Kind, &str, &str); 3] = [
    (Kind::Secret, "gets no token", "If it has the uid of an account that is gone, it is then deleted"),
    (Kind::CertificateSigningRequest, "gets no certificate", "Read its names first. You need the right to approve it"),
    (
        Kind::HorizontalPodAutoscaler,
        "ignores its custom workload, metrics or tolerance",
        "It may then lower the replicas",
    ),
];

pub(super) fn judge(facts: &Facts, out: &mut Judgement) {
    for (kind, lack, advice) in KINDS {
        for object in facts.objects_of(kind).iter().filter(|object| is_dormant(object)) {
            out.warnings.push(warning(kind, object, lack, advice));
        }
    }
    for service in
        facts.objects_of(Kind::Service).iter().filter(|service| !service_traffic::has_traffic_mark(service.meta()))
    {
        let wishes = service_traffic::rules_needing_mark(service.meta(), &service.to_json()["spec"]);
        if !wishes.is_empty() {
            let lack = format!("works without {}", wishes.join(" and "));
            let advice = "Clients may then lose their access, and the nodes may open a port for health checks";
            out.warnings.push(warning(Kind::Service, service, &lack, advice));
        }
    }
}

fn warning(kind: Kind, object: &Object, lack: &str, advice: &str) -> String {
    let meta = object.meta();
    let namespace = if kind.namespaced() { format!(" -n {}", meta.namespace) } else { String::new() };
    // The name of a request may have characters that a shell would interpret.
    let name = if minipod_proto::names::dns_subdomain(&meta.name).is_ok() { &meta.name } else { "NAME" };
    format!(
        "{kind} {} {lack}, because an earlier version has stored it. To change that, write it again: minictl annotate \
         {} {name}{namespace} reviewed=yes. {advice}",
        object.key(),
        kind.plural(),
    )
}

#[cfg(test)]
mod tests {
    use minipod_kube_schema::dormant::enforce;
    use minipod_proto::manifest;

    use super::*;

    #[test]
    fn only_objects_that_wait_for_a_write_are_listed() {
        let request = "spec: {signerName: kubernetes.io/kube-apiserver-client}";
        let approved = format!("{request}, status: {{conditions: [{{type: Approved, status: 'True'}}]}}");
        for (kind, fields, count) in [
            (Kind::Secret, "type: kubernetes.io/service-account-token", 1),
            (Kind::Secret, "type: Opaque", 0),
            (Kind::CertificateSigningRequest, &approved, 1),
            (Kind::CertificateSigningRequest, &approved.replace("kubernetes.io", "example.com"), 0),
            (Kind::CertificateSigningRequest, &approved.replace("conditions", "certificate: YQ==, conditions"), 0),
            (Kind::CertificateSigningRequest, request, 0),
            (Kind::HorizontalPodAutoscaler, "spec: {metrics: [{type: External}]}", 1),
            (Kind::HorizontalPodAutoscaler, "spec: {scaleTargetRef: {apiVersion: example.com/v1}}", 1),
            (Kind::HorizontalPodAutoscaler, "spec: {behavior: {scaleDown: {tolerance: '0'}}}", 1),
            (Kind::HorizontalPodAutoscaler, "spec: {scaleTargetRef: {apiVersion: apps/v1}}", 0),
            (Kind::Service, "spec: {type: LoadBalancer, loadBalancerSourceRanges: [192.0.2.0/24]}", 1),
            (Kind::Service, "spec: {type: LoadBalancer, externalTrafficPolicy: Local}", 1),
            (Kind::Service, "spec: {type: LoadBalancer}", 0),
        ] {
            let json = manifest::parse_value(&format!("{{kind: {kind}, metadata: {{name: a}}, {fields}}}"));
            let stored = Object::from_json(kind, json.expect("YAML")).expect("an object");
            let mut written = stored.clone();
            let meta = written.meta_mut().expect("metadata");
            match kind {
                Kind::Service => drop(meta.annotations.insert(service_traffic::TRAFFIC_MARK.into(), "true".into())),
                _ => enforce(meta),
            }
            let mut facts = Facts::default();
            facts.objects.insert(kind, Ok(vec![stored, written]));
            let mut out = Judgement::default();
            judge(&facts, &mut out);
            assert_eq!(out.warnings.len(), count, "{fields}: {:?}", out.warnings);
        }
    }
}
