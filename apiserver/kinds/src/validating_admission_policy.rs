//! The write rules (strategy) for ValidatingAdmissionPolicies and their bindings.
//!
//! An earlier release stored some of them without effect. A client's write activates them. A controller's write does
//! not, because nobody has reviewed the object then.

use minipod_api_types::inactive::{enforce, is_enforced};
use minipod_apiserver_policies as policies;
use minipod_proto::problem::Problem;

use crate::{Generation, KindProperties, ObjectDraft, WriteContext, strategy::Strategy};

pub struct ValidatingAdmissionPolicyStrategy;

impl Strategy for ValidatingAdmissionPolicyStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties {
        generation: Generation::CountsSpec,
        status_metadata: &[],
        put_needs_version: true,
        ..KindProperties::DEFAULT
    };

    fn prepare_write(&self, old: Option<&ObjectDraft>, new: &mut ObjectDraft, context: &WriteContext) {
        if old.is_none() || context.client.is_some() {
            prepare(old, new);
        }
    }

    /// An update may retain the validation errors of an active stored object.
    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        let in_effect = old.filter(|old| is_enforced(old.meta()));
        policies::validate(in_effect.map(ObjectDraft::to_json).as_ref(), &new.to_json())
    }
}

/// Activates an object. An invalid one that an earlier release stored without effect stays inactive.
fn prepare(old: Option<&ObjectDraft>, new: &mut ObjectDraft) {
    if !is_enforced(new.meta())
        && (old.is_some_and(|old| is_enforced(old.meta())) || policies::validate(None, &new.to_json()).is_empty())
    {
        enforce(new.meta_mut());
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
    fn only_valid_objects_are_activated() {
        for (policy, is_valid) in [("p", true), ("P", false)] {
            let mut new = binding(policy, "Deny");
            prepare(None, &mut new);
            assert_eq!(is_enforced(new.meta()), is_valid, "{policy}");
        }
    }

    #[test]
    fn an_update_may_keep_the_problem_of_an_object_in_effect() {
        for is_in_effect in [true, false] {
            let mut old = binding("P", "Deny");
            let mut new = binding("P", "Warn");
            if is_in_effect {
                enforce(old.meta_mut());
            }
            prepare(Some(&old), &mut new);
            let problems = ValidatingAdmissionPolicyStrategy.validate(Some(&old), &new);
            assert_eq!([problems.is_empty(), is_enforced(new.meta())], [is_in_effect; 2]);
        }
    }
}
