//! The write rules (strategy) for ResourceQuotas.
//!
//! An earlier release stored some of them without effect. A client's write activates them. A controller's write does
//! not, because nobody has reviewed the object then.

use minipod_api_types::{ResourceQuota, inactive};

use crate::{KindProperties, ObjectDraft, WriteContext, strategy::Strategy};

pub struct ResourceQuotaStrategy;

impl Strategy for ResourceQuotaStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties { returns_deleted_object: true, ..KindProperties::DEFAULT };

    fn prepare_write(&self, old: Option<&ObjectDraft>, new: &mut ObjectDraft, context: &WriteContext) {
        if old.is_none() || context.client.is_some() {
            let marks = inactive::quota_markers(&new.typed::<ResourceQuota>().spec);
            new.meta_mut().annotations.extend(marks);
        }
    }
}
