//! The strategies of Secrets and HorizontalPodAutoscalers. The write of a client gives a [`dormant`] object its effect.

use minipod_kube_schema::dormant;
use minipod_proto::{
    Resource,
    v1::{Document, Secret},
};

use crate::{WriteContext, document, strategy::Strategy};

pub struct SecretStrategy;

impl Strategy for SecretStrategy {
    type Resource = Secret;

    fn prepare_create(&self, new: &mut Secret, context: &WriteContext) {
        if context.client.is_some() && new.r#type == dormant::TOKEN_SECRET {
            dormant::enforce(new.meta_mut());
        }
    }

    fn prepare_update(&self, _: &Secret, new: &mut Secret, context: &WriteContext) {
        self.prepare_create(new, context);
    }
}

pub struct AutoscalerStrategy;

impl Strategy for AutoscalerStrategy {
    type Resource = Document;

    fn prepare_create(&self, new: &mut Document, context: &WriteContext) {
        if context.client.is_some() && dormant::has_later_features(&document::field(new, "spec")) {
            dormant::enforce(new.meta_mut());
        }
    }

    fn prepare_update(&self, _: &Document, new: &mut Document, context: &WriteContext) {
        self.prepare_create(new, context);
    }
}
