//! The strategy of MutatingWebhookConfigurations and ValidatingWebhookConfigurations.

use minipod_apiserver_policies::validate_webhooks;
use minipod_proto::problem::Problem;

use crate::{Generation, KindFacts, ObjectDraft, strategy::Strategy};

pub struct WebhookConfigurationStrategy;

impl Strategy for WebhookConfigurationStrategy {
    type Resource = ObjectDraft;
    const FACTS: KindFacts =
        KindFacts { generation: Generation::CountsSpec, put_needs_version: true, ..KindFacts::DEFAULT };

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        validate_webhooks(old.map(ObjectDraft::to_json).as_ref(), &new.to_json())
    }
}
