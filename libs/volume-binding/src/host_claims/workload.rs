//! Finds the paths of a node in which a workload keeps data.

use std::{
    collections::BTreeSet,
    path::{Component, Path, PathBuf},
};

use minipod_api_types::{ClusterView, SharedObject, top_workload};
use minipod_proto::{
    Kind, Resource, claims,
    host_paths::{HostPaths, is_within},
    injected_sidecars, node_loss,
    v1::{HostPathVolumeSource, NodeSelectorTerm, ObjectMeta, PersistentVolumeClaim as Claim, Pod},
};

use crate::{
    anchor::{AUTOMATIC, is_anchored},
    volume::Volume,
    writers::{self, Storage, may_have_data},
};

/// Annotation of a workload: the comma-separated host paths that have the same files on all nodes, such as NFS mounts.
pub const SHARED_HOST_PATHS: &str = "minipod.dev/shared-host-paths";
const HOSTNAME: &str = "kubernetes.io/hostname";
const NODE_NAME: &str = "metadata.name";

/// The key of an object in [`super::PathUsers`].
#[must_use]
pub fn user_key(kind: &str, name: &str) -> String {
    format!("{kind}/{name}")
}

/// Whether a PVC is a host claim.
#[must_use]
pub fn is_host_claim(claim: &Claim) -> bool {
    claim.meta().labels.contains_key(AUTOMATIC) && claim.data().is_ok_and(|data| data.host_paths.is_some())
}

/// The top-level workload of a pod, or the pod itself if it has none.
#[derive(Debug, Clone)]
pub struct PathWorkload {
    /// Its key in [`super::PathUsers`].
    pub key: String,
    /// Whether it is of a built-in kind, and no longer exists.
    pub is_deleted: bool,
    /// Whether a host claim keeps it on its node.
    pub is_pinned: bool,
    /// Whether the anchor of its Compose project does that instead.
    pub is_anchored: bool,
    pub(super) shared: Vec<String>,
}

impl PathWorkload {
    /// The workload of a pod or a placeholder.
    #[must_use]
    pub fn of(pod: &Pod, view: &dyn ClusterView) -> PathWorkload {
        let owner = top_workload(pod.meta(), view);
        let kind = owner.as_ref().and_then(|owner| Kind::from_name(&owner.kind));
        let stored = owner.as_ref().and_then(|owner| view.get(kind?, &format!("{}/{}", pod.namespace(), owner.name)));

        let meta = stored.as_ref().map_or(pod.meta(), |workload| workload.meta());
        let shared = shared_paths(meta, pod);

        let is_anchored = is_anchored(pod);
        PathWorkload {
            key: match &owner {
                Some(owner) => user_key(&owner.kind, &owner.name),
                None => user_key(Kind::Pod.name(), pod.name()),
            },
            is_deleted: kind.is_some() && stored.is_none(),
            is_pinned: !is_anchored && stored.as_ref().is_some_and(has_one_replica),
            is_anchored,
            shared,
        }
    }

    /// The paths with data to which a pod of this workload writes, and that need a host claim.
    #[must_use]
    pub fn written_paths(&self, pod: &Pod, view: &dyn ClusterView) -> BTreeSet<String> {
        let pod = without_injected_sidecars(pod);
        let written = writers::written_by(&pod).filter_map(|(_, storage)| match storage {
            Storage::HostPath(path) => Some(path),
            Storage::Claim(_) => None,
        });

        self.select(written, &pod, view)
    }

    /// Like [`Self::written_paths`], including those that it only reads.
    #[must_use]
    pub fn mounted_paths(&self, pod: &Pod, view: &dyn ClusterView) -> BTreeSet<String> {
        let pod = without_injected_sidecars(pod);
        let sources = pod.spec().volumes.iter().filter_map(|volume| volume.host_path.as_ref());

        self.select(sources.filter(|source| may_have_data(source)).map(|source| source.path.as_str()), &pod, view)
    }

    /// Whether its owner says that all nodes have the same files at this path.
    #[must_use]
    pub fn shares(&self, path: &str) -> bool {
        self.shared.iter().any(|shared| is_within(path, shared))
    }

    /// Leaves out the shared paths, and those that a PVC of the user's stands for.
    fn select<'a>(&self, paths: impl Iterator<Item = &'a str>, pod: &Pod, view: &dyn ClusterView) -> BTreeSet<String> {
        let mut selected: BTreeSet<String> = paths.filter_map(normalized).collect();
        selected.retain(|path| !self.shares(path));

        for name in claims::of_pod(pod) {
            let stored = view.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", pod.namespace()));
            let claim = stored.as_ref().and_then(|object| object.as_claim()).filter(|claim| !is_host_claim(claim));
            // A PVC with an unreadable record is not backed up, so it covers nothing.
            if let Some(Ok(Some(covered))) = claim.map(Claim::host_paths) {
                selected.retain(|path| !covered.covers(path));
            }
        }

        selected
    }
}

/// The PVCs to which a pod writes and whose PersistentVolume is a `hostPath` that names no node, each with that path.
#[must_use]
pub fn volumes_without_node<'a>(pod: &'a Pod, view: &dyn ClusterView) -> Vec<(&'a str, String)> {
    let with_path = |(_, storage)| {
        let Storage::Claim(name) = storage else { return None };
        let stored = view.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", pod.namespace()))?;
        let volume = LocalVolume::of_claim(stored.as_claim()?, view)?;

        volume.node.is_none().then_some((name, volume.path))
    };

    writers::written_by(pod).filter_map(with_path).collect()
}

/// A workload that is scaled to zero counts too. So does a CronJob, whose runs continue each other's files.
fn has_one_replica(workload: &SharedObject) -> bool {
    let has_replicas = matches!(
        workload.kind_of(),
        Some(Kind::Deployment | Kind::StatefulSet | Kind::ReplicaSet | Kind::ReplicationController)
    );

    workload.kind_of() == Some(Kind::CronJob)
        || (has_replicas && workload.decoded().workload().is_some_and(|fields| fields.replicas <= 1))
}

/// The paths that are the same on all nodes, according to `meta`: that of the pod, or of its workload.
pub(super) fn shared_paths(meta: &ObjectMeta, pod: &Pod) -> Vec<String> {
    let listed = meta.annotations.get(SHARED_HOST_PATHS).into_iter().flat_map(|paths| paths.split(','));
    let mut shared: Vec<String> =
        listed.map(str::trim).filter(|path| path.starts_with('/')).map(str::to_owned).collect();

    // A pod that asks to be moved expects its files on the other nodes.
    shared.extend((node_loss::wish(pod) == Some(node_loss::MOVE)).then(|| "/".to_owned()));
    shared
}

/// An injected sidecar's files do not belong to the app.
fn without_injected_sidecars(pod: &Pod) -> Pod {
    let mut own = pod.clone();
    injected_sidecars::edit(&mut own, Vec::clear);
    own
}

/// The shortest form of an absolute path. `None` if no PVC could stand for it.
fn normalized(path: &str) -> Option<String> {
    let names: PathBuf = Path::new(path).components().filter(|part| *part != Component::RootDir).collect();
    let paths = HostPaths { root: "/".to_owned(), entries: vec![names.to_str()?.to_owned()] };

    paths.validate().ok()?;
    paths.absolute().pop()
}

/// Whether a pod is on another node, or asks for other nodes by name. That is how a user moves a workload.
#[must_use]
pub fn names_other_node(pod: &Pod, node: &str) -> bool {
    let spec = pod.spec();
    if let Some(named) = pod.node_name().or(spec.node_selector.get(HOSTNAME).map(String::as_str)) {
        return named != node;
    }

    let affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
    let required = affinity.and_then(|affinity| affinity.required_during_scheduling_ignored_during_execution.as_ref());
    required.is_some_and(|selector| {
        let mut terms = selector.node_selector_terms.iter();
        terms.all(|term| named_nodes(term).is_some_and(|names| names.iter().all(|name| name != node)))
    })
}

fn named_nodes(term: &NodeSelectorTerm) -> Option<&[String]> {
    let mut requirements = term.match_expressions.iter().chain(&term.match_fields);
    let naming = requirements.find(|rule| [HOSTNAME, NODE_NAME].contains(&rule.key.as_str()) && rule.operator == "In");

    naming.map(|rule| rule.values.as_slice())
}

fn only_node(volume: &Volume) -> Option<String> {
    let [term] = &volume.spec.node_affinity().required.as_ref()?.node_selector_terms[..] else { return None };
    let [node] = named_nodes(term)? else { return None };

    Some(node.clone())
}

/// A `local` or `hostPath` PersistentVolume that is a directory of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalVolume {
    /// The node. `None` for a `hostPath` whose data is wherever its pod has run.
    pub node: Option<String>,
    /// The directory.
    pub path: String,
}

impl LocalVolume {
    /// `None` for any other volume.
    #[must_use]
    pub fn of(volume: &Volume) -> Option<LocalVolume> {
        let is_directory = volume.spec.volume_mode.as_deref().is_none_or(|mode| mode == claims::FILESYSTEM);
        let mut source = match &volume.spec.local {
            Some(local) => HostPathVolumeSource { path: local.path.clone(), ..HostPathVolumeSource::default() },
            None => volume.spec.host_path.clone()?,
        };
        source.path = normalized(&source.path)?;
        if !is_directory || volume.is_built_in() || !may_have_data(&source) {
            return None;
        }

        // The access modes for several nodes say that all of them have the same files.
        let node = only_node(volume);
        let is_of_one_node = node.is_some() || (volume.spec.local.is_none() && !volume.is_for_many_nodes());
        is_of_one_node.then_some(LocalVolume { node, path: source.path })
    }

    /// The volume of a bound PVC.
    #[must_use]
    pub fn of_claim(claim: &Claim, view: &dyn ClusterView) -> Option<LocalVolume> {
        if claim.is_directory() || claim.volume_name().is_empty() {
            return None;
        }

        let stored = view.get(Kind::PersistentVolume, claim.volume_name())?;
        LocalVolume::of(&Volume::read(stored.as_document()?).filter(|volume| volume.is_bound_to(claim))?)
    }
}
