//! Starts and kills containers, removes the files of earlier runs, and changes the resources of running containers.
//!
//! A *run* is one execution of a container, and `attempt` is its number. Its root file system is an overlay of the
//! image's layers and a writable upper directory. The *supervisor* (`shim`) is the process that starts the pod's
//! containers. `helper_run_as` looks up an injected sidecar by its container name.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use minipod_podshim::protocol::{ContainerSpec, LogSpec, Resize, ResizeContainer};
use minipod_proto::accounts::TOKEN_PATH;
use minipod_proto::v1::Container;
use minipod_proto::{Resource, container_exits};

use super::sandbox::{add_memory_limit_hint, hostnames};
use super::{StepContext, StepError, StepOutput, container, set_mode, shim, threads};
use crate::devices::DeviceEdits;
use crate::image::{ImageError, ImageRecord};
use crate::manifest::resources::Resources;
use crate::pod::container::{ConfigError, process, spec};
use crate::pod::failpoints::failpoint;
use crate::pod::log_retention;
use crate::pod::record::ProcessSettings;
use crate::pod_context::PodContext;
use crate::volumes::removal::remove_tree;
use crate::{apparmor, seccomp, volumes};
use minipod_fs::{FileError, file_error};

/// Number of runs whose logs are kept, for each container.
const RETAINED_LOG_RUNS: u32 = 2;

/// Creates the directories of a run, for its root file system and its log.
pub(super) fn make_run_dirs(context: &StepContext, name: &str, attempt: u32) -> Result<(), FileError> {
    let paths = context.paths().container(name, attempt);
    let log = context.host.paths.log_file(&context.pod, &context.uid, name, attempt);
    for dir in [&*paths.upper, &*paths.work, &*paths.root].into_iter().chain(log.parent()) {
        std::fs::create_dir_all(dir).map_err(file_error("create", dir))?;
    }

    // The container sees the upper directory as its root directory, with this mode.
    set_mode(&paths.upper, 0o755)
}

/// Creates, in the directory `top`, the mount points that most images lack, such as `/etc/resolv.conf`. This directory
/// is the lowest layer of each container's root file system. Without this layer, the supervisor would have to create
/// the missing files in the upper layer of each container. `has_token` adds the mount point for the service account's
/// token.
///
/// # Errors
/// When the directory cannot be written to.
pub fn make_mount_points(top: &Path, has_token: bool) -> std::io::Result<()> {
    // Sets each mode explicitly, because the agent's umask restricts the modes of new files.
    let permit = |path: &Path, mode| std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode));
    let mut dirs = Vec::from(["", "dev", "proc", "sys", "etc"].map(Path::new));
    if has_token {
        // The token's path is below /var/run, which in most images is a symbolic link to /run. So both locations get
        // the mount point.
        let both = ["/", "/var/"].map(|prefix| Path::new(TOKEN_PATH.trim_start_matches(prefix)));
        dirs.extend(both.into_iter().flat_map(Path::ancestors));
    }

    for dir in dirs.into_iter().map(|name| top.join(name)) {
        std::fs::create_dir_all(&dir)?;
        permit(&dir, 0o755)?;
    }

    for file in ["hosts", "hostname", "resolv.conf"].map(|name| top.join("etc").join(name)) {
        std::fs::write(&file, b"")?;
        permit(&file, 0o644)?;
    }

    Ok(())
}

/// Why a run is prepared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RunPurpose {
    Start,
    /// To find out whether it could start, while its predecessor still runs.
    DryRun,
}

/// Creates the files of a run. Returns the run's spec, and the user and stop signal of its process. Blocks.
pub(super) fn prepare_run(
    context: &StepContext,
    name: &str,
    attempt: u32,
    devices: &DeviceEdits,
    purpose: RunPurpose,
) -> Result<(ContainerSpec, Box<ProcessSettings>), StepError> {
    let container = container(context, name)?;
    let image = context.image.as_ref().ok_or_else(|| StepError::Config(format!("no image was prepared for {name}")))?;
    let pod_context = pod_context_for_container(context, name, devices)?;
    context.check_host_disks()?;

    let images = &context.host.images.store;
    images.refuse_if_damaged(image).map_err(StepError::ImageDamaged)?;
    let user = images
        .resolve_user(image, &spec::user_text(&context.pod, &container, &image.config))
        .inspect_err(|_| context.host.images.suspect_after_failure(image.id.as_str()))
        .map_err(|error: ImageError| StepError::Config(crate::report::chain(&error)))?;

    let pod_paths = context.paths();
    let log = context.host.paths.log_file(&context.pod, &context.uid, name, attempt);

    let choice = seccomp::choice(&context.pod, &container, context.host.security.seccomp_default);
    let capabilities = process::capabilities(container.security_context.as_deref())?;
    let filter = context.host.security.seccomp.filter(&choice, capabilities).map_err(ConfigError::from)?;

    let profile =
        apparmor::profile(&context.pod, &container, &context.host.security.apparmor).map_err(ConfigError::from)?;
    if !profile.is_empty() {
        apparmor::check_loaded(&profile).map_err(ConfigError::from)?;
    }

    let input = spec::Input {
        pod: &context.pod,
        container: &container,
        image: &image.config,
        image_user: &user,
        lowers: images.lower_dirs(image),
        pod_context: &pod_context,
        paths: &pod_paths,
        log: LogSpec {
            path: log.to_string_lossy().into_owned(),
            max_bytes: context.host.settings.log_max_bytes,
            max_files: context.host.settings.log_max_files,
        },
        attempt,
        seccomp_filter: filter.to_vec(),
        apparmor_profile: profile,
        users: context.host.security.reserve_users(&context.pod, &context.uid)?,
        memory: spec::SharedMemory::of(context.pod.spec()),
        node_memory_bytes: context.host.node.machine.memory_bytes(),
        open_files: context.host.settings.open_files,
    };

    let mut spec = spec::container(&input)?;
    if let Some(root) = &mut spec.root {
        let has_token = spec.mounts.iter().any(|mount| mount.target == TOKEN_PATH);
        root.lowers.push(context.host.paths.mount_points(has_token).to_string_lossy().into_owned());
    }

    crate::devices::annotations::apply(&context.pod, &mut spec);
    devices.apply(&mut spec, &context.host.kubelet_dirs)?;
    if let Some(debug) = context.pod.spec().ephemeral_container(name) {
        spec.pid_of.clone_from(&debug.target_container_name);
    }

    let user = spec.user.clone().unwrap_or_default();
    let stop_signal = stop_signal(&container, Some(image));
    let process = Box::new(ProcessSettings { uid: user.uid, gid: user.gid, groups: user.groups, stop_signal });
    if purpose == RunPurpose::DryRun {
        return Ok((spec, process));
    }

    for missing in volumes::missing_sub_paths(&context.pod, &pod_paths, &spec.mounts) {
        context.warn(name, "SubPathMissing", missing);
    }

    let paths = pod_paths.container(name, attempt);
    make_run_dirs(context, name, attempt)?;
    if container_exits::policy_of(&context.pod, name).is_some() {
        context.layers().hand_over(name, attempt, image.id.as_str())?;
    }

    context.host.kubelet_dirs.link_log(&log);
    devices.add_hooks(&mut spec, &context.uid, &paths)?;

    std::fs::write(&paths.termination_log, b"").map_err(file_error("create", &paths.termination_log))?;
    set_mode(&paths.termination_log, 0o666)?;
    volumes::nested::prepare(&context.pod, &pod_paths, &spec.mounts, &context.host.sources.writing)?;
    Ok((spec, process))
}

/// Collects the values that the container's environment variables and mounts can refer to.
fn pod_context_for_container(
    context: &StepContext,
    name: &str,
    devices: &DeviceEdits,
) -> Result<PodContext, StepError> {
    let pod_spec = context.pod.spec();
    let gets_token = match pod_spec.ephemeral_container(name) {
        // As in Kubernetes, a debug container gets the token only if it mounts the volume.
        Some(debug) => debug.volume_mounts.iter().any(|mount| pod_spec.is_token_volume(&mount.name)),
        None => pod_spec.helper_run_as(name).is_none_or(|injected| injected.service_account_token),
    };

    let has_links = pod_spec.additions.as_ref().is_some_and(|additions| additions.service_links);
    let account_volume = volumes::account::find(&context.paths());

    Ok(PodContext {
        account_volume: if gets_token { account_volume } else { None },
        pod_ip: if context.record.pod_ip.is_empty() {
            context.host.node.ip().to_string()
        } else {
            context.record.pod_ip.clone()
        },
        device_variables: devices.variables.clone(),
        hostname: hostnames(context)?.uts,
        services: if has_links { context.host.services.of_namespace(context.pod.namespace()) } else { Vec::new() },
        volumes: volumes::empty_dirs(&context.pod, &context.paths()),
        ..context.host.pod_context(&context.pod)
    })
}

/// Requests the container's devices from the device plugins, if it needs any.
pub(super) async fn obtain_devices(context: &StepContext, name: &str) -> Result<Option<Box<DeviceEdits>>, StepError> {
    let container = container(context, name)?;
    if !context.host.devices.concerns(context.pod.spec(), &container) {
        return Ok(None);
    }

    let edits = Box::pin(context.host.devices.prepare_start(&context.uid, context.pod.spec(), &container)).await;
    edits.map(|edits| Some(Box::new(edits))).map_err(|error| StepError::Config(crate::report::chain(&error)))
}

pub(super) async fn start_container(
    context: StepContext,
    name: &str,
    attempt: u32,
    devices: Option<Box<DeviceEdits>>,
) -> Result<StepOutput, StepError> {
    if let Some(injected) = context.pod.spec().helper_run_as(name) {
        Box::pin(super::sidecars::prepare_network(&context, injected)).await?;
    }

    let container_name = name.to_owned();
    let ready = threads::run(move || {
        super::in_place::provide_configuration(&context, &container_name)?;
        let devices = devices.unwrap_or_default();
        let (spec, process) = prepare_run(&context, &container_name, attempt, &devices, RunPurpose::Start)?;
        Ok((context, spec, process))
    });

    let (context, spec, process) = ready.await?;
    failpoint("start-container:before-request");

    let argument_count = spec.argv.len();
    let result = shim(&context)?.start(spec).await;
    let declared = container(&context, name)?;
    let started = result.map_err(|error| error.without_values(&declared, argument_count)).map_err(|error| {
        match add_memory_limit_hint(&context, error) {
            error if error.is_about_sub_path() => StepError::Config(crate::report::chain(&error)),
            error if error.is_containers_fault() => StepError::NotStarted { container: name.to_owned(), source: error },
            error => StepError::Shim(error),
        }
    })?;

    for warning in started.warnings {
        let message = format!("Container {name} has not all that it asks for: {warning}");
        context.warn(name, "StartWarning", message);
    }

    if attempt > 0 {
        forget_old_attempts(&context, name, attempt);
    }

    let StepContext { host, uid, pod, record, sandbox, .. } = context;
    // Save the pod's description in the background. It accompanies the logs that are retained after the pod is deleted.
    tokio::task::spawn_blocking(move || log_retention::save_checkpoint(&host, &uid, &pod, &record));
    Ok(StepOutput::Started { sandbox, wall_ms: started.started_wall_ms, process, timing: started.timing })
}

/// Removes the root file systems of earlier runs, and the logs of all runs except the newest two. This runs in the
/// background and does not delay the start.
fn forget_old_attempts(context: &StepContext, name: &str, attempt: u32) {
    let roots = context.paths().attempts(name);
    let logs = context.host.paths.log_file(&context.pod, &context.uid, name, attempt).parent().map(Path::to_owned);
    let kubelet_dirs = context.host.kubelet_dirs.clone();

    tokio::task::spawn_blocking(move || {
        let old_roots = older_than(&roots, attempt);
        let old_logs = logs.iter().flat_map(|logs| older_than(logs, (attempt + 1).saturating_sub(RETAINED_LOG_RUNS)));
        for path in old_roots.into_iter().chain(old_logs) {
            let removed = if path.is_dir() {
                remove_tree(&path).map_err(|error| crate::report::chain(&error))
            } else {
                kubelet_dirs.unlink_log(&path);
                std::fs::remove_file(&path).map_err(|error| error.to_string())
            };
            if let Err(error) = removed {
                tracing::warn!(path = %path.display(), error, "something of a former attempt stays");
            }
        }
    });
}

/// The entries of `dir` whose names begin with the number of a run before `attempt`, such as `3`, `3.log` and
/// `3.log.1`.
fn older_than(dir: &Path, attempt: u32) -> Vec<PathBuf> {
    std::fs::read_dir(dir)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| attempt_of(path).is_some_and(|number| number < attempt))
        .collect()
}

fn attempt_of(path: &Path) -> Option<u32> {
    path.file_name()?.to_str()?.split('.').next()?.parse().ok()
}

pub(super) async fn kill_container(context: &StepContext, name: &str, grace_ms: u64) -> Result<StepOutput, StepError> {
    let process = context.record.containers.get(name).and_then(|container| container.process.as_ref());
    let signal = match process.map(|process| process.stop_signal).filter(|signal| *signal > 0) {
        // Prefer the stop signal that was recorded when the run started. By now the manifest may specify a different
        // image, which can have a different stop signal.
        Some(signal) => signal,
        None => {
            let container = container(context, name).unwrap_or_default();
            let image = context.image.clone().or_else(|| context.host.images.store.get(&container.image).map(Arc::new));
            stop_signal(&container, image.as_deref())
        }
    };

    shim(context)?.kill(name, context.attempt, signal, grace_ms).await?;
    Ok(StepOutput::Nothing)
}

/// The container's stop signal, falling back to its image's.
fn stop_signal(container: &Container, image: Option<&ImageRecord>) -> i32 {
    let own = container.lifecycle.as_ref().map_or("", |lifecycle| lifecycle.stop_signal.as_str());
    spec::stop_signal(own, image.map_or("", |image| image.config.stop_signal.as_str()))
}

pub(super) async fn resize(context: &StepContext, runs: &[(String, u32)]) -> Result<StepOutput, StepError> {
    let mut containers = Vec::new();
    let mut applied = Vec::new();
    for (name, attempt) in runs {
        let container = container(context, name)?;
        let resources = Resources::of_cgroup(context.pod.spec(), &container);
        let limits = Some(resources.limits());
        containers.push(ResizeContainer { name: name.clone(), attempt: *attempt, limits });
        applied.push((name.clone(), *attempt, resources));
    }

    let pod = Resources::of_pod(context.pod.spec());
    shim(context)?.resize(Resize { pod: Some(pod.parent_limits()), containers }).await?;
    Ok(StepOutput::Resized { pod, runs: applied })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rotated_logs_are_removed_with_their_attempt() {
        let dir = tempfile::tempdir().expect("tempdir");
        for name in ["0.log", "0.log.1", "1.log", "10.log", "x.log", "2"] {
            std::fs::write(dir.path().join(name), b"").expect("write");
        }

        let old = |attempt| {
            let paths = older_than(dir.path(), attempt);
            let mut names: Vec<String> =
                paths.iter().filter_map(|path| Some(path.file_name()?.to_string_lossy().into_owned())).collect();
            names.sort();
            names
        };
        assert_eq!(old(0), [""; 0]);
        assert_eq!(old(1), ["0.log", "0.log.1"]);
        assert_eq!(old(3), ["0.log", "0.log.1", "1.log", "2"]);
    }
}
