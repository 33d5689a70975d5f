//! Creates the PVCs that stand for host paths. Pods reference them without mounting them. That
//! ties the pods to the node, and lets backups and restores cover the paths. See [`minipod_proto::host_paths`].

use std::{collections::BTreeSet, path::Path};

use minipod_compose_file::FileLocation;
use minipod_proto::{
    Kind,
    claims::CLASS,
    host_paths::{ANNOTATION, HostPaths, INITIAL_NODE, WHOLE_ROOT},
};

use crate::{
    claims,
    data_layout::{DataRecord, MountPlace, PROJECT_PATHS_CLAIM},
    draft::ProjectDraft,
    extension::VolumeExtension,
};

/// Adds the PVC of the project directory if `path` has files that it covers. Returns whether it has.
pub(crate) fn add_project_paths(draft: &mut ProjectDraft, path: &Path, location: &FileLocation) -> bool {
    let record = &draft.facts.data.record;
    let Some((node, root)) = record.local_directory() else { return false };

    let entries = outermost_entries(record, root);
    if !entries.iter().any(|entry| overlaps(&root.join(entry), path)) {
        return false;
    }

    let entries = entries.into_iter().map(|entry| if entry.is_empty() { Path::new(WHOLE_ROOT) } else { entry });
    let paths = HostPaths { root: text_of(root), entries: entries.map(text_of).collect() };
    add(draft, PROJECT_PATHS_CLAIM, (location, "the project directory"), node, &paths);
    true
}

/// The recorded paths below `root`, including those that only other files or profiles mount.
fn outermost_entries<'a>(record: &'a DataRecord, root: &Path) -> Vec<&'a Path> {
    let mut entries = BTreeSet::new();
    for mount in &record.mounts {
        if let MountPlace::Local { path, .. } = &mount.place {
            entries.extend(path.strip_prefix(root).ok());
        }
    }

    let is_outermost = |entry: &&Path| !entry.ancestors().skip(1).any(|outer| entries.contains(outer));
    entries.iter().copied().filter(is_outermost).collect()
}

/// Adds the PVCs of `x-minipod.data.backup` that cover files of `path`, and returns their names. `named_node` is the
/// node that the service asks for.
pub(crate) fn add_backed_up<'a>(
    draft: &mut ProjectDraft<'a>,
    path: &Path,
    named_node: Option<&str>,
    location: &FileLocation,
) -> Vec<&'a str> {
    let facts = draft.facts;
    let mut names = Vec::new();

    for backed_up in &facts.data.backed_up {
        let Some((root, entry)) = backed_up.path.parent().zip(backed_up.path.file_name()) else { continue };
        if !overlaps(&backed_up.path, path) || named_node.is_some_and(|node| node != backed_up.node) {
            continue;
        }

        let paths = HostPaths { root: text_of(root), entries: vec![text_of(Path::new(entry))] };
        add(draft, &backed_up.claim, (location, "x-minipod.data.backup"), &backed_up.node, &paths);
        names.push(backed_up.claim.as_str());
    }

    names
}

fn add(draft: &mut ProjectDraft, claim: &str, (location, key): (&FileLocation, &str), node: &str, paths: &HostPaths) {
    let built_in = VolumeExtension { size: None, class: Some(CLASS.to_owned()) };
    claims::add(draft, claim, (location, key.to_owned()), &built_in);

    draft.objects.annotate(Kind::PersistentVolumeClaim, claim, ANNOTATION, &paths.to_annotation());
    draft.objects.annotate(Kind::PersistentVolumeClaim, claim, INITIAL_NODE, node);
}

fn overlaps(one: &Path, other: &Path) -> bool {
    one.starts_with(other) || other.starts_with(one)
}

fn text_of(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}
