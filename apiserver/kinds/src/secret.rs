//! The write rules (strategy) for Secrets. One that an earlier release stored without effect stays [`inactive`] until a
//! client writes it.

use minipod_api_types::inactive;
use minipod_proto::{Resource, v1::Secret};

use crate::{WriteContext, strategy::Strategy};

pub struct SecretStrategy;

impl Strategy for SecretStrategy {
    type Resource = Secret;

    fn prepare_write(&self, _: Option<&Secret>, new: &mut Secret, context: &WriteContext) {
        if context.client.is_some() && new.r#type == inactive::TOKEN_SECRET {
            inactive::enforce(new.meta_mut());
        }
    }
}
