//! Warns about Compose bind mounts that share files under Docker, but become separate volumes in the cluster.

use std::{collections::BTreeMap, path::Path};

use minipod_compose_file::{ComposeProblem, ComposeProject, Located, MountSource, ServiceMount};

use crate::local::{LocalEntry, LocalFiles};

struct BindMount<'a> {
    service: &'a str,
    path: &'a Path,
    is_relative: bool,
    written: &'a Located<ServiceMount>,
}

/// Returns at most one warning per mount, in line order.
pub(crate) fn warnings(project: &ComposeProject, files: &dyn LocalFiles) -> Vec<ComposeProblem> {
    let mut by_path: BTreeMap<&Path, Vec<BindMount>> = BTreeMap::new();
    for (name, service) in &project.services {
        for written in &service.mounts {
            if let MountSource::Bind { path, is_relative, .. } = &written.value.source {
                let mount = BindMount { service: name, path, is_relative: *is_relative, written };
                by_path.entry(path).or_default().push(mount);
            }
        }
    }

    let mut warnings = Vec::new();
    for inner in by_path.values().flatten() {
        let mut enclosing = inner.path.ancestors().filter_map(|path| by_path.get(path)).flatten();
        let Some(outer) = enclosing.find(|outer| hides_writes(outer, inner)) else { continue };
        if matches!(files.describe(inner.path), Ok(LocalEntry::File { .. })) {
            continue;
        }

        let message = format!(
            "this directory includes one that the service {} mounts at {}, but the two mounts do not share their \
             files: neither sees what is written through the other. Mount the same path in both, or use one named \
             volume with `subpath`",
            inner.service, inner.written.location
        );
        warnings.push(ComposeProblem::new(
            &outer.written.location,
            format!("services.{}.volumes", outer.service),
            message,
        ));
    }

    warnings.sort();
    warnings.dedup();
    warnings
}

/// Whether a write through one mount is invisible through the other. `inner`'s path is inside `outer`'s.
fn hides_writes(outer: &BindMount, inner: &BindMount) -> bool {
    let is_separate = if outer.path == inner.path {
        inner.is_relative && !outer.is_relative
    } else {
        inner.is_relative || outer.is_relative
    };
    let is_written = !outer.written.value.read_only || !inner.written.value.read_only;

    // A container that nests the two mounts as they are nested on disk sees one consistent tree.
    let nested_target = Path::new(&inner.written.value.target).strip_prefix(&outer.written.value.target);
    let is_one_tree = outer.service == inner.service && nested_target == inner.path.strip_prefix(outer.path);

    is_separate && is_written && !is_one_tree
}
