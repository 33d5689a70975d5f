//! The write rules (strategy) for VolumeMoves, which move a PersistentVolumeClaim's data to another node.

use minipod_proto::{
    data_kinds::{CAUSE, MoveSpec},
    names::dns_subdomain,
    problem::Problem,
};

use super::{fixed_spec_problems, optional_name, set_author};
use crate::{KindProperties, MetadataField, ObjectDraft, WriteContext, storage::name, strategy::Strategy};

pub struct VolumeMoveStrategy;

impl Strategy for VolumeMoveStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties {
        server_labels: &[CAUSE],
        // An annotation records the user whose permissions let a move copy host paths.
        status_metadata: &[MetadataField::Labels, MetadataField::Finalizers],
        ..KindProperties::DEFAULT
    };

    fn prepare_write(&self, old: Option<&ObjectDraft>, new: &mut ObjectDraft, context: &WriteContext) {
        if new.content()["spec"]["wholeApp"] == true {
            set_author(old, new, context);
        }
    }

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        fixed_spec_problems(old, new, problems)
    }
}

fn problems(spec: &MoveSpec) -> Vec<Problem> {
    let mut found = Vec::from_iter(name("spec.claim", &spec.claim, dns_subdomain));
    found.extend(optional_name("spec.node", &spec.node));

    if spec.whole_app && spec.node.is_empty() {
        found.push(Problem::required("spec.node", "want the target node beside spec.wholeApp"));
    }
    if spec.whole_app && spec.promote {
        found
            .push(Problem::forbidden("spec.promote", "host paths have no standby copy: want it without spec.wholeApp"));
    }
    found
}
