//! Finds the token Secrets, certificate requests and autoscalers that an earlier version has stored without effect.

use minipod_kube_schema::dormant::is_dormant;
use minipod_proto::Kind;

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
        for object in facts.objects_of(kind).iter().filter(|it| is_dormant(it)) {
            let meta = object.meta();
            let namespace = if kind.namespaced() { format!(" -n {}", meta.namespace) } else { String::new() };
            // The name of a request may have characters that a shell would interpret.
            let name = if minipod_proto::names::dns_subdomain(&meta.name).is_ok() { &meta.name } else { "NAME" };
            out.warnings.push(format!(
                "{kind} {} {lack}, because an earlier version has stored it. To change that, write it again: minictl \
                 annotate {} {name}{namespace} reviewed=yes. {advice}",
                object.key(),
                kind.plural(),
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_kube_schema::dormant::enforce;
    use minipod_proto::{manifest, v1::Object};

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
        ] {
            let json = manifest::parse_value(&format!("{{kind: {kind}, metadata: {{name: a}}, {fields}}}"));
            let stored = Object::from_json(kind, json.expect("YAML")).expect("an object");
            let mut written = stored.clone();
            enforce(written.meta_mut().expect("metadata"));
            let mut facts = Facts::default();
            facts.objects.insert(kind, Ok(vec![stored, written]));
            let mut out = Judgement::default();
            judge(&facts, &mut out);
            assert_eq!(out.warnings.len(), count, "{fields}: {:?}", out.warnings);
        }
    }
}
