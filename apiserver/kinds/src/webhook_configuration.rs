//! The write rules (strategy) for MutatingWebhookConfigurations and ValidatingWebhookConfigurations.

use minipod_apiserver_policies::validate_webhooks;
use minipod_proto::problem::Problem;

use crate::{Generation, KindProperties, ObjectDraft, strategy::Strategy};

pub struct WebhookConfigurationStrategy;

impl Strategy for WebhookConfigurationStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties =
        KindProperties { generation: Generation::CountsSpec, put_needs_version: true, ..KindProperties::DEFAULT };

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        validate_webhooks(old.map(ObjectDraft::to_json).as_ref(), &new.to_json())
    }
}
