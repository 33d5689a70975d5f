//! Runs a minimal container with this release's supervisor. Its root is an overlay with only the pause binary, which
//! exits at once when it gets an argument.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;
use std::time::Duration;

use minipod_fs::{FileError, file_error};
use minipod_podshim::assignment::SHARED_MEMORY;
use minipod_podshim::program::Program;
use minipod_podshim::protocol::{ContainerSpec, EventKind, Mount, MountKind, Rootfs, SandboxSpec, User};
use minipod_preflight::{Check, Finding};

use super::workspace::{UID, Workspace};
use crate::config::Config;
use crate::manifest::Uid;
use crate::node::requirements;
use crate::paths::path_text;
use crate::pod::shim::{Shim, ShimError, Supervisors};
use crate::report::chain;

/// Only catches a hang. It is shorter than minictl's timeout for the whole check, so that the trial can clean up.
const TIMEOUT: Duration = Duration::from_secs(20);
const REQUIREMENTS: &str =
    "see docs/reference/installation.md#requirements; `minictl init --no-node` needs no containers";

/// Checks the kernel and the cgroups, and then runs the container.
pub async fn run(config: &Config) -> Vec<Finding> {
    let workspace = match Workspace::lock(config) {
        Ok(workspace) => workspace,
        Err(error) => return vec![disk_finding(&error)],
    };

    let mut findings = run_in(&workspace, config).await;
    if let Err(error) = workspace.remove() {
        let message = format!("the trial container is not removed completely: {}", chain(&error));
        findings.push(Finding::warning(Check::Container, message, "run the check again"));
    }
    findings
}

async fn run_in(workspace: &Workspace, config: &Config) -> Vec<Finding> {
    // The removal after the trial reports a lasting failure.
    let _ = workspace.clear();

    let version = nix::sys::utsname::uname().map(|name| name.release().to_string_lossy().into_owned());
    let problems = [
        requirements::check_kernel_in(&version.unwrap_or_default(), &config.data_dir, &workspace.data_dir),
        requirements::check_cgroups(&workspace.cgroup_root),
    ];
    let mut findings: Vec<Finding> = problems
        .into_iter()
        .filter_map(Result::err)
        .map(|problem| Finding::error(Check::Container, problem, REQUIREMENTS))
        .collect();

    let podshim = Config::companion_binary(config.podshim.as_ref(), "minipod-podshim");
    let pause = Config::companion_binary(config.pause.as_ref(), "minipod-pause");
    match (podshim, pause) {
        (Ok(podshim), Ok(pause)) if findings.is_empty() => {
            findings.extend(try_container(workspace, &podshim, &pause).await.err());
        }
        (podshim, pause) => {
            for problem in [podshim, pause].into_iter().filter_map(Result::err) {
                findings.push(Finding::error(Check::Binary, problem, "install the release again"));
            }
        }
    }
    findings
}

async fn try_container(workspace: &Workspace, podshim: &Path, pause: &Path) -> Result<(), Finding> {
    let root = prepare_root(&workspace.data_dir, pause).map_err(|error| disk_finding(&error))?;
    let podshim = Program::sealed(podshim).unwrap_or_else(|_| Program::plain(podshim.to_owned()));
    let supervisors = Supervisors::new(podshim, pause.to_owned(), workspace.cgroup_root.clone());

    let problem = match tokio::time::timeout(TIMEOUT, run_container(&supervisors, &workspace.run_dir, root)).await {
        Ok(Ok(0)) => return Ok(()),
        Ok(Ok(code)) => format!("it has exited with code {code}"),
        Ok(Err(ShimError::Refused(refused))) if [libc::ENOSPC, libc::EDQUOT].contains(&refused.errno) => {
            return Err(disk_finding(&ShimError::Refused(refused)));
        }
        Ok(Err(error)) => chain(&error),
        Err(_) => format!("it has not finished within {TIMEOUT:?}"),
    };
    Err(Finding::error(Check::Container, format!("a trial container does not work: {problem}"), REQUIREMENTS))
}

fn disk_finding(error: &(impl std::error::Error + 'static)) -> Finding {
    let message = format!("cannot write the files of a trial container: {}", chain(error));
    Finding::error(Check::Disk, message, "make that file system writable, and free some space on it")
}

fn prepare_root(dir: &Path, pause: &Path) -> Result<Rootfs, FileError> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir).map_err(file_error("create", dir))?;
    let [lower, upper, work, target] = ["lower", "upper", "work", "target"].map(|name| dir.join(name));
    for path in [&lower, &upper, &work, &target] {
        fs::create_dir(path).map_err(file_error("create", path))?;
    }

    let copy = lower.join("pause");
    fs::copy(pause, &copy).map_err(file_error("create", &copy))?;

    Ok(Rootfs {
        lowers: vec![path_text(&lower)],
        upper: path_text(&upper),
        work: path_text(&work),
        target: path_text(&target),
        ..Rootfs::default()
    })
}

/// Returns the container's exit code.
async fn run_container(supervisors: &Supervisors, run_dir: &Path, root: Rootfs) -> Result<i32, ShimError> {
    let (shim, mut events) = Shim::spawn(supervisors, &Uid(UID.to_owned()), run_dir).await?;
    let sandbox = SandboxSpec {
        attempt: 1,
        hostname: UID.to_owned(),
        shared_memory: SHARED_MEMORY.to_owned(),
        ..SandboxSpec::default()
    };

    let exit_code = async {
        shim.create_sandbox(sandbox).await?;
        shim.start(container_spec(root)).await?;
        while let Some(event) = events.recv().await {
            if let Some(EventKind::Ended(ended)) = event.kind {
                return Ok(ended.exit_code);
            }
        }
        Err(ShimError::Gone(String::new()))
    };
    let exit_code = exit_code.await;

    let stopped = shim.stop().await;
    exit_code.and_then(|code| stopped.map(|()| code))
}

fn container_spec(root: Rootfs) -> ContainerSpec {
    let mount = |kind: MountKind, target: &str| Mount { kind: kind.into(), target: target.into(), ..Mount::default() };

    ContainerSpec {
        name: UID.to_owned(),
        argv: vec!["/pause".to_owned(), "--version".to_owned()],
        user: Some(User::default()),
        no_new_privs: true,
        root: Some(root),
        mounts: vec![
            mount(MountKind::Proc, "/proc"),
            mount(MountKind::Dev, "/dev"),
            mount(MountKind::SharedMemory, "/dev/shm"),
            Mount { readonly: true, ..mount(MountKind::Sysfs, "/sys") },
        ],
        ..ContainerSpec::default()
    }
}
