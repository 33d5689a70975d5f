//! The write rules (strategy) for HorizontalPodAutoscalers. One that an earlier release stored without effect stays
//! [`inactive`] until a client writes it.

use minipod_api_types::{HorizontalPodAutoscaler, inactive};

use crate::{ObjectDraft, WriteContext, strategy::Strategy};

pub struct HorizontalPodAutoscalerStrategy;

impl Strategy for HorizontalPodAutoscalerStrategy {
    type Resource = ObjectDraft;

    fn prepare_write(&self, _: Option<&ObjectDraft>, new: &mut ObjectDraft, context: &WriteContext) {
        if context.client.is_some() && inactive::uses_opt_in_features(&new.typed::<HorizontalPodAutoscaler>().spec) {
            inactive::enforce(new.meta_mut());
        }
    }
}
