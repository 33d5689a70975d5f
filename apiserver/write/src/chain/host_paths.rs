//! Decides whether a user may use paths of a node. The answer is the one that the user would get for a pod with these
//! hostPath volumes, so roles, Pod Security, policies and webhooks need no rules of their own for backups or imports.

use futures_util::future::BoxFuture;
use minipod_apiserver_auth::permissions::Permission;
use minipod_apiserver_kinds::ObjectDraft;
use minipod_apiserver_storage::error::ApiError;
use minipod_identity::User;
use minipod_proto::{
    Kind, Resource,
    v1::{Container, HostPathVolumeSource, Node, Object, Pod, Toleration, Volume, VolumeMount},
};
use minipod_volume_binding::{host_claims::LocalVolume, volume::Volume as PersistentVolume};

use super::WriteChain;
use crate::{
    admission::pod_security::enforced_level,
    extensions::Payload,
    pod_security::Level,
    request::{Operation, WriteRequest},
};

/// The name of the pod, its container and its image, as policies and webhooks see them.
const PROBE: &str = "host-paths";

/// A user's wish to read and write paths of a node.
#[derive(Clone, Copy)]
pub struct HostPathUse<'a> {
    /// The user.
    pub user: &'a User,
    /// The namespace in which the user would create the pod. It need not exist.
    pub namespace: &'a str,
    /// The node, if it is known.
    pub node: Option<&'a str>,
    /// Absolute paths.
    pub paths: &'a [String],
}

impl WriteChain {
    /// Checks that the user may create a pod that mounts these paths.
    ///
    /// # Errors
    /// [`ApiError::Forbidden`] with the reason if not. Any other error means that the answer is not known.
    pub fn check_host_paths<'a>(&'a self, wanted: HostPathUse<'a>) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move {
            let paths = self.without_local_volumes(wanted);
            if paths.is_empty() && !wanted.paths.is_empty() {
                return Ok(());
            }

            let wanted = HostPathUse { paths: &paths, ..wanted };
            let Some(why) = self.host_path_refusal(wanted).await? else { return Ok(()) };

            let HostPathUse { user, namespace, paths, .. } = wanted;
            let paths = paths.join(", ");
            Err(ApiError::Forbidden(format!("{} may not mount {paths} in namespace {namespace}: {why}", user.name)))
        })
    }

    /// The paths that need a permission. The `local` volumes of the namespace's PVCs need none. Nor do those of its
    /// former PVCs, for a user who could bind them again.
    fn without_local_volumes(&self, wanted: HostPathUse<'_>) -> Vec<String> {
        let cache = &self.registry.cache;
        let may_rebind =
            || self.access.check(wanted.user, &[Permission::new("update", "", "persistentvolumes")]).is_ok();
        let mut paths = wanted.paths.to_vec();

        for entry in cache.all(Kind::PersistentVolume) {
            let Some(volume) = entry.object.as_document().and_then(PersistentVolume::read) else { continue };
            let Some((local, key)) = LocalVolume::of(&volume).zip(volume.claim_key()) else { continue };
            let is_on_node = wanted.node.zip(local.node.as_deref()).is_none_or(|(node, own)| node == own);
            let is_near = is_on_node && key.split('/').next() == Some(wanted.namespace);

            let claim = cache.get(Kind::PersistentVolumeClaim, &key);
            let is_bound =
                claim.is_some_and(|entry| entry.object.as_claim().is_some_and(|claim| volume.is_bound_to(claim)));
            if is_near && (is_bound || may_rebind()) {
                paths.retain(|path| *path != local.path);
            }
        }

        paths
    }

    async fn host_path_refusal(&self, wanted: HostPathUse<'_>) -> Result<Option<String>, ApiError> {
        let create = Permission { namespace: wanted.namespace.to_owned(), ..Permission::new("create", "", "pods") };
        if let Err(denial) = self.access.check(wanted.user, &[create]) {
            return Ok(Some(denial.message().to_owned()));
        }

        if enforced_level(&self.registry, wanted.namespace).await? != Level::Privileged {
            return Ok(Some("its Pod Security Standard forbids hostPath volumes".to_owned()));
        }

        match self.ask_extensions(wanted).await {
            // Rules that select namespaces cannot be evaluated yet. They apply when the paths are used.
            Err(ApiError::NotFound { kind: Kind::Namespace, .. }) => Ok(None),
            Err(refusal @ (ApiError::Denied(_) | ApiError::Forbidden(_) | ApiError::Refused { code: 403, .. })) => {
                Ok(Some(format!("a pod with these hostPath volumes is refused: {refusal}")))
            }
            outcome => outcome.map(|()| None),
        }
    }

    /// Shows the pod to the policies and webhooks, as a dry run.
    async fn ask_extensions(&self, wanted: HostPathUse<'_>) -> Result<(), ApiError> {
        let request = WriteRequest::by_client(wanted.user, Operation::Create, Kind::Pod).with_dry_run(true);
        if !self.has_admission_rules(&request).await? {
            return Ok(());
        }

        let node = wanted.node.and_then(|name| self.registry.cache.get(Kind::Node, name));
        let pod = probe(wanted, node.as_ref().and_then(|entry| entry.object.as_node()));
        let mut object = Object::from(pod);
        minipod_proto::defaults::apply(&mut object);

        let mut draft = ObjectDraft::from(object);
        self.extensions.mutate(&request, None, &mut draft).await?;
        if !draft.as_pod().is_some_and(|pod| wanted.paths.iter().all(|path| can_write(pod, path))) {
            return Err(ApiError::Forbidden("a policy or a webhook removes them, or makes them read-only".to_owned()));
        }

        self.extensions.check_policies(&request, Payload::Object { old: None, new: &draft }).await?;
        self.extensions.call_validating_webhooks(&request, Payload::Object { old: None, new: &draft }).await
    }
}

/// The least that a pod needs to write to the paths on the node.
fn probe(wanted: HostPathUse<'_>, node: Option<&Node>) -> Pod {
    let mut pod = Pod::default();
    PROBE.clone_into(&mut pod.meta_mut().name);
    wanted.namespace.clone_into(&mut pod.meta_mut().namespace);

    let mut container = Container { name: PROBE.to_owned(), image: PROBE.to_owned(), ..Container::default() };
    for (index, path) in wanted.paths.iter().enumerate() {
        let name = format!("path-{index}");
        let mount = VolumeMount { name: name.clone(), mount_path: format!("/{name}"), ..VolumeMount::default() };
        container.volume_mounts.push(mount);

        let source = HostPathVolumeSource { path: path.clone(), ..HostPathVolumeSource::default() };
        pod.spec_mut().volumes.push(Volume { name, host_path: Some(source), ..Volume::default() });
    }
    pod.spec_mut().containers.push(container);

    // A policy about tolerations may keep a tenant off this node. Taints about its condition are temporary.
    for taint in node.iter().flat_map(|node| &node.spec().taints) {
        if taint.effect != "PreferNoSchedule" && !taint.key.starts_with("node.kubernetes.io/") {
            pod.spec_mut().tolerations.push(Toleration {
                key: taint.key.clone(),
                value: taint.value.clone(),
                effect: taint.effect.clone(),
                ..Toleration::default()
            });
        }
    }

    pod
}

fn can_write(pod: &Pod, path: &str) -> bool {
    let spec = pod.spec();
    let volume = spec.volumes.iter().find(|volume| volume.host_path.as_ref().is_some_and(|source| source.path == path));
    let mut mounts = spec.containers.iter().flat_map(|container| &container.volume_mounts);

    volume.is_some_and(|volume| mounts.any(|mount| mount.name == volume.name && !mount.read_only))
}
