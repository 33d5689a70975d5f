//! The write rules (strategy) for MutatingAdmissionPolicies and their bindings.

use minipod_apiserver_policies as policies;
use minipod_proto::problem::Problem;

use crate::{Generation, KindProperties, ObjectDraft, strategy::Strategy};

pub struct MutatingAdmissionPolicyStrategy;

impl Strategy for MutatingAdmissionPolicyStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties =
        KindProperties { generation: Generation::CountsSpec, put_needs_version: true, ..KindProperties::DEFAULT };

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        policies::validate(old.map(ObjectDraft::to_json).as_ref(), &new.to_json())
    }
}
