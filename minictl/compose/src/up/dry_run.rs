//! `compose up --dry-run`: compares the plan with the stored objects, and describes what `up` would do.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use minictl_core::console::print_warning;
use minictl_core::error::CliError;
use minictl_core::objects;
use minipod_compose::ComposePlan;
use minipod_proto::annotation_record::RecordError;
use minipod_proto::container_exits::final_exit;
use minipod_proto::guarded_rollouts::{GuardVerdict, RolloutPhase};
use minipod_proto::v1::{Container, Object, Pod};
use minipod_proto::{Kind, Resource, templates};

use super::super::changes::{
    ProjectChanges, ServiceGroup, find_by_kind_and_name, has_no_replicas, has_other_content, is_workload,
    needs_new_service,
};
use super::super::context::UpContext;
use super::super::handover::last_good_revision;
use super::super::pins::WorkloadPins;
use super::super::preview::{Preview, PreviewAction};
use super::super::record::{MountSource, PersistentMount, openings, persistent_mounts};
use super::super::restart::updates_in_place;
use super::super::stages::WatchedProject;
use super::super::{daily, stored};
use super::prepare::PreparedProject;

/// `accepted` are the planned objects after the API server's dry run.
pub async fn preview(
    context: &UpContext<'_>,
    prepared: &PreparedProject<'_>,
    accepted: &[Object],
) -> Result<Preview, CliError> {
    let pods = context.connection.client.list_objects(Kind::Pod, &stored::query(context.namespace)).await?.items;
    let mut watched = WatchedProject::default();
    watched.pods.by_name = pods.into_iter().map(|pod| (pod.meta().name.clone(), Arc::new(pod))).collect();

    let mut preview = Preview::default();
    for step in prepared.describe(context) {
        preview.add(PreviewAction::Prepare, "", step);
    }

    let comparison = Comparison {
        plan: &prepared.plan,
        changes: &ProjectChanges::decide(&prepared.plan, context.choice, context.scope, context.is_forced),
        stored: context.stored,
        sets: &prepared.writer.sets,
        accepted,
        pins: &prepared.writer.pins,
        watched: &watched,
        is_forced: context.is_forced,
    };
    comparison.describe(&mut preview)?;
    Ok(preview)
}

/// Prints the `empty` steps of a real `up` as warnings.
pub fn warn_about_emptied_paths(context: &UpContext<'_>, prepared: &PreparedProject<'_>) -> Result<(), CliError> {
    let comparison = Comparison {
        plan: &prepared.plan,
        changes: &ProjectChanges::decide(&prepared.plan, context.choice, context.scope, context.is_forced),
        stored: context.stored,
        sets: &prepared.writer.sets,
        accepted: &[],
        pins: &prepared.writer.pins,
        watched: &WatchedProject::default(),
        is_forced: context.is_forced,
    };

    for group in &comparison.changes.groups {
        for detail in comparison.emptied_paths(group.workload)? {
            print_warning!("service {}: {detail}. That data stays there", group.title);
        }
    }
    Ok(())
}

/// The states of a project before and after `up`.
pub struct Comparison<'a> {
    pub plan: &'a ComposePlan,
    pub changes: &'a ProjectChanges<'a>,
    pub stored: &'a [Object],
    /// The ReplicaSets of the namespace.
    pub sets: &'a [Object],
    /// The planned objects with their defaults, and with what users have added to the stored ones.
    pub accepted: &'a [Object],
    pub pins: &'a BTreeMap<String, WorkloadPins>,
    pub watched: &'a WatchedProject,
    pub is_forced: bool,
}

impl Comparison<'_> {
    pub fn describe(&self, preview: &mut Preview) -> Result<(), RecordError> {
        let changes = self.changes;
        let deleted_early = changes.closings.iter().filter(|closing| closing.patch.is_none());
        let superseded = changes.conflicting.iter().copied().filter(|old| !self.is_planned(old));
        for old in deleted_early.map(|closing| closing.stored).chain(superseded) {
            preview.add_deletion(old);
        }

        // Groups share their claims and the policies of their networks.
        let mut described = BTreeSet::new();
        for planned in &changes.first {
            self.describe_object(planned, preview);
        }
        for group in &changes.groups {
            for planned in group.needs.iter().filter(|planned| described.insert(objects::name(planned))) {
                self.describe_object(planned, preview);
            }
            self.describe_workload(group, preview)?;
        }
        for planned in &changes.last {
            self.describe_object(planned, preview);
        }

        for old in &changes.obsolete {
            preview.add_deletion(old);
        }
        Ok(())
    }

    fn is_planned(&self, object: &Object) -> bool {
        find_by_kind_and_name(self.plan.objects.iter().map(|planned| &planned.object), object).is_some()
    }

    fn after_apply<'a>(&'a self, planned: &'a Object) -> &'a Object {
        find_by_kind_and_name(self.accepted, planned).unwrap_or(planned)
    }

    fn describe_object(&self, planned: &Object, preview: &mut Preview) {
        let name = objects::name(planned);
        let old = find_by_kind_and_name(self.stored, planned);
        let new = self.after_apply(planned);

        match old {
            None => preview.add(PreviewAction::Create, name, ""),
            Some(old) if needs_new_service(old, planned) => {
                preview.add(PreviewAction::Replace, name, "it gains or loses its cluster IP");
            }
            Some(old) if has_other_content(old, new) || openings(old) != openings(new) => {
                preview.add(PreviewAction::Update, name, "");
            }
            Some(_) => {}
        }
        describe_openings(old, new, preview);
    }

    fn describe_workload(&self, group: &ServiceGroup<'_>, preview: &mut Preview) -> Result<(), RecordError> {
        let planned = group.workload;
        let name = objects::name(planned);
        let old = find_by_kind_and_name(self.stored, planned);

        match old {
            None => preview.add(PreviewAction::Create, name, ""),
            Some(old) => self.describe_existing(group, old, preview),
        }

        for detail in self.emptied_paths(planned)? {
            preview.add(PreviewAction::Empty, objects::name(planned), detail);
        }
        describe_openings(old, planned, preview);
        Ok(())
    }

    fn describe_existing(&self, group: &ServiceGroup<'_>, old: &Object, preview: &mut Preview) {
        let name = objects::name(old);
        let new = self.after_apply(group.workload);
        let reasons = if group.is_job() { self.reasons_to_rerun(old) } else { self.reasons_for_new_pods(group, old) };
        let is_stopped = (daily::is_stopped(old) || has_no_replicas(old)) && !has_no_replicas(group.workload);
        let has_exited = !group.is_job() && self.watched.pods_of(old).any(has_exited_container);

        if !reasons.is_empty() {
            let what = if updates_in_place(new) { "new containers for the changed services" } else { "new pods" };
            preview.add(PreviewAction::Replace, name, format!("{what}, because {}", reasons.join("; ")));
        } else if is_stopped || has_exited {
            preview.add(PreviewAction::Start, name, "");
        } else if !group.is_job() && has_other_content(old, new) {
            preview.add(PreviewAction::Update, name, "");
        }
    }

    fn reasons_to_rerun(&self, job: &Object) -> Vec<String> {
        if !self.changes.conflicting.contains(&job) {
            return Vec::new();
        }

        let reason = if self.is_forced { "of --force-recreate" } else { "it has changed or failed" };
        vec![reason.to_owned()]
    }

    fn reasons_for_new_pods(&self, group: &ServiceGroup<'_>, old: &Object) -> Vec<String> {
        let new = self.after_apply(group.workload);
        let [old_pod, new_pod] = [old, new].map(|workload| templates::pod_of(workload).unwrap_or_default());

        let mut changed: Vec<String> = template_changes(&old_pod, &new_pod).into_iter().map(str::to_owned).collect();
        for source in group.needs.iter().filter(|need| matches!(need.kind_of(), Some(Kind::ConfigMap | Kind::Secret))) {
            let old = find_by_kind_and_name(self.stored, source);
            if old.is_none_or(|old| has_other_content(old, self.after_apply(source))) {
                changed.push(objects::name(source));
            }
        }

        let mut reasons = Vec::new();
        if !changed.is_empty() {
            reasons.push(format!("of changes to {}", changed.join(", ")));
        }
        if self.pins.get(&old.meta().name).is_some_and(|chosen| chosen.are_new) {
            reasons.push("an image has a new version".to_owned());
        }

        if self.is_forced {
            reasons.push("of --force-recreate".to_owned());
        } else if reasons.is_empty() && self.watched.has_failed(old) {
            reasons.push("it has failed".to_owned());
        }
        reasons
    }

    /// Describes each path at which a planned workload no longer sees its data.
    fn emptied_paths(&self, planned: &Object) -> Result<Vec<String>, RecordError> {
        // A service keeps its name if it turns from a Deployment into a Job, or back.
        let predecessor = self.stored.iter().find(|old| is_workload(old) && old.meta().name == planned.meta().name);
        let Some(predecessor) = predecessor else { return Ok(Vec::new()) };

        let new_mounts = persistent_mounts(planned);
        let mut details = Vec::new();
        for old in self.mounts_with_data(predecessor)? {
            let new = new_mounts.iter().find(|new| new.container == old.container && new.path == old.path);
            let replacement = match new {
                Some(new) if *new == old => continue,
                Some(new) if self.is_new_claim(&new.source) => format!("{}, which is new,", new.source),
                Some(new) if new.source == old.source => format!("the directory {:?}", new.sub_path),
                Some(new) => new.source.to_string(),
                None => "no volume".to_owned(),
            };

            details.push(format!("{} gets {replacement} in place of its data in {}", old.path, old.source));
        }

        Ok(details)
    }

    /// The mounts in which a service may have left data: those of its last good revision, and those of a newer one
    /// that is not rolled back.
    fn mounts_with_data(&self, workload: &Object) -> Result<Vec<PersistentMount>, RecordError> {
        let mut mounts = last_good_revision(workload, self.sets)?.map(persistent_mounts).unwrap_or_default();
        let phase = GuardVerdict::of(workload.meta())?.map(|verdict| verdict.phase);

        if phase != Some(RolloutPhase::RolledBack) {
            for mount in persistent_mounts(workload) {
                if !mounts.contains(&mount) {
                    mounts.push(mount);
                }
            }
        }

        Ok(mounts)
    }

    fn is_new_claim(&self, source: &MountSource) -> bool {
        let MountSource::Claim(name) = source else { return false };
        let mut planned = self.plan.objects.iter().map(|planned| &planned.object);

        planned.any(|claim| {
            claim.kind_of() == Some(Kind::PersistentVolumeClaim)
                && claim.meta().name == *name
                && find_by_kind_and_name(self.stored, claim).is_none()
        })
    }
}

fn has_exited_container(pod: &Pod) -> bool {
    pod.status().container_statuses.iter().any(|status| final_exit(pod, status).is_some())
}

fn describe_openings(old: Option<&Object>, new: &Object, preview: &mut Preview) {
    let before = old.map(openings).unwrap_or_default();
    let after = openings(new);

    for closed in before.difference(&after) {
        preview.add(PreviewAction::Close, objects::name(new), closed);
    }
    for opened in after.difference(&before) {
        preview.add(PreviewAction::Open, objects::name(new), opened);
    }
}

/// Names the parts of a pod template that differ.
fn template_changes(old: &Pod, new: &Pod) -> BTreeSet<&'static str> {
    let mut changes = BTreeSet::new();
    for container in new.spec().all_containers() {
        if let Some(before) = old.spec().all_containers().find(|before| before.name == container.name) {
            changes.extend(container_changes(before, container));
        }
    }

    if old.spec().volumes != new.spec().volumes {
        changes.insert("its volumes");
    }
    if old.meta().labels != new.meta().labels {
        changes.insert("its networks or labels");
    }

    if changes.is_empty() && old.spec != new.spec {
        changes.insert("its settings");
    } else if changes.is_empty() && old.meta().annotations != new.meta().annotations {
        changes.insert("its annotations or a dependency");
    }
    changes
}

fn container_changes(old: &Container, new: &Container) -> impl Iterator<Item = &'static str> {
    let parts = [
        ("its image", old.image != new.image),
        ("its command", old.command != new.command || old.args != new.args),
        ("its environment", old.env != new.env || old.env_from != new.env_from),
        ("its volumes", old.volume_mounts != new.volume_mounts),
        ("its ports", old.ports != new.ports),
        ("its healthcheck", old.readiness_probe != new.readiness_probe),
        ("its resources", old.resources != new.resources),
    ];
    parts.into_iter().filter_map(|(part, differs)| differs.then_some(part))
}
