//! The write rules (strategy) for all custom kinds. Their CRDs specify the defaults, and whether the status is a
//! subresource.

use minipod_kube_schema::RuleError;
use serde_json::Value as Json;

use crate::{
    Generation, KindProperties, ObjectDraft, Subresource, WriteContext,
    strategy::{Strategy, SubresourceWrite},
};

pub struct CustomResourceStrategy;

impl Strategy for CustomResourceStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties {
        generation: Generation::CountsSpec,
        subresources: &[Subresource::Status, Subresource::Scale],
        status_metadata: &[],
        put_needs_version: true,
        ..KindProperties::DEFAULT
    };

    fn set_defaults(&self, new: &mut ObjectDraft, context: &WriteContext) {
        if let Some(version) = context.custom_version {
            new.edit_json(|json| version.complete(json));
        }
    }

    fn prepare_create(&self, new: &mut ObjectDraft, context: &WriteContext) {
        if has_status_subresource(context) {
            new.set_status(Json::Null);
            // The schema may have a default for the status.
            self.set_defaults(new, context);
        }
    }

    fn prepare_update(&self, old: &ObjectDraft, new: &mut ObjectDraft, context: &WriteContext) {
        if has_status_subresource(context) {
            new.set_status(old.content()["status"].clone());
        }
    }

    fn prepare_subresource(
        &self,
        write: SubresourceWrite<ObjectDraft>,
        new: &mut ObjectDraft,
    ) -> Result<(), RuleError> {
        new.set_status(write.sent.content()["status"].clone());
        Ok(())
    }
}

fn has_status_subresource(context: &WriteContext) -> bool {
    context.custom_version.is_some_and(|version| version.has_status)
}
