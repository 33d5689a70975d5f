//! Reads the configurations of admission webhooks, and decides which webhooks get a request.

use std::{sync::Arc, time::Duration};

use minipod_apiserver_policies::{Labels, MatchPolicy, Named, Rule, Selector};
use minipod_kube_schema::{elements, review};
use minipod_proto::{Kind, v1::Object};
use serde::Deserialize;
use serde_json::Value as Json;

use super::{EXEMPT, Extensions, webhook_response::Patches};
use crate::{request::WriteRequest, resource::ApiResource};

pub(super) const MUTATING: Kind = Kind::MutatingWebhookConfiguration;
pub(super) const VALIDATING: Kind = Kind::ValidatingWebhookConfiguration;

/// One webhook of a configuration.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Webhook {
    pub name: String,
    pub client_config: Json,
    pub match_conditions: Vec<Named>,
    pub failure_policy: FailurePolicy,
    pub reinvocation_policy: ReinvocationPolicy,
    #[serde(skip)]
    pub is_mutating: bool,
    admission_review_versions: Json,
    timeout_seconds: Option<i64>,
    rules: Vec<Rule>,
    match_policy: MatchPolicy,
    namespace_selector: Selector,
    object_selector: Selector,
}

/// Says what happens to a request if its webhook gives no valid answer.
#[derive(Default, PartialEq, Deserialize)]
pub(super) enum FailurePolicy {
    Ignore,
    #[default]
    #[serde(other)]
    Fail,
}

/// Says whether a mutating webhook is called again after a later one has changed the object.
#[derive(Default, PartialEq, Deserialize)]
pub(super) enum ReinvocationPolicy {
    IfNeeded,
    #[default]
    #[serde(other)]
    Never,
}

impl Webhook {
    fn read_all(configuration: &Json) -> Option<Vec<Arc<Webhook>>> {
        let is_mutating = configuration["kind"] == MUTATING.name();
        let read = |json: &Json| {
            let webhook = Webhook::deserialize(json).map(|webhook| Webhook { is_mutating, ..webhook });
            webhook
                .inspect_err(|error| tracing::error!(%error, webhook = %json["name"], "a webhook cannot be read"))
                .ok()
        };
        Some(elements(&configuration["webhooks"]).iter().filter_map(read).map(Arc::new).collect())
    }

    /// The `apiVersion` of the `AdmissionReview` that the webhook gets.
    pub fn review_api_version(&self) -> String {
        format!("admission.k8s.io/{}", review::version(&self.admission_review_versions).unwrap_or("v1"))
    }

    pub fn patches(&self) -> Patches {
        match review::version(&self.admission_review_versions) {
            _ if self.is_mutating => Patches::Allowed,
            Some("v1beta1") => Patches::Ignored,
            _ => Patches::Refused,
        }
    }

    pub fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeout_seconds.and_then(|seconds| seconds.try_into().ok()).unwrap_or(10))
    }

    /// The version in which the webhook wants the request's object; `None` if none of its rules matches.
    pub fn wanted_resource(&self, request: &WriteRequest) -> Option<ApiResource> {
        let mut candidates = request.resource.with_equivalents();
        if self.match_policy == MatchPolicy::Exact {
            candidates.truncate(1);
        }
        candidates.into_iter().find(|resource| {
            let attributes = request.attributes(resource, None);
            self.rules.iter().any(|rule| rule.matches(&attributes))
        })
    }

    /// Whether the webhook's selectors match an object. `states` has the old and the new state of the object, and one
    /// matching state is enough.
    pub fn selects(&self, namespace_labels: Option<&Labels>, states: [Option<&Object>; 2]) -> bool {
        namespace_labels.is_none_or(|labels| self.namespace_selector.0.matches(labels))
            && states.into_iter().flatten().any(|object| self.object_selector.0.matches(&object.meta().labels))
    }
}

impl Extensions {
    /// The [`MUTATING`] or [`VALIDATING`] webhooks with a rule for a request, ordered by the name of their
    /// configuration.
    pub(super) fn webhooks_for(&self, configuration_kind: Kind, request: &WriteRequest) -> Vec<Arc<Webhook>> {
        let entries = self.registry.cache.all(configuration_kind);
        if entries.is_empty() || EXEMPT.contains(&request.resource.kind()) {
            return Vec::new();
        }
        let parsed = if configuration_kind == MUTATING { &self.mutating } else { &self.validating };
        let configurations = parsed.of_all(&entries, Webhook::read_all);
        let all = configurations.iter().flat_map(|webhooks| webhooks.iter());
        all.filter(|webhook| webhook.wanted_resource(request).is_some()).cloned().collect()
    }

    /// Whether any webhook or policy has a rule for a request.
    pub fn has_rules_for(&self, request: &WriteRequest) -> bool {
        request.as_reviewed().any(|request| {
            [MUTATING, VALIDATING].into_iter().any(|kind| !self.webhooks_for(kind, &request).is_empty())
                || self.has_policies(&request)
        })
    }
}
