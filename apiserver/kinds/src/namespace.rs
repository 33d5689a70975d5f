//! The write rules (strategy) for namespaces.

use minipod_api_types::namespace::NAMESPACE_CONTENTS;
use minipod_kube_schema::RuleError;
use minipod_proto::{
    Resource,
    cluster_ip_sources::{self, AllowedSources},
    defaults,
    encryption::{CHOICE_ANNOTATION, EncryptionChoice},
    ipv6_egress::{self, Ipv6Egress},
    names,
    problem::Problem,
    v1::Namespace,
};

use crate::{
    KindProperties, Subresource, WriteContext,
    shared::finalizers::{NEEDS_DOMAIN, lacks_domain},
    strategy::{Strategy, SubresourceWrite},
};

/// The namespaces that nobody can delete, as in Kubernetes.
const PROTECTED: [&str; 3] = ["default", "kube-system", "kube-public"];

pub struct NamespaceStrategy;

impl Strategy for NamespaceStrategy {
    type Resource = Namespace;
    const PROPERTIES: KindProperties = KindProperties {
        subresources: &[Subresource::Finalize, Subresource::Status],
        // As in Kubernetes, no single request deletes all namespaces.
        verbs: "create delete get list patch update watch",
        returns_deleted_object: true,
        ..KindProperties::DEFAULT
    };

    fn prepare_create(&self, namespace: &mut Namespace, _: &WriteContext) {
        namespace.status.insert(Default::default()).phase = "Active".into();
        // A generated name is not yet known during defaulting.
        defaults::label_namespace(namespace);
        let finalizers = &mut namespace.spec.get_or_insert_default().finalizers;
        if !finalizers.iter().any(|name| name == NAMESPACE_CONTENTS) {
            finalizers.push(NAMESPACE_CONTENTS.to_owned());
        }
    }

    fn prepare_update(&self, old: &Namespace, new: &mut Namespace, _: &WriteContext) {
        new.status.clone_from(&old.status);
        // The spec has only the finalizers, which the subresource `finalize` changes.
        new.spec.clone_from(&old.spec);
    }

    fn prepare_subresource(&self, write: SubresourceWrite<Namespace>, new: &mut Namespace) -> Result<(), RuleError> {
        if write.subresource == Subresource::Status {
            new.status.clone_from(&write.sent.status);
        } else {
            new.spec.clone_from(&write.sent.spec);
        }
        Ok(())
    }

    fn validate(&self, old: Option<&Namespace>, new: &Namespace) -> Vec<Problem> {
        let mut problems = Vec::new();
        let stored = old.map(finalizers).unwrap_or_default();
        for (index, name) in finalizers(new).iter().enumerate().filter(|(_, name)| !stored.contains(name)) {
            if let Err(wanted) = finalizer_name(name) {
                problems.push(Problem::invalid(format!("spec.finalizers[{index}]"), name, wanted));
            }
        }
        let (wanted, why) = match new.meta().deletion_timestamp {
            None => ("Active", "may only be 'Active' if `deletionTimestamp` is empty"),
            Some(_) => ("Terminating", "may only be 'Terminating' if `deletionTimestamp` is not empty"),
        };
        if phase(new) != wanted && old.map(phase) != Some(phase(new)) {
            problems.push(Problem::invalid("status.phase", phase(new), why));
        }

        // A stored invalid value must not block other updates.
        if old.and_then(source_ranges) != source_ranges(new) {
            problems.extend(AllowedSources::of(new.meta()).problems);
        }
        if old.and_then(ipv6_setting) != ipv6_setting(new) {
            problems.extend(Ipv6Egress::of(new.meta()).err());
        }
        if old.and_then(encryption_choice) != encryption_choice(new) {
            problems.extend(EncryptionChoice::of(new.meta()).err());
        }
        problems
    }

    /// The objects in the namespace are deleted first.
    fn needs_cleanup(&self, _: &Namespace) -> bool {
        true
    }

    fn prepare_delete(&self, namespace: &mut Namespace) -> Result<(), RuleError> {
        if PROTECTED.contains(&namespace.name()) {
            return Err(RuleError::NamespaceProtected(namespace.name().to_owned()));
        }
        namespace.status.get_or_insert_default().phase = "Terminating".into();
        Ok(())
    }
}

fn finalizers(namespace: &Namespace) -> &[String] {
    namespace.spec.as_ref().map_or(&[], |spec| &spec.finalizers)
}

fn source_ranges(namespace: &Namespace) -> Option<&String> {
    namespace.meta().annotations.get(cluster_ip_sources::ANNOTATION)
}

fn ipv6_setting(namespace: &Namespace) -> Option<&String> {
    namespace.meta().annotations.get(ipv6_egress::ANNOTATION)
}

fn encryption_choice(namespace: &Namespace) -> Option<&String> {
    namespace.meta().annotations.get(CHOICE_ANNOTATION)
}

fn phase(namespace: &Namespace) -> &str {
    namespace.status.as_ref().map_or("", |status| &status.phase)
}

fn finalizer_name(name: &str) -> names::Check {
    names::qualified_name(name)?;
    if lacks_domain(name) { Err(NEEDS_DOMAIN) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use minipod_proto::{Kind, manifest, v1::Object};
    use serde_json::json;

    use crate::{
        Subresource, WriteContext,
        test_support::{prepare_create, prepare_update, set_defaults, validate},
    };

    fn namespace(fields: &str) -> Object {
        let json = manifest::parse_value(&format!("{{metadata: {{name: a}}, {fields}}}")).expect("YAML");
        let mut object = manifest::from_request(Kind::Namespace, json).expect("a namespace");
        set_defaults(&mut object, &WriteContext::default());
        object
    }

    fn with_source_ranges(name: &str, value: &str) -> Object {
        annotated(name, "minipod.dev/cluster-ip-source-ranges", value)
    }

    fn annotated(name: &str, key: &str, value: &str) -> Object {
        let json = json!({"metadata": {"name": name, "annotations": {key: value}}});
        let mut object = manifest::from_request(Kind::Namespace, json).expect("a namespace");
        set_defaults(&mut object, &WriteContext::default());
        object
    }

    #[test]
    fn changed_source_ranges_of_cluster_ips_must_be_valid() {
        for (name, stored, sent, want) in [
            ("kube-system", "", "192.168.1.0/24, 10.8.0.5,0.0.0.0/0", ""),
            ("kube-system", "lan", "", ""),
            ("kube-system", "lan", "lan", ""),
            ("other", "", "lan", ""),
            ("kube-system", "", "10.8.0.5,lan", "want IPv4 ranges"),
            ("kube-system", "", "fd00::/8", "want IPv4 ranges"),
            ("kube-system", "", "10.0.0.0/33", "want IPv4 ranges"),
            ("kube-system", "", "192.168.1.0/2", "want 192.0.0.0/2 for the whole range"),
        ] {
            let old = with_source_ranges(name, stored);
            let new = with_source_ranges(name, sent);

            let error = validate(Some(&old), &new, Subresource::None).err();
            let found = error.map(|error| error.to_string()).unwrap_or_default();
            assert!(found.contains(want) && found.is_empty() == want.is_empty(), "{name} {sent}: {found}");
        }
    }

    #[test]
    fn a_changed_ipv6_setting_must_be_valid() {
        for (name, stored, sent, is_valid) in [
            ("kube-system", "auto", "on", true),
            ("kube-system", "yes", "off", true),
            ("kube-system", "yes", "yes", true),
            ("other", "auto", "yes", true),
            ("kube-system", "auto", "true", false),
            ("kube-system", "auto", "", false),
        ] {
            let [old, new] = [stored, sent].map(|value| annotated(name, "minipod.dev/ipv6-egress", value));

            let error = validate(Some(&old), &new, Subresource::None).err().map(|error| error.to_string());
            assert_eq!(error.is_none(), is_valid, "{name} {sent}: {error:?}");
            assert!(error.is_none_or(|error| error.contains("want auto, on or off")));
        }
    }

    #[test]
    fn each_subresource_writes_its_part() {
        let mut old = namespace("");
        prepare_create(&mut old, &WriteContext::default()).expect("prepared");
        let both = "spec: {finalizers: [example.com/a]}, status: {conditions: [{type: A, status: 'True'}]}";
        for (subresource, sent, want) in [
            (Subresource::None, both, json!([["kubernetes"], null])),
            (Subresource::Status, both, json!([["kubernetes"], "A"])),
            (Subresource::Finalize, both, json!([["example.com/a"], null])),
            (Subresource::Finalize, "spec: {finalizers: [cleanup]}", json!("spec.finalizers[0]")),
            (Subresource::Status, "status: {phase: Terminating}", json!("status.phase")),
        ] {
            let mut new = namespace(sent);
            prepare_update(&old, &mut new, subresource, &WriteContext::default()).expect("prepared");
            let json = new.to_json();
            let found = match validate(Some(&old), &new, subresource) {
                Ok(()) => json!([json["spec"]["finalizers"], json["status"]["conditions"][0]["type"]]),
                Err(error) => json!(error.to_string().split(':').next()),
            };
            assert_eq!(found, want, "{subresource:?} {sent}");
        }
    }
}
