//! The node agent's steps that prepare and remove injected sidecars, the containers that Sidecar objects add to pods
//! (`PodSidecar` in the API). Each *version* of one runs under its own versioned container name (`run_name`). A
//! version's volumes are prepared together with its image, so that the app does not wait for them. Its *predecessor* is
//! the version that it replaces.

use std::collections::BTreeMap;
use std::sync::Arc;

use minipod_fs::file_error;
use minipod_proto::injected_sidecars::Role;
use minipod_proto::v1::PodSidecar;

use super::containers::{RunPurpose, prepare_run};
use super::image::{ImageOrigin, obtain_image, pin_of};
use super::image_lookup::{self, RequestedPin};
use super::sandbox::{port_mappings, sandbox_netns};
use super::{
    StepContext, StepError, StepOutput, blocking, container, prepare_volumes, set_mode, shim, unless_cancelled,
};
use crate::image::ImageRecord;
use crate::node::gateway::check_host_port;
use crate::pod::plan::model::Run;
use crate::report::chain;
use crate::volumes::removal::remove_tree;

/// With this sysctl, connections queued on a closing listener migrate to another listener on the same port (Linux
/// 5.14).
const MIGRATE_REQUESTS: &str = "/proc/sys/net/ipv4/tcp_migrate_req";

/// The result of preparing a sidecar version.
#[derive(Debug)]
pub struct PreparedSidecar {
    /// `repository@digest` of the image; empty if it is not from a registry.
    pub pulled_as: String,
    /// The image id of each of its image volumes, by volume name.
    pub volume_images: BTreeMap<String, String>,
    /// Whether it runs as a different user than its predecessor.
    pub changes_user: bool,
}

/// Provides the image, the volumes and the files of a version.
pub(super) async fn prepare(context: &StepContext, injected: &PodSidecar) -> Result<StepOutput, StepError> {
    let name = injected.run_name.clone();
    let (image, origin, pulled_as) = unless_cancelled(context, obtain_pinned_image(context, injected)).await?;
    let mut volume_images = BTreeMap::new();
    if !injected.volumes.is_empty() {
        volume_images = prepare_volumes(context.clone(), &name).await.map_err(|error| match error {
            // These errors are shown in the container's status.
            StepError::Volume(_) | StepError::Token(_) => {
                let names = injected.volume_run_names.iter();
                StepError::Config(names.fold(chain(&error), |text, (name, run_name)| text.replace(run_name, name)))
            }
            error => error,
        })?;
    }

    let context = StepContext { image: Some(image.clone()), ..context.clone() };
    let checked = tokio::task::spawn_blocking(move || {
        let Some(injected) = context.pod.spec().helper_run_as(&name) else { return Ok(false) };
        write_files(&context, injected)?;
        dry_run_start(&context, injected)
    });

    let changes_user = checked.await.map_err(|_| StepError::Interrupted)??;
    let prepared = PreparedSidecar { pulled_as, volume_images, changes_user };
    Ok(StepOutput::Image(image, origin, Some(Box::new(prepared))))
}

/// Obtains the same image that this Sidecar revision runs in other pods, or previously ran here. Also returns its
/// `repository@digest`.
async fn obtain_pinned_image(
    context: &StepContext,
    injected: &PodSidecar,
) -> Result<(Arc<ImageRecord>, ImageOrigin, String), StepError> {
    let container = container(context, &injected.run_name)?;
    let tag = &container.image;
    let obtained = obtain_image(context, tag, &container.image_pull_policy, &injected.run_name).await;
    if let Err(StepError::PinnedImageAbsent { pinned, found, .. }) = &obtained {
        let revision = injected.revision;
        let source = injected.source.to_lowercase();
        return Err(StepError::Config(format!(
            "image {tag:?} is {found} on this node, but revision {revision} has {pinned}; load that image, or roll out \
             the new one: minictl rollout restart {source}"
        )));
    }

    let (image, origin) = obtained?;
    let pin = pin_of(context, tag, &injected.run_name)?;
    let pulled_as = image_lookup::pulled_as(&image, tag, pin.as_ref().map(RequestedPin::content));
    Ok((image, origin, pulled_as))
}

/// The version is not running at this point, so it cannot see a partially written file.
fn write_files(context: &StepContext, injected: &PodSidecar) -> Result<(), StepError> {
    let dir = context.paths().sidecar_files(&injected.run_name);
    for (index, content) in injected.files.values().enumerate() {
        let file = dir.join(index.to_string());
        std::fs::create_dir_all(&dir)
            .and_then(|()| std::fs::write(&file, content))
            .map_err(file_error("write", &file))?;
        set_mode(&file, if content.starts_with("#!") { 0o755 } else { 0o644 })?;
    }

    Ok(())
}

/// Builds the next run's spec while the predecessor is still running, so that the predecessor is not stopped for a
/// version that cannot start, for example because a Secret is missing. Returns whether the two run as different users.
fn dry_run_start(context: &StepContext, injected: &PodSidecar) -> Result<bool, StepError> {
    let record_of = |version: &PodSidecar| context.record.containers.get(&version.run_name);
    let predecessor = context.pod.spec().helper_from(&injected.source, Role::Predecessor).and_then(record_of);
    let Some(predecessor) = predecessor.filter(|record| record.run.as_ref().is_some_and(Run::is_running)) else {
        return Ok(false);
    };

    let attempt = record_of(injected).and_then(|record| record.run.as_ref()).map_or(0, |run| run.attempt + 1);
    let devices = crate::devices::DeviceEdits::default();
    let (_, process) = prepare_run(context, &injected.run_name, attempt, &devices, RunPurpose::DryRun)?;
    Ok(predecessor.process.as_ref().is_some_and(|old| old.uid != process.uid))
}

/// Prepares the pod's network for the start of a version.
pub(super) async fn prepare_network(context: &StepContext, injected: &PodSidecar) -> Result<(), StepError> {
    let spec = context.pod.spec();
    if spec.host_network || injected.role() != Role::Current {
        return Ok(());
    }

    let mut netns = None;
    if injected.overlaps && spec.helper_from(&injected.source, Role::Predecessor).is_some() {
        netns = Some(sandbox_netns(context).await?);
    }

    let context = context.clone();
    let name = injected.run_name.clone();
    let work = move || {
        let written = netns.map_or(Ok(()), |netns| netns.run(|| std::fs::write(MIGRATE_REQUESTS, "1"))?);
        if let Err(error) = written {
            let message =
                format!("Container {name} may lose connections as it takes over: {MIGRATE_REQUESTS}: {error}");
            context.warn(&name, "StartWarning", message);
        }

        forward_ports(&context)?.map_or(Ok(()), |refusal| Err(StepError::NodeNetwork(refusal)))
    };

    blocking(work).await.map(drop)
}

/// Updates the pod's host ports. Skips any that the ingress gateway or WireGuard uses, and returns the reason if it
/// did.
fn forward_ports(context: &StepContext) -> Result<Option<String>, StepError> {
    let Some(network) = context.host.network.now() else { return Ok(None) };
    if context.pod.spec().host_network {
        return Ok(None);
    }

    let mut mappings = port_mappings(&context.pod).map_err(StepError::Config)?;
    let mut refusal = None;
    mappings.retain(|mapping| match check_host_port(&context.host.paths, &network, mapping) {
        Ok(_) => true,
        Err(why) => {
            refusal = Some(why);
            false
        }
    });

    network.change_ports(&context.uid.0, &mappings).map_err(StepError::Network)?;
    Ok(refusal)
}

/// Removes the files, volumes, logs and host ports of a version, unless another version needs them.
pub(super) async fn remove(context: StepContext, name: String) -> Result<StepOutput, StepError> {
    shim(&context)?.forget(&name).await?;

    blocking(move || {
        let spec = context.pod.spec();
        let paths = context.paths();
        let saved = context.record.containers.get(&name).and_then(|record| record.injected.clone()).unwrap_or_default();
        let volumes =
            saved.volumes.iter().filter(|volume| spec.volumes.iter().all(|declared| declared.name != **volume));
        let is_needed = |log: &String| {
            spec.helpers.iter().any(|version| version.run_name == *log || version.previous_run_name == *log)
        };
        let logs = saved
            .earlier_logs
            .iter()
            .chain([&name])
            .filter(|log| !is_needed(log))
            .map(|log| context.host.paths.log_dir(&context.pod, &context.uid, log));

        context.host.devices.release(&context.uid, Some(&name));
        for volume in volumes {
            crate::volumes::configuration::remove(&paths, volume)?;
        }

        for dir in logs.chain([paths.attempts(&name)]) {
            remove_tree(&dir)?;
        }

        context.host.kubelet_dirs.prune_log_links(Some(&context.host.paths.logs_of(&context.pod, &context.uid)));
        forward_ports(&context).map(drop)
    })
    .await
}
