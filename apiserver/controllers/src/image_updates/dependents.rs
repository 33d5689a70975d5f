//! Restarts the workloads that ask for it after an update has restarted one of their dependencies, as Compose's
//! `depends_on` with `restart: true` does.

use std::collections::BTreeSet;

use minipod_api_types::{
    image_updates::ImageUpdate,
    update_trial::{Dependency, TrialPhase},
};
use minipod_decisions::dependencies;
use minipod_proto::{Kind, Resource, v1::ObjectMeta};

use super::subject::{RolloutState, UpdateSubject};
use crate::{
    ControllerPlan, PlanContext, SharedObject,
    owner::{created_ms, top_workload},
    pods,
};

/// Deletes the dependents' pods that are older than a ready pod of their dependency. Returns whether there are any.
pub(super) fn restart(
    subject: &UpdateSubject,
    update: &ImageUpdate,
    context: &PlanContext,
    plan: &mut ControllerPlan,
) -> bool {
    let restarted = match &update.trial {
        Some(trial) if trial.phase == TrialPhase::Open => {
            Vec::from_iter(trial.members.iter().map(|member| member.name.as_str()))
        }
        None if subject.sidecar.is_none() && subject.state == RolloutState::Succeeded => {
            Vec::from_iter(update.is_in(&subject.serving).then(|| subject.document.name()))
        }
        _ => return false,
    };

    let view = context.view;
    let namespace = &subject.meta().namespace;
    let listed = view.list(Kind::Pod, namespace);
    let pods_of = |name: &str| {
        let active = pods::pods(&listed).filter(|(_, pod)| pods::is_active(pod));
        Vec::from_iter(active.filter(|(_, pod)| top_workload(pod.meta(), view).is_some_and(|owner| owner.name == name)))
    };

    let planned = plan.writes.len();
    let workloads = Vec::from_iter(dependencies::KINDS.into_iter().flat_map(|kind| view.list(kind, namespace)));
    for dependent in workloads.iter().filter(|workload| !restarted.contains(&workload.meta().name.as_str())) {
        let causes = restarts_with(dependent.meta(), &workloads);
        let new_pods = causes.into_iter().filter(|name| restarted.contains(name)).flat_map(pods_of);

        // A time from a clock that was ahead would restart each replacement too.
        let ready_ms = new_pods.filter(|(_, pod)| pods::is_ready(pod)).map(|(pod, _)| created_ms(pod));
        let Some(newest_ms) = ready_ms.filter(|ms| *ms <= context.now.unix_ms()).max() else { continue };

        let name = &dependent.meta().name;
        let older = pods_of(name).into_iter().map(|(pod, _)| pod).filter(|pod| created_ms(pod) < newest_ms);
        plan.delete_pods(older, &format!("{name} restarts with a dependency that this update has restarted"));
    }

    plan.writes.len() > planned
}

/// The names of the workloads whose restart restarts this one, directly or through others.
fn restarts_with<'a>(dependent: &'a ObjectMeta, workloads: &'a [SharedObject]) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::new();
    let mut unvisited = vec![dependent];
    while let Some(meta) = unvisited.pop() {
        for entry in Dependency::all_of(meta).filter(|entry| entry.restart && found.insert(entry.workload)) {
            unvisited.extend(workloads.iter().map(|other| other.meta()).find(|other| other.name == entry.workload));
        }
    }
    found
}
