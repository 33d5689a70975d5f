//! What the images of a project declare, and which of their `VOLUME` paths become anonymous volumes.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Component, Path, PathBuf},
};

use minipod_compose_file::{ComposeService, MountSource, ServiceMount};
use minipod_proto::image_declarations::ImageDeclarations;

use crate::{
    data_layout::anonymous_claim,
    draft::{PodMember, ProjectDraft},
};

/// The kernel's file systems. An image may declare a path in them, but it holds no data.
const KERNEL_PATHS: [&str; 3] = ["/dev", "/proc", "/sys"];

/// What the images of a project declare.
#[derive(Debug, Clone, Default)]
pub struct ImageFacts {
    /// By the service's name in the file, because services may run different versions of one tag. A service whose image
    /// is unknown has no entry.
    pub of_services: BTreeMap<String, ImageDeclarations>,
    /// The names of the project's existing PersistentVolumeClaims (PVCs).
    pub existing_claims: BTreeSet<String>,
    /// The services that may have written to their mounts before.
    pub services_with_data: BTreeSet<String>,
    /// `up --wait`: every service must become healthy in the time that Docker allows.
    pub awaits_health: bool,
}

/// The absolute paths at which a service's image needs an anonymous volume, unless something is mounted exactly there.
pub(crate) fn anonymous_volumes_of(draft: &ProjectDraft, name: &str) -> Vec<String> {
    let Some(service) = draft.project.services.get(name) else { return Vec::new() };
    let facts = &draft.facts.images;

    let mut paths = declared_paths(facts, name, service);
    paths.retain(|path| keeping_mount(facts, name, service, path).is_none());
    paths
}

/// Reports the `VOLUME` paths that get no volume of their own.
pub(crate) fn report_volumes(draft: &mut ProjectDraft, member: &PodMember) {
    let facts = &draft.facts.images;
    let location = &member.service.location;

    for path in declared_paths(facts, member.name, member.service) {
        if let Some(mount) = keeping_mount(facts, member.name, member.service, &path) {
            let message = format!("the image's VOLUME {path} stays part of the mount at {}", mount.target);
            draft.diagnostics.note(location, member.key("volumes"), message);
        }
    }
}

fn declared_paths(facts: &ImageFacts, name: &str, service: &ComposeService) -> Vec<String> {
    let written = facts.of_services.get(name).into_iter().flat_map(|image| &image.volumes);
    let mut paths: BTreeSet<PathBuf> = written.map(|path| normalized(path)).collect();

    paths.retain(|path| path.parent().is_some() && !KERNEL_PATHS.iter().any(|kernel| path.starts_with(kernel)));
    for content in service.configs.iter().chain(&service.secrets) {
        paths.remove(Path::new(&content.value.target));
    }
    paths.iter().map(|path| path.to_string_lossy().into_owned()).collect()
}

fn normalized(path: &str) -> PathBuf {
    let mut clean = PathBuf::from("/");
    for part in Path::new(path).components() {
        match part {
            Component::Normal(name) => clean.push(name),
            Component::ParentDir => drop(clean.pop()),
            _ => {}
        }
    }
    clean
}

/// The mount above `path` that holds its data instead of an anonymous volume. Docker would hide that part of the mount.
/// But the service may have data there from a time when its `VOLUME` was unknown, and replicas would get only an
/// ephemeral directory. The decision lasts, because the anonymous PVC is then never created.
fn keeping_mount<'a>(
    facts: &ImageFacts,
    name: &str,
    service: &'a ComposeService,
    path: &str,
) -> Option<&'a ServiceMount> {
    let mounts = service.mounts.iter().map(|mount| &mount.value);
    let covering = mounts.filter(|mount| Path::new(path).starts_with(&mount.target));
    let nearest = covering.max_by_key(|mount| mount.target.len())?;

    let is_lasting = matches!(nearest.source, MountSource::Volume { .. } | MountSource::Bind { .. });
    let has_own_claim = facts.existing_claims.contains(&anonymous_claim(name, path));
    let has_replicas = service.replicas.as_ref().is_some_and(|replicas| replicas.value > 1);
    let may_hold_data = has_replicas || facts.services_with_data.contains(name);

    (nearest.target != path && is_lasting && !nearest.read_only && may_hold_data && !has_own_claim).then_some(nearest)
}
