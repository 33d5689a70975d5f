//! The service account token volume, as it appears in a pod's spec.
//!
//! Webhooks and tools look for this volume and its mounts. The node agent does not treat it as a projected volume: it
//! keeps the files in a separate directory, and mounts them even in containers whose spec lacks the mount.

use std::path::Path;

use crate::{
    accounts::{TOKEN_PATH, mounts_token},
    v1::{
        ConfigMapProjection, Container, DownwardApiProjection, DownwardApiVolumeFile, KeyToPath, ObjectFieldSelector,
        PodSpec, ProjectedVolumeSource, ServiceAccountTokenProjection, Volume, VolumeMount, VolumeProjection,
    },
};

/// Tools recognise the volume by this name prefix.
const PREFIX: &str = "kube-api-access-";
/// Kubernetes appends five random letters. With a fixed suffix, identical manifests produce identical pods.
const NAME: &str = "kube-api-access-token";

impl PodSpec {
    /// Whether the volume of this name is the one that the API server has added for the token.
    #[must_use]
    pub fn is_token_volume(&self, name: &str) -> bool {
        !name.is_empty() && self.additions.as_ref().is_some_and(|additions| additions.token_volume == name)
    }

    /// All volumes except the token volume.
    pub fn ordinary_volumes(&self) -> impl Iterator<Item = &Volume> {
        self.volumes.iter().filter(|volume| !self.is_token_volume(&volume.name))
    }
}

/// The content that the volume has in Kubernetes.
fn source() -> ProjectedVolumeSource {
    let token =
        ServiceAccountTokenProjection { expiration_seconds: Some(3607), path: "token".into(), ..Default::default() };
    let certificate = KeyToPath { key: "ca.crt".into(), path: "ca.crt".into(), mode: None };
    let ca_bundle = ConfigMapProjection { name: "kube-root-ca.crt".into(), items: vec![certificate], optional: None };
    let field = ObjectFieldSelector { api_version: "v1".into(), field_path: "metadata.namespace".into() };
    let namespace = DownwardApiVolumeFile { path: "namespace".into(), field_ref: Some(field), ..Default::default() };
    let sources = vec![
        VolumeProjection { service_account_token: Some(token), ..Default::default() },
        VolumeProjection { config_map: Some(ca_bundle), ..Default::default() },
        VolumeProjection { downward_api: Some(DownwardApiProjection { items: vec![namespace] }), ..Default::default() },
    ];
    ProjectedVolumeSource { sources, default_mode: Some(0o644) }
}

/// Whether a mount at `target` conflicts with the token mount. A mount at or below the token's path always does. A
/// mount above that path does so if it `forbids_submounts`: no mount point can be created in a read-only mount, and
/// below a bidirectional one the token would also appear on the node.
#[must_use]
pub fn is_in_way(target: &Path, forbids_submounts: bool) -> bool {
    // In most images /var/run is a symbolic link to /run, so the token has two possible paths.
    let paths = [TOKEN_PATH, TOKEN_PATH.trim_start_matches("/var")].map(Path::new);
    paths.iter().any(|token| target.starts_with(token) || forbids_submounts && token.starts_with(target))
}

fn is_usual_mount(mount: &VolumeMount, name: &str) -> bool {
    mount.name == name && mount.mount_path == TOKEN_PATH
}

/// Whether the container's other mounts allow the volume of this name to be mounted.
fn can_mount(container: &Container, volumes: &[Volume], name: &str) -> bool {
    let is_read_only = |volume: &Volume| {
        let is_generated = volume.config_map.is_some()
            || volume.secret.is_some()
            || volume.downward_api.is_some()
            || volume.projected.is_some();
        is_generated
            || volume.image.is_some()
            || volume.nfs.as_ref().is_some_and(|it| it.read_only)
            || volume.csi.as_ref().is_some_and(|it| it.read_only == Some(true))
            || volume.persistent_volume_claim.as_ref().is_some_and(|it| it.read_only)
    };
    !container.volume_mounts.iter().filter(|mount| !is_usual_mount(mount, name)).any(|mount| {
        let rooted = Path::new("/").join(&mount.mount_path);
        let target = rooted.as_path();
        is_in_way(target, true) && {
            let of_volume = volumes.iter().any(|volume| volume.name == mount.name && is_read_only(volume));
            is_in_way(target, mount.read_only || of_volume || mount.mount_propagation == "Bidirectional")
        }
    })
}

/// Adds the volume to a new pod, and mounts it in each of the pod's own containers where no other mount conflicts. A
/// pod copied from another keeps its existing volume. A second call mounts the volume in containers that were added
/// since.
pub fn add(spec: &mut PodSpec) {
    let source = source();
    let is_usable = |volume: &&Volume| volume.name.starts_with(PREFIX) && volume.projected.as_ref() == Some(&source);
    let present = spec.volumes.iter().find(is_usable).map(|volume| volume.name.clone());
    if let Some(additions) = &mut spec.additions {
        additions.token_volume.clear();
    }
    if present.is_none() && spec.volumes.iter().any(|volume| volume.name == NAME) {
        return;
    }

    let name = present.clone().unwrap_or_else(|| NAME.to_owned());
    let PodSpec { init_containers, containers, volumes, helpers, .. } = spec;
    let mut is_mounted = false;
    for container in init_containers.iter_mut().chain(containers) {
        // For an injected sidecar (`helper`), its Sidecar object decides whether it gets the token.
        if helpers.iter().any(|sidecar| sidecar.name() == container.name) {
            continue;
        }

        if !can_mount(container, volumes, &name) {
            container.volume_mounts.retain(|mount| !is_usual_mount(mount, &name));
        } else if !container.volume_mounts.iter().any(|mount| is_usual_mount(mount, &name)) {
            let mount_path = TOKEN_PATH.to_owned();
            let mount = VolumeMount { name: name.clone(), mount_path, read_only: true, ..VolumeMount::default() };
            container.volume_mounts.push(mount);
            is_mounted = true;
        }
    }

    if present.is_none() {
        if !is_mounted {
            return;
        }
        // The volumes of injected sidecars are always the last ones.
        let is_sidecar_volume = |name: &str| helpers.iter().flat_map(|it| &it.volumes).any(|it| it.name == name);
        let position = volumes.iter().position(|volume| is_sidecar_volume(&volume.name)).unwrap_or(volumes.len());
        volumes.insert(position, Volume { name: name.clone(), projected: Some(source), ..Volume::default() });
    }

    spec.additions.get_or_insert_default().token_volume = name;
}

/// Removes the volume and its mounts at the token's path. If a container mounts the volume elsewhere, the volume stays
/// as an ordinary one, and its index is returned.
pub fn remove(spec: &mut PodSpec) -> Option<usize> {
    let name = std::mem::take(&mut spec.additions.as_mut()?.token_volume);
    let position = spec.volumes.iter().position(|volume| !name.is_empty() && volume.name == name)?;
    let mut is_used = false;
    for (_, mounts) in mounts_by_container(spec) {
        mounts.retain(|mount| !is_usual_mount(mount, &name));
        is_used |= mounts.iter().any(|mount| mount.name == name);
    }

    let from_sidecars = spec.helpers.iter_mut().flat_map(|sidecar| &mut sidecar.container);
    for container in from_sidecars {
        container.volume_mounts.retain(|mount| !is_usual_mount(mount, &name));
    }
    if !is_used {
        spec.volumes.remove(position);
    }

    is_used.then_some(position)
}

/// Adds or removes the volume, as the pod's account and `automountServiceAccountToken` require.
pub fn settle(spec: &mut PodSpec) {
    if mounts_token(spec) {
        add(spec);
    } else {
        remove(spec);
    }
}

fn mounts_by_container(spec: &mut PodSpec) -> impl Iterator<Item = (&String, &mut Vec<VolumeMount>)> {
    let debug = spec.ephemeral_containers.iter_mut().map(|one| (&one.name, &mut one.volume_mounts));
    let others = spec.init_containers.iter_mut().chain(&mut spec.containers);
    others.map(|one| (&one.name, &mut one.volume_mounts)).chain(debug)
}

/// Prepares an update: restores the volume and the mounts that `new` lacks.
pub(crate) fn carry_over(old: &PodSpec, new: &mut PodSpec) {
    let found = old.volumes.iter().enumerate().find(|(_, volume)| old.is_token_volume(&volume.name));
    let Some((position, volume)) = found else { return };
    if new.volumes.iter().all(|other| other.name != volume.name) {
        new.volumes.insert(position.min(new.volumes.len()), volume.clone());
    }

    for (name, mounts) in mounts_by_container(new) {
        let debug = || old.ephemeral_container(name).map(|one| &one.volume_mounts);
        let stored = old.container(name).map(|one| &one.volume_mounts).or_else(debug);
        for (position, mount) in stored.into_iter().flatten().enumerate() {
            if mount.name == volume.name && mounts.iter().all(|other| other.mount_path != mount.mount_path) {
                mounts.insert(position.min(mounts.len()), mount.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{accounts, defaults, manifest, references::references, v1::Object, validate};

    fn pod(mount: &str) -> Object {
        let text = format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: p, uid: u}}, spec: {{serviceAccountName: a, \
             volumes: [{{name: disk}}, {{name: files, downwardAPI: {{}}}}], initContainers: [{{name: i, image: x}}], \
             containers: [{{name: c, image: x, volumeMounts: [{mount}]}}]}}}}"
        );
        let mut pod = manifest::parse(&text).expect("a pod").remove(0);
        defaults::apply(&mut pod);
        pod
    }

    fn spec_of(pod: &mut Object) -> &mut PodSpec {
        pod.as_pod_mut().expect("a pod").spec_mut()
    }

    #[test]
    fn a_container_gets_the_token_mount_if_the_path_is_free() {
        for (mount, expected) in [
            ("", true),
            ("{name: files, mountPath: /etc/files}", true),
            ("{name: disk, mountPath: /var/run}", true),
            ("{name: disk, mountPath: /var/run, readOnly: true}", false),
            ("{name: files, mountPath: /run/secrets/}", false),
            ("{name: files, mountPath: run/secrets}", false),
            ("{name: disk, mountPath: /var/run/secrets/kubernetes.io/serviceaccount}", false),
            ("{name: disk, mountPath: /run/secrets/kubernetes.io/serviceaccount/token}", false),
        ] {
            let mut pod = pod(mount);
            let spec = spec_of(&mut pod);
            settle(spec);
            let once = spec.clone();
            settle(spec);
            assert_eq!(*spec, once, "{mount}");

            let has_mount = |container: &Container| container.volume_mounts.iter().any(|it| it.name == NAME);
            assert!(has_mount(&spec.init_containers[0]), "{mount}");
            assert_eq!(has_mount(&spec.containers[0]), expected, "{mount}");
            assert_eq!(validate::create(&pod), [], "{mount}");
        }
    }

    #[test]
    fn the_volume_needs_no_other_token_and_no_config_map() {
        let mut pod = pod("");
        settle(spec_of(&mut pod));
        assert_eq!(accounts::tokens(spec_of(&mut pod)), [accounts::TokenSpec::AUTOMATIC].into());
        assert!(references(pod.as_pod().expect("a pod")).is_empty());
    }

    #[test]
    fn an_update_without_the_volume_keeps_it() {
        let manifest = pod("{name: disk, mountPath: /disk}");
        let mut stored = manifest.clone();
        settle(spec_of(&mut stored));
        let export = manifest::parse(&manifest::to_yaml(&stored)).expect("a pod").remove(0);
        for mut sent in [manifest.clone(), export] {
            validate::carry_over(&stored, &mut sent);
            assert_eq!(sent, stored);
        }

        let mut sent = manifest.clone();
        validate::carry_over(&manifest, &mut sent);
        assert_eq!(sent, manifest, "a pod that was stored without the volume gets none");

        spec_of(&mut stored).automount_service_account_token = Some(false);
        settle(spec_of(&mut stored));
        assert_eq!(spec_of(&mut stored).containers, spec_of(&mut sent).containers);
        assert_eq!(spec_of(&mut stored).volumes, spec_of(&mut sent).volumes);
    }
}
