//! Builds the instructions that a node agent needs to mount one of a pod's volumes.

use std::collections::BTreeMap;

use minipod_api_types::{
    CSIDriver, CSIPersistentVolumeSource, CSITokenRequest, ClusterView, FsGroupPolicy, PersistentVolumeSpec,
    SecretReference,
};
use minipod_proto::v1::{
    CsiVolumeSource, DriverVolume, NfsVolumeSource, PersistentVolumeClaim, Pod, Volume, VolumeDescription, object,
};
use minipod_proto::{Kind, Resource, claims};
use minipod_volume_binding::volume::Volume as PersistentVolume;
use sha2::{Digest, Sha256};

use super::expansion;

/// The prefix of the attributes that tell a CSI driver about the pod.
const POD_ATTRIBUTE: &str = "csi.storage.k8s.io/";
/// The attribute with the tokens that a driver asks for.
pub const TOKENS_ATTRIBUTE: &str = "csi.storage.k8s.io/serviceAccount.tokens";

/// A description without the tokens and the attachment, which the caller adds.
#[derive(Debug, Default)]
pub struct DescribedVolume {
    /// The response for the node.
    pub volume: VolumeDescription,
    /// The ServiceAccount tokens that the driver requests for the pod.
    pub tokens: Vec<CSITokenRequest>,
    /// Whether the tokens are passed as CSI secrets rather than as a volume attribute.
    pub are_tokens_secrets: bool,
}

/// Describes the pod's volume with this name.
///
/// # Errors
/// The message for users, if the volume cannot be mounted now.
pub fn describe(view: &dyn ClusterView, pod: &Pod, name: &str) -> Result<DescribedVolume, String> {
    let volume = pod.spec().volumes.iter().find(|volume| volume.name == name);
    let volume = volume.ok_or_else(|| format!("pod {} has no volume {name:?}", pod.key()))?;
    let inline = VolumeDescription { name: name.to_owned(), ..VolumeDescription::default() };
    match (claims::of_volume(pod, volume), &volume.nfs, &volume.csi) {
        (Some(claim), ..) => of_claim(view, pod, &claim),
        (_, Some(nfs), _) => Ok(DescribedVolume { volume: with_share(inline, nfs), ..DescribedVolume::default() }),
        (.., Some(csi)) => with_driver(view, pod, inline, &inline_source(pod, name, csi)),
        _ => Err(format!("volume {name:?} is no PVC, no NFS share and no volume of a driver")),
    }
}

fn of_claim(view: &dyn ClusterView, pod: &Pod, name: &str) -> Result<DescribedVolume, String> {
    let object = view.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", pod.namespace()));
    let claim = object.as_ref().and_then(|object| object.as_claim());
    let claim = claim.ok_or_else(|| format!("persistentvolumeclaim {name:?} not found"))?;
    claims::check_owner(pod, claim)?;
    let persistent = bound_volume(view, pod, claim)?;

    // A pod may reference a PVC twice. It is mounted once, and individual container mounts may then be read-only.
    let mut uses = pod.spec().volumes.iter().filter(|volume| claims::of_volume(pod, volume).as_deref() == Some(name));
    let is_read_only = |volume: &Volume| volume.persistent_volume_claim.as_ref().is_some_and(|it| it.read_only);
    let base = VolumeDescription {
        name: persistent.meta.name.clone(),
        claim: name.to_owned(),
        block: persistent.spec.volume_mode() == "Block",
        read_only: uses.all(is_read_only),
        access_modes: persistent.spec.access_modes.clone(),
        mount_options: persistent.spec.mount_options.clone(),
        ..VolumeDescription::default()
    };
    let volume = match &persistent.spec {
        PersistentVolumeSpec { csi: Some(source), .. } => {
            let mut described = with_driver(view, pod, base, source)?;
            let csi = described.volume.csi.get_or_insert_default();
            csi.awaits_expansion = claim.awaits_node_expansion();
            csi.size_bytes = expansion::size_on_nodes(claim, &persistent);
            if csi.size_bytes > 0 {
                csi.expand_secrets = secret(view, source.node_expand_secret_ref.as_ref())?;
            }
            return Ok(described);
        }
        PersistentVolumeSpec { local: Some(local), .. } => {
            let grow_to_bytes =
                if claim.awaits_node_expansion() { expansion::size_on_nodes(claim, &persistent) } else { 0 };
            VolumeDescription {
                local_path: local.path.clone(),
                fs_type: local.fs_type().to_owned(),
                grow_to_bytes,
                ..base
            }
        }
        PersistentVolumeSpec { nfs: Some(nfs), .. } if !base.block => with_share(base, nfs),
        PersistentVolumeSpec { host_path: Some(source), .. } if !base.block => {
            VolumeDescription { host_path: Some(source.clone()), ..base }
        }
        other => {
            let found = other.sources().into_keys().next().unwrap_or_else(|| "nothing".to_owned());
            let wanted = if base.block { "local or csi for volumeMode Block" } else { "local, hostPath, nfs or csi" };
            return Err(format!("persistentvolume {:?}: found the type {found}: want {wanted}", base.name));
        }
    };
    Ok(DescribedVolume { volume, ..DescribedVolume::default() })
}

/// Anybody can put a volume's name in a PVC, so the PersistentVolume's `claimRef` must match too.
fn bound_volume(view: &dyn ClusterView, pod: &Pod, claim: &PersistentVolumeClaim) -> Result<PersistentVolume, String> {
    let object = view.get(Kind::PersistentVolume, claim.volume_name());
    let volume = object.as_ref().and_then(|object| PersistentVolume::read(object.as_document()?));
    let Some(volume) = volume.filter(|volume| claim.is_bound() && volume.is_bound_to(claim)) else {
        return Err(format!("persistentvolumeclaim {:?} is not bound to a PersistentVolume", claim.name()));
    };

    let node = view.get(Kind::Node, &pod.spec().node_name);
    let node = node.as_ref().and_then(|node| node.as_node());
    if !node.is_some_and(|node| volume.allows_node(node.name(), &node.meta().labels)) {
        return Err(format!(
            "NodeAffinity check failed: the spec.nodeAffinity of persistentvolume {:?} excludes node {}",
            volume.meta.name,
            pod.spec().node_name
        ));
    }

    Ok(volume)
}

fn with_share(volume: VolumeDescription, nfs: &NfsVolumeSource) -> VolumeDescription {
    let nfs_share = match nfs.server.parse::<std::net::Ipv6Addr>() {
        Ok(address) => format!("[{address}]:{}", nfs.path),
        Err(_) => format!("{}:{}", nfs.server, nfs.path),
    };
    VolumeDescription { nfs_share, read_only: volume.read_only || nfs.read_only, ..volume }
}

fn inline_source(pod: &Pod, name: &str, csi: &CsiVolumeSource) -> CSIPersistentVolumeSource {
    let hash: String = Sha256::digest(format!("{}{name}", pod.uid())).iter().map(|it| format!("{it:02x}")).collect();
    let in_namespace = |name: &str| SecretReference {
        namespace: pod.namespace().to_owned(),
        name: name.to_owned(),
        ..Default::default()
    };

    let mut volume_attributes = csi.volume_attributes.clone();
    // Drivers trust these attributes, and the author of the pod could forge them.
    volume_attributes.retain(|key, _| !key.starts_with(POD_ATTRIBUTE));
    CSIPersistentVolumeSource {
        driver: csi.driver.clone(),
        volume_handle: format!("csi-{hash}"),
        read_only: csi.read_only == Some(true),
        fs_type: csi.fs_type.clone(),
        volume_attributes,
        node_publish_secret_ref: csi.node_publish_secret_ref.as_ref().map(|secret| in_namespace(&secret.name)),
        ..CSIPersistentVolumeSource::default()
    }
}

fn with_driver(
    view: &dyn ClusterView,
    pod: &Pod,
    volume: VolumeDescription,
    source: &CSIPersistentVolumeSource,
) -> Result<DescribedVolume, String> {
    let driver = view.get_typed::<CSIDriver>(&source.driver).map(|driver| driver.spec.clone()).unwrap_or_default();
    let is_inline = volume.claim.is_empty();
    let mode = if is_inline { "Ephemeral" } else { "Persistent" };
    if !driver.offers(mode) {
        return Err(format!(
            "volume mode {mode:?} not supported by driver {}: want a CSIDriver with it in spec.volumeLifecycleModes",
            source.driver
        ));
    }

    let read_only = volume.read_only || source.read_only;
    let is_for_one_node = volume.access_modes.iter().any(|mode| mode == claims::ONE_NODE || mode == claims::ONE_POD);
    let takes_group = match driver.fs_group_policy {
        FsGroupPolicy::None => false,
        FsGroupPolicy::File => true,
        FsGroupPolicy::ReadWriteOnceWithFSType | FsGroupPolicy::Unknown(_) => {
            !source.fs_type.is_empty() && (is_inline || is_for_one_node)
        }
    };

    let facts = [
        ("pod.name", pod.name()),
        ("pod.namespace", pod.namespace()),
        ("pod.uid", pod.uid()),
        ("serviceAccount.name", &pod.spec().service_account_name),
        ("ephemeral", if is_inline { "true" } else { "false" }),
    ];
    let facts = facts.into_iter().filter(|_| driver.pod_info_on_mount);
    let csi = DriverVolume {
        driver: source.driver.clone(),
        handle: source.volume_handle.clone(),
        attributes: source.volume_attributes.clone(),
        pod_attributes: facts.map(|(key, value)| (format!("{POD_ATTRIBUTE}{key}"), value.to_owned())).collect(),
        stage_secrets: secret(view, source.node_stage_secret_ref.as_ref())?,
        publish_secrets: secret(view, source.node_publish_secret_ref.as_ref())?,
        needs_attachment: driver.attach_required != Some(false) && !is_inline,
        takes_group: takes_group && !read_only,
        requires_republish: driver.requires_republish,
        ..DriverVolume::default()
    };
    let volume = VolumeDescription { csi: Some(csi), read_only, fs_type: source.fs_type.clone(), ..volume };
    Ok(DescribedVolume {
        volume,
        are_tokens_secrets: driver.service_account_token_in_secrets(),
        tokens: driver.token_requests,
    })
}

fn secret(view: &dyn ClusterView, reference: Option<&SecretReference>) -> Result<BTreeMap<String, String>, String> {
    let Some(SecretReference { namespace, name, .. }) = reference else { return Ok(BTreeMap::new()) };
    let found = view.get(Kind::Secret, &format!("{namespace}/{name}"));
    let Some(object::Kind::Secret(secret)) = found.as_ref().and_then(|object| object.kind.as_ref()) else {
        return Err(format!("secret {name:?} not found in the namespace {namespace:?}"));
    };

    let texts = secret.data.iter().map(|(key, bytes)| match std::str::from_utf8(bytes) {
        Ok(text) => Ok((key.clone(), text.to_owned())),
        Err(_) => Err(format!("secret {name:?}: the key {key:?} has binary data: drivers take only UTF-8 text")),
    });
    texts.collect()
}
