//! The object that a controller reconciles, with a typed spec and status.

use std::ops::Deref;

use minipod_api_types::{JsonField, SpecAndStatus, TypedObject};
use serde_json::Value as Json;

use crate::{Conditions, ControllerPlan, SharedObject, owner::StoredDocument};

/// The warning event reason for an object with a wrongly typed value.
const FAILED_READ: &str = "FailedRead";

/// A [`StoredDocument`] (a JSON-encoded object) whose kind is known.
pub(crate) struct ReconciledObject<T> {
    owner: StoredDocument,
    pub typed: TypedObject<T>,
}

impl<T: SpecAndStatus> ReconciledObject<T> {
    /// Reads an object. If that fails, this plans a warning, and the controller must do nothing.
    pub fn read(owner: StoredDocument, plan: &mut ControllerPlan) -> Option<Self> {
        let workload = Self::read_leniently(owner, "nothing changes until it is corrected", plan);
        workload.filter(|workload| workload.typed.checked().is_ok())
    }

    /// Reads all objects or none, because a controller that overlooks a child would replace it.
    pub fn read_all(objects: Vec<SharedObject>, plan: &mut ControllerPlan) -> Option<Vec<Self>> {
        objects.into_iter().filter_map(StoredDocument::of).map(|owner| Self::read(owner, plan)).collect()
    }

    /// Reads an object even if a field is invalid. For such a field, this plans a warning that ends with `consequence`.
    pub fn read_leniently(owner: StoredDocument, consequence: &str, plan: &mut ControllerPlan) -> Option<Self> {
        let typed = TypedObject::<T>::of(owner.object.clone())?;
        if let Err(error) = typed.checked() {
            plan.warning = Some((FAILED_READ, format!("{error}; {consequence}")));
        }
        Some(ReconciledObject { owner, typed })
    }

    pub fn spec(&self) -> &T::Spec {
        self.typed.spec()
    }

    pub fn status(&self) -> &T::Status {
        self.typed.status()
    }
}

/// The JSON form of a status with its conditions.
pub(crate) fn with_conditions(status: &dyn JsonField, conditions: Conditions) -> Json {
    let mut json = status.write();
    json["conditions"] = conditions.into_json();
    json
}

impl<T> Deref for ReconciledObject<T> {
    type Target = StoredDocument;

    fn deref(&self) -> &StoredDocument {
        &self.owner
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::{
        Kind, manifest,
        v1::{Object, Time},
    };

    use crate::{
        ControllerPlan, ControllerTask, PlanContext, PlannedWrite,
        fake::{Objects, TEMPLATE},
    };

    /// The plan for an object that is stored as it is given, without defaults.
    fn plan_for(kind: Kind, spec: &str) -> ControllerPlan {
        let yaml = format!("{{kind: {kind}, metadata: {{name: a, namespace: default, uid: u}}, spec: {{{spec}}}}}");
        let object = Object::from_json(kind, manifest::parse_value(&yaml).expect("YAML")).expect("an object");
        let key = object.key();
        let objects = Objects([((kind, key.clone()), object.into())].into());
        crate::plan(&ControllerTask::Control(kind, key), &PlanContext::new(&objects, Time::default()))
    }

    #[test]
    fn an_unreadable_workload_gets_a_warning_and_no_write() {
        for kind in [Kind::ReplicaSet, Kind::Deployment, Kind::StatefulSet] {
            for fields in ["replicas: three", "replicas: null", "replicas: 1, minReadySeconds: []"] {
                let plan = plan_for(kind, &format!("{fields}, {TEMPLATE}"));
                assert_eq!(plan.writes, [], "{kind} {fields}");
                assert_eq!(plan.warning.map(|(reason, _)| reason), Some("FailedRead"), "{kind} {fields}");
            }
        }
    }

    #[test]
    fn nulls_and_unknown_enum_values_are_accepted() {
        for (kind, fields) in [
            (Kind::ReplicaSet, "replicas: 1, minReadySeconds: null, unknown: 1"),
            (Kind::Deployment, "replicas: 1, paused: null, strategy: {type: Other, rollingUpdate: null}"),
            (Kind::StatefulSet, "replicas: 1, podManagementPolicy: '', volumeClaimTemplates: null"),
            (Kind::DaemonSet, "updateStrategy: {type: Other, rollingUpdate: {maxSurge: null}}"),
            (Kind::Job, "parallelism: 1, completionMode: Other, podFailurePolicy: {rules: [{action: Other}]}"),
        ] {
            let plan = plan_for(kind, &format!("{fields}, {TEMPLATE}"));
            assert_eq!(plan.warning, None, "{kind}");
            assert!(plan.writes.iter().any(|write| matches!(write, PlannedWrite::Create(_))), "{kind}");
        }
    }

    #[test]
    fn an_unreadable_template_gets_a_warning() {
        let plan = plan_for(Kind::ReplicaSet, &format!("replicas: 1, {}", TEMPLATE.replace("old", "[]")));
        assert_eq!(plan.warning.map(|(reason, _)| reason), Some("FailedCreate"));
    }
}
