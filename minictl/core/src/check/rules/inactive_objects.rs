//! A rule of `minictl check`: warns about inactive legacy objects. An earlier version stored them without acting on
//! them, and they take effect only when a client writes them again. One example is a Deployment that requests guarded
//! rollouts (automatic rollback; "guarded releases" in the API).

use minipod_api_types::inactive::InactiveFeature;
use minipod_identity::rbac::{ClusterRole, policy::impersonation};
use minipod_proto::{Kind, names, guarded_rollouts, v1::Object};

use crate::check::cluster_state::ClusterState;
use crate::check::finding::{Evaluation, LISTED_KINDS};

pub(super) fn evaluate(cluster_state: &ClusterState, out: &mut Evaluation) {
    for &(kind, _) in LISTED_KINDS {
        out.warnings.extend(cluster_state.objects_of(kind).iter().filter_map(|object| warning(kind, object)));
    }
}

/// What the object does not do until a client writes it again.
pub(crate) fn inactive_feature(kind: Kind, object: &Object) -> Option<InactiveFeature> {
    InactiveFeature::of(object).or_else(|| of_role(kind, object)).or_else(|| of_deployment(kind, object))
}

fn warning(kind: Kind, object: &Object) -> Option<String> {
    let InactiveFeature { lack, advice, patch } = inactive_feature(kind, object)?;
    let meta = object.meta();
    let namespace = if kind.namespaced() { format!(" -n {}", meta.namespace) } else { String::new() };

    // A CertificateSigningRequest's name may contain shell metacharacters.
    let name = if names::dns_subdomain(&meta.name).is_ok() { &meta.name } else { "NAME" };
    let words = format!("{} {name}{namespace}", kind.plural());
    let remedy = match patch {
        Some(patch) => format!("{advice}. To keep the data: minictl patch {words} -p '{patch}'"),
        None => format!("To change that, write it again: minictl annotate {words} reviewed=yes. {advice}"),
    };
    let key = object.key();
    Some(format!("{kind} {key} {lack}, because an earlier version has stored it. {}", remedy.trim_end_matches(". ")))
}

fn of_deployment(kind: Kind, object: &Object) -> Option<InactiveFeature> {
    let meta = object.meta();
    let is_dormant = kind == Kind::Deployment && guarded_rollouts::asks_for_guard(meta) && !guarded_rollouts::is_guarded(meta);
    is_dormant.then(|| InactiveFeature { lack: "has no guarded rollouts".to_owned(), advice: "", patch: None })
}

fn of_role(kind: Kind, object: &Object) -> Option<InactiveFeature> {
    // A Role has a subset of a ClusterRole's fields.
    let role: ClusterRole =
        object.as_document().filter(|_| matches!(kind, Kind::Role | Kind::ClusterRole))?.read().ok()?;
    impersonation::has_inactive_verbs(&role.metadata, role.own_rules()).then(|| InactiveFeature {
        lack: "allows no constrained impersonation".to_owned(),
        advice: "Read its rules first",
        patch: None,
    })
}

#[cfg(test)]
mod tests {
    use minipod_api_types::inactive::{enforce, quota_markers};
    use minipod_api_types::{ResourceQuota, service_traffic};
    use minipod_proto::v1::Document;
    use minipod_proto::{claims, manifest};
    use serde_json::json;

    use super::*;

    fn warnings(kinds: &[Kind], objects: impl Fn(Kind) -> Vec<Document>) -> Vec<String> {
        let mut cluster_state = ClusterState::default();
        let mut out = Evaluation::default();
        for &kind in kinds {
            cluster_state.objects.insert(kind, Ok(objects(kind).into_iter().map(Into::into).collect()));
        }
        evaluate(&cluster_state, &mut out);
        out.warnings
    }

    #[test]
    fn only_an_inactive_legacy_policy_is_listed() {
        let found = warnings(&[Kind::ValidatingAdmissionPolicy], |kind| {
            let mut all = vec![Document::empty(kind); 2];
            all[0].meta_mut().name = "stored".into();
            enforce(all[1].meta_mut());
            all
        });
        assert!(matches!(&found[..], [only] if only.contains(" stored has no effect")), "{found:?}");
    }

    #[test]
    fn only_an_inactive_legacy_role_is_listed() {
        let found = warnings(&[Kind::Role, Kind::ClusterRole], |kind| {
            let role = |name: &str, verb: &str, annotation: &str| {
                let meta = json!({"name": name, "annotations": {annotation: "true"}});
                let json = json!({"kind": kind.name(), "metadata": meta, "rules": [{"verbs": [verb]}]});
                Document::from_json(json).expect("JSON")
            };
            let verb = "impersonate:user-info";
            vec![
                role("stored", verb, "a"),
                role("written", verb, impersonation::ENABLE_ANNOTATION),
                role("other", "*", "a"),
            ]
        });
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found.iter().all(|text| text.contains("stored allows no constrained impersonation")), "{found:?}");
    }

    #[test]
    fn only_an_inactive_legacy_guarded_deployment_is_listed() {
        let found = warnings(&[Kind::Deployment], |kind| {
            let deployment = |name: &str, mark: &str| {
                let meta = json!({"name": name, "annotations": {(guarded_rollouts::RELEASE): guarded_rollouts::GUARDED, mark: "true"}});
                Document::from_json(json!({"kind": kind.name(), "metadata": meta})).expect("JSON")
            };
            vec![deployment("stored", "a"), deployment("written", guarded_rollouts::ENFORCED)]
        });
        assert!(matches!(&found[..], [only] if only.contains("stored has no guarded rollouts")), "{found:?}");
    }

    #[test]
    fn only_an_inactive_legacy_quota_is_listed() {
        let quota = |name: &str, scope: &str| {
            let meta = json!({"namespace": "a", "name": name});
            let json = json!({"kind": "ResourceQuota", "metadata": meta, "spec": {"scopes": [scope]}});
            Document::from_json(json).expect("JSON")
        };
        let found = warnings(&[Kind::ResourceQuota], |_| {
            let [mut written, stored] = ["written", "stored"].map(|name| quota(name, "CrossNamespacePodAffinity"));
            let marks = quota_markers(&ResourceQuota::of_document(&written).spec);
            written.meta_mut().annotations.extend(marks);
            vec![written, stored, quota("other", "BestEffort")]
        });
        assert!(matches!(&found[..], [only] if only.starts_with("ResourceQuota a/stored ")), "{found:?}");
    }

    #[test]
    fn only_inactive_legacy_storage_objects_are_listed() {
        let found = warnings(&[Kind::PersistentVolume, Kind::StorageClass], |kind| {
            let mut all = vec![Document::empty(kind); 3];
            all[0].meta_mut().name = claims::CLASS.into();
            enforce(all[1].meta_mut());
            all
        });
        let kinds: Vec<_> = found.iter().filter_map(|warning| warning.split(' ').next()).collect();
        assert_eq!(kinds, ["PersistentVolume", "PersistentVolume", "StorageClass"]);
    }

    #[test]
    fn a_volume_whose_data_a_write_could_delete_gets_another_command() {
        let spec = json!({"claimRef": {"name": "data"}, "persistentVolumeReclaimPolicy": "Delete"});
        let json = json!({"kind": "PersistentVolume", "metadata": {"name": "a"}, "spec": spec});
        let found = warnings(&[Kind::PersistentVolume], |_| vec![Document::from_json(json.clone()).expect("JSON")]);
        assert!(found[0].contains("minictl patch persistentvolumes a -p"), "{found:?}");
        assert!(!found[0].contains("annotate"), "{found:?}");
    }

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
            (Kind::Namespace, "spec: {finalizers: [example.com/a]}", 1),
        ] {
            let json = manifest::parse_value(&format!("{{kind: {kind}, metadata: {{name: a}}, {fields}}}"));
            let stored = Object::from_json(kind, json.expect("YAML")).expect("an object");
            let mut written = stored.clone();
            let meta = written.meta_mut().expect("metadata");
            match kind {
                Kind::Service => drop(meta.annotations.insert(service_traffic::TRAFFIC_MARKER.into(), "true".into())),
                _ => enforce(meta),
            }

            let mut cluster_state = ClusterState::default();
            cluster_state.objects.insert(kind, Ok(vec![stored, written]));
            let mut out = Evaluation::default();
            evaluate(&cluster_state, &mut out);
            assert_eq!(out.warnings.len(), count, "{fields}: {:?}", out.warnings);
        }
    }
}
