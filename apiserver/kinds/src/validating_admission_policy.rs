//! The write rules (strategy) for ValidatingAdmissionPolicies and their bindings.

use minipod_apiserver_policies as policies;
use minipod_proto::problem::Problem;

use crate::{Generation, KindProperties, ObjectDraft, strategy::Strategy};

pub struct ValidatingAdmissionPolicyStrategy;

impl Strategy for ValidatingAdmissionPolicyStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties {
        generation: Generation::CountsSpec,
        status_metadata: &[],
        put_needs_version: true,
        ..KindProperties::DEFAULT
    };

    /// An update may retain the validation errors of the stored object.
    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        policies::validate(old.map(ObjectDraft::to_json).as_ref(), &new.to_json())
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::{Kind, v1::Object};
    use serde_json::json;

    use super::*;

    fn binding(policy: &str, action: &str) -> ObjectDraft {
        let json = json!({"spec": {"policyName": policy, "validationActions": [action]}});
        Object::from_json(Kind::ValidatingAdmissionPolicyBinding, json).expect("a binding").into()
    }

    #[test]
    fn only_an_update_may_keep_a_problem() {
        let new = binding("P", "Warn");

        assert!(!ValidatingAdmissionPolicyStrategy.validate(None, &new).is_empty());
        assert_eq!(ValidatingAdmissionPolicyStrategy.validate(Some(&binding("P", "Deny")), &new), []);
    }
}
