//! Decides whether a guarded rollout updates its pods [in place](minipod_proto::in_place). `pod_pool.rs` moves them.

use std::collections::BTreeMap;

use minipod_api_types::DeploymentStrategyType;
use minipod_decisions::in_place::{ContainerChanges, FixedField};
use minipod_proto::{
    guarded_rollouts::GuardSettings,
    in_place::{CONDITION, LEVEL, POD_POOL},
};

use super::{StoredDeployment, StoredReplicaSet, scaling::Limits};
use crate::{ClusterView, Conditions, ControllerPlan, sources::changes_between};

/// The reasons of [`CONDITION`], and of its events.
const REPLACES_CONTAINERS: &str = "ReplacesContainers";
const REPLACES_PODS: &str = "ReplacesPods";

/// How the pods of other revisions get to the wanted one.
pub(super) enum UpdateMethod {
    /// The Deployment does not ask for in-place updates.
    Unrequested,
    /// No pod has to move.
    Idle,
    /// The wanted revision or its images are not known yet.
    Undecided,
    InPlace(ContainerChanges),
    /// The text says why.
    NewPods(String),
}

impl UpdateMethod {
    /// `target` is the wanted ReplicaSet, if it is complete.
    pub fn of(
        deployment: &StoredDeployment,
        sets: &[StoredReplicaSet],
        target: Option<&StoredReplicaSet>,
        view: &dyn ClusterView,
    ) -> UpdateMethod {
        if !GuardSettings::of(deployment.meta()).is_some_and(|settings| settings.updates_in_place) {
            return UpdateMethod::Unrequested;
        }
        let Some(target) = target else { return UpdateMethod::Undecided };

        let has_pods = |set: &&StoredReplicaSet| set.spec().replicas > 0 || set.status().replicas > 0;
        let others: Vec<_> = sets.iter().filter(|set| set.name() != target.name()).filter(has_pods).collect();
        let spec = deployment.spec();
        if others.is_empty() {
            return UpdateMethod::Idle;
        } else if view.cluster_level() < LEVEL {
            return UpdateMethod::NewPods(format!("the cluster's level is below {LEVEL}"));
        } else if spec.strategy.r#type == DeploymentStrategyType::Recreate && spec.replicas > 1 {
            return UpdateMethod::NewPods("with the strategy Recreate, all replicas must stop first".to_owned());
        }

        let mut all = ContainerChanges::default();
        for other in others {
            match changes_between(other, target) {
                Ok(changes) => all.containers.extend(changes.containers),
                Err(FixedField(field)) => return UpdateMethod::NewPods(format!("{field} has changed")),
            }
        }
        UpdateMethod::InPlace(all)
    }

    pub fn is_in_place(&self) -> bool {
        matches!(self, UpdateMethod::InPlace(_))
    }

    /// The bounds that replace the strategy's. No pod is added, so at least one is unavailable at a time.
    pub fn limits(&self, of_strategy: &Limits) -> Option<Limits> {
        let Limits { replicas, unavailable, .. } = *of_strategy;
        self.is_in_place().then_some(Limits { replicas, surge: 0, unavailable: unavailable.max(1).min(replicas) })
    }

    /// Marks a ReplicaSet as part of the pool. A pod that is between two owners stays until the method is decided.
    pub fn note_pool(&self, replicas: i64, annotations: &mut BTreeMap<String, String>) {
        let was_marked = annotations.remove(POD_POOL).is_some();
        if self.is_in_place() || (was_marked && matches!(self, UpdateMethod::Undecided)) {
            annotations.insert(POD_POOL.to_owned(), replicas.to_string());
        }
    }

    /// Describes the rollout of `revision`. The condition stays until the next one.
    pub fn report(&self, revision: i64, conditions: &mut Conditions, plan: &mut ControllerPlan) {
        let (status, reason, what) = match self {
            UpdateMethod::Unrequested => return conditions.remove(CONDITION),
            UpdateMethod::Idle | UpdateMethod::Undecided => return,
            UpdateMethod::InPlace(changes) => ("True", REPLACES_CONTAINERS, changes.describe()),
            UpdateMethod::NewPods(why) => ("False", REPLACES_PODS, format!("the whole pod, because {why}")),
        };

        let message = format!("revision {revision} replaces {what}");
        if conditions.message(CONDITION) != message {
            plan.events.push((reason, message.clone()));
        }
        conditions.set(CONDITION, status, reason, &message);
    }
}
