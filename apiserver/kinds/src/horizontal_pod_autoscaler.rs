//! The strategy of HorizontalPodAutoscalers. The write of a client gives a [`dormant`] one its effect.

use minipod_api_types::{HorizontalPodAutoscaler, dormant};

use crate::{ObjectDraft, WriteContext, strategy::Strategy};

pub struct HorizontalPodAutoscalerStrategy;

impl Strategy for HorizontalPodAutoscalerStrategy {
    type Resource = ObjectDraft;

    fn prepare_write(&self, _: Option<&ObjectDraft>, new: &mut ObjectDraft, context: &WriteContext) {
        if context.client.is_some() && dormant::has_later_features(&new.typed::<HorizontalPodAutoscaler>().spec) {
            dormant::enforce(new.meta_mut());
        }
    }
}
