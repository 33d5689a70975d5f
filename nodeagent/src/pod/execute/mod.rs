//! Performs the steps that the node agent's planner chooses for a pod, such as creating its sandbox or starting a
//! container. This module decides nothing itself. Each step is idempotent, because the agent can be killed before,
//! during or after a step, and then repeats it.
//!
//! The *supervisor* (`Shim`) is the process that runs the pod's containers. A *run* is one execution of a container.
//! Injected sidecars, which Sidecar objects add to pods, are called `helpers` in the API.

mod containers;
mod directories;
mod error;
mod etc_files;
mod external_volumes;
mod fill;
mod hooks;
mod image;
pub(crate) mod image_lookup;
mod in_place;
pub(super) mod listener;
mod network_names;
mod sandbox;
mod sidecars;
mod threads;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use minipod_podshim::protocol::Timing;
use minipod_proto::v1::{Container, Pod};
use tokio::sync::{Notify, mpsc, watch};

use crate::api::events::{Severity, container_event};
use crate::devices::DeviceEdits;
use crate::image::ImageRecord;
use crate::manifest::resources::Resources;
use crate::manifest::sidecars::volumes_of;
use crate::manifest::{Uid, any_container};
use crate::net::PodNetwork;
use crate::paths::PodPaths;
use crate::pod::failpoints::{after, before, failpoint, name};
use crate::pod::host::PodHost;
use crate::pod::kept_layers::PodLayers;
use crate::pod::mirrors;
use crate::pod::plan::model::Step;
use crate::pod::record::{ProcessSettings, Record};
use crate::pod::shim::{Shim, ShimEvent};
use crate::pod::state::PodState;
use crate::volumes;
use crate::volumes::host_disks::HostDisks;
use containers::{kill_container, make_run_dirs, resize, start_container};
use directories::{create_pod_dirs, remove_all, remove_data_of_done_pod};
use hooks::run_hook;
use image::{obtain_image, prepare_image};
use minipod_fs::{FileError, file_error};
use sandbox::{attach_network, create_sandbox, detach_network, stop_sandbox};

pub use containers::make_mount_points;
pub use error::StepError;
pub use image::ImageOrigin;
pub use in_place::OldContainer;
pub use sidecars::PreparedSidecar;

/// The data that a step needs, as it was when the step began.
#[derive(Debug, Clone)]
pub struct StepContext {
    /// The agent components that steps use.
    pub host: Arc<PodHost>,
    /// The pod's uid.
    pub uid: Uid,
    /// The latest known version of the pod.
    pub pod: Arc<Pod>,
    /// The connection to the pod's supervisor, if there is one.
    pub shim: Option<Shim>,
    /// The image that was prepared for the step's container.
    pub image: Option<Arc<ImageRecord>>,
    /// The number of the container's newest run.
    pub attempt: u32,
    /// The number of the newest sandbox.
    pub sandbox: u32,
    /// The pod state that is checkpointed to disk to survive an agent restart.
    pub record: Record,
    /// The pod's current state. A step that runs a hook watches it to see when the container's run is over.
    pub state: watch::Receiver<PodState>,
    /// Notified to cancel a step whose images or tokens are no longer needed.
    pub cancelled: Arc<Notify>,
}

/// The result of a step.
#[derive(Debug)]
pub enum StepOutput {
    /// The step has no result.
    Nothing,
    /// The connection to the supervisor, and the channel with its events.
    Shim(Shim, mpsc::Receiver<Box<ShimEvent>>),
    /// The sandbox exists.
    Sandbox {
        /// The pod's network, if the step has attached it too.
        network: Option<PodNetwork>,
        /// When the supervisor started and finished its part of the step, if it reports these times.
        timing: Option<Timing>,
    },
    /// The pod's network.
    Network(PodNetwork),
    /// The volumes exist. The map has the image id of each image volume, by volume name.
    Volumes(BTreeMap<String, String>),
    /// A container's image, and how the node got it. For an injected sidecar, its volumes and files were prepared too.
    Image(Arc<ImageRecord>, ImageOrigin, Option<Box<PreparedSidecar>>),
    /// The new version of a container that is replaced in place can start.
    Successor {
        /// Its image.
        image: Arc<ImageRecord>,
        /// How the node got the image.
        origin: ImageOrigin,
        /// The version that it replaces.
        old: OldContainer,
    },
    /// A process of the container listens on its port.
    Listens,
    /// The limits were changed.
    Resized {
        /// The pod's new resources.
        pod: Resources,
        /// For each resized run: the container's name, the run's number and the new resources.
        runs: Vec<(String, u32, Resources)>,
    },
    /// A hook has finished. `Err` says why it failed. If the container exited first, this is `Ok`.
    Hooked(Result<(), String>),
    /// The container's process has started. It may have exited already, which the supervisor reports as an event.
    Started {
        /// The number of the run's sandbox.
        sandbox: u32,
        /// The start time, in milliseconds since the Unix epoch.
        wall_ms: u64,
        /// The user and the stop signal of the process.
        process: Box<ProcessSettings>,
        /// When the supervisor started and finished its part of the step, if it reports these times.
        timing: Option<Timing>,
    },
}

impl StepContext {
    fn layers(&self) -> PodLayers<'_> {
        let boot_id = &self.host.node.machine.info.boot_id;
        PodLayers { pod: &self.pod, paths: self.paths(), node: &self.host.paths, boot_id }
    }

    /// Fails if the disk of a host path is not mounted. Blocks.
    fn check_host_disks(&self) -> Result<(), volumes::VolumeError> {
        Ok(HostDisks(self.host.paths.host_disks()).check_pod(&self.pod, &self.host.kubelet_dirs)?)
    }

    /// The pod's directories.
    fn paths(&self) -> PodPaths {
        self.host.paths.pod(&self.uid)
    }

    /// Records a Normal event for a container, or for the pod if `container` is empty.
    fn add_event(&self, container: &str, reason: &str, message: String) {
        let event = container_event(&self.pod, &self.uid, container, Severity::Normal, (reason, message));
        self.host.outbox.event(event);
    }

    /// As [`Self::add_event`], for a warning.
    fn warn(&self, container: &str, reason: &str, message: String) {
        self.host.outbox.event(container_event(&self.pod, &self.uid, container, Severity::Warning, (reason, message)));
    }
}

/// Performs a step.
///
/// # Errors
/// See [`StepError`]. A failed step is not rolled back: the next attempt reuses its partial results.
pub async fn perform(context: StepContext, step: &Step) -> Result<StepOutput, StepError> {
    let host = context.host.clone();

    // Do this before acquiring the permit, so that a hung plugin does not delay other pods.
    let devices = match step {
        Step::StartContainer { name, .. } => {
            Box::pin(external_volumes::mount_missing(&context, name)).await?;
            Box::pin(containers::obtain_devices(&context, name)).await?
        }
        _ => None,
    };

    // Permits limit the number of running steps. The agent also waits for steps with a permit before it exits or starts
    // a spare (pre-started) supervisor. Hooks and image pulls take no permit, because they can take arbitrarily long
    // and leave nothing half done when they are interrupted. `PrepareVolumes` takes its permit after it has fetched all
    // images.
    let _permit = match step {
        Step::PostStart { .. } | Step::PreStop { .. } | Step::PrepareImage { .. } | Step::PrepareVolumes => None,
        Step::AwaitListener { .. } => None,
        _ => Some(host.steps.acquire(step).await.ok_or(StepError::Interrupted)?),
    };

    failpoint(before(step));
    let began = std::time::Instant::now();

    // The future is large. Boxing it defers the allocation until the step has its permit.
    let outcome = Box::pin(perform_now(context, step, devices)).await;

    let failed = outcome.as_ref().is_err_and(|error| !matches!(error, StepError::Cancelled));
    host.metrics.step(name(step), began.elapsed(), failed);
    failpoint(after(step));

    outcome
}

async fn perform_now(
    context: StepContext,
    step: &Step,
    devices: Option<Box<DeviceEdits>>,
) -> Result<StepOutput, StepError> {
    match step {
        Step::EnsurePodDir => blocking(move || create_pod_dirs(&context)).await,
        Step::SpawnShim => {
            let (shim, events) = Shim::spawn(&context.host.supervisors, &context.uid, &context.paths().run).await?;
            Ok(StepOutput::Shim(shim, events))
        }
        Step::CleanUpShim => {
            blocking(move || Ok(context.host.supervisors.clean_up(&context.uid, &context.paths().run)?)).await
        }
        Step::PrepareVolumes => {
            let images = Box::pin(prepare_volumes(context.clone(), "")).await?;
            Box::pin(fill::fill_volumes(&context)).await?;
            Ok(StepOutput::Volumes(images))
        }
        Step::CreateSandbox { attempt } => create_sandbox(&context, *attempt).await,
        Step::AttachNetwork { .. } => attach_network(&context).await,
        Step::WriteEtcFiles { .. } => blocking(move || etc_files::write(&context)).await,
        Step::PrepareImage { name, .. } if in_place::is_outdated(&context, name) => {
            Box::pin(in_place::prepare(&context, name)).await
        }
        Step::PrepareImage { name, .. } => {
            let prepared = match context.pod.spec().helper_run_as(name) {
                Some(injected) => Box::pin(sidecars::prepare(&context, injected)).await?,
                None => unless_cancelled(&context, Box::pin(prepare_image(&context, name))).await?,
            };
            let name = name.clone();
            // Creates the directories of the container's first run now, because this step usually runs while the
            // sandbox is being created. That makes the start faster. For later runs, `StartContainer` creates them.
            blocking(move || Ok(make_run_dirs(&context, &name, context.attempt)?)).await?;
            Ok(prepared)
        }
        Step::StartContainer { name, attempt } => start_container(context, name, *attempt, devices).await,
        Step::KillContainer { name, grace_ms } => kill_container(&context, name, *grace_ms).await,
        Step::PostStart { name, attempt } | Step::PreStop { name, attempt } => {
            run_hook(context, name, *attempt, matches!(step, Step::PreStop { .. })).await
        }
        Step::Resize { runs } => resize(&context, runs).await,
        Step::AwaitListener { name, attempt } => Box::pin(listener::wait(&context, name, *attempt)).await,
        Step::RemoveSidecar { name } => Box::pin(sidecars::remove(context, name.clone())).await,
        Step::StopSandbox => stop_sandbox(&context).await,
        Step::DetachNetwork => detach_network(context).await,
        Step::RemovePodData | Step::RemovePodDir => {
            Box::pin(external_volumes::unmount(&context)).await?;
            let remove = if *step == Step::RemovePodDir { remove_all } else { remove_data_of_done_pod };
            blocking(move || remove(&context)).await
        }
    }
}

/// Waits for `fetch`, which gets an image or tokens, unless the step is cancelled first. A cancelled pull leaves
/// nothing behind.
async fn unless_cancelled<T>(
    context: &StepContext,
    fetch: impl Future<Output = Result<T, StepError>>,
) -> Result<T, StepError> {
    tokio::select! {
        result = fetch => result,
        // Cancel safe: the notification is kept until a task waits for it.
        () = context.cancelled.notified() => Err(StepError::Cancelled),
    }
}

/// Runs blocking work that has no result.
async fn blocking(work: impl FnOnce() -> Result<(), StepError> + Send + 'static) -> Result<StepOutput, StepError> {
    threads::run(work).await?;
    Ok(StepOutput::Nothing)
}

fn shim(context: &StepContext) -> Result<&Shim, StepError> {
    context.shim.as_ref().ok_or(StepError::NoShim)
}

fn container<'a>(context: &'a StepContext, name: &str) -> Result<Cow<'a, Container>, StepError> {
    any_container(&context.pod, name)
        .ok_or_else(|| StepError::Config(format!("container {name} is not in the pod's spec")))
}

/// Fetches the images and tokens that volumes contain, and then creates the volumes. `owner` is the versioned container
/// name of an injected sidecar, or empty for the pod's own volumes. Returns the ids of the images, by volume.
async fn prepare_volumes(context: StepContext, owner: &str) -> Result<BTreeMap<String, String>, StepError> {
    let mut images = BTreeMap::new();
    let mut lowers = BTreeMap::new();
    let volumes: Vec<_> = volumes_of(context.pod.spec(), context.pod.spec().helper_run_as(owner)).collect();
    let needs_tokens = owner.is_empty() || volumes.iter().any(|volume| volume.projected.is_some());
    let external = Box::pin(external_volumes::mount(&context, &volumes)).await?;

    for volume in volumes {
        let Some(source) = &volume.image else { continue };
        let obtained = Box::pin(obtain_image(&context, &source.reference, &source.pull_policy, owner));
        let (image, origin) = unless_cancelled(&context, obtained).await?;
        if let ImageOrigin::Pulled { .. } | ImageOrigin::Fetched { .. } = origin {
            context.add_event("", "Pulled", origin.message(&source.reference, &image));
        }

        lowers.insert(volume.name.clone(), context.host.images.store.lower_dirs(&image));
        images.insert(volume.name.clone(), image.id.as_str().to_owned());
    }

    if needs_tokens {
        unless_cancelled(&context, Box::pin(fetch_tokens(&context))).await?;
    }

    let owner = owner.to_owned();
    let host = context.host.clone();
    let _permit = host.steps.acquire(&Step::PrepareVolumes).await.ok_or(StepError::Interrupted)?;
    blocking(move || {
        let host = &context.host;
        let inputs = volumes::VolumeInputs {
            pod_context: &host.pod_context(&context.pod),
            writing: &host.sources.writing,
            claims: &host.paths.claims(),
            images: &lowers,
            external: &external,
            users: host.security.reserve_users(&context.pod, &context.uid)?,
        };

        context.check_host_disks()?;

        let paths = context.paths();
        match context.pod.spec().helper_run_as(&owner) {
            None => volumes::prepare(&context.pod, &paths, &inputs),
            injected => volumes::prepare_each(&context.pod, volumes_of(context.pod.spec(), injected), &paths, &inputs),
        }?;

        Ok(mirrors::add(host, &context.uid, &context.pod)?)
    })
    .await?;

    Ok(images)
}

async fn fetch_tokens(context: &StepContext) -> Result<(), StepError> {
    // The pod gets its token once there is an API server that it could call.
    if context.host.states.is_alone() {
        return Ok(());
    }

    match context.host.tokens.fetch(&context.pod, &context.uid).await {
        Err(error) if error.allows_start() => {
            let message = "The API server cannot make tokens yet: the pod gets its own later".to_owned();
            context.add_event("", "TokenDelayed", message);
            Ok(())
        }
        result => Ok(result?),
    }
}

fn set_mode(path: &Path, mode: u32) -> Result<(), FileError> {
    use std::os::unix::fs::PermissionsExt;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).map_err(file_error("set mode of", path))
}
