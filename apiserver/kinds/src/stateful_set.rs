//! The write rules (strategy) for StatefulSets.

use minipod_kube_schema::RuleError;
use minipod_proto::{claim_class, problem::Problem};
use serde_json::Value as Json;

use crate::{
    Generation, KindProperties, ObjectDraft, WriteContext,
    strategy::{Strategy, SubresourceWrite},
};

/// The fields of a StatefulSet's spec that may change.
const MUTABLE_FIELDS: &str = "'replicas', 'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', \
    'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds'";

pub struct StatefulSetStrategy;

impl Strategy for StatefulSetStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties {
        generation: Generation::CountsSpec,
        immutable: &["spec.selector", "spec.serviceName", "spec.podManagementPolicy", "spec.volumeClaimTemplates"],
        ..KindProperties::DEFAULT
    };

    /// These are not schema defaults, because a status update would then change a stored spec.
    fn set_defaults(&self, set: &mut ObjectDraft, context: &WriteContext) {
        if context.client.is_none() {
            return;
        }

        set.edit_content(|content| {
            // Kubernetes drops this field, because its feature gate is off.
            if let Some(Json::Object(rolling)) = content.pointer_mut("/spec/updateStrategy/rollingUpdate") {
                rolling.shift_remove("maxUnavailable");
            }
            let claims = content.pointer_mut("/spec/volumeClaimTemplates").and_then(Json::as_array_mut);
            for claim in claims.into_iter().flatten().filter_map(Json::as_object_mut) {
                claim.insert("apiVersion".into(), "v1".into());
                claim.insert("kind".into(), "PersistentVolumeClaim".into());
            }
        });
    }

    fn prepare_create(&self, new: &mut ObjectDraft, _: &WriteContext) {
        let mut marked = new.meta().clone();
        claim_class::mark_new_set(&mut marked, new.content());
        *new.meta_mut() = marked;
    }

    fn prepare_update(&self, old: &ObjectDraft, new: &mut ObjectDraft, _: &WriteContext) {
        claim_class::mark_set(Some(old.maybe_without_text()), new.maybe_without_text_mut());
    }

    fn prepare_subresource(
        &self,
        write: SubresourceWrite<ObjectDraft>,
        new: &mut ObjectDraft,
    ) -> Result<(), RuleError> {
        claim_class::mark_set(Some(write.old.maybe_without_text()), new.maybe_without_text_mut());
        Ok(())
    }

    /// Tools that replace a StatefulSet look for the beginning of this message.
    fn refuse_change(&self, path: &str, _: &Json, _: &Json) -> Option<Problem> {
        let rule = format!(
            "updates to statefulset spec for fields other than {MUTABLE_FIELDS} are forbidden: keep {path}, or delete \
             the StatefulSet with --cascade=orphan and create it again"
        );
        Some(Problem::forbidden("spec", rule))
    }
}
