//! The entry point for translating a Compose project into Kubernetes objects. It also decides the order in which
//! `minictl compose up` starts the services. Services that share a pod form a group, which is named after its leader.

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::update_trial::Dependency;
use minipod_compose_file::{ComposeProblems, ComposeProject, DependencyCondition, FileLocation};
use minipod_proto::{Kind, names::dns_label};
use serde_json::{Value, json};

use crate::{
    access_points::ProjectAccessPoints,
    colocation,
    diagnostics::Diagnostics,
    draft::{PodDraft, ProjectDraft},
    extension::ProjectExtension,
    facts::ClusterFacts,
    files,
    groups::{self, ServiceGroup},
    health,
    local::{LocalFiles, PinnedImages},
    mounts::SharedVolumes,
    names::{object_name, short_hash},
    networks,
    object_set::{ComposeObjectSet, DraftObject},
    overlaps,
    plan::{AwaitedService, ComposePlan, PlannedService},
    pod::{self, PodContext},
    ports::ProjectPorts,
    process, service_names, unsupported_keys, updates, workload,
};

/// The pod template annotation that holds a hash of the dependencies whose changes must restart the pod.
const RESTARTS_WITH: &str = "compose.minipod.dev/restarts-with";

/// What dependents need to know about a service that is already translated.
struct EarlierService {
    workload: String,
    fingerprint: String,
    is_one_off: bool,
    has_check: bool,
}

/// Translates a project without knowledge of a cluster. The result is deterministic.
///
/// # Errors
/// All keys that minipod rejects.
pub fn translate(
    project: &ComposeProject,
    files: &dyn LocalFiles,
    images: &PinnedImages,
) -> Result<ComposePlan, ComposeProblems> {
    translate_for(project, files, images, &ClusterFacts::default())
}

/// Like [`translate`], for one cluster.
///
/// # Errors
/// All keys that minipod or this cluster rejects.
pub fn translate_for(
    project: &ComposeProject,
    files: &dyn LocalFiles,
    images: &PinnedImages,
    facts: &ClusterFacts,
) -> Result<ComposePlan, ComposeProblems> {
    let mut diagnostics = Diagnostics::default();
    let extension = ProjectExtension::read(project.minipod.as_ref(), &mut diagnostics);
    let groups = groups::in_order(project, &mut diagnostics);
    let namespace = object_name(&project.name);
    let objects = ComposeObjectSet::default();
    let mut draft =
        ProjectDraft { project, namespace, files, facts, volume_defaults: extension.volumes, diagnostics, objects };
    add_namespace(&mut draft);
    for untyped in &project.untyped {
        unsupported_keys::report_key(unsupported_keys::PROJECT_KEYS, "", untyped, &mut draft.diagnostics);
    }
    networks::check_all(&mut draft);
    let has_gateway = groups.iter().flat_map(|group| &group.members).any(|member| !member.extension.hosts.is_empty());
    let mut pod_context = PodContext {
        images,
        volumes: SharedVolumes::of(&mut draft),
        contents: files::content_objects(&mut draft),
        access_points: ProjectAccessPoints::new(ProjectPorts::new(
            &facts.publishing,
            extension.publish_on,
            has_gateway,
        )),
        has_peers: groups.len() + project.inactive_services.len() > 1,
    };
    let mut pods: Vec<PodDraft> =
        groups.iter().map(|group| pod::of_group(&mut draft, &mut pod_context, group)).collect();
    overlaps::warn(&mut draft);
    colocation::colocate_pods_sharing_claims(&mut draft, &groups, &mut pods);
    service_names::add_all(&mut draft, &groups, &mut pods);
    let mut services = Vec::new();
    let mut earlier = BTreeMap::new();
    for (group, pod) in groups.iter().zip(pods) {
        services.extend(add_workload(&mut draft, &mut pod_context, group, pod, &mut earlier));
    }
    if let Some((location, spec)) = extension.backup {
        add_of_project(
            &mut draft,
            Kind::BackupPlan,
            "compose".to_owned(),
            (location, "x-minipod.backup"),
            json!({"spec": spec}),
        );
    }
    let ProjectDraft { namespace, mut diagnostics, objects, .. } = draft;
    // A rejected key often makes an object invalid too, and a second message would only confuse.
    let (objects, external_objects) =
        if diagnostics.has_errors() { Default::default() } else { objects.finish(&namespace, &mut diagnostics) };
    let inactive_services = project.inactive_services.iter().map(|name| object_name(name)).collect();

    let warnings = diagnostics.take_warnings();
    let notes = diagnostics.into_notes()?;
    Ok(ComposePlan { namespace, objects, services, inactive_services, external_objects, notes, warnings })
}

fn add_of_project(
    draft: &mut ProjectDraft,
    kind: Kind,
    name: String,
    (location, key): (FileLocation, &str),
    fields: Value,
) {
    draft.add(DraftObject { kind, name, key: key.to_owned(), location, owner: None, fields }, &[]);
}

fn add_namespace(draft: &mut ProjectDraft) {
    let name = draft.namespace.clone();
    if dns_label(&name).is_err() || name.starts_with("kube-") {
        let message = format!(
            "the project's name {name:?} cannot name its namespace: want at most 63 characters, a letter or digit at \
             the end, and no kube- at the start. Set `name` or --project-name"
        );
        draft.diagnostics.refuse(&FileLocation::default(), "name", message);
    }
    add_of_project(draft, Kind::Namespace, name, (FileLocation::default(), "name"), json!({}));
}

fn add_workload<'a>(
    draft: &mut ProjectDraft,
    pod_context: &mut PodContext,
    group: &ServiceGroup<'a>,
    mut pod: PodDraft,
    earlier: &mut BTreeMap<&'a str, EarlierService>,
) -> Vec<PlannedService> {
    let waits_for = awaited(draft, group, earlier);
    let restarting = group.dependencies().into_iter().filter(|(_, _, dependency)| dependency.value.restart);
    let causes: String = restarting.filter_map(|(_, name, _)| Some(earlier.get(name)?.fingerprint.as_str())).collect();
    if !causes.is_empty() {
        pod.annotations.insert(RESTARTS_WITH.to_owned(), short_hash(&causes, 16));
    }

    let services: Vec<PlannedService> = (group.members.iter())
        .map(|member| PlannedService {
            name: member.name.to_owned(),
            workload_kind: workload::kind_of(group),
            workload: group.leader().id.clone(),
            container: member.id.clone(),
            image: process::image_name(&draft.namespace, member),
            build: member.service.build.clone(),
            waits_for: waits_for.clone(),
            uploads: pod.uploads.clone(),
            access_points: pod_context.access_points.of_services.remove(member.name).unwrap_or_default(),
        })
        .collect();
    // A service with `image` and `build` may be pulled.
    let is_loaded = group
        .members
        .iter()
        .all(|member| member.service.image.as_ref().is_none_or(|image| pod_context.images.contains_key(&image.value)));
    let depends_on = if updates::are_used(draft.project) { dependency_list(group, earlier) } else { None };
    let fingerprint = workload::add(draft, group, pod, is_loaded, depends_on);
    for member in &group.members {
        let fingerprint = fingerprint.clone();
        let has_check = health::effective_check(draft, member).is_some();
        let workload = group.leader().id.clone();
        earlier.insert(member.name, EarlierService { workload, fingerprint, is_one_off: group.is_one_off, has_check });
    }

    services
}

/// The value of the annotation from which automatic updates learn a Deployment's `depends_on`.
fn dependency_list(group: &ServiceGroup, earlier: &BTreeMap<&str, EarlierService>) -> Option<String> {
    let mut entries = BTreeSet::new();
    for (_, name, dependency) in group.dependencies() {
        let Some(other) = earlier.get(name).filter(|other| !other.is_one_off) else { continue };
        entries.insert(Dependency { workload: &other.workload, restart: dependency.value.restart }.to_string());
    }

    (!entries.is_empty() && !group.is_one_off).then(|| Vec::from_iter(entries).join(","))
}

fn awaited(
    draft: &mut ProjectDraft,
    group: &ServiceGroup,
    earlier: &BTreeMap<&str, EarlierService>,
) -> Vec<AwaitedService> {
    let mut awaited = Vec::new();
    for (member, name, dependency) in group.dependencies() {
        let Some(other) = earlier.get(name) else { continue };
        let condition = match dependency.value.condition {
            DependencyCondition::Healthy if other.is_one_off => DependencyCondition::CompletedSuccessfully,
            DependencyCondition::Healthy if !other.has_check => {
                if let Some(message) = health::missing_check_warning(draft, name) {
                    draft.diagnostics.warn(&dependency.location, member.key("depends_on"), message);
                }
                DependencyCondition::Healthy
            }
            condition => condition,
        };
        awaited.push(AwaitedService { service: name.to_owned(), condition, is_required: dependency.value.required });
    }

    awaited
}
