//! Turns a project and the facts about its cluster into the objects that `compose up` applies. It reads local files,
//! but does not call the cluster.

use std::collections::{BTreeMap, BTreeSet};

use minipod_compose::{ClusterFacts, ComposePlan, PinnedImages};
use minipod_proto::templates;
use minipod_proto::v1::Object;

use super::super::changes::{find_by_kind_and_name, is_workload};
use super::super::context::UpContext;
use super::super::daily::{self, UpScaleArgs};
use super::super::image_facts::ImageFindings;
use super::super::pins::{ProjectPins, WorkloadPins};
use super::super::{handover, project};
use super::legacy::{LegacyChoice, keeps_template};
use crate::error::CliError;

/// Translates the project, and decides `facts.legacy_workloads` on the way.
pub fn translate(
    context: &UpContext<'_>,
    facts: &mut ClusterFacts,
    images: &PinnedImages,
) -> Result<ComposePlan, CliError> {
    let selected = context.choice.services(context.outline);
    let legacy = LegacyChoice {
        stored: context.stored,
        selected: selected.map(|service| (service.name.as_str(), service.workload.as_str())).collect(),
        is_forced: context.is_forced,
    };

    facts.services_with_plain_variables = services_with_plain_variables(context.stored, &facts.replaced_workloads);
    let translated = legacy.translate(facts, |facts| project::translate(context.project, images, facts));
    translated.map_err(project::invalid_project_error)
}

/// The containers of the workloads that keep their pods, and have a variable outside of a Secret.
pub(super) fn services_with_plain_variables(stored: &[Object], replaced: &BTreeSet<String>) -> BTreeSet<String> {
    let kept = stored.iter().filter(|object| is_workload(object) && !replaced.contains(&object.meta().name));

    let mut services = BTreeSet::new();
    for pod in kept.filter_map(templates::pod_of) {
        let mut variables = pod.spec().all_containers().flat_map(|container| &container.env);
        if variables.any(|variable| variable.value_from.is_none()) {
            services.extend(pod.spec().all_containers().map(|container| container.name.clone()));
        }
    }

    services
}

/// Everything that the final plan depends on, except the loaded images.
pub struct Planner<'a> {
    pub facts: ClusterFacts,
    pub image_findings: ImageFindings,
    pub known_pins: ProjectPins<'a>,
    pub scale: &'a UpScaleArgs,
}

impl Planner<'_> {
    /// `pins` are the chosen versions of the registry images, by workload name.
    pub fn plan(
        &mut self,
        context: &UpContext<'_>,
        images: &PinnedImages,
        pins: &BTreeMap<String, WorkloadPins>,
    ) -> Result<ComposePlan, CliError> {
        self.facts.replaced_workloads.clear();
        let plan = self.plan_once(context, images, pins)?;

        let existing = context.choice.objects(&plan).filter(|object| is_workload(object)).filter_map(|planned| {
            let stored = find_by_kind_and_name(context.stored, planned)?;
            Some((stored, planned))
        });
        let replaced = existing.filter(|(stored, planned)| context.is_forced || !keeps_template(stored, planned));
        self.facts.replaced_workloads = replaced.map(|(stored, _)| stored.meta().name.clone()).collect();

        if self.facts.replaced_workloads.is_empty() { Ok(plan) } else { self.plan_once(context, images, pins) }
    }

    fn plan_once(
        &mut self,
        context: &UpContext<'_>,
        images: &PinnedImages,
        pins: &BTreeMap<String, WorkloadPins>,
    ) -> Result<ComposePlan, CliError> {
        let mut plan = translate(context, &mut self.facts, images)?;

        handover::name_ports(&mut plan, &self.facts);
        handover::target_changed_ports_by_name(&mut plan, context.stored);
        daily::apply_scale(&mut plan, context.project, self.scale)?;
        self.image_findings.remember(&mut plan, &self.facts);
        context.scope.record_origins(&mut plan);

        for planned in plan.objects.iter_mut().filter(|planned| is_workload(&planned.object)) {
            if let Some(chosen) = pins.get(&planned.object.meta().name) {
                self.known_pins.write(&mut planned.object, chosen, context.is_forced);
            }
        }

        Ok(plan)
    }
}
