//! The write rules (strategy) for VolumeMoves, which move a PersistentVolumeClaim's data to another node.

use minipod_proto::{
    data_kinds::{CAUSE, MoveSpec},
    names::dns_subdomain,
    problem::Problem,
};

use super::{fixed_spec_problems, optional_name};
use crate::{KindProperties, ObjectDraft, storage::name, strategy::Strategy};

pub struct VolumeMoveStrategy;

impl Strategy for VolumeMoveStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties { server_labels: &[CAUSE], ..KindProperties::DEFAULT };

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        fixed_spec_problems(old, new, problems)
    }
}

fn problems(spec: &MoveSpec) -> Vec<Problem> {
    name("spec.claim", &spec.claim, dns_subdomain).into_iter().chain(optional_name("spec.node", &spec.node)).collect()
}
