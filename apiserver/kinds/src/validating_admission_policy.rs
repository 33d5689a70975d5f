//! The strategy of ValidatingAdmissionPolicies and their bindings.
//!
//! An earlier release stored some of them without effect. The write of a client gives them their effect. The write of a
//! controller does not, because nobody has looked at the object then.

use minipod_apiserver_policies as policies;
use minipod_proto::problem::Problem;

use crate::{Generation, KindFacts, ObjectDraft, WriteContext, strategy::Strategy};

pub struct ValidatingAdmissionPolicyStrategy;

impl Strategy for ValidatingAdmissionPolicyStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts = KindFacts {
        generation: Generation::CountsSpec,
        status_metadata: &[],
        put_needs_version: true,
        ..KindFacts::DEFAULT
    };

    fn prepare_create(&self, new: &mut ObjectDraft, _: &WriteContext) {
        prepare(None, new);
    }

    fn prepare_update(&self, old: &ObjectDraft, new: &mut ObjectDraft, context: &WriteContext) {
        if context.client.is_some() {
            prepare(Some(old), new);
        }
    }

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        policies::validate(old.map(ObjectDraft::to_document).as_ref(), &new.to_document())
    }
}

fn prepare(old: Option<&ObjectDraft>, new: &mut ObjectDraft) {
    if let Some(document) = new.with_text_mut().as_document_mut() {
        policies::prepare(old.map(ObjectDraft::to_document).as_ref(), document);
    }
}
