//! Decides which webhooks get a request.

use std::sync::Arc;

use minipod_apiserver_policies::{RequestFilter, Webhook};
use minipod_kube_schema::elements;
use minipod_proto::Kind;
use serde_json::Value as Json;

use super::{Extensions, is_exempt};
use crate::{request::WriteRequest, resource::ApiResource};

pub(super) const MUTATING: Kind = Kind::MutatingWebhookConfiguration;
pub(super) const VALIDATING: Kind = Kind::ValidatingWebhookConfiguration;

/// A configuration's webhooks that parse and have at least one rule.
fn read_all(configuration: &Json) -> Option<Vec<Arc<Webhook>>> {
    let read = |json: &Json| {
        let webhook = Webhook::read(json, configuration["kind"] == MUTATING.name());
        webhook.inspect_err(|error| tracing::error!(%error, webhook = %json["name"], "a webhook cannot be read")).ok()
    };
    let webhooks = elements(&configuration["webhooks"]).iter().filter_map(read);
    Some(webhooks.filter(|webhook| !webhook.spec.rules.is_empty()).map(Arc::new).collect())
}

/// The version in which a webhook or a policy wants the object of a request; `None` if its rules do not match. `name`
/// is the name of the object, if it is known.
pub(super) fn wanted_resource(
    filter: &RequestFilter,
    request: &WriteRequest,
    name: Option<&str>,
) -> Option<ApiResource> {
    let mut versions = request.resource.with_equivalents();
    let position = filter.matching_version(versions.iter().map(|resource| request.attributes(resource, name)))?;
    Some(versions.swap_remove(position))
}

impl Extensions {
    /// The [`MUTATING`] or [`VALIDATING`] webhooks with a rule for a request, ordered by the name of their
    /// configuration.
    pub(super) fn webhooks_for(&self, configuration_kind: Kind, request: &WriteRequest) -> Vec<Arc<Webhook>> {
        let entries = self.registry.cache.all(configuration_kind);
        if entries.is_empty() || is_exempt(request.resource.kind()) {
            return Vec::new();
        }
        let parsed = if configuration_kind == MUTATING { &self.mutating } else { &self.validating };
        let configurations = parsed.of_all(&entries, read_all);
        let all = configurations.iter().flat_map(|webhooks| webhooks.iter());
        all.filter(|webhook| wanted_resource(&webhook.requests, request, None).is_some()).cloned().collect()
    }

    /// Whether any webhook or policy has a rule for a request.
    pub fn has_rules_for(&self, request: &WriteRequest) -> bool {
        request.requests_for_admission().any(|request| {
            [MUTATING, VALIDATING].into_iter().any(|kind| !self.webhooks_for(kind, &request).is_empty())
                || !self.validating_policies.bound(&self.registry, &request, None).is_empty()
        }) || !self.mutating_policies_for(request, None).is_empty()
    }
}
