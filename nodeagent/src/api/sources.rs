//! Caches *sources*: the ConfigMaps, Secrets and PVCs that the node's pods refer to. The agent
//! keeps them in memory and in files below `--run-dir`, so that it can start pods without the API server after a
//! restart.
//!
//! The objects arrive on the session, the agent's stream to an API server. A new session first sends all objects, and
//! then the "snapshot": the list of the node's pods. So the snapshot also marks the end of the initial objects.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

use minipod_component_base::lock;
use minipod_fs::replace::{Fsync, ReadableBy, replace};
use minipod_proto::Resource;
use minipod_proto::annotation_record::RecordError;
use minipod_proto::references::{Reference, references};
use minipod_proto::v1::{ConfigMap, PersistentVolumeClaim, Pod, Secret, SourceGone};
use prost::Message;

/// How the name of a Secret's file begins.
pub const SECRET_PREFIX: &str = "secret_";

/// The content of an object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Content {
    /// Values for environment variables and files.
    pub data: BTreeMap<String, Vec<u8>>,
    /// Values only for files (binaryData of a ConfigMap).
    pub binary: BTreeMap<String, Vec<u8>>,
}

impl Content {
    /// The value of a key as the content of a file. Looks in both `data` and `binary`.
    #[must_use]
    pub fn file(&self, key: &str) -> Option<&Vec<u8>> {
        self.data.get(key).or_else(|| self.binary.get(key))
    }
}

/// Known objects of one namespace.
pub type KnownObjects = BTreeMap<Reference, Arc<Content>>;

/// An object's namespace, and its kind and name.
type Key = (String, Reference);

#[derive(Debug, Default)]
struct Inner {
    objects: BTreeMap<Key, Arc<Content>>,
    /// The objects that this session has sent before its snapshot. `None` once the snapshot has arrived.
    received: Option<BTreeSet<Key>>,
}

/// All objects that the node's pods refer to.
#[derive(Debug)]
pub struct Sources {
    dir: PathBuf,
    inner: Mutex<Inner>,
    /// Held while the files of volumes are written, so that two tasks never write the same volume at the same time.
    pub writing: Mutex<()>,
}

impl Sources {
    /// Loads the objects that an earlier agent has saved in `dir`.
    #[must_use]
    pub fn load(dir: PathBuf) -> Self {
        let mut objects = BTreeMap::new();
        for entry in std::fs::read_dir(&dir).into_iter().flatten().flatten() {
            match read(&entry.path()) {
                Ok(Some((key, content))) => drop(objects.insert(key, Arc::new(content))),
                Ok(None) => {}
                Err(error) => tracing::warn!(path = %entry.path().display(), %error, "a kept object is unreadable"),
            }
        }
        Self { dir, inner: Mutex::new(Inner { objects, received: None }), writing: Mutex::default() }
    }

    /// Starts to track which objects a new session sends. Call this when the session begins.
    pub fn begin(&self) {
        lock(&self.inner).received = Some(BTreeSet::new());
    }

    /// Call this when the session's snapshot arrives. Removes the objects that the session has not sent, because they
    /// do not exist any more.
    pub fn settle(&self) {
        let mut inner = lock(&self.inner);
        let Some(received) = inner.received.take() else { return };
        let removed: Vec<Key> = inner.objects.keys().filter(|key| !received.contains(key)).cloned().collect();
        for key in removed {
            inner.objects.remove(&key);
            self.remove_saved_file(&key);
        }
    }

    /// Whether the agent is not waiting for a snapshot. It is `false` only between the start of a session and that
    /// session's snapshot.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        lock(&self.inner).received.is_none()
    }

    /// Stores a new or changed ConfigMap.
    pub fn config_map(&self, map: &ConfigMap) {
        let key = (map.namespace().to_owned(), Reference::ConfigMap(map.name().to_owned()));
        self.put(key, map_content(map), &map.encode_to_vec());
    }

    /// Stores a new or changed Secret.
    pub fn secret(&self, secret: &Secret) {
        let key = (secret.namespace().to_owned(), Reference::Secret(secret.name().to_owned()));
        self.put(key, secret_content(secret), &secret.encode_to_vec());
    }

    /// Stores a new or changed PVC. The content is its uid, which is part of the name of its data directory, and
    /// whether it has ever had such a directory.
    pub fn claim(&self, claim: &PersistentVolumeClaim) {
        let key = (claim.namespace().to_owned(), Reference::Claim(claim.name().to_owned()));
        self.put(key, claim_content(claim), &claim.encode_to_vec());
    }

    /// Removes an object that was deleted or that no pod refers to any more.
    pub fn remove(&self, removed: &SourceGone) {
        let reference: fn(String) -> Reference = match removed.kind.as_str() {
            "Secret" => Reference::Secret,
            "PersistentVolumeClaim" => Reference::Claim,
            _ => Reference::ConfigMap,
        };
        let key = (removed.namespace.clone(), reference(removed.name.clone()));
        lock(&self.inner).objects.remove(&key);
        self.remove_saved_file(&key);
    }

    /// One object, if it is known.
    #[must_use]
    pub fn get(&self, namespace: &str, reference: &Reference) -> Option<Arc<Content>> {
        lock(&self.inner).objects.get(&(namespace.to_owned(), reference.clone())).cloned()
    }

    /// The uids of the known PVCs whose record is unreadable. Any directory of such a PVC may have its data.
    #[must_use]
    pub fn unreadable_claims(&self) -> BTreeSet<String> {
        let inner = lock(&self.inner);
        let claims = inner.objects.iter().filter(|((_, reference), _)| matches!(reference, Reference::Claim(_)));
        claims
            .filter_map(|(_, content)| content.file(UNREADABLE_UID))
            .map(|uid| String::from_utf8_lossy(uid).into_owned())
            .collect()
    }

    /// The known objects that a pod refers to.
    #[must_use]
    pub fn of_pod(&self, pod: &Pod) -> KnownObjects {
        let with_content =
            |reference: Reference| self.get(pod.namespace(), &reference).map(|content| (reference, content));
        references(pod).into_iter().filter_map(with_content).collect()
    }

    /// The files of the known objects that a pod needs, including the pull Secrets of its injected sidecars.
    #[must_use]
    pub fn files_of(&self, pod: &Pod) -> Vec<PathBuf> {
        let own = references(pod).into_iter().map(|reference| (pod.namespace().to_owned(), reference));
        let pull_secrets = pod.spec().helpers.iter().flat_map(|sidecar| &sidecar.image_pull_secrets);
        let of_sidecars = pull_secrets
            .filter_map(|key| key.split_once('/'))
            .map(|(namespace, name)| (namespace.to_owned(), Reference::Secret(name.to_owned())));

        let inner = lock(&self.inner);
        own.chain(of_sidecars).filter(|key| inner.objects.contains_key(key)).filter_map(|key| self.path(&key)).collect()
    }

    /// Stores an object from a copy of its file.
    pub fn restore(&self, file_name: &str, bytes: &[u8]) {
        match decode(file_name, bytes) {
            Ok(Some((key, content))) => self.put(key, content, bytes),
            Ok(None) => {}
            Err(error) => tracing::warn!(file_name, %error, "a kept object is unreadable"),
        }
    }

    fn put(&self, key: Key, content: Content, bytes: &[u8]) {
        let Some(path) = self.path(&key) else {
            tracing::error!(?key, "the API server sent an object with an impossible name");
            return;
        };

        let mut inner = lock(&self.inner);
        if let Some(received) = &mut inner.received {
            received.insert(key.clone());
        }

        inner.objects.insert(key, Arc::new(content));
        // Saved while `inner` is locked, so that the newest version is the one on the disk.
        if let Err(error) = save(&self.dir, &path, bytes) {
            tracing::warn!(path = %path.display(), %error, "an object is not kept for the next start");
        }
    }

    fn remove_saved_file(&self, key: &Key) {
        let Some(path) = self.path(key) else { return };
        if let Err(error) = minipod_fs::ignore_absence(std::fs::remove_file(&path)) {
            tracing::warn!(path = %path.display(), %error, "a kept object stays");
        }
    }

    /// The file in which the object is saved. `None` if the namespace or the name is empty or contains an underscore, a
    /// slash or NUL. Valid names never do.
    fn path(&self, (namespace, reference): &Key) -> Option<PathBuf> {
        let (kind, name) = match reference {
            Reference::ConfigMap(name) => ("configmap", name),
            Reference::Secret(name) => ("secret", name),
            Reference::Claim(name) => ("claim", name),
        };
        let is_safe = |text: &str| !text.is_empty() && !text.contains(['/', '_', '\0']);
        (is_safe(namespace) && is_safe(name)).then(|| self.dir.join(format!("{kind}_{namespace}_{name}")))
    }
}

fn map_content(map: &ConfigMap) -> Content {
    let data = map.data.iter().map(|(key, text)| (key.clone(), text.clone().into_bytes())).collect();
    let binary = map.binary_data.iter().map(|(key, bytes)| (key.clone(), bytes.to_vec())).collect();
    Content { data, binary }
}

fn secret_content(secret: &Secret) -> Content {
    let data = secret.data.iter().map(|(key, bytes)| (key.clone(), bytes.to_vec())).collect();
    Content { data, binary: BTreeMap::new() }
}

/// PVC content key: the id of its data directory. This is the PVC's uid, plus the epoch (the directory's generation
/// number) once it has moved to another node.
pub const CLAIM_UID: &str = "uid";
/// PVC content key: present if the agent must not create a data directory for the PVC.
pub const CLAIM_HAD_DIRECTORY: &str = "had-directory";
/// PVC content key: present if the PVC is not backed by a directory. The value is its PersistentVolume, once bound.
pub const CLAIM_VOLUME: &str = "volume";
/// PVC content key: the uid of its controller, if it has one.
pub const CLAIM_OWNER: &str = "owner";
/// PVC content key: present while the PVC is locked, so that no pod may start using it. The value is the reason.
pub const CLAIM_LOCKED: &str = "held";
/// PVC content key: present if it has a standby copy (a replica on another node). The value is the enforced size in
/// bytes.
pub const CLAIM_DISK_BYTES: &str = "disk-bytes";
/// PVC content key: present if the PVC's record is unreadable, so that nobody knows which directory has its data. The
/// value is the error. The only other key is then [`UNREADABLE_UID`].
pub const CLAIM_UNREADABLE: &str = "unreadable";
/// PVC content key: the uid of a PVC with an unreadable record. Unlike [`CLAIM_UID`], it selects no directory.
const UNREADABLE_UID: &str = "unreadable-uid";

fn claim_content(claim: &PersistentVolumeClaim) -> Content {
    let data = claim_keys(claim).unwrap_or_else(|error| {
        BTreeMap::from([
            (CLAIM_UNREADABLE.to_owned(), error.to_string().into_bytes()),
            (UNREADABLE_UID.to_owned(), claim.uid().into()),
        ])
    });
    Content { data, binary: BTreeMap::new() }
}

fn claim_keys(claim: &PersistentVolumeClaim) -> Result<BTreeMap<String, Vec<u8>>, RecordError> {
    let record = claim.data()?;
    let mut data = BTreeMap::from([(CLAIM_UID.to_owned(), claim.copy_id()?.into_bytes())]);
    if let Some(why) = record.why_held(claim.name()) {
        data.insert(CLAIM_LOCKED.to_owned(), why.into_bytes());
    }
    if record.standby_policy().is_some() {
        data.insert(CLAIM_DISK_BYTES.to_owned(), claim.size_bytes().to_string().into_bytes());
    }
    if let Some(owner) = claim.metadata.as_ref().and_then(|meta| meta.controller()) {
        data.insert(CLAIM_OWNER.to_owned(), owner.uid.clone().into_bytes());
    }
    if !claim.is_directory() {
        let volume = if claim.is_bound() { claim.volume_name() } else { "" };
        data.insert(CLAIM_VOLUME.to_owned(), volume.into());
    }
    if !claim.may_get_directory() {
        data.insert(CLAIM_HAD_DIRECTORY.to_owned(), Vec::new());
    }

    Ok(data)
}

/// Saves an object. Only root can read the file, because it may be a Secret.
fn save(dir: &std::path::Path, path: &std::path::Path, bytes: &[u8]) -> io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    replace(path, &path.with_file_name(".draft"), bytes, ReadableBy::Owner, Fsync::Nothing)
}

fn read(path: &std::path::Path) -> io::Result<Option<(Key, Content)>> {
    decode(path.file_name().and_then(|name| name.to_str()).unwrap_or_default(), &std::fs::read(path)?)
}

fn decode(file_name: &str, bytes: &[u8]) -> io::Result<Option<(Key, Content)>> {
    let mut parts = file_name.splitn(3, '_');
    let (Some(kind), Some(namespace), Some(name)) = (parts.next(), parts.next(), parts.next()) else {
        return Ok(None);
    };

    let (reference, content) = match kind {
        "configmap" => (Reference::ConfigMap(name.to_owned()), map_content(&ConfigMap::decode(bytes)?)),
        "secret" => (Reference::Secret(name.to_owned()), secret_content(&Secret::decode(bytes)?)),
        "claim" => {
            let claim = PersistentVolumeClaim::decode(bytes)?;
            (Reference::Claim(name.to_owned()), claim_content(&claim))
        }
        _ => return Ok(None),
    };
    Ok(Some(((namespace.to_owned(), reference), content)))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use minipod_proto::v1::ObjectMeta;

    use super::*;

    fn secret(namespace: &str, name: &str, value: &str) -> Secret {
        let meta = ObjectMeta { name: name.into(), namespace: namespace.into(), ..ObjectMeta::default() };
        let data = [("k".to_owned(), value.as_bytes().to_vec().into())].into();
        Secret { metadata: Some(meta), data, ..Secret::default() }
    }

    #[test]
    fn objects_survive_a_restart_until_a_session_omits_them() {
        let dir = tempfile::tempdir().expect("tempdir");
        let sources_dir = dir.path().join("sources");
        let sources = Sources::load(sources_dir.clone());
        sources.secret(&secret("ns", "a", "1"));
        sources.secret(&secret("ns", "a", "2"));
        sources.secret(&secret("ns", "b", "x"));
        sources.secret(&secret("other", "c", "y"));
        sources.secret(&secret("..", "../../x", "evil"));

        let mode = sources_dir.join("secret_ns_a").metadata().expect("kept").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let again = Sources::load(sources_dir.clone());
        let known = again.of_pod(&user_in("ns"));
        assert_eq!(known.len(), 2);
        assert_eq!(known[&Reference::Secret("a".into())].file("k").map(Vec::as_slice), Some(&b"2"[..]));

        again.begin();
        again.secret(&secret("ns", "b", "z"));
        assert_eq!(again.of_pod(&user_in("ns")).len(), 2, "until the snapshot nothing is dropped");

        again.settle();
        assert_eq!((again.of_pod(&user_in("ns")).len(), again.of_pod(&user_in("other")).len()), (1, 0));
        let removed = SourceGone { kind: "Secret".into(), namespace: "ns".into(), name: "b".into() };
        again.remove(&removed);
        assert!(Sources::load(sources_dir).of_pod(&user_in("ns")).is_empty());
    }

    #[test]
    fn a_pod_gets_no_copy_of_the_objects_of_other_pods() {
        let dir = tempfile::tempdir().expect("tempdir");
        let sources = Sources::load(dir.path().join("sources"));
        for name in ["a", "of-another-pod"] {
            sources.secret(&secret("ns", name, "x"));
        }
        let known: Vec<Reference> = sources.of_pod(&user_in("ns")).into_keys().collect();
        assert_eq!(known, [Reference::Secret("a".into())]);
    }

    /// A pod that refers to the Secrets `a` and `b`.
    fn user_in(namespace: &str) -> Pod {
        let mut pod = Pod::default();
        pod.metadata.get_or_insert_default().namespace = namespace.into();
        let secrets = ["a", "b"].map(|name| minipod_proto::v1::LocalObjectReference { name: name.into() });
        pod.spec_mut().image_pull_secrets = secrets.into();
        pod
    }
}
