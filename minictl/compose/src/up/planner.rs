//! Turns a project and the facts about its cluster into the objects that `compose up` applies. It reads local files,
//! but does not call the cluster.

use std::collections::BTreeMap;

use minictl_core::commands::apply::{self, LAST_APPLIED};
use minictl_core::error::CliError;
use minipod_compose::{ClusterFacts, ComposePlan, FINGERPRINT_ANNOTATION, PinnedImages, migrate};
use minipod_proto::v1::{Object, Pod};
use minipod_proto::{Kind, Resource, manifest, templates};

use super::super::changes::{find_by_kind_and_name, is_workload};
use super::super::context::UpContext;
use super::super::daily::{self, UpScaleArgs};
use super::super::image_facts::ImageFindings;
use super::super::pins::{ProjectPins, WorkloadPins};
use super::super::{handover, project};

/// Translates the project, and decides `facts.services_with_plain_variables` on the way.
pub fn translate(
    context: &UpContext<'_>,
    facts: &mut ClusterFacts,
    images: &PinnedImages,
) -> Result<ComposePlan, CliError> {
    facts.services_with_plain_variables =
        migrate::services_with_plain_variables(context.stored, &facts.replaced_workloads);

    project::translate(context.project, images, facts).map_err(project::invalid_project_error)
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

        let keeps_pods = |stored: &Object, planned: &Object| !context.is_forced && keeps_template(stored, planned);
        let kept_templates = migrate::mark_or_keep_templates(&mut plan, context.stored, keeps_pods);

        handover::name_ports(&mut plan, &kept_templates);
        handover::target_changed_ports_by_name(&mut plan, context.stored);
        daily::apply_scale(&mut plan, context.project, self.scale)?;
        self.image_findings.remember(&mut plan);
        context.scope.record_origins(&mut plan);

        for planned in plan.objects.iter_mut().filter(|planned| is_workload(&planned.object)) {
            if let Some(chosen) = pins.get(&planned.object.meta().name) {
                self.known_pins.write(&mut planned.object, chosen, context.is_forced);
            }
        }

        Ok(plan)
    }
}

/// Whether applying `planned` leaves the pods of the stored workload running.
pub(super) fn keeps_template(stored: &Object, planned: &Object) -> bool {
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
