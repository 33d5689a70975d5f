//! *Host claims*: the PVCs that minipod creates for the data that a namespace keeps in
//! directories of a node, which are its writable hostPath volumes and its [`LocalVolume`]s.
//!
//! A host claim [stands for](minipod_proto::host_paths) these paths, so backups and restores cover them. It also lists
//! the workloads that write there. Admission adds it to the new pods of those with one replica, which keeps them on the
//! node. See `docs/design/data.md`.

mod workload;

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::ClusterView;
use minipod_proto::{
    Kind, Resource,
    annotation_record::{AnnotationRecord, RecordError},
    claims,
    host_paths::{HostPaths, is_within},
    selector::LabelSelector,
    v1::{PersistentVolumeClaim as Claim, PersistentVolumeClaimVolumeSource, Pod, Time, Volume},
};
use serde::{Deserialize, Serialize};

pub use self::workload::{
    LocalVolume, PathWorkload, SHARED_HOST_PATHS, is_host_claim, names_other_node, user_key, volumes_without_node,
};
use crate::{anchor::AUTOMATIC, writers::overlap};

/// The name of the volume by which a pod refers to its host claim. No container mounts it.
pub const VOLUME: &str = "minipod-host-paths";

/// The users of a host claim by `KIND/NAME`: workloads, pods without one, and the PVCs of `local` volumes.
pub type PathUsers = BTreeMap<String, PathUser>;

/// The [`PathUsers`] as a host claim stores them.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PathUsersRecord(pub PathUsers);

impl AnnotationRecord for PathUsersRecord {
    const KEY: &'static str = "minipod.dev/host-path-users";
}

/// One of the [`PathUsers`]. This is a stored format.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct PathUser {
    /// Absolute paths. Clients can write the annotation, so only the claim's own paths grant any access.
    pub paths: BTreeSet<String>,
    /// Whether its pods stay on the node. That of a `local` volume has no need, because the volume names its node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_pinned: bool,
    /// A deleted workload stays listed for a while, so that it finds its data if it is created again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted_at: Option<Time>,
}

/// Whether a PVC is a host claim that only remembers deleted workloads. Backups leave it out.
#[must_use]
pub fn is_unused(claim: &Claim) -> bool {
    HostClaim::of(claim)
        .is_some_and(|found| found.unreadable.is_none() && found.users.values().all(|user| user.deleted_at.is_some()))
}

/// A host claim with its parsed annotations.
#[derive(Debug, Clone)]
pub struct HostClaim {
    /// The stored object.
    pub claim: Claim,
    /// The paths that it stands for. Their root is `/`.
    pub paths: HostPaths,
    /// Who writes to them.
    pub users: PathUsers,
    /// Set if the record of `paths` or of `users` is unreadable. That field then lacks its entries, and the claim
    /// [is locked](HostClaim::is_locked).
    pub unreadable: Option<RecordError>,
}

impl HostClaim {
    /// `None` for any other PVC.
    #[must_use]
    pub fn of(claim: &Claim) -> Option<HostClaim> {
        claim.meta().labels.get(AUTOMATIC)?;

        let mut unreadable = None;
        let paths = match claim.data() {
            Ok(data) => data.host_paths?,
            Err(error) => {
                unreadable = Some(error);
                HostPaths { root: "/".to_owned(), entries: Vec::new() }
            }
        };
        let users = match PathUsersRecord::read(claim.meta()) {
            Ok(record) => record.map(|PathUsersRecord(users)| users).unwrap_or_default(),
            Err(error) => {
                unreadable.get_or_insert(error);
                PathUsers::new()
            }
        };

        Some(HostClaim { claim: claim.clone(), paths, users, unreadable })
    }

    /// The host claims of a namespace, or of all if it is empty.
    #[must_use]
    pub fn list(view: &dyn ClusterView, namespace: &str) -> Vec<HostClaim> {
        let Ok(selector) = LabelSelector::default().and(AUTOMATIC, "true", false) else { return Vec::new() };
        let stored = view.select(Kind::PersistentVolumeClaim, namespace, &selector);

        stored.iter().filter_map(|object| HostClaim::of(object.as_claim()?)).collect()
    }

    /// The one among `all` that has the data of a `local` volume's PVC.
    #[must_use]
    pub fn of_local_claim<'a>(all: &'a [HostClaim], local: &Claim) -> Option<&'a HostClaim> {
        all.iter().find(|own| own.claim.namespace() == local.namespace() && own.local_path(local.name()).is_some())
    }

    /// The path of the `local` volume whose PVC has this name, if this claim stands for it.
    #[must_use]
    pub fn local_path(&self, claim: &str) -> Option<&str> {
        let user = self.users.get(&user_key(Kind::PersistentVolumeClaim.name(), claim))?;
        user.paths.first().map(String::as_str).filter(|path| self.paths.covers(path))
    }

    /// Whether a restore is about to replace the paths, or has lately done so. New pods must then refer to the claim:
    /// its lock keeps them from starting, and their node completes the restore first.
    #[must_use]
    pub fn is_being_restored(&self) -> bool {
        self.is_locked() || self.claim.data().is_ok_and(|data| !data.spares.is_empty())
    }

    /// Whether no pod may start on the paths without this claim, which nothing may change or delete meanwhile.
    #[must_use]
    pub fn is_locked(&self) -> bool {
        self.unreadable.is_some() || self.claim.data().is_ok_and(|data| data.awaits_restore || data.hold.is_some())
    }

    /// Whether a pod uses these paths, or will if it runs on the claim's node.
    fn is_used_by(&self, pod: &Pod, workload: &PathWorkload, view: &dyn ClusterView) -> bool {
        let is_pinned = self.pins(pod, workload, view);
        let has_local_volume = claims::of_pod(pod).iter().any(|name| self.local_path(name).is_some());
        let mounted = workload.mounted_paths(pod, view);
        if mounted.is_empty() && !has_local_volume && !self.pins_volume_of(pod, workload, view) {
            return false;
        }

        // A restore may choose another node for a claim that has none yet.
        let node = self.claim.node().or(self.claim.initial_node().filter(|_| !is_pinned));
        if node.is_some_and(|node| workload::names_other_node(pod, node)) {
            return false;
        }

        let own = self.paths.absolute();
        has_local_volume || is_pinned || mounted.iter().any(|path| own.iter().any(|entry| overlap(path, entry)))
    }

    fn pins(&self, pod: &Pod, workload: &PathWorkload, view: &dyn ClusterView) -> bool {
        (workload.is_pinned && self.users.contains_key(&workload.key)) || self.pins_volume_of(pod, workload, view)
    }

    /// Whether the pod has a PVC whose `hostPath` has its data on this node. A PVC that was created again may not be
    /// bound yet.
    fn pins_volume_of(&self, pod: &Pod, workload: &PathWorkload, view: &dyn ClusterView) -> bool {
        claims::of_pod(pod).into_iter().any(|name| {
            let user = self.users.get(&user_key(Kind::PersistentVolumeClaim.name(), name));
            let is_built_in = || {
                let stored = view.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", pod.namespace()));
                stored.is_some_and(|object| object.as_claim().is_some_and(Claim::is_directory))
            };

            user.is_some_and(|user| user.is_pinned && !user.paths.iter().any(|path| workload.shares(path)))
                && !is_built_in()
        })
    }

    fn add_to(&self, pod: &mut Pod) {
        let claim_name = self.claim.name().to_owned();
        let source = PersistentVolumeClaimVolumeSource { claim_name, ..PersistentVolumeClaimVolumeSource::default() };
        let volume = Volume { name: VOLUME.to_owned(), persistent_volume_claim: Some(source), ..Volume::default() };

        pod.spec_mut().volumes.push(volume);
    }
}

/// Whether a pod could have a host claim. This spares most pods the other checks.
#[must_use]
pub fn may_concern(pod: &Pod) -> bool {
    pod.spec().volumes.iter().any(|volume| volume.host_path.is_some() || volume.persistent_volume_claim.is_some())
}

/// The name of the host claim that admission has added to a pod.
#[must_use]
pub fn referenced_by(pod: &Pod) -> Option<&str> {
    let volume = pod.spec().volumes.iter().find(|volume| volume.name == VOLUME)?;
    volume.persistent_volume_claim.as_ref().map(|source| source.claim_name.as_str())
}

/// The claim among `all` whose paths a pod uses without referring to it, and the pod's workload. The caller may know
/// that already.
fn find<'a>(
    pod: &Pod,
    workload: Option<PathWorkload>,
    all: &'a [HostClaim],
    view: &dyn ClusterView,
) -> Option<(&'a HostClaim, PathWorkload)> {
    if all.is_empty() || !may_concern(pod) || pod.spec().volumes.iter().any(|volume| volume.name == VOLUME) {
        return None;
    }

    let workload = workload.unwrap_or_else(|| PathWorkload::of(pod, view));
    let candidates = all.iter().filter(|own| own.claim.namespace() == pod.namespace());
    let used = candidates.filter(|own| own.is_used_by(pod, &workload, view));

    Some((used.min_by_key(|own| !own.users.contains_key(&workload.key))?, workload))
}

/// Makes a copy of a pod refer to the host claim whose paths it uses. A workload's first pod is older than the claim,
/// and templates never refer to one.
pub fn show_use(pod: &mut Pod, all: &[HostClaim], view: &dyn ClusterView) {
    if let Some((claim, _)) = find(pod, None, all, view) {
        claim.add_to(pod);
    }
}

/// Whether a pod would still get the host claim that it refers to, if it were created now.
#[must_use]
pub fn is_still_needed_by(pod: &Pod, view: &dyn ClusterView) -> bool {
    let mut next = pod.clone();
    next.spec_mut().volumes.retain(|volume| volume.name != VOLUME);
    admit(&mut next, view);

    referenced_by(&next) == referenced_by(pod)
}

/// Whether a pod itself says that all nodes have the same files at this path. [`admit`] copies that from its workload.
#[must_use]
pub fn is_shared_by(pod: &Pod, path: &str) -> bool {
    workload::shared_paths(pod.meta(), pod).iter().any(|shared| is_within(path, shared))
}

/// Tells the scheduler and the node, which read no workloads, that a pod's files may be the same on all nodes.
fn copy_shared_paths(pod: &mut Pod, workload: &PathWorkload) {
    let shared = &workload.shared;
    if *shared != workload::shared_paths(pod.meta(), pod) && !shared.is_empty() {
        pod.meta_mut().annotations.insert(SHARED_HOST_PATHS.to_owned(), shared.join(","));
    }
}

/// Makes a new pod refer to its host claim, if it must stay on that node or wait for a restore.
pub fn admit(pod: &mut Pod, view: &dyn ClusterView) {
    if !may_concern(pod) {
        return;
    }

    let workload = PathWorkload::of(pod, view);
    copy_shared_paths(pod, &workload);

    let mut all = HostClaim::list(view, pod.namespace());
    all.retain(|own| own.claim.meta().deletion_timestamp.is_none());
    let Some((claim, workload)) = find(pod, Some(workload), &all, view) else { return };

    // A Compose project may follow its anchor to another node.
    let awaits_restore = if workload.is_anchored { claim.is_locked() } else { claim.is_being_restored() };
    if awaits_restore || claim.pins(pod, &workload, view) {
        claim.add_to(pod);
    }
}
