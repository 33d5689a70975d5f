//! Decides which workloads keep the translation of minictl 0.1.2, so that an upgrade restarts nothing. Such a *legacy*
//! workload gets the current translation when its pod template changes anyway. No I/O.

use std::collections::BTreeSet;

use minipod_compose::{ClusterFacts, ComposePlan, FINGERPRINT_ANNOTATION};
use minipod_compose_file::ComposeProblems;
use minipod_proto::v1::{Object, Pod};
use minipod_proto::{Kind, Resource, manifest, templates};

use super::super::changes::{find_by_kind_and_name, is_workload};
use crate::commands::apply::{self, LAST_APPLIED};

/// The annotation of a workload that has the current translation. An older minictl removes it when it writes its own.
const MARKER: &str = "compose.minipod.dev/translation";
const MARKER_VALUE: &str = "2";

/// The inputs of the decision.
pub struct LegacyChoice<'a> {
    /// The project's objects from before `up`.
    pub stored: &'a [Object],
    /// The selected services, each with the name of its workload. The other workloads keep their state.
    pub selected: Vec<(&'a str, &'a str)>,
    /// `--force-recreate`.
    pub is_forced: bool,
}

impl LegacyChoice<'_> {
    /// Sets `facts.legacy_workloads`, and returns the plan for these facts with the markers.
    ///
    /// A workload that leaves the set changes the templates of its dependents with `restart: true`, so this repeats the
    /// translation until no other one leaves.
    pub fn translate(
        &self,
        facts: &mut ClusterFacts,
        translate: impl Fn(&ClusterFacts) -> Result<ComposePlan, ComposeProblems>,
    ) -> Result<ComposePlan, ComposeProblems> {
        let unmarked = self.stored.iter().filter(|object| is_workload(object) && !is_marked(object));
        let names = unmarked.map(|workload| workload.meta().name.clone());
        facts.legacy_workloads = names.filter(|name| !(self.is_forced && self.is_selected(name))).collect();

        loop {
            let translated = translate(facts);
            let mut leaving = match &translated {
                Ok(plan) => self.changed(plan, facts),
                Err(problems) => self.refused(problems),
            };
            leaving.retain(|name| facts.is_legacy(name));

            if leaving.is_empty() {
                return translated.map(|plan| with_markers(plan, facts));
            }
            facts.legacy_workloads.retain(|name| !leaving.contains(name));
        }
    }

    fn is_selected(&self, workload: &str) -> bool {
        self.selected.iter().any(|(_, selected)| *selected == workload)
    }

    /// The selected legacy workloads that would get new pods.
    fn changed(&self, plan: &ComposePlan, facts: &ClusterFacts) -> BTreeSet<String> {
        let mut changed = BTreeSet::new();
        for planned in plan.objects.iter().map(|planned| &planned.object).filter(|object| is_workload(object)) {
            let name = &planned.meta().name;
            if facts.is_legacy(name)
                && self.is_selected(name)
                && !find_by_kind_and_name(self.stored, planned).is_some_and(|stored| keeps_template(stored, planned))
            {
                changed.insert(name.clone());
            }
        }

        changed
    }

    /// The selected workloads with a key that the translation rejects. Only the current one may support it.
    fn refused(&self, problems: &ComposeProblems) -> BTreeSet<String> {
        let services = problems.0.iter().filter_map(|problem| problem.key.strip_prefix("services.")?.split('.').next());
        let refused: BTreeSet<&str> = services.collect();

        let selected = self.selected.iter().filter(|(service, _)| refused.contains(service));
        selected.map(|(_, workload)| (*workload).to_owned()).collect()
    }
}

pub fn is_marked(workload: &Object) -> bool {
    workload.meta().annotations.contains_key(MARKER)
}

fn with_markers(mut plan: ComposePlan, facts: &ClusterFacts) -> ComposePlan {
    for planned in plan.objects.iter_mut().filter(|planned| is_workload(&planned.object)) {
        if let Some(meta) = planned.object.meta_mut().filter(|meta| !facts.is_legacy(&meta.name)) {
            meta.annotations.insert(MARKER.to_owned(), MARKER_VALUE.to_owned());
        }
    }

    plan
}

/// Whether applying `planned` leaves the pods of the stored workload running.
pub fn keeps_template(stored: &Object, planned: &Object) -> bool {
    if planned.kind_of() == Some(Kind::Job) {
        let [old, new] = [stored, planned].map(|job| job.meta().annotations.get(FINGERPRINT_ANNOTATION));
        return old == new;
    }

    // A patch may restate a value that the server has normalized, and the annotation may be shortened. So either of the
    // two is proof enough.
    let is_as_applied = last_applied_pod(stored).zip(templates::pod_of(planned)).is_some_and(|(old, new)| {
        old.spec == new.spec
            && old.meta().labels == new.meta().labels
            && old.meta().annotations == new.meta().annotations
    });
    is_as_applied || apply::patch_for(planned, stored).is_none_or(|patch| patch.pointer("/spec/template").is_none())
}

fn last_applied_pod(deployment: &Object) -> Option<Pod> {
    let json = serde_json::from_str(deployment.meta().annotations.get(LAST_APPLIED)?).ok()?;
    templates::pod_of(&manifest::from_request(Kind::Deployment, json).ok()?)
}
