//! Decides which stored objects a `minictl compose` command may touch. Several compose files can share one project. A
//! stored service that the given files do not declare, and that is not known to have come from them, is an *orphan*. No
//! I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use minictl_core::error::CliError;
use minictl_core::objects;
use minipod_api_types::NetworkPolicy;
use minipod_compose::data_layout::IMAGE_VOLUME_OF;
use minipod_compose::{ComposePlan, DeclaredClaim, declared_claims, object_name};
use minipod_compose_file::ComposeProject;
use minipod_proto::annotation_record::AnnotationRecord;
use minipod_proto::v1::Object;
use minipod_proto::{Kind, Resource, templates};

use super::annotations;
use super::changes::{ServiceSelection, claims_of, find_by_kind_and_name, is_workload};
use super::origin::{ClaimContent, ObjectOrigin};
use super::stored::service_of;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OrphanPolicy {
    Warn,
    Ignore,
    Remove,
}

impl OrphanPolicy {
    /// The `--remove-orphans` flag takes precedence over the environment variables. If those contradict each other,
    /// nothing is removed.
    pub fn new(project: &ComposeProject, has_flag: bool) -> OrphanPolicy {
        match (has_flag, project.removes_orphans, project.ignores_orphans) {
            (true, _, _) | (false, true, false) => OrphanPolicy::Remove,
            (false, false, true) => OrphanPolicy::Ignore,
            _ => OrphanPolicy::Warn,
        }
    }
}

/// The given files, compared with the stored objects of their project.
pub struct ProjectScope<'a> {
    pub stored: &'a [Object],
    pub policy: OrphanPolicy,
    pub claims: BTreeMap<String, DeclaredClaim>,
    origin: ObjectOrigin,
    /// The origins of the stored objects, by [`objects::name`].
    origins: BTreeMap<String, ObjectOrigin>,
    /// The objects whose origin is unreadable. Only [`Self::for_service_removal`] admits any.
    unreadable: BTreeSet<String>,
    /// The label values of the declared services, including those of inactive profiles.
    services: BTreeSet<String>,
    /// The directories that this checkout had before it was moved, or that it has on other machines.
    former_directories: BTreeSet<String>,
    orphans: BTreeSet<&'a str>,
}

impl<'a> ProjectScope<'a> {
    /// `exists` reports whether a file exists on this machine. Fails if another project occupies the namespace, or if
    /// an origin is unreadable.
    pub fn new(
        project: &ComposeProject,
        stored: &'a [Object],
        policy: OrphanPolicy,
        exists: impl Fn(&Path) -> bool,
    ) -> Result<Self, CliError> {
        Self::read(project, stored, policy, exists, |_, _| true)
    }

    /// Like [`Self::new`], for a `down` that keeps all volumes. It accepts an unreadable origin that cannot change what
    /// is removed.
    pub fn for_service_removal(
        project: &ComposeProject,
        stored: &'a [Object],
        policy: OrphanPolicy,
        exists: impl Fn(&Path) -> bool,
    ) -> Result<Self, CliError> {
        Self::read(project, stored, policy, exists, Self::removal_depends_on)
    }

    fn removal_depends_on(&self, object: &Object) -> bool {
        // `my_app` and `my-app` share a namespace, and only an origin tells them apart.
        let may_be_other_project = self.origins.is_empty() && object_name(&self.origin.project).contains('-');
        let is_never_removed = matches!(object.kind_of(), Some(Kind::PersistentVolumeClaim | Kind::BackupPlan));
        let is_decided_otherwise = self.declares_service_of(object)
            || (object.kind_of() == Some(Kind::NetworkPolicy) && service_of(object.meta()).is_none())
            || self.policy == OrphanPolicy::Remove
            || !self.has_files();

        may_be_other_project || !(is_never_removed || is_decided_otherwise)
    }

    fn read(
        project: &ComposeProject,
        stored: &'a [Object],
        policy: OrphanPolicy,
        exists: impl Fn(&Path) -> bool,
        needs_origin: impl Fn(&Self, &Object) -> bool,
    ) -> Result<Self, CliError> {
        let names = project.services.keys().chain(&project.inactive_services);
        let mut scope = ProjectScope {
            stored,
            policy,
            claims: BTreeMap::new(),
            origin: ObjectOrigin::of_project(project),
            origins: BTreeMap::new(),
            unreadable: BTreeSet::new(),
            services: names.map(|name| object_name(name)).collect(),
            former_directories: BTreeSet::new(),
            orphans: BTreeSet::new(),
        };

        let mut errors = Vec::new();
        for object in stored {
            match annotations::read::<ObjectOrigin>(object) {
                Ok(origin) => scope.origins.extend(origin.map(|origin| (objects::name(object), origin))),
                Err(error) => errors.push((object, error)),
            }
        }
        for (object, error) in errors {
            if needs_origin(&scope, object) {
                return Err(error);
            }
            scope.unreadable.insert(objects::name(object));
        }

        scope.check_project_name()?;
        scope.claims = scope.claims_of_project(project);

        // Nearly every file is called compose.yaml. So one in another directory counts as the same file only if it
        // shares a service with this one, and is no longer there.
        scope.former_directories = stored
            .iter()
            .filter(|object| is_workload(object) && scope.declares_service_of(object))
            .filter_map(|object| scope.origin_of(object))
            .filter(|origin| !origin.paths().iter().all(|path| exists(path)))
            .map(|origin| origin.directory.clone())
            .collect();

        scope.orphans = stored
            .iter()
            .filter(|object| !scope.declares_service_of(object) && !scope.is_source_of(object))
            .filter_map(|object| service_of(object.meta()))
            .collect();
        Ok(scope)
    }

    /// Fails if the objects belong to a different project. An origin whose project maps to another namespace does not
    /// count: that object came from a restore, and the user has reassigned it.
    fn check_project_name(&self) -> Result<(), CliError> {
        let name = &self.origin.project;
        let namespace = object_name(name);
        let mut recorded = self.origins.values().map(|origin| &origin.project);
        let Some(other) = recorded.find(|other| *other != name && object_name(other) == namespace) else {
            return Ok(());
        };

        Err(CliError::failed(
            format!("the namespace {namespace} belongs to the project {other}, not to {name}"),
            format!("nothing was changed. If you mean that project, add `-p {other}`; otherwise choose another name"),
        ))
    }

    /// The PVCs that the files declare. That includes the existing ones for the `VOLUME`s of their services' images.
    fn claims_of_project(&self, project: &ComposeProject) -> BTreeMap<String, DeclaredClaim> {
        let identity = |claim: &Object| self.origin_of(claim).and_then(ObjectOrigin::volume_identity);
        let existing = self.stored_claims().map(|claim| (claim.meta().name.clone(), identity(claim)));

        let mut claims = declared_claims(project, &existing.collect());
        for claim in self.stored_claims() {
            if image_volume_owner(claim).is_some_and(|service| project.services.contains_key(service)) {
                claims.entry(claim.meta().name.clone()).or_insert(DeclaredClaim::Anonymous);
            }
        }

        claims
    }

    /// The origin of a stored object.
    pub fn origin_of(&self, object: &Object) -> Option<&ObjectOrigin> {
        self.origins.get(&objects::name(object))
    }

    pub fn has_unreadable_origin(&self, object: &Object) -> bool {
        self.unreadable.contains(&objects::name(object))
    }

    /// What a stored PVC contains.
    pub fn content_of(&self, claim: &Object) -> Option<ClaimContent> {
        let recorded = self.origin_of(claim).and_then(|origin| origin.content.clone());
        recorded.or_else(|| ClaimContent::guessed_from(&claim.meta().name))
    }

    /// False if the command has only the project's name. It then covers the objects of all files, as in Docker.
    pub fn has_files(&self) -> bool {
        !self.origin.files.is_empty()
    }

    pub fn declares_service_of(&self, object: &Object) -> bool {
        service_of(object.meta()).is_some_and(|service| self.services.contains(service))
    }

    /// Whether all files that an object came from are among the given ones.
    pub fn is_source_of(&self, object: &Object) -> bool {
        if !self.has_files() {
            return true;
        }
        let Some(origin) = self.origin_of(object).filter(|origin| !origin.has_piped_file()) else { return false };

        origin.paths().is_subset(&self.origin.paths())
            || (self.former_directories.contains(&origin.directory) && origin.files.is_subset(&self.origin.files))
    }

    pub fn is_orphan(&self, object: &Object) -> bool {
        service_of(object.meta()).is_some_and(|service| self.orphans.contains(service))
    }

    pub fn is_kept_orphan(&self, object: &Object) -> bool {
        self.policy != OrphanPolicy::Remove && self.is_orphan(object)
    }

    /// Whether an object that belongs to no single service can be removed, while the workloads `staying` remain.
    pub fn may_remove_shared(&self, object: &Object, staying: &[&Object]) -> bool {
        match object.kind_of() {
            Some(Kind::NetworkPolicy) => !staying.iter().any(|workload| isolates(object, workload)),
            Some(Kind::BackupPlan) => self.is_source_of(object),
            _ => staying.is_empty() && (self.policy == OrphanPolicy::Remove || self.is_source_of(object)),
        }
    }

    /// Lists the remaining orphans and how to remove them.
    pub fn orphan_warning(&self) -> Option<String> {
        if self.policy != OrphanPolicy::Warn || self.orphans.is_empty() {
            return None;
        }

        let services: Vec<String> = self.orphans.iter().map(|service| self.describe_orphan(service)).collect();
        Some(format!(
            "kept these orphan services and their ports, because the given files do not declare them: {}. To remove \
             them, repeat the command with --remove-orphans",
            services.join(", ")
        ))
    }

    fn describe_orphan(&self, service: &str) -> String {
        let mut own = self.stored.iter().filter(|object| service_of(object.meta()) == Some(service));
        match own.find_map(|object| self.origin_of(object)) {
            Some(origin) => {
                format!("{service} (from {} in {})", Vec::from_iter(origin.files.clone()).join(" + "), origin.directory)
            }
            None => format!("{service} (no record of its files)"),
        }
    }

    /// Fails if the plan would damage an orphan that stays.
    pub fn check_orphans_unharmed(&self, plan: &ComposePlan, choice: &ServiceSelection) -> Result<(), CliError> {
        let orphans: Vec<&Object> = self.stored.iter().filter(|object| self.is_kept_orphan(object)).collect();

        for planned in choice.objects(plan) {
            let old = find_by_kind_and_name(self.stored, planned);

            for orphan in &orphans {
                let Some((harm, alternative)) = self.harm(planned, old, orphan) else { continue };

                let service = service_of(orphan.meta()).unwrap_or_default();
                return Err(CliError::failed(
                    format!(
                        "{} {harm} the service {service}, which these files do not declare",
                        objects::name(planned)
                    ),
                    format!(
                        "nothing was changed. To remove {service}, add --remove-orphans; to keep it, {alternative}"
                    ),
                ));
            }
        }
        Ok(())
    }

    /// How replacing `old` with the planned object would harm an orphan's object, and how to avoid that.
    fn harm(&self, planned: &Object, old: Option<&Object>, orphan: &Object) -> Option<(&'static str, &'static str)> {
        match old {
            Some(old) if std::ptr::eq(old, orphan) => Some(("would replace an object of", "choose another name")),
            Some(old) if isolates(old, orphan) && !isolates(planned, orphan) => {
                Some(("would no longer isolate", "declare the network in the same way in all files"))
            }
            None if self.policy == OrphanPolicy::Warn && self.may_be_renamed(orphan, planned) => {
                Some(("would run on the same data as", "set COMPOSE_IGNORE_ORPHANS=true"))
            }
            _ => None,
        }
    }

    /// Whether a new workload may be the orphan under another name. A renamed database must not run twice.
    fn may_be_renamed(&self, orphan: &Object, new: &Object) -> bool {
        !claims_of(new).is_disjoint(&claims_of(orphan))
            && self.origin_of(orphan).is_none_or(|origin| !origin.files.is_disjoint(&self.origin.files))
    }

    /// Adds the origin annotation (the source project and files) to each planned object.
    pub fn record_origins(&self, plan: &mut ComposePlan) {
        let of_images = plan.objects.iter().filter(|planned| image_volume_owner(&planned.object).is_some());
        let image_volumes: BTreeSet<String> = of_images.map(|planned| planned.object.meta().name.clone()).collect();

        for planned in &mut plan.objects {
            if let Some(origin) = self.origin_for(&planned.object, &image_volumes)
                && let Some(meta) = planned.object.meta_mut()
            {
                origin.write(meta);
            }
        }
    }

    fn origin_for(&self, planned: &Object, image_volumes: &BTreeSet<String>) -> Option<ObjectOrigin> {
        let old = find_by_kind_and_name(self.stored, planned);
        let mut origin = self.origin.clone();

        match planned.kind_of()? {
            Kind::Namespace => return None,
            Kind::PersistentVolumeClaim => {
                // A PVC keeps its recorded content type, and one that has ever backed a bind-mounted directory stays
                // protected.
                let of_image = image_volumes.contains(&planned.meta().name).then_some(ClaimContent::AnonymousVolume);
                origin.content = self.declared_content(&planned.meta().name).or(of_image);
                if origin.content != Some(ClaimContent::Directory) {
                    let by_name = || ClaimContent::guessed_from(&planned.meta().name);
                    origin.content = old.and_then(|old| self.content_of(old)).or(origin.content).or_else(by_name);
                }
            }
            Kind::BackupPlan => {
                // A second file can change the backup schedule, but must not become entitled to remove it.
                let first = old.filter(|old| !self.is_source_of(old)).and_then(|old| self.origin_of(old));
                origin = first.cloned().unwrap_or(origin);
            }
            _ => {
                origin.volumes = claims_of(planned);
                origin.volumes.retain(|claim| self.declares_as_stored(claim) || image_volumes.contains(claim));
            }
        }
        Some(origin)
    }

    pub fn declared_content(&self, claim: &str) -> Option<ClaimContent> {
        self.claims.get(claim).and_then(ClaimContent::declared_as)
    }

    pub fn stored_claims(&self) -> impl Iterator<Item = &'a Object> + use<'a> {
        self.stored.iter().filter(|object| object.kind_of() == Some(Kind::PersistentVolumeClaim))
    }

    /// Whether the files declare this PVC as their own volume, and no existing PVC of that name is recorded as holding
    /// something else.
    pub fn declares_as_stored(&self, claim: &str) -> bool {
        let stored =
            self.stored_claims().find(|stored| stored.meta().name == claim).and_then(|stored| self.content_of(stored));

        match self.declared_content(claim) {
            None | Some(ClaimContent::Directory) => false,
            Some(declared) => stored.is_none_or(|stored| stored == declared),
        }
    }
}

/// The service for whose image's `VOLUME` a PVC was created.
fn image_volume_owner(claim: &Object) -> Option<&String> {
    claim.meta().annotations.get(IMAGE_VOLUME_OF)
}

/// Whether `policy` is a network policy that selects the pods of `workload`.
fn isolates(policy: &Object, workload: &Object) -> bool {
    if policy.kind_of() != Some(Kind::NetworkPolicy) {
        return false;
    }
    let Some(pod) = templates::pod_of(workload) else { return false };

    let selector = NetworkPolicy::of(policy).spec.pod_selector;
    selector.match_labels.iter().all(|(key, value)| pod.meta().labels.get(key) == Some(value))
}
