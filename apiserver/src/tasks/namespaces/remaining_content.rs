//! Reports in the status of a terminating namespace or CRD which objects block its deletion.
//!
//! The condition types, reasons and messages match Kubernetes', because scripts depend on them.

use std::collections::BTreeMap;

use minipod_api_types::namespace::NAMESPACE_CONTENTS;
use minipod_decisions::Conditions;
use minipod_proto::{
    Kind,
    v1::{Namespace, NamespaceCondition, Object, ObjectMeta, Time, object},
};

/// Maximum number of kinds, and of finalizers, that a message lists.
const MAX_LISTED: usize = 20;

/// The objects for which a deletion waits.
#[derive(Default)]
pub(super) struct RemainingContent {
    /// The number of objects by `PLURAL.GROUP`.
    kinds: BTreeMap<String, usize>,
    /// The number of objects by finalizer.
    finalizers: BTreeMap<String, usize>,
    /// Why an object could not be deleted.
    pub failure: Option<String>,
}

impl RemainingContent {
    pub fn add(&mut self, kind: Kind, key: &str, meta: &ObjectMeta) {
        let mut parts = key.split('/');
        let name = match (kind, parts.next(), parts.next()) {
            (Kind::Custom, Some(group), Some(plural)) => format!("{plural}.{group}"),
            _ => format!("{}.{}", kind.plural(), kind.group()),
        };
        *self.kinds.entry(name).or_default() += 1;
        for finalizer in &meta.finalizers {
            *self.finalizers.entry(finalizer.clone()).or_default() += 1;
        }
    }

    fn kinds_message(&self) -> Option<String> {
        listed("Some resources are remaining", &self.kinds, "has")
    }

    fn finalizers_message(&self, place: &str) -> Option<String> {
        listed(&format!("Some content{place} has finalizers remaining"), &self.finalizers, "in")
    }

    /// The namespace or definition with the conditions. `None` if it has them already.
    pub fn object_with_conditions(&self, old: &Object, now: Time) -> Option<Object> {
        let mut new = old.clone();
        match &mut new.kind {
            Some(object::Kind::Namespace(namespace)) => self.write_into_namespace(namespace, now),
            Some(object::Kind::Document(definition)) => {
                let mut json = definition.to_json();
                let parts = [self.failure.clone(), self.kinds_message(), self.finalizers_message("")];
                let message = parts.into_iter().flatten().collect::<Vec<_>>().join("; ");
                let mut conditions = Conditions::of(&json["status"], now, None);
                match message.as_str() {
                    "" => conditions.set("Terminating", "False", "InstanceDeletionCompleted", "removed all instances"),
                    _ => conditions.set("Terminating", "True", "InstanceDeletionInProgress", &message),
                }

                json["status"]["conditions"] = conditions.into_json();
                definition.set_content(json);
            }
            _ => {}
        }

        (new != *old).then_some(new)
    }

    fn write_into_namespace(&self, namespace: &mut Namespace, now: Time) {
        // The owners of the other finalizers learn from this that the namespace is empty.
        if let Some(spec) = namespace.spec.as_mut().filter(|_| self.kinds.is_empty()) {
            spec.finalizers.retain(|name| name != NAMESPACE_CONTENTS);
        }

        let status = namespace.status.get_or_insert_default();
        let old = status.conditions.clone();
        status.conditions.retain(|condition| CONDITIONS.iter().all(|row| row.kind != condition.r#type));
        let problems =
            [None, None, self.failure.clone(), self.kinds_message(), self.finalizers_message(" in the namespace")];

        for (row, problem) in CONDITIONS.iter().zip(problems) {
            let (state, reason, message) = match problem {
                Some(message) => ("True", row.bad_reason, message),
                None => ("False", row.good_reason, row.good_message.to_owned()),
            };

            let before = old.iter().find(|condition| condition.r#type == row.kind && condition.status == state);
            status.conditions.push(NamespaceCondition {
                r#type: row.kind.to_owned(),
                status: state.to_owned(),
                last_transition_time: before.map_or(Some(now), |condition| condition.last_transition_time),
                reason: reason.to_owned(),
                message,
            });
        }
    }
}

/// A condition of a namespace. It is true if there is a problem.
struct ConditionTemplate {
    kind: &'static str,
    bad_reason: &'static str,
    good_reason: &'static str,
    good_message: &'static str,
}

/// The first two problems cannot arise in minipod, whose API server knows all stored kinds.
const CONDITIONS: [ConditionTemplate; 5] = [
    ConditionTemplate {
        kind: "NamespaceDeletionDiscoveryFailure",
        bad_reason: "DiscoveryFailed",
        good_reason: "ResourcesDiscovered",
        good_message: "all kinds are known",
    },
    ConditionTemplate {
        kind: "NamespaceDeletionGroupVersionParsingFailure",
        bad_reason: "GroupVersionParsingFailed",
        good_reason: "ParsedGroupVersions",
        good_message: "all versions are known",
    },
    ConditionTemplate {
        kind: "NamespaceDeletionContentFailure",
        bad_reason: "ContentDeletionFailed",
        good_reason: "ContentDeleted",
        good_message: "no deletion has failed",
    },
    ConditionTemplate {
        kind: "NamespaceContentRemaining",
        bad_reason: "SomeResourcesRemain",
        good_reason: "ContentRemoved",
        good_message: "no object is left",
    },
    ConditionTemplate {
        kind: "NamespaceFinalizersRemaining",
        bad_reason: "SomeFinalizersRemain",
        good_reason: "ContentHasNoFinalizers",
        good_message: "no object has a finalizer",
    },
];

/// `None` if there is nothing to list.
fn listed(beginning: &str, counts: &BTreeMap<String, usize>, word: &str) -> Option<String> {
    let named = counts.iter().take(MAX_LISTED).map(|(name, count)| format!("{name} {word} {count} resource instances"));
    let more = (counts.len() > MAX_LISTED).then(|| format!("and {} more", counts.len() - MAX_LISTED));
    let parts: Vec<String> = named.chain(more).collect();
    (!parts.is_empty()).then(|| format!("{beginning}: {}", parts.join(", ")))
}
