//! The strategies of ResourceQuotas, webhook configurations, ValidatingAdmissionPolicies and their bindings.
//!
//! An earlier release stored some of them without effect. The write of a client gives them their effect. The write of a
//! controller does not, because nobody has looked at the object then.

use minipod_apiserver_policies as policies;
use minipod_kube_schema::quota;
use minipod_proto::{problem::Problem, v1::Document};

use crate::{WriteContext, strategy::Strategy};

pub struct QuotaStrategy;

impl Strategy for QuotaStrategy {
    type Resource = Document;

    fn prepare_create(&self, new: &mut Document, _: &WriteContext) {
        quota::enforce(new);
    }

    fn prepare_update(&self, _: &Document, new: &mut Document, context: &WriteContext) {
        if context.client.is_some() {
            quota::enforce(new);
        }
    }
}

pub struct AdmissionPolicyStrategy;

impl Strategy for AdmissionPolicyStrategy {
    type Resource = Document;

    fn prepare_create(&self, new: &mut Document, _: &WriteContext) {
        policies::prepare(None, new);
    }

    fn prepare_update(&self, old: &Document, new: &mut Document, context: &WriteContext) {
        if context.client.is_some() {
            policies::prepare(Some(old), new);
        }
    }

    fn validate(&self, old: Option<&Document>, new: &Document) -> Vec<Problem> {
        policies::validate(old, new)
    }
}

pub struct WebhookStrategy;

impl Strategy for WebhookStrategy {
    type Resource = Document;

    fn validate(&self, old: Option<&Document>, new: &Document) -> Vec<Problem> {
        policies::validate_webhooks(old, new)
    }
}
