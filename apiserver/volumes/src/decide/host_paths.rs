//! Decides which host paths a backup saves, and which ones a restore replaces. A PVC can
//! *stand for* paths of its node, see [`minipod_proto::host_paths`].

use minipod_api_types::ClusterView;
use minipod_backup::ClaimCopy;
use minipod_decisions::consumers::ClaimUsers;
use minipod_proto::{
    Kind, Resource,
    data_kinds::{BackupDestination, PlanSpec},
    host_paths::{HostPaths, WHOLE_ROOT, is_within},
};
use minipod_volume_binding::{host_claims::HostClaim, writers::overlap};

use super::group::{ClaimGroup, is_template};
use crate::{
    RecordedClaim,
    job_error::{JobError, JobResult},
};

/// These have minipod's keys and data. A node also refuses paths that overlap another data directory.
const OWN_DIRECTORIES: [&str; 3] = ["/etc/minipod", "/opt/minipod", "/var/lib/minipod"];

/// The directories of a node that no backup reads and no restore replaces.
pub(super) fn protected_directories(view: &dyn ClusterView, node: &str) -> Vec<String> {
    let stored = view.list(Kind::BackupDestination, "");
    let directories = stored.iter().filter_map(|object| BackupDestination::read(object)?.spec.directory);
    let destinations = directories.filter(|directory| directory.node == node).map(|directory| directory.path);

    OWN_DIRECTORIES.into_iter().map(str::to_owned).chain(destinations).collect()
}

/// What a backup saves of a PVC.
pub struct SavedPart {
    /// `None` for an ordinary PVC. It has no entries if all are excluded.
    pub paths: Option<HostPaths>,
    /// The patterns of the files to leave out.
    pub exclude: Vec<String>,
}

impl SavedPart {
    /// Applies the plan's exclusions, and leaves out the protected directories.
    pub fn of(view: &dyn ClusterView, spec: &PlanSpec, claim: &RecordedClaim) -> SavedPart {
        let mut exclude = spec.excluded_paths(claim.namespace(), claim.name());
        let Some(mut paths) = claim.record().host_paths.clone() else { return SavedPart { paths: None, exclude } };

        let mut skipped = protected_directories(view, claim.node().unwrap_or_default());
        if let Some(own) = HostClaim::of(claim) {
            for local in own.users.keys().filter_map(|key| key.split_once('/')).map(|(_, name)| name) {
                let Some(path) = own.local_path(local) else { continue };
                skipped.extend(spec.excludes(claim.namespace(), local).then(|| path.to_owned()));

                let patterns = spec.excluded_paths(claim.namespace(), local);
                exclude.extend(patterns.iter().map(|pattern| below(path, pattern)));
            }
        }

        let covered = skipped.iter().filter(|path| paths.covers(path));
        exclude.extend(covered.filter_map(|path| Some(format!("/{}", relative_to(path, &paths.root)?))));

        let root = HostPaths { root: paths.root.clone(), entries: Vec::new() };
        paths.entries.retain(|entry| {
            let is_excluded = exclude.iter().any(|pattern| is_within(&format!("/{entry}"), pattern));
            !is_excluded && !skipped.iter().any(|outer| is_within(&root.path_of(entry), outer))
        });
        SavedPart { paths: Some(paths), exclude }
    }

    /// Whether nothing is left to save.
    pub fn is_empty(&self) -> bool {
        self.paths.as_ref().is_some_and(|paths| paths.entries.is_empty())
    }
}

/// A pattern for the files of a volume, as one for the directory that has the volume.
fn below(directory: &str, pattern: &str) -> String {
    if pattern.starts_with('/') { format!("{directory}{pattern}") } else { format!("{directory}/**/{pattern}") }
}

fn relative_to<'a>(path: &'a str, root: &str) -> Option<&'a str> {
    std::path::Path::new(path).strip_prefix(root).ok()?.to_str()
}

/// Fails if a restore of these paths would move backups or minipod's own files aside.
pub fn check_unprotected(view: &dyn ClusterView, paths: &HostPaths, node: &str) -> JobResult<()> {
    for protected in protected_directories(view, node) {
        if let Some(path) = paths.absolute().iter().find(|path| overlap(path, &protected)) {
            return Err(JobError::fail(format!(
                "a restore of {path} would replace {protected}, which has backups or minipod's own files: restore into \
                 a new PVC with --claim and --into"
            )));
        }
    }

    Ok(())
}

/// The host paths that a backup has in this copy; `None` for the copy of an ordinary PVC.
pub fn saved_in(copy: &ClaimCopy) -> Option<HostPaths> {
    (!copy.host_root.is_empty()).then(|| HostPaths { root: copy.host_root.clone(), entries: copy.host_entries.clone() })
}

/// The paths that a restore of `copy` into `claim` replaces: those that both have. `None` for an ordinary PVC.
pub fn to_restore(claim: &RecordedClaim, copy: &ClaimCopy, is_own_namespace: bool) -> JobResult<Option<HostPaths>> {
    let Some(present) = claim.record().host_paths.clone() else { return Ok(None) };
    let saved = saved_in(copy);
    let name = claim.name();

    let is_original = is_own_namespace && copy.name == name;
    if !is_original && let Some(path) = saved.as_ref().and_then(|saved| shared_path(&present, saved)) {
        return Err(JobError::fail(format!(
            "PVC {name} stands for {path}, which belongs to the PVC that was saved: restore into an ordinary PVC"
        )));
    }

    let saved_entries = saved.map_or_else(|| vec![WHOLE_ROOT.to_owned()], |saved| saved.entries);
    let mut entries = Vec::new();
    for entry in present.outermost() {
        if saved_entries.iter().any(|saved| is_within(entry, saved)) {
            entries.push(entry.to_owned());
        } else {
            entries.extend(saved_entries.iter().filter(|saved| is_within(saved, entry)).cloned());
        }
    }

    if entries.is_empty() {
        return Err(JobError::fail(format!(
            "PVC {name} stands for {}, but the backup has only {}: restore it into a new PVC",
            present.absolute().join(", "),
            saved_entries.join(", ")
        )));
    }
    Ok(Some(HostPaths { root: present.root, entries }))
}

/// Fails if pods outside the group use these paths through another PVC. The restore would not stop them.
pub fn check_unshared(view: &dyn ClusterView, group: &ClaimGroup, paths: &HostPaths, node: &str) -> JobResult<()> {
    let all = view.list(Kind::PersistentVolumeClaim, "");
    let on_node = all.iter().filter_map(|object| object.as_claim()).filter(|claim| claim.node() == Some(node));

    for other in on_node.filter(|other| group.claims.iter().all(|own| own.uid() != other.uid())) {
        // A PVC with an unreadable record may stand for any path.
        let shared = other.host_paths().map(|theirs| theirs.and_then(|theirs| shared_path(paths, &theirs)));
        let Some(path) = shared.transpose() else { continue };
        let users = ClaimUsers::new(view, other.namespace()).take(other.name());
        let mut bound = users.iter().filter(|pod| !is_template(pod) && pod.node_name().is_some());

        if bound.any(|pod| group.pods.iter().all(|own| own.uid() != pod.uid())) {
            let path = path?;
            return Err(JobError::fail(format!("pods of PVC {} also use {path}: stop them first", other.key())));
        }
    }

    Ok(())
}

/// A path of `own` that overlaps one of `other`.
fn shared_path(own: &HostPaths, other: &HostPaths) -> Option<String> {
    let others = other.absolute();
    own.absolute().into_iter().find(|path| others.iter().any(|other| overlap(path, other)))
}
