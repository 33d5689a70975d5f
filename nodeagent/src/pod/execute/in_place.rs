//! The node agent's steps for a container that is replaced [in place](crate::pod::plan::in_place).
//!
//! The old container must keep its files until it has stopped. So changed ConfigMap and Secret volumes are only checked
//! at first, and written when the new container starts.

use minipod_podshim::cgroup::Cgroups;
use minipod_proto::v1::Volume;

use super::containers::{RunPurpose, prepare_run};
use super::image::obtain_image;
use super::listener::has_listener;
use super::{StepContext, StepError, StepOutput, container, threads, unless_cancelled};
use crate::devices::DeviceEdits;
use crate::pod::stop_signal::is_discarded;
use crate::report::chain;
use crate::volumes::configuration;

/// What the processes of the version that is being replaced do.
#[derive(Debug, Clone, Copy)]
pub struct OldContainer {
    /// Whether one listens on a port.
    pub listens: bool,
    /// Whether the kernel would discard the stop signal.
    pub ignores_stop_signal: bool,
}

/// Whether the container's latest run has another version than the pod's spec.
pub(super) fn is_outdated(context: &StepContext, name: &str) -> bool {
    let version = context.pod.spec().container_version(name);
    context.record.containers.get(name).is_some_and(|record| record.run.is_some() && record.started_version != version)
}

/// Gets the new version's image, and builds its next run without starting it. That fails if a Secret is missing, for
/// example.
pub(super) async fn prepare(context: &StepContext, name: &str) -> Result<StepOutput, StepError> {
    let container = container(context, name)?;
    let obtained = obtain_image(context, &container.image, &container.image_pull_policy, name);
    let (image, origin) = unless_cancelled(context, Box::pin(obtained)).await?;

    let context = StepContext { image: Some(image.clone()), ..context.clone() };
    let name = name.to_owned();
    let old = threads::run(move || {
        for volume in configuration_of(&context, &name) {
            configuration::check(&context.pod, volume, &context.host.pod_context(&context.pod))
                .map_err(|error| StepError::Config(chain(&error)))?;
        }

        prepare_run(&context, &name, context.attempt + 1, &DeviceEdits::default(), RunPurpose::DryRun)?;

        let pod_cgroup = Cgroups::detect()?.pod(context.host.cgroup_root(), &context.uid.0);
        let pids = pod_cgroup.child(&format!("{name}.{}", context.attempt)).processes();
        let process = context.record.containers.get(&name).and_then(|record| record.process.as_ref());
        let signal = process.map(|process| process.stop_signal).filter(|signal| *signal > 0);
        Ok(OldContainer {
            listens: has_listener(&pids, &[]),
            ignores_stop_signal: signal.is_some_and(|signal| is_discarded(signal, &pids)),
        })
    });

    Ok(StepOutput::Successor { old: old.await?, image, origin })
}

/// Gives a container that is about to start the files of the pod's present revision, and removes those of volumes that
/// it no longer has. Blocks.
pub(super) fn provide_configuration(context: &StepContext, name: &str) -> Result<(), StepError> {
    let spec = context.pod.spec();
    let Some(update) = spec.in_place_update() else { return Ok(()) };
    if update.version_of(name).is_none() {
        return Ok(());
    }

    let host = &context.host;
    let paths = context.paths();
    let pod_context = host.pod_context(&context.pod);
    let inputs = (&pod_context, &host.sources.writing, host.security.users_of(&context.uid));
    for volume in configuration_of(context, name) {
        configuration::update(&context.pod, volume, &paths, inputs)
            .map_err(|error| StepError::Config(chain(&error)))?;
    }

    for removed in update.volumes.iter().filter(|name| spec.volumes.iter().all(|volume| volume.name != **name)) {
        configuration::remove(&paths, removed)?;
    }
    Ok(())
}

/// The ConfigMap and Secret volumes that a container mounts.
fn configuration_of<'a>(context: &'a StepContext, name: &str) -> impl Iterator<Item = &'a Volume> + use<'a> {
    let spec = context.pod.spec();
    let mounts = spec.container(name).map_or(&[][..], |container| &container.volume_mounts);
    spec.volumes
        .iter()
        .filter(|volume| volume.is_configuration() && mounts.iter().any(|mount| mount.name == volume.name))
}
