//! The write rules (strategy) for VolumeRestores, which restore volume data from a backup.

use std::collections::BTreeSet;

use minipod_proto::{data_kinds::RestoreSpec, host_paths, names::dns_subdomain, problem::Problem};

use super::{fixed_spec_problems, optional_name, optional_namespace, set_author};
use crate::{KindProperties, MetadataField, ObjectDraft, WriteContext, storage::name, strategy::Strategy};

/// All PersistentVolumeClaims (PVCs) of a restore change in one datastore transaction, which has at most 128
/// operations.
const MAX_CLAIMS: usize = 100;

pub struct VolumeRestoreStrategy;

impl Strategy for VolumeRestoreStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties {
        // An annotation records the user whose permissions a restore runs with.
        status_metadata: &[MetadataField::Labels, MetadataField::Finalizers],
        ..KindProperties::DEFAULT
    };

    fn prepare_write(&self, old: Option<&ObjectDraft>, new: &mut ObjectDraft, context: &WriteContext) {
        set_author(old, new, context);
    }

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        fixed_spec_problems(old, new, problems)
    }
}

fn problems(spec: &RestoreSpec) -> Vec<Problem> {
    let mut found = Vec::new();
    let source = [("spec.destination", &spec.destination), ("spec.backup", &spec.backup)];
    if spec.undo {
        let unused =
            source.into_iter().chain([("spec.fromNamespace", &spec.from_namespace), ("spec.path", &spec.path)]);
        for (path, value) in unused.filter(|(_, value)| !value.is_empty()) {
            found.push(Problem::invalid(path, value, "want none beside undo, which reads no backup"));
        }
    } else {
        found.extend(source.into_iter().filter_map(|(path, value)| name(path, value, dns_subdomain)));
        found.extend(optional_namespace("spec.fromNamespace", &spec.from_namespace));
        found.extend(path_problem(spec));
    }

    found.extend(optional_name("spec.node", &spec.node));
    if !(1..=MAX_CLAIMS).contains(&spec.claims.len()) {
        found.push(Problem::invalid("spec.claims", spec.claims.len(), format!("want 1 to {MAX_CLAIMS} claims")));
    }

    let mut seen = BTreeSet::new();
    for (index, claim) in spec.claims.iter().enumerate().take(MAX_CLAIMS) {
        let path = format!("spec.claims[{index}]");
        found.extend(name(format!("{path}.name"), &claim.name, dns_subdomain));
        found.extend(optional_name(format!("{path}.from"), &claim.from));
        found.extend((!seen.insert(&claim.name)).then(|| Problem::duplicate(format!("{path}.name"), &claim.name)));
    }

    found
}

fn path_problem(spec: &RestoreSpec) -> Option<Problem> {
    let wanted = if spec.path.is_empty() {
        return None;
    } else if !host_paths::is_plain(spec.path.strip_prefix('/').unwrap_or(&spec.path)) {
        "want a path such as photos/2024, without \".\", \"..\" or a trailing slash"
    } else if spec.claims.len() > 1 || !spec.node.is_empty() {
        "want only one PVC beside it, and no node"
    } else {
        return None;
    };

    Some(Problem::invalid("spec.path", &spec.path, wanted))
}
