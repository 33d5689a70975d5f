//! Decides which objects `compose up` applies in which order, and which it removes. No I/O.

use std::collections::BTreeSet;

use minictl_core::{fields, objects};
use minipod_api_types::image_pins::ImagePins;
use minipod_api_types::{Deployment, Service};
use minipod_compose::{
    ComposePlan, DeclaredClaim, FINGERPRINT_ANNOTATION, PlannedService, PlannedUpload, object_name, real_files,
};
use minipod_compose_file::DependencyCondition;
use minipod_proto::annotation_record::RecordError;
use minipod_proto::v1::Object;
use minipod_proto::{Kind, Resource, claims, templates};
use minipod_volume_binding::writers;

use super::closing::PortClosing;
use super::scope::ProjectScope;
use super::stored::service_of;

/// The Compose services that a command applies to.
pub struct ServiceSelection {
    names: BTreeSet<String>,
    /// Whether the command line specifies no services.
    is_whole_project: bool,
    /// The services that the command line specifies.
    named: Vec<String>,
}

impl ServiceSelection {
    /// The named services, and those that share their pods. An empty list means all services.
    pub fn new(plan: &ComposePlan, named: &[String], with_dependencies: bool) -> ServiceSelection {
        let is_named = |service: &&PlannedService| named.is_empty() || named.contains(&service.name);
        let mut workloads: BTreeSet<&str> =
            plan.services.iter().filter(is_named).map(|named| &*named.workload).collect();
        for service in plan.services.iter().rev() {
            if with_dependencies && workloads.contains(&*service.workload) {
                workloads.extend(service.waits_for.iter().filter_map(|awaited| workload_of(plan, &awaited.service)));
            }
        }

        let chosen = plan.services.iter().filter(|service| workloads.contains(&*service.workload));
        ServiceSelection {
            names: chosen.map(|service| service.name.clone()).collect(),
            is_whole_project: named.is_empty(),
            named: named.to_vec(),
        }
    }

    /// The containers of the named services, by which a pod's other services can be left alone.
    pub fn named_containers(&self) -> BTreeSet<String> {
        self.named.iter().map(|name| object_name(name)).collect()
    }

    /// Whether a resource used by the services `users` is needed. An empty list means the whole project.
    pub fn needs(&self, users: &[String]) -> bool {
        users.is_empty() || users.iter().any(|user| self.names.contains(user))
    }

    /// Whether the service with this label value is selected. It may have been removed from the Compose files.
    fn includes(&self, service: &str) -> bool {
        self.is_whole_project || self.names.iter().any(|name| object_name(name) == service)
    }

    pub fn services<'a>(&self, plan: &'a ComposePlan) -> impl Iterator<Item = &'a PlannedService> {
        plan.services.iter().filter(|service| self.names.contains(&service.name))
    }

    pub fn objects<'a>(&self, plan: &'a ComposePlan) -> impl Iterator<Item = &'a Object> {
        plan.objects.iter().filter(|planned| self.needs(&planned.services)).map(|planned| &planned.object)
    }
}

fn workload_of<'a>(plan: &'a ComposePlan, name: &str) -> Option<&'a str> {
    plan.services.iter().find(|service| service.name == name).map(|service| service.workload.as_str())
}

/// The services of one workload. Most workloads have one.
pub struct ServiceGroup<'a> {
    /// The names of the services, for messages.
    pub title: String,
    pub workload: &'a Object,
    /// The objects to apply right before the workload. A new Secret starts a rollout, so it must wait for the
    /// dependencies too.
    pub needs: Vec<&'a Object>,
    pub claims: BTreeSet<String>,
    pub waits_for: Vec<AwaitedGroup>,
    pub uploads: Vec<&'a PlannedUpload>,
}

impl ServiceGroup<'_> {
    pub fn is_job(&self) -> bool {
        self.workload.kind_of() == Some(Kind::Job)
    }
}

pub struct AwaitedGroup {
    /// The position in [`ProjectChanges::groups`].
    pub position: usize,
    pub condition: DependencyCondition,
    pub is_required: bool,
}

/// Everything that one `up` does, in field order.
#[derive(Default)]
pub struct ProjectChanges<'a> {
    /// The ports and routes that were removed from the Compose files.
    pub closings: Vec<PortClosing<'a>>,
    /// Existing workloads that must be deleted before a planned one starts.
    pub conflicting: Vec<&'a Object>,
    /// The project-wide objects, except the namespace.
    pub first: Vec<&'a Object>,
    pub groups: Vec<ServiceGroup<'a>>,
    /// The BackupPlan.
    pub last: Vec<&'a Object>,
    /// Existing objects to delete once all services are up. Old pods may need them until then.
    pub obsolete: Vec<&'a Object>,
    /// PVCs that were removed from the file. They are kept.
    pub unused_claims: Vec<&'a Object>,
    /// A backup schedule that is not in these Compose files, but may come from others. It is kept.
    pub kept_schedule: Option<&'a Object>,
}

impl<'a> ProjectChanges<'a> {
    /// With `is_forced`, completed Jobs run again.
    pub fn decide(plan: &'a ComposePlan, choice: &ServiceSelection, scope: &ProjectScope<'a>, is_forced: bool) -> Self {
        let mut changes = ProjectChanges { groups: groups(plan, choice), ..ProjectChanges::default() };
        for planned in plan.objects.iter().filter(|planned| choice.needs(&planned.services)) {
            match planned.object.kind_of() {
                Some(Kind::Namespace) => {}
                Some(Kind::BackupPlan) => changes.last.push(&planned.object),
                _ if planned.services.is_empty() => changes.first.push(&planned.object),
                _ => {}
            }
        }

        let (untouched, managed): (Vec<&Object>, Vec<&Object>) =
            scope.stored.iter().partition(|object| is_inactive(plan, object) || scope.is_kept_orphan(object));

        for object in managed {
            if let Some(planned) = find_by_kind_and_name(choice.objects(plan), object) {
                changes.update(object, planned, is_forced);
            } else if find_by_kind_and_name(plan.objects.iter().map(|planned| &planned.object), object).is_some() {
                // The object belongs to a service that the command line leaves out.
            } else if is_workload(object) && changes.groups.iter().any(|group| supersedes(group, object)) {
                changes.conflicting.push(object);
            } else if let Some(service) = service_of(object.meta()) {
                if choice.includes(service) || scope.is_orphan(object) {
                    changes.remove(object);
                }
            } else if choice.is_whole_project && !may_serve_inactive_profile(plan, object) {
                changes.drop_shared(object, scope, &untouched);
            }
        }
        changes
    }

    fn update(&mut self, stored: &'a Object, planned: &Object, is_forced: bool) {
        self.closings.extend(PortClosing::of_changed(stored, planned));

        if planned.kind_of() == Some(Kind::Job)
            && (is_forced || must_run_again(stored, planned) || job_pins(stored) != job_pins(planned))
        {
            self.conflicting.push(stored);
        }
    }

    fn remove(&mut self, stored: &'a Object) {
        let closing = PortClosing::of_obsolete(stored);
        if closing.as_ref().is_none_or(|closing| closing.patch.is_some()) {
            self.obsolete.push(stored);
        }

        self.closings.extend(closing);
    }

    /// Handles an object that is absent from the plan and belongs to no single service. `untouched` lists the orphaned
    /// and inactive services, which may still need it.
    fn drop_shared(&mut self, stored: &'a Object, scope: &ProjectScope, untouched: &[&Object]) {
        if stored.kind_of() == Some(Kind::PersistentVolumeClaim) {
            let is_external = scope.claims.get(&stored.meta().name) == Some(&DeclaredClaim::External);
            if untouched.is_empty() && !is_external {
                self.unused_claims.push(stored);
            }
        } else if scope.may_remove_shared(stored, untouched) {
            self.remove(stored);
        } else if stored.kind_of() == Some(Kind::BackupPlan) {
            self.kept_schedule = Some(stored);
        }
    }
}

fn is_inactive(plan: &ComposePlan, object: &Object) -> bool {
    service_of(object.meta()).is_some_and(|service| plan.inactive_services.iter().any(|name| name == service))
}

/// `compose run` uses the PVCs of an inactive service without leaving a workload.
fn may_serve_inactive_profile(plan: &ComposePlan, object: &Object) -> bool {
    object.kind_of() == Some(Kind::PersistentVolumeClaim) && !plan.inactive_services.is_empty()
}

fn groups<'a>(plan: &'a ComposePlan, choice: &ServiceSelection) -> Vec<ServiceGroup<'a>> {
    let mut groups: Vec<ServiceGroup> = Vec::new();
    for service in choice.services(plan) {
        if position_of(&groups, &service.workload).is_some() {
            continue;
        }

        let members: Vec<&PlannedService> =
            plan.services.iter().filter(|other| other.workload == service.workload).collect();
        let used =
            plan.objects.iter().filter(|planned| members.iter().any(|member| planned.services.contains(&member.name)));
        let (workloads, mut needs): (Vec<_>, Vec<_>) =
            used.map(|planned| &planned.object).partition(|object| is_workload(object));
        let Some(workload) = workloads.into_iter().find(|object| object.meta().name == service.workload) else {
            continue;
        };

        needs.retain(|object| !matches!(object.kind_of(), Some(Kind::Namespace | Kind::BackupPlan)));
        let waits_for = service.waits_for.iter().filter_map(|awaited| {
            let position = position_of(&groups, workload_of(plan, &awaited.service)?)?;
            Some(AwaitedGroup { position, condition: awaited.condition, is_required: awaited.is_required })
        });
        let group = ServiceGroup {
            title: members.iter().map(|member| member.name.as_str()).collect::<Vec<_>>().join("+"),
            workload,
            needs,
            claims: claims_of(workload),
            waits_for: waits_for.collect(),
            uploads: members.iter().flat_map(|member| &member.uploads).collect(),
        };
        groups.push(group);
    }

    groups
}

fn position_of(groups: &[ServiceGroup], workload: &str) -> Option<usize> {
    groups.iter().position(|group| group.workload.meta().name == workload)
}

/// The Deployment or Job in which a plan runs a service.
pub fn planned_workload<'a>(plan: &'a ComposePlan, service: &PlannedService) -> Option<&'a Object> {
    let mut objects = plan.objects.iter().map(|planned| &planned.object);
    objects.find(|object| is_workload(object) && object.meta().name == service.workload)
}

pub fn is_workload(object: &Object) -> bool {
    matches!(object.kind_of(), Some(Kind::Deployment | Kind::Job))
}

/// The object with the same kind and name.
pub fn find_by_kind_and_name<'a>(among: impl IntoIterator<Item = &'a Object>, object: &Object) -> Option<&'a Object> {
    among.into_iter().find(|other| other.meta().name == object.meta().name && other.kind_of() == object.kind_of())
}

pub fn claims_of(workload: &Object) -> BTreeSet<String> {
    let pod = templates::pod_of(workload);
    pod.iter().flat_map(claims::of_pod).map(str::to_owned).collect()
}

/// Whether a group takes over the name or the data of a removed workload. A renamed database must not run twice.
fn supersedes(group: &ServiceGroup, obsolete: &Object) -> bool {
    let pod = templates::pod_of(obsolete).unwrap_or_default();
    let only_reads_files = !real_files::of_pod(&pod).is_empty() && writers::written_by(&pod).next().is_none();
    let shares_data = !only_reads_files && !group.claims.is_disjoint(&claims_of(obsolete));

    group.workload.meta().name == obsolete.meta().name || shares_data
}

/// Whether a Deployment asks for no pods.
pub fn has_no_replicas(workload: &Object) -> bool {
    workload.kind_of() == Some(Kind::Deployment)
        && objects::content::<Deployment>(workload).is_ok_and(|deployment| deployment.spec.replicas == 0)
}

/// Whether two states of an object differ in more than their metadata and status. Changing the annotation that records
/// the source Compose files starts no rollout.
pub fn has_other_content(old: &Object, new: &Object) -> bool {
    content(old) != content(new)
}

fn content(object: &Object) -> serde_json::Value {
    let mut json = objects::json(object);
    objects::remove_field(&mut json, &["metadata"]);
    objects::remove_field(&mut json, &["status"]);
    json
}

/// The digests to which a Job's images are pinned.
pub fn job_pins(job: &Object) -> Result<ImagePins, RecordError> {
    ImagePins::of_pod(templates::pod_of(job).unwrap_or_default().meta())
}

/// Whether a Job has failed, or the Compose files have changed it.
pub fn must_run_again(stored: &Object, planned: &Object) -> bool {
    let [old, new] = [stored, planned].map(|job| job.meta().annotations.get(FINGERPRINT_ANNOTATION));
    old != new || job_failure(stored).is_some()
}

/// Why a Job has failed.
pub fn job_failure(job: &Object) -> Option<String> {
    let mut holding = fields::conditions(job).into_iter().filter(|condition| condition.status == "True");
    holding.find(|condition| ["Failed", "FailureTarget"].contains(&condition.r#type.as_str())).map(|end| end.message)
}

/// Whether a Service gains or loses its cluster IP. No patch can do that.
pub fn needs_new_service(stored: &Object, planned: &Object) -> bool {
    let is_headless = |service: &Object| Service::of(service).spec.is_headless();
    planned.kind_of() == Some(Kind::Service) && is_headless(stored) != is_headless(planned)
}
