//! Warns about Compose bind mounts that share files under Docker, but have separate places in the cluster.

use std::{collections::BTreeMap, path::Path};

use minipod_compose_file::{Located, MountSource, ServiceMount};

use crate::{data_layout::MountPlace, draft::ProjectDraft, local::LocalEntry};

struct BindMount<'a> {
    service: &'a str,
    path: &'a Path,
    written: &'a Located<ServiceMount>,
    place: &'a MountPlace,
}

/// Gives at most one warning per mount.
pub(crate) fn warn(draft: &mut ProjectDraft) {
    let facts = draft.facts;
    let mut by_path: BTreeMap<&Path, Vec<BindMount>> = BTreeMap::new();

    for (name, service) in &draft.project.services {
        for written in &service.mounts {
            let MountSource::Bind { path, .. } = &written.value.source else { continue };
            let Some(placed) = facts.data.mount_at(name, &written.value.target) else { continue };

            by_path.entry(path).or_default().push(BindMount { service: name, path, written, place: &placed.place });
        }
    }

    for inner in by_path.values().flatten() {
        let mut enclosing = inner.path.ancestors().filter_map(|path| by_path.get(path)).flatten();
        let Some(outer) = enclosing.find(|outer| hides_writes(outer, inner)) else { continue };
        let is_copy = *inner.place == MountPlace::Copy;
        if is_copy && matches!(draft.files.describe(inner.path), Ok(LocalEntry::File { .. })) {
            continue;
        }

        let message = format!(
            "this directory includes one that the service {} mounts at {}, but the two mounts do not share their \
             files: neither sees what is written through the other. Mount the same path in both, or join them: \
             minictl compose data --help",
            inner.service, inner.written.location
        );
        draft.diagnostics.warn(&outer.written.location, format!("services.{}.volumes", outer.service), message);
    }
}

/// Whether a write through one mount is invisible through the other. `inner`'s path is inside `outer`'s.
fn hides_writes(outer: &BindMount, inner: &BindMount) -> bool {
    let Ok(rest) = inner.path.strip_prefix(outer.path) else { return false };
    let is_separate = !is_same_storage(&outer.place.join(rest), inner.place);
    let is_written = !outer.written.value.read_only || !inner.written.value.read_only;

    // A container that nests the two mounts as they are nested on disk sees one consistent tree.
    let nested_target = Path::new(&inner.written.value.target).strip_prefix(&outer.written.value.target);
    let is_one_tree = outer.service == inner.service && nested_target == Ok(rest);

    is_separate && is_written && !is_one_tree
}

fn is_same_storage(one: &MountPlace, other: &MountPlace) -> bool {
    one == other || one.host_path().is_some_and(|path| other.host_path() == Some(path))
}
