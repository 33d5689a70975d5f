//! Checks that a controller will recognize an object it created as its own after admission has mutated it. Otherwise
//! the controller would keep creating replacements forever.

use minipod_api_types::DecodedObject;
use minipod_proto::{Kind, selector::LabelSelector, v1::Object};

use crate::{daemon_set::node_of, job::INDEX, revisions};

/// The labels by which controllers recognize their objects, besides those of the selector.
const OWN_LABELS: [&str; 2] = [revisions::LABEL, "endpointslice.kubernetes.io/managed-by"];

/// The criteria by which an object's controller recognizes the objects it created.
#[derive(Debug, Default)]
pub struct OwnershipCheck {
    kind: Option<Kind>,
    selector: LabelSelector,
}

impl OwnershipCheck {
    /// For the controller of `subject`.
    #[must_use]
    pub fn of(subject: &DecodedObject) -> OwnershipCheck {
        let selector = subject.workload().and_then(|fields| fields.selector().ok());
        OwnershipCheck { kind: subject.object().kind_of(), selector: selector.unwrap_or_default() }
    }

    /// Checks the object that is `stored` when the controller creates `wanted`.
    ///
    /// # Errors
    /// The message for the user when the controller would not recognize the object. It has no generated name, so that
    /// repeated warnings are aggregated into one event.
    pub fn check(&self, wanted: &Object, stored: &Object) -> Result<(), String> {
        let kind = wanted.kind_of().unwrap_or(Kind::Custom);
        let is_selected = matches!(kind, Kind::Pod | Kind::ReplicaSet | Kind::ControllerRevision);
        let matches = |object: &Object| !is_selected || self.selector.matches(&object.meta().labels);
        if !matches(wanted) {
            return Err(format!(
                "the controller sets a label of each {kind} that the selector {} excludes: create the workload \
                 without that label in its selector",
                self.selector
            ));
        }

        let desired_meta = wanted.meta();
        let stored_meta = stored.meta();
        let loses_owner = match (desired_meta.controller(), stored_meta.controller()) {
            (Some(desired_meta), Some(stored_meta)) => desired_meta.uid != stored_meta.uid,
            // A workload adopts a selected object that has no controller.
            (Some(_), None) => !is_selected,
            (None, _) => false,
        };

        let loses_label = |name: &&str| {
            desired_meta.labels.get(*name).is_some_and(|text| stored_meta.labels.get(*name) != Some(text))
        };
        let loses_index =
            desired_meta.annotations.get(INDEX).is_some_and(|text| stored_meta.annotations.get(INDEX) != Some(text));
        let loses_node =
            self.kind == Some(Kind::DaemonSet) && wanted.as_pod().map(node_of) != stored.as_pod().map(node_of);
        let part = if desired_meta.namespace != stored_meta.namespace
            || (!desired_meta.name.is_empty() && desired_meta.name != stored_meta.name)
        {
            "name".to_owned()
        } else if loses_owner {
            "ownerReferences".to_owned()
        } else if !matches(stored) {
            format!("labels {}", self.selector)
        } else if let Some(label) = OWN_LABELS.into_iter().find(loses_label) {
            format!("label {label}")
        } else if loses_index {
            format!("annotation {INDEX}")
        } else if loses_node {
            "node".to_owned()
        } else {
            return Ok(());
        };
        Err(format!(
            "a mutating webhook or policy changes the {part} of each new {kind}, so the controller cannot count it and \
             creates no more: check the MutatingWebhookConfigurations and the MutatingAdmissionPolicies"
        ))
    }
}
