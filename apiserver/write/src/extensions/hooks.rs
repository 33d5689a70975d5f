//! Decides which admission webhooks get a request, by their rules and selectors.

use std::{collections::BTreeMap, sync::Arc};

use minipod_apiserver_policies::{Attributes, Named, Rule};
use minipod_identity::User;
use minipod_kube_schema::{elements, review, rules};
use minipod_proto::{Kind, selector::LabelSelector, v1::Object};
use serde::Deserialize;
use serde_json::Value as Json;

use super::{Extensions, Served};

/// The kinds of requests that a webhook can get.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are Kubernetes'")]
pub enum Operation {
    Create,
    Update,
    Delete,
    /// exec, attach and port-forward.
    Connect,
}

impl Operation {
    pub(super) fn name(self) -> &'static str {
        match self {
            Operation::Create => "CREATE",
            Operation::Update => "UPDATE",
            Operation::Delete => "DELETE",
            Operation::Connect => "CONNECT",
        }
    }
}

/// Says who wants to do what to which kind of object.
#[derive(Clone, Copy)]
pub struct Attempt<'a> {
    /// The caller.
    pub user: &'a User,
    /// The action.
    pub operation: Operation,
    /// The kind of the object.
    pub kind: Kind,
    /// For a custom resource: the version that the caller uses.
    pub served: Option<&'a Served>,
    /// The part of the object, such as `status`; empty for the object itself.
    pub subresource: &'static str,
    /// Whether the request is a dry run, which stores nothing.
    pub dry_run: bool,
}

impl<'a> Attempt<'a> {
    /// An attempt on a whole object of a built-in kind.
    pub fn new(user: &'a User, operation: Operation, kind: Kind) -> Attempt<'a> {
        Attempt { user, operation, kind, served: None, subresource: "", dry_run: false }
    }

    /// The `apiVersion` of the object.
    pub fn api_version(&self) -> &'a str {
        self.served.map_or(self.kind.api_version(), |served| &served.version().api_version)
    }

    /// The same request, as rules on the whole object see it. Such rules must also see a change of the scale.
    pub(super) fn whole(&self) -> Attempt<'a> {
        Attempt { subresource: if self.is_scale() { "" } else { self.subresource }, ..*self }
    }

    /// The forms in which the request is checked: as [`Attempt::whole`], and a change of the scale also as itself.
    pub(super) fn forms(&self) -> impl Iterator<Item = Attempt<'a>> + use<'a> {
        self.is_scale().then_some(*self).into_iter().chain([self.whole()])
    }

    pub(super) fn is_scale(&self) -> bool {
        self.subresource == "scale"
    }

    /// The facts that rules look at. `name` is the name of the object, if it is known.
    pub(super) fn attributes(&self, name: Option<&'a str>) -> Attributes<'a> {
        let [group, version, resource, _] = self.names();
        let is_namespaced = self.served.map_or(self.kind.namespaced(), |served| served.definition.is_namespaced);
        let operation = self.operation.name();
        Attributes { operation, group, version, resource, subresource: self.subresource, is_namespaced, name }
    }

    /// The group, the version, the plural name and the kind.
    pub(super) fn names(&self) -> [&'a str; 4] {
        let (group, version) = self.api_version().rsplit_once('/').unwrap_or(("", self.api_version()));
        let custom = self.served.map(|served| &*served.definition);
        [
            group,
            version,
            custom.map_or(self.kind.plural(), |it| it.plural()),
            custom.map_or(self.kind.name(), |it| it.kind()),
        ]
    }
}

/// One webhook of a configuration.
pub(super) struct Hook {
    pub json: Json,
    /// The version of the `AdmissionReview` that the webhook gets, such as `v1`.
    pub review_version: &'static str,
    pub conditions: Arc<[Named]>,
    rules: Vec<Rule>,
    namespaces: LabelSelector,
    objects: LabelSelector,
}

impl Hook {
    fn read_all(configuration: &Json) -> Option<Vec<Hook>> {
        let hook = |json: &Json| {
            let [namespaces, objects] =
                ["namespaceSelector", "objectSelector"].map(|name| rules::selector(&json[name]).ok());
            let review_version = review::version(&json["admissionReviewVersions"]).unwrap_or("v1");
            let rules =
                elements(&json["rules"]).iter().map(|rule| Rule::deserialize(rule).ok()).collect::<Option<_>>()?;
            let conditions = elements(&json["matchConditions"]).iter().map(|one| Named::deserialize(one).ok());
            let conditions = conditions.collect::<Option<_>>()?;
            Some(Hook {
                json: json.clone(),
                review_version,
                conditions,
                rules,
                namespaces: namespaces?,
                objects: objects?,
            })
        };
        elements(&configuration["webhooks"]).iter().map(hook).collect()
    }

    fn has_rule_for(&self, attempt: &Attempt) -> bool {
        let attributes = attempt.attributes(None);
        self.rules.iter().any(|rule| rule.matches(&attributes))
    }

    /// `None` if no rule of the webhook matches the request. Otherwise the inner value is the version in which the
    /// webhook wants a custom resource, or `None` for a built-in kind.
    pub fn wants(&self, attempt: &Attempt) -> Option<Option<Served>> {
        if self.has_rule_for(attempt) {
            return Some(attempt.served.cloned());
        }
        let definition = &attempt.served.filter(|_| self.json["matchPolicy"] == "Equivalent")?.definition;
        Served::all(definition).find(|other| self.has_rule_for(&Attempt { served: Some(other), ..*attempt })).map(Some)
    }

    /// Whether the webhook's selectors match an object. `states` has the old and the new state of the object, and one
    /// matching state is enough. `namespace` has the labels of the object's namespace.
    pub fn selects(&self, namespace: Option<&BTreeMap<String, String>>, states: [Option<&Object>; 2]) -> bool {
        namespace.is_none_or(|labels| self.namespaces.matches(labels))
            && states.into_iter().flatten().any(|object| self.objects.matches(&object.meta().labels))
    }
}

impl Extensions {
    /// The webhooks of each configuration of the kind `of` (mutating or validating), ordered by the configuration's
    /// name. No webhook gets a request about a configuration, so that an operator can always delete a broken one.
    pub(super) fn configurations(&self, of: Kind, attempt: &Attempt) -> Vec<Arc<Vec<Hook>>> {
        let entries = self.registry.cache.all(of);
        let is_exempt =
            matches!(attempt.kind, Kind::MutatingWebhookConfiguration | Kind::ValidatingWebhookConfiguration);
        if entries.is_empty() || is_exempt {
            return Vec::new();
        }
        if of == Kind::MutatingWebhookConfiguration { &self.mutating } else { &self.validating }
            .of_all(&entries, Hook::read_all)
    }

    fn has_hooks_of(&self, of: Kind, attempt: &Attempt) -> bool {
        self.configurations(of, attempt).iter().flat_map(|hooks| hooks.iter()).any(|hook| hook.wants(attempt).is_some())
    }

    /// Whether the rules of any policy or validating webhook match a request.
    pub fn validates(&self, attempt: &Attempt) -> bool {
        attempt
            .forms()
            .any(|form| self.has_hooks_of(Kind::ValidatingWebhookConfiguration, &form) || self.has_policies(&form))
    }

    /// Whether a request is about a custom resource, or matches the rules of any policy or webhook.
    pub fn concern(&self, attempt: &Attempt) -> bool {
        attempt.served.is_some()
            || self.validates(attempt)
            || self.has_hooks_of(Kind::MutatingWebhookConfiguration, &attempt.whole())
    }
}
