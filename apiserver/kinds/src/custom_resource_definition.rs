//! The write rules (strategy) for CustomResourceDefinitions.

use minipod_apiserver_custom::definition;
use minipod_kube_schema::RuleError;
use minipod_proto::problem::Problem;

use crate::{
    Generation, KindProperties, ObjectDraft, WriteContext,
    strategy::{Strategy, SubresourceWrite},
};

pub struct DefinitionStrategy;

impl Strategy for DefinitionStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties {
        generation: Generation::CountsSpec,
        immutable: &["spec.group", "spec.scope", "spec.names.plural", "spec.names.kind"],
        status_metadata: &[],
        put_needs_version: true,
        ..KindProperties::DEFAULT
    };

    fn prepare_write(&self, _: Option<&ObjectDraft>, new: &mut ObjectDraft, _: &WriteContext) {
        derive_status(new);
    }

    fn prepare_subresource(&self, _: SubresourceWrite<ObjectDraft>, new: &mut ObjectDraft) -> Result<(), RuleError> {
        derive_status(new);
        Ok(())
    }

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        definition::problems(old.map(ObjectDraft::to_json).as_ref(), &new.to_json())
    }

    /// The objects of the custom kind are deleted first.
    fn needs_cleanup(&self, _: &ObjectDraft) -> bool {
        true
    }
}

/// Sets the parts of the status that follow from the spec. A definition is served as soon as it is stored, so no
/// controller has to do this later.
fn derive_status(document: &mut ObjectDraft) {
    document.edit_json(definition::set_status);
}
