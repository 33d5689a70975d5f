//! The strategy of StatefulSets.

use minipod_proto::v1::Document;
use serde_json::Value as Json;

use crate::{WriteContext, document, sleep, strategy::Strategy};

pub struct StatefulSetStrategy;

impl Strategy for StatefulSetStrategy {
    type Resource = Document;

    /// These are no defaults of the schema, because a write of the status would then change a stored spec.
    fn set_defaults(&self, set: &mut Document, context: &WriteContext) {
        if context.client.is_none() {
            return;
        }
        document::edit_content(set, |content| {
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

    fn prepare_create(&self, new: &mut Document, context: &WriteContext) {
        sleep::enforce(new, context);
    }

    fn prepare_update(&self, _: &Document, new: &mut Document, context: &WriteContext) {
        sleep::enforce(new, context);
    }
}
