//! Constants and accessors for PersistentVolumeClaims (PVCs). minipod's built-in provisioner (`own` in method names)
//! backs a PVC with a directory on the node of the first pod that uses it. The PVC's `data()` is its replication and
//! backup state, not the volume's contents. Any other PVC is bound to a PersistentVolume.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    Resource, claim_class,
    v1::{PersistentVolumeClaim, Pod, TypedLocalObjectReference, TypedObjectReference, Volume},
    volume_data,
};

/// PVC annotation with a node name. For a directory-backed PVC, this node holds the directory, and only the API server
/// writes the annotation. For any other PVC, it is the node to provision the volume for, and the provisioner may remove
/// it.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// Annotation of a bound PVC: the state of its [`Directory`]. Only the API server writes it.
pub const DIRECTORY: &str = "minipod.dev/directory";
/// Values of [`DIRECTORY`] that are not paths.
const NOT_MADE: &str = "not-made-yet";
const MADE: &str = "made";
const NONE: &str = "none";
/// The phase of a PVC that has no storage yet.
pub const PENDING: &str = "Pending";
/// The phase of a PVC that has its node or its PersistentVolume.
pub const BOUND: &str = "Bound";
/// The phase of a PVC whose directory, node or PersistentVolume is gone.
pub const LOST: &str = "Lost";
/// How many characters of a PVC's name appear in its directory name. File names are limited to 255 bytes, and the PVC
/// name alone may take 253.
const NAME_CHARS: usize = 128;
/// Linux's limit for a path.
const MAX_PATH_BYTES: usize = 4096;
/// The finalizer on every new PVC. The API server removes it from a deleted PVC once no pod uses it. Deletion waits for
/// the pods even without the finalizer.
pub const PROTECTION: &str = "kubernetes.io/pvc-protection";
/// Access mode: any number of pods may use the PVC, all on one node.
pub const ONE_NODE: &str = "ReadWriteOnce";
/// Access mode: one pod in the whole cluster may use the PVC. The next pod waits until that pod has terminated.
pub const ONE_POD: &str = "ReadWriteOncePod";
/// Access mode: any number of pods may write to the PVC. If it is a directory, they all run on its node.
pub const MANY_WRITERS: &str = "ReadWriteMany";
/// The access modes with which several nodes may use a volume at once.
pub const MANY_NODES: [&str; 2] = ["ReadOnlyMany", MANY_WRITERS];
/// All access modes.
pub const ACCESS_MODES: [&str; 4] = ["ReadOnlyMany", MANY_WRITERS, ONE_NODE, ONE_POD];
/// The provisioner of the built-in class.
pub const PROVISIONER: &str = "minipod.dev/local-path";
/// The built-in storage class. k3s uses the same name for directories on a node.
pub const CLASS: &str = "local-path";
/// The default volume mode, and the only one that a directory supports.
pub const FILESYSTEM: &str = "Filesystem";
/// Name of the resource that a PVC requests: its size.
pub const STORAGE: &str = "storage";

/// The recorded state of a PVC's directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Directory<'a> {
    /// The PVC has no node, or nothing is recorded about its directory.
    Unknown,
    /// There is no evidence yet that the node has created the directory.
    NotMade,
    /// The PVC has had a directory, or may have had one, but no node has reported its path.
    Made,
    /// The node has reported this path.
    At(&'a str),
}

/// The name of a PVC's directory. `uid` is a [`volume_data::copy_id`], which is unique by itself; the namespace and name
/// help people find the directory. None of the parts can contain an underscore.
pub fn directory_name(namespace: &str, name: &str, uid: &str) -> String {
    format!("{namespace}_{}_{uid}", name.chars().take(NAME_CHARS).collect::<String>())
}

/// Whether `path` can be the directory of the PVC with this uid.
pub fn is_path_for(path: &str, uid: &str) -> bool {
    path.starts_with('/') && path.ends_with(uid) && path.len() <= MAX_PATH_BYTES
}

/// Error message for a pod that has to wait because its PVC is lost.
pub fn lost(claim: &str, node: &str) -> String {
    format!("persistentvolumeclaim {claim:?} is Lost: node {node} is gone, or no longer has its directory")
}

/// The PVC name for a `persistentVolumeClaim` or `ephemeral` volume.
pub fn of_volume(pod: &Pod, volume: &Volume) -> Option<String> {
    match &volume.persistent_volume_claim {
        Some(source) => Some(source.claim_name.clone()),
        None => volume.ephemeral.as_ref().map(|_| format!("{}-{}", pod.name(), volume.name)),
    }
}

/// The names of all PVCs that a pod uses, including those of ephemeral volumes.
pub fn all_of_pod(pod: &Pod) -> BTreeSet<String> {
    pod.spec().volumes.iter().filter_map(|volume| of_volume(pod, volume)).collect()
}

/// Whether the named PVC belongs to one of the pod's ephemeral volumes.
pub fn is_ephemeral(pod: &Pod, claim: &str) -> bool {
    let name = claim.strip_prefix(pod.name()).and_then(|rest| rest.strip_prefix('-'));
    pod.spec().volumes.iter().any(|volume| volume.ephemeral.is_some() && Some(volume.name.as_str()) == name)
}

/// Checks that an ephemeral volume does not get a PVC that only happens to have its name.
///
/// # Errors
/// A user-facing message if the pod must not use the PVC.
pub fn check_owner(pod: &Pod, claim: &PersistentVolumeClaim) -> Result<(), String> {
    if is_ephemeral(pod, claim.name()) && claim.meta().controller().is_none_or(|owner| owner.uid != pod.uid()) {
        return Err(format!("PVC {} was not created for pod {} (pod is not owner)", claim.key(), pod.key()));
    }
    Ok(())
}

/// The distinct names of the PVCs that outlive the pod. [`all_of_pod`] also includes those of ephemeral volumes.
pub fn of_pod(pod: &Pod) -> BTreeSet<&str> {
    let sources = pod.spec().volumes.iter().filter_map(|volume| volume.persistent_volume_claim.as_ref());
    sources.map(|source| source.claim_name.as_str()).collect()
}

/// The size that a PVC requests.
pub fn size(claim: &PersistentVolumeClaim) -> Option<&str> {
    claim.spec.as_ref()?.resources.as_ref()?.requests.get(STORAGE).map(String::as_str)
}

/// Error message for a pod that waits because another pod, `pod`, is using a [`ONE_POD`] PVC.
pub fn taken(claim: &str, pod: &str) -> String {
    format!("persistentvolumeclaim {claim:?} is used by pod {pod:?}, and its access mode {ONE_POD} allows one pod")
}

/// Fills in the defaults of a PVC.
pub(crate) fn set_defaults(claim: &mut PersistentVolumeClaim) {
    let spec = claim.spec.get_or_insert_default();
    if spec.volume_mode.is_empty() {
        FILESYSTEM.clone_into(&mut spec.volume_mode);
    }

    let has_empty_class = spec.empty_storage_class_name.is_some() && spec.storage_class_name.is_empty();
    spec.empty_storage_class_name = has_empty_class.then(String::new);

    // dataSource is the older form of dataSourceRef, and cannot refer to another namespace.
    match (spec.data_source.clone(), spec.data_source_ref.clone()) {
        (Some(TypedLocalObjectReference { api_group, kind, name }), None) => {
            spec.data_source_ref = Some(TypedObjectReference { api_group, kind, name, namespace: String::new() });
        }
        (None, Some(TypedObjectReference { api_group, kind, name, namespace })) if namespace.is_empty() => {
            spec.data_source = Some(TypedLocalObjectReference { api_group, kind, name });
        }
        _ => {}
    }
}

/// The first spec field that a new, empty directory would not satisfy.
fn unsatisfiable_field(claim: &PersistentVolumeClaim) -> Option<&'static str> {
    let spec = claim.spec.as_ref()?;
    let has_other_class = !claim.has_own_provisioner();
    let has_other_mode = spec.access_modes.iter().any(|mode| mode != ONE_NODE && mode != ONE_POD);
    let fields = [
        ("storageClassName", has_other_class || spec.empty_storage_class_name.is_some()),
        ("volumeName", !spec.volume_name.is_empty()),
        ("selector", spec.selector.is_some()),
        ("accessModes", has_other_mode && !claim.is_shared_on_one_node()),
        ("volumeMode", !matches!(spec.volume_mode.as_str(), "" | FILESYSTEM)),
        ("dataSource", spec.data_source.is_some() || spec.data_source_ref.is_some()),
        ("volumeAttributesClassName", !spec.volume_attributes_class_name.is_empty()),
    ];
    fields.into_iter().find(|(_, is_unsupported)| *is_unsupported).map(|(name, _)| name)
}

impl PersistentVolumeClaim {
    /// The storage class. It is empty if the PVC requests a volume without a class.
    pub fn class(&self) -> &str {
        match &self.spec {
            Some(spec) if !spec.storage_class_name.is_empty() => &spec.storage_class_name,
            Some(spec) if spec.empty_storage_class_name.is_some() => "",
            _ => CLASS,
        }
    }

    /// Sets a new PVC's class from [`claim_class::ANNOTATION`], unless the spec has a class. A stored PVC's annotation
    /// has no effect, because earlier releases gave such PVCs a directory.
    pub fn take_annotated_class(&mut self) {
        let Some(class) = self.meta().annotations.get(claim_class::ANNOTATION).cloned() else { return };
        let spec = self.spec.get_or_insert_default();
        if spec.storage_class_name.is_empty() {
            spec.empty_storage_class_name = class.is_empty().then(String::new);
            spec.storage_class_name = class;
        }
    }

    /// The name of the PVC's PersistentVolume; empty if it has none.
    pub fn volume_name(&self) -> &str {
        self.spec.as_ref().map_or("", |spec| &spec.volume_name)
    }

    /// The name of the PersistentVolume that represents the PVC's directory.
    pub fn own_volume_name(&self) -> String {
        format!("pvc-{}", self.uid())
    }

    /// Whether the PVC has a directory on a node, or gets one with its first pod.
    pub fn is_directory(&self) -> bool {
        self.node().is_some() || (!self.is_barred_from_directory() && unsatisfiable_field(self).is_none())
    }

    /// Whether the PVC's class is the built-in one, or another class with its provisioner.
    fn has_own_provisioner(&self) -> bool {
        let class = self.spec.as_ref().map_or("", |spec| &spec.storage_class_name);
        // Only the PVCs of that provisioner get a record, so an unreadable one counts too.
        matches!(class, "" | CLASS) || !self.data().is_ok_and(|data| data.policy.is_none())
    }

    /// Whether the PVC is barred from getting a directory, regardless of its spec.
    pub fn is_barred_from_directory(&self) -> bool {
        self.meta().annotations.get(DIRECTORY).is_some_and(|state| state == NONE)
    }

    /// Records that the PVC gets no directory. Its annotation [`SELECTED_NODE`] then does not indicate where data is.
    pub fn bar_from_directory(&mut self) {
        self.meta_mut().annotations.insert(DIRECTORY.to_owned(), NONE.to_owned());
    }

    /// The node for which a PersistentVolume is provisioned. For a directory-backed PVC, use `node` instead.
    pub fn selected_node(&self) -> Option<&str> {
        self.meta().annotations.get(SELECTED_NODE).map(String::as_str).filter(|_| self.is_barred_from_directory())
    }

    /// Sets [`Self::selected_node`].
    pub fn select_node(&mut self, node: &str) {
        self.bar_from_directory();
        self.meta_mut().annotations.insert(SELECTED_NODE.to_owned(), node.to_owned());
    }

    /// Why an unbound PVC of the built-in class gets no directory; `None` for any other PVC.
    pub fn why_no_directory(&self) -> Option<String> {
        let class = self.class();
        let is_own = !class.is_empty() && self.has_own_provisioner();
        let field =
            unsatisfiable_field(self).filter(|_| is_own && self.node().is_none() && self.volume_name().is_empty())?;
        if field == "accessModes" && self.requests_many_writers() {
            return Some(format!(
                "persistentvolumeclaim {:?} waits for a PersistentVolume with the spec.accessModes {MANY_WRITERS}. For \
                 an empty directory that the pods of one node share, delete the PVC and create it again, after \
                 `minictl upgrade finish` if an upgrade is under way",
                self.name()
            ));
        }

        let subject = if class == CLASS { "the built-in class" } else { "the class" };
        Some(format!(
            "{subject} {class} makes only empty directories on one node, which do not satisfy the \
             spec.{field} of persistentvolumeclaim {:?}. The claim needs a PersistentVolume or another class",
            self.name()
        ))
    }

    /// Whether the PVC waits for a node to grow its file system. Older resizers set only the condition.
    pub fn awaits_node_expansion(&self) -> bool {
        self.status.as_ref().is_some_and(|status| match status.allocated_resource_statuses.get(STORAGE) {
            Some(state) => state == "NodeResizePending" || state == "NodeResizeInProgress",
            None => status.conditions.iter().any(|condition| condition.r#type == "FileSystemResizePending"),
        })
    }

    /// Whether several nodes may use the PVC at once. A directory has one node, whatever its access modes say.
    pub fn is_for_many_nodes(&self) -> bool {
        let mut modes = self.spec.iter().flat_map(|spec| &spec.access_modes);
        modes.any(|mode| MANY_NODES.contains(&mode.as_str())) && !self.is_directory()
    }

    /// Whether the access modes include [`MANY_WRITERS`].
    pub fn requests_many_writers(&self) -> bool {
        self.spec.iter().flat_map(|spec| &spec.access_modes).any(|mode| mode == MANY_WRITERS)
    }

    /// See [`volume_data::DataRecord::shared_on_one_node`].
    pub fn is_shared_on_one_node(&self) -> bool {
        self.requests_many_writers() && self.data().is_ok_and(|data| data.shared_on_one_node)
    }

    /// Whether the PVC takes a matching PersistentVolume that appears before its first pod, in place of a directory.
    pub fn prefers_volume(&self) -> bool {
        self.node().is_none() && self.is_shared_on_one_node() && self.data().is_ok_and(|data| !data.awaits_restore)
    }

    /// Lets a new PVC that requests [`MANY_WRITERS`] get a directory, unless another field of its spec prevents that.
    pub fn share_on_one_node(&mut self) {
        let mut shared = self.clone();
        if self.requests_many_writers()
            && shared.change_data(|data| data.shared_on_one_node = true).is_ok()
            && shared.is_directory()
        {
            *self = shared;
        }
    }

    /// Whether the phase is [`BOUND`].
    pub fn is_bound(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.phase == BOUND)
    }

    /// Whether only one pod at a time may use the PVC.
    pub fn is_for_one_pod(&self) -> bool {
        self.spec.as_ref().is_some_and(|spec| spec.access_modes.iter().any(|mode| mode == ONE_POD))
    }

    /// The node that has the PVC's directory; `None` until a pod uses the PVC, and for a PVC without one.
    pub fn node(&self) -> Option<&str> {
        self.meta().annotations.get(SELECTED_NODE).map(String::as_str).filter(|_| !self.is_barred_from_directory())
    }

    /// The recorded state of the PVC's directory.
    pub fn directory(&self) -> Directory<'_> {
        match self.meta().annotations.get(DIRECTORY).map(String::as_str) {
            Some(NOT_MADE) => Directory::NotMade,
            Some(MADE) => Directory::Made,
            // A path that was copied from another PVC says nothing about this one.
            Some(path) if is_path_for(path, self.uid()) => Directory::At(path),
            _ => Directory::Unknown,
        }
    }

    /// Whether the PVC's node is gone or lacks the PVC's directory.
    pub fn is_lost(&self) -> bool {
        self.status.as_ref().is_some_and(|status| status.phase == LOST)
    }

    /// Whether the PVC's node may create a new, empty directory for it.
    pub fn may_get_directory(&self) -> bool {
        self.is_directory() && !self.is_lost() && matches!(self.directory(), Directory::Unknown | Directory::NotMade)
    }

    /// Records that a pod with this PVC is bound to a node.
    pub fn bind(&mut self, node: &str) {
        if self.node().is_none() {
            self.meta_mut().annotations.insert(DIRECTORY.to_owned(), NOT_MADE.to_owned());
        }
        self.place(Some(node));
    }

    /// Records that the PVC has had a directory.
    pub fn mark_made(&mut self) {
        if !matches!(self.directory(), Directory::At(_)) {
            self.meta_mut().annotations.insert(DIRECTORY.to_owned(), MADE.to_owned());
        }
    }

    /// Records that the PVC's node is gone or lacks the directory.
    pub fn mark_lost(&mut self) {
        self.mark_made();
        LOST.clone_into(&mut self.status.get_or_insert_default().phase);
    }

    /// Records that the PVC's node has the directory at `path`.
    pub fn mark_found(&mut self, path: &str) {
        self.meta_mut().annotations.insert(DIRECTORY.to_owned(), path.to_owned());
        let node = self.node().map(str::to_owned);
        self.place(node.as_deref());
    }

    /// Copies the node, the directory, the replication and backup state and the phase from the stored PVC. No update
    /// can change them.
    pub fn keep_place_of(&mut self, stored: &PersistentVolumeClaim) {
        let annotations = &mut self.meta_mut().annotations;
        for name in [DIRECTORY, volume_data::ANNOTATION] {
            match stored.meta().annotations.get(name) {
                Some(value) => drop(annotations.insert(name.to_owned(), value.clone())),
                None => drop(annotations.remove(name)),
            }
        }

        self.place(stored.node());
        if stored.is_lost() && stored.node().is_some() {
            self.mark_lost();
        }
    }

    /// Binds the PVC to a node, or removes the binding (`None`). Sets the status to match.
    pub fn place(&mut self, node: Option<&str>) {
        let annotations = &mut self.meta_mut().annotations;
        match node {
            Some(node) => drop(annotations.insert(SELECTED_NODE.to_owned(), node.to_owned())),
            None => annotations.retain(|name, _| name != SELECTED_NODE && name != DIRECTORY),
        }

        let bound = self.spec.as_ref().filter(|_| node.is_some());
        let access_modes = bound.map(|spec| spec.access_modes.clone()).unwrap_or_default();
        let capacity = if bound.is_some() { self.capacity() } else { Ok(None) };
        let status = self.status.get_or_insert_default();
        status.phase = if node.is_some() { BOUND } else { PENDING }.to_owned();
        status.access_modes = access_modes;
        // While the record is unreadable, the status keeps the last known capacity.
        if let Ok(capacity) = capacity {
            status.capacity = BTreeMap::from_iter(capacity.map(|size| (STORAGE.to_owned(), size)));
        }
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
    fn invalid_pvcs_are_rejected() {
        let problems = |text: &str| -> Vec<String> {
            let mut object = crate::v1::Object::from(claim(text));
            crate::defaults::apply(&mut object);
            crate::validate::create(&object).into_iter().map(|problem| problem.path).collect()
        };
        assert!(problems(GOOD).is_empty());

        for (from, to, path) in [
            ("[ReadWriteOnce]", "[ReadWriteOnce, Write]", "spec.accessModes"),
            ("[ReadWriteOnce]", "[ReadWriteOnce, ReadWriteOncePod]", "spec.accessModes"),
            ("[ReadWriteOnce]", "[]", "spec.accessModes"),
            ("{requests: {storage: 1Gi}}", "{}", "spec.resources[storage]"),
            ("storage: 1Gi", "storage: 0", "spec.resources[storage]"),
            ("spec:", "spec:\n  storageClassName: GP3", "spec.storageClassName"),
            ("spec:", "spec:\n  volumeMode: Raw", "spec.volumeMode"),
            ("spec:", "spec:\n  dataSourceRef: {kind: Pod, name: a, namespace: b}", "spec.dataSourceRef"),
        ] {
            assert_eq!(problems(&GOOD.replace(from, to)), [path], "{to}");
        }

        assert!(problems(&GOOD.replace("spec:", "spec:\n  storageClassName: local-path")).is_empty());
        assert!(problems(&GOOD.replace("[ReadWriteOnce]", "[ReadWriteOncePod]")).is_empty());
    }

    #[test]
    fn a_pvc_that_requests_other_storage_gets_no_directory() {
        for (from, to, field) in [
            ("[ReadWriteOnce]", "[ReadWriteMany]", "accessModes"),
            ("spec:", "spec:\n  storageClassName: gp3", "storageClassName"),
            ("spec:", "spec:\n  storageClassName: ''", "storageClassName"),
            ("data}", "data, annotations: {volume.beta.kubernetes.io/storage-class: nfs}}", "storageClassName"),
            ("spec:", "spec:\n  volumeMode: Block", "volumeMode"),
            ("spec:", "spec:\n  volumeName: nas", "volumeName"),
            ("spec:", "spec:\n  selector: {}", "selector"),
            ("spec:", "spec:\n  dataSource: {kind: PersistentVolumeClaim, name: a}", "dataSource"),
        ] {
            let mut claim = claim(&GOOD.replace(from, to));
            claim.take_annotated_class();
            assert!(!claim.may_get_directory(), "{to}");
            let is_named = claim.why_no_directory().is_some_and(|why| why.contains(&format!("spec.{field} ")));
            assert_eq!(is_named, !["storageClassName", "volumeName"].contains(&field), "{to}");
            claim.select_node("a");
            assert_eq!((claim.selected_node(), claim.node(), claim.is_directory()), (Some("a"), None, false), "{to}");
        }

        assert!(claim(GOOD).may_get_directory() && claim(GOOD).why_no_directory().is_none());
        let empty = crate::v1::Object::from(claim(&GOOD.replace("spec:", "spec:\n  storageClassName: ''")));
        assert_eq!(empty.to_json()["spec"]["storageClassName"], "");
    }

    #[test]
    fn a_shared_directory_is_the_volume_of_one_node() {
        for (modes, more, is_directory) in [
            ("[ReadWriteMany]", "", true),
            ("[ReadWriteMany, ReadOnlyMany]", "", true),
            ("[ReadOnlyMany]", "", false),
            ("[ReadWriteMany]", "\n  volumeName: nas", false),
            ("[ReadWriteMany]", "\n  storageClassName: nfs", false),
        ] {
            let mut claim = claim(&GOOD.replace("[ReadWriteOnce]", &format!("{modes}{more}")));
            assert!(!claim.is_directory() && claim.is_for_many_nodes(), "as an earlier release has stored it");

            claim.share_on_one_node();
            assert_eq!(claim.is_directory(), is_directory, "{modes}{more}");
            assert_eq!(claim.is_for_many_nodes(), !is_directory, "{modes}{more}");
        }
    }

    #[test]
    fn an_ephemeral_volume_has_a_claim_that_its_pod_must_own() {
        let text = "{apiVersion: v1, kind: Pod, metadata: {name: web, uid: u}, spec: {volumes: [\
            {name: tmp, ephemeral: {volumeClaimTemplate: {spec: {storageClassName: ''}}}}, \
            {name: kept, persistentVolumeClaim: {claimName: data}}]}}";
        let object = manifest::parse(text).unwrap_or_else(|problems| panic!("{problems}")).remove(0);
        assert!(object.to_json().to_string().contains(r#""storageClassName":"""#));

        let pod = object.as_pod().expect("a pod");
        assert_eq!(Vec::from_iter(all_of_pod(pod)), ["data", "web-tmp"]);
        for (meta, is_usable) in [
            ("data", true),
            ("web-tmp", false),
            ("web-tmp, ownerReferences: [{uid: other, controller: true}]", false),
            ("web-tmp, ownerReferences: [{uid: u, controller: true}]", true),
        ] {
            let claim = claim(&GOOD.replace("name: data", &format!("name: {meta}")));
            assert_eq!(check_owner(pod, &claim).is_ok(), is_usable, "{meta}");
        }
    }

    #[test]
    fn a_pvc_storage_request_can_only_grow() {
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
            ("spec:", "spec:\n  storageClassName: gp3", false),
            ("spec:", "spec:\n  volumeName: nas", true),
        ] {
            let problems = crate::validate::update(&old, &object(&GOOD.replace(from, to)));
            assert_eq!(problems.is_empty(), allowed, "{to}: {problems:?}");
        }
    }
}
