//! The strategy of Deployments.

use crate::{Generation, KindFacts, MetadataField, ObjectDraft, WriteContext, shared::sleep, strategy::Strategy};

pub struct DeploymentStrategy;

impl Strategy for DeploymentStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts = KindFacts {
        // A Deployment passes its annotations on to its newest ReplicaSet.
        generation: Generation::CountsSpecAndAnnotations,
        immutable: &["spec.selector"],
        status_metadata: &[MetadataField::Annotations, MetadataField::Finalizers],
        ..KindFacts::DEFAULT
    };

    fn prepare_write(&self, _: Option<&ObjectDraft>, new: &mut ObjectDraft, context: &WriteContext) {
        sleep::enforce(new, context);
    }
}
