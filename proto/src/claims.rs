//! PersistentVolumeClaims. A claim is a directory that outlives pods. The directory is on the node of the first pod
//! that uses it.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Resource,
    v1::{PersistentVolumeClaim, PersistentVolumeClaimStatus, Pod},
};

/// Annotation of a claim: the name of the node that has its directory. Only the API server writes it. Kubernetes uses
/// the same annotation for the node that its scheduler chooses.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// Annotation of a bound claim: the state of its [`Directory`]. Only the API server writes it. It is no field of the
/// status, because API servers of earlier versions would drop such a field.
pub const DIRECTORY: &str = "minipod.dev/directory";
/// Values of [`DIRECTORY`] that are no path.
const NOT_MADE: &str = "not-made-yet";
const MADE: &str = "made";
/// The phase of a claim whose node is gone or lacks the claim's directory.
const LOST: &str = "Lost";
/// Maximum number of characters of the claim's name in the name of its directory. A file name has at most 255 bytes,
/// and the claim's name alone may have 253.
const NAME_CHARS: usize = 128;
/// Linux's limit for a path.
const MAX_PATH_BYTES: usize = 4096;
/// A finalizer that Kubernetes puts on every claim and removes when no pod uses the claim. minipod does not need it:
/// the deletion of a claim always waits until no pod uses the claim. `defaults::apply` removes this finalizer from
/// claims.
pub const PROTECTION: &str = "kubernetes.io/pvc-protection";
/// Access mode: any number of pods may use the claim, all on one node.
pub const ONE_NODE: &str = "ReadWriteOnce";
/// Access mode: one pod of the whole cluster may use the claim. The next pod waits until that pod has ended.
pub const ONE_POD: &str = "ReadWriteOncePod";
/// The only storage class. k3s uses the same name for directories on a node.
pub const CLASS: &str = "local-path";
/// The only volume mode.
pub const FILESYSTEM: &str = "Filesystem";
/// Name of the resource that a claim requests: its size.
pub const STORAGE: &str = "storage";

/// The recorded state of a claim's directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Directory<'a> {
    /// The claim has no node, or an API server of an earlier version has bound it.
    Unknown,
    /// Nothing shows yet that the node has made the directory.
    NotMade,
    /// The claim has had a directory, or may have had one, but no node has reported its path.
    Made,
    /// The node has reported this path.
    At(&'a str),
}

/// The name of a claim's directory. The uid alone would be unique; the namespace and the name help people to find the
/// directory. None of them can contain an underscore.
pub fn directory_name(namespace: &str, name: &str, uid: &str) -> String {
    format!("{namespace}_{}_{uid}", name.chars().take(NAME_CHARS).collect::<String>())
}

/// Whether `path` can be the directory of the claim with this uid.
pub fn is_path_for(path: &str, uid: &str) -> bool {
    path.starts_with('/') && path.ends_with(uid) && path.len() <= MAX_PATH_BYTES
}

/// Error message for a pod that has to wait because its claim is lost.
pub fn lost(claim: &str, node: &str) -> String {
    format!("persistentvolumeclaim {claim:?} is Lost: node {node} is gone, or no longer has the claim's directory")
}

/// Names of the claims that the pod's volumes refer to, each once.
pub fn of_pod(pod: &Pod) -> BTreeSet<&str> {
    let sources = pod.spec().volumes.iter().filter_map(|volume| volume.persistent_volume_claim.as_ref());
    sources.map(|source| source.claim_name.as_str()).collect()
}

/// The size that a claim requests.
pub fn size(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.resources.as_ref()?.requests.get(STORAGE).map(String::as_str)
}

/// Error message for a pod that has to wait for a claim of the access mode [`ONE_POD`]. `pod` is the other pod, which
/// uses the claim now.
pub fn taken(claim: &str, pod: &str) -> String {
    format!("persistentvolumeclaim {claim:?} is used by pod {pod:?}, and its access mode {ONE_POD} allows one pod")
}

impl PersistentVolumeClaim {
    /// Whether only one pod at a time may use the claim.
    pub fn is_for_one_pod(&self) -> bool {
        self.spec.as_ref().is_some_and(|spec| spec.access_modes.iter().any(|mode| mode == ONE_POD))
    }

    /// The node that has the claim's directory; `None` until a pod uses the claim.
    pub fn node(&self) -> Option<&str> {
        self.meta().annotations.get(SELECTED_NODE).map(String::as_str)
    }

    /// The recorded state of the claim's directory.
    pub fn directory(&self) -> Directory<'_> {
        match self.meta().annotations.get(DIRECTORY).map(String::as_str) {
            Some(NOT_MADE) => Directory::NotMade,
            Some(MADE) => Directory::Made,
            // An earlier API server keeps the annotation of an exported claim, which then names another claim's path.
            Some(path) if is_path_for(path, self.uid()) => Directory::At(path),
            _ => Directory::Unknown,
        }
    }

    /// Whether the claim's node is gone or lacks the claim's directory.
    pub fn is_lost(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.phase == LOST)
    }

    /// Whether the claim's node may make a new, empty directory for it.
    pub fn may_get_directory(&self) -> bool {
        !self.is_lost() && matches!(self.directory(), Directory::Unknown | Directory::NotMade)
    }

    /// Records that a pod with this claim is bound to a node.
    pub fn bind(&mut self, node: &str) {
        if self.node().is_none() {
            self.meta_mut().annotations.insert(DIRECTORY.to_owned(), NOT_MADE.to_owned());
        }
        self.place(Some(node));
    }

    /// Records that the claim has had a directory.
    pub fn mark_made(&mut self) {
        if !matches!(self.directory(), Directory::At(_)) {
            self.meta_mut().annotations.insert(DIRECTORY.to_owned(), MADE.to_owned());
        }
    }

    /// Records that the claim's node is gone or lacks the directory.
    pub fn mark_lost(&mut self) {
        self.mark_made();
        LOST.clone_into(&mut self.status.get_or_insert_default().phase);
    }

    /// Records that the claim's node has the directory at `path`.
    pub fn mark_found(&mut self, path: &str) {
        self.meta_mut().annotations.insert(DIRECTORY.to_owned(), path.to_owned());
        let node = self.node().map(str::to_owned);
        self.place(node.as_deref());
    }

    /// Takes the node, the directory and the phase from the stored claim. No update can change them.
    pub fn keep_place_of(&mut self, stored: &PersistentVolumeClaim) {
        let annotations = &mut self.meta_mut().annotations;
        match stored.meta().annotations.get(DIRECTORY) {
            Some(directory) => drop(annotations.insert(DIRECTORY.to_owned(), directory.clone())),
            None => drop(annotations.remove(DIRECTORY)),
        }
        self.place(stored.node());
        if stored.is_lost() {
            self.mark_lost();
        }
    }

    /// Binds the claim to a node, or removes the binding (`None`). Sets the status to match.
    pub fn place(&mut self, node: Option<&str>) {
        let annotations = &mut self.meta_mut().annotations;
        match node {
            Some(node) => drop(annotations.insert(SELECTED_NODE.to_owned(), node.to_owned())),
            None => annotations.retain(|name, _| name != SELECTED_NODE && name != DIRECTORY),
        }
        let status = match node {
            Some(_) => PersistentVolumeClaimStatus {
                phase: "Bound".to_owned(),
                access_modes: self.spec.as_ref().map(|spec| spec.access_modes.clone()).unwrap_or_default(),
                capacity: size(self)
                    .map(|size| BTreeMap::from([(STORAGE.to_owned(), size.to_owned())]))
                    .unwrap_or_default(),
            },
            None => {
                PersistentVolumeClaimStatus { phase: "Pending".to_owned(), ..PersistentVolumeClaimStatus::default() }
            }
        };
        self.status = Some(status);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest;

    const GOOD: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Gi}}
";

    fn claim(text: &str) -> PersistentVolumeClaim {
        let objects = manifest::parse(text).unwrap_or_else(|problems| panic!("{problems}"));
        objects[0].as_claim().expect("a claim").clone()
    }

    #[test]
    fn a_claim_is_bound_with_its_node() {
        let mut claim = claim(GOOD);
        claim.place(Some("node-a"));
        let status = claim.status.clone().unwrap_or_default();
        assert_eq!((claim.node(), status.phase.as_str()), (Some("node-a"), "Bound"));
        assert_eq!(status.capacity.get(STORAGE).map(String::as_str), Some("1Gi"));
        claim.place(None);
        let status = claim.status.clone().unwrap_or_default();
        assert_eq!((claim.node(), status.phase.as_str()), (None, "Pending"));
    }

    #[test]
    fn what_a_directory_cannot_be_is_refused() {
        let problems = |text: &str| -> Vec<String> {
            let mut object = crate::v1::Object::from(claim(text));
            crate::defaults::apply(&mut object);
            crate::validate::create(&object).into_iter().map(|problem| problem.path).collect()
        };
        assert!(problems(GOOD).is_empty());
        for (from, to, path) in [
            ("[ReadWriteOnce]", "[ReadWriteOnce, ReadWriteMany]", "spec.accessModes[1]"),
            ("[ReadWriteOnce]", "[ReadWriteOnce, ReadWriteOncePod]", "spec.accessModes"),
            ("[ReadWriteOnce]", "[]", "spec.accessModes"),
            ("{requests: {storage: 1Gi}}", "{}", "spec.resources.requests.storage"),
            ("storage: 1Gi", "storage: 0", "spec.resources.requests.storage"),
            ("spec:", "spec:\n  storageClassName: gp3", "spec.storageClassName"),
            ("spec:", "spec:\n  volumeMode: Block", "spec.volumeMode"),
        ] {
            assert_eq!(problems(&GOOD.replace(from, to)), [path], "{to}");
        }
        assert!(problems(&GOOD.replace("spec:", "spec:\n  storageClassName: local-path")).is_empty());
        assert!(problems(&GOOD.replace("[ReadWriteOnce]", "[ReadWriteOncePod]")).is_empty());
    }

    #[test]
    fn a_claim_from_kubernetes_is_held_by_nobody_who_is_not_here() {
        let text = GOOD.replace("{name: data}", "{name: data, finalizers: [kubernetes.io/pvc-protection, a.b/backup]}");
        let mut object = crate::v1::Object::from(claim(&text));
        crate::defaults::apply(&mut object);
        assert_eq!(object.meta().finalizers, ["a.b/backup"]);
    }

    #[test]
    fn a_claim_may_only_ask_for_more() {
        let object = |text: &str| {
            let mut object = crate::v1::Object::from(claim(text));
            crate::defaults::apply(&mut object);
            object
        };
        let old = object(GOOD);
        for (from, to, allowed) in [
            ("1Gi", "2Gi", true),
            ("1Gi", "512Mi", false),
            ("[ReadWriteOnce]", "[ReadWriteOnce, ReadWriteOnce]", false),
            ("[ReadWriteOnce]", "[ReadWriteOncePod]", false),
            ("spec:", "spec:\n  storageClassName: local-path", true),
        ] {
            let problems = crate::validate::update(&old, &object(&GOOD.replace(from, to)));
            assert_eq!(problems.is_empty(), allowed, "{to}: {problems:?}");
        }
    }
}
