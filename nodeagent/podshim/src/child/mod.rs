//! The setup steps that a new process runs between clone3 and exec.
//!
//! The process starts as a copy of the *supervisor*, the parent of all processes of a pod, with one thread. If a step
//! fails, the process reports the step and the error to the supervisor. The process ends with exec or `_exit` and never
//! returns to the supervisor's loop. `.or_node_error(…)` and `.or_container_error(…)` label the step, and say whether
//! the node or the container's spec is to blame.
//!
//! There are three kinds of children. [`pause`] becomes the *infra container*, which holds the namespaces that the
//! pod's containers share (the *sandbox*). [`container`] becomes a container's main process. [`exec`] runs a command in
//! a running container.

mod dev;
pub mod devices;
mod hint;
mod hooks;
pub mod identity;
mod overlay;
mod paths;
mod reaper;
pub mod report;
pub mod rootfs;
pub mod shared_memory;
pub mod users;

use std::cell::RefCell;
use std::convert::Infallible;
use std::ffi::{CStr, CString};
use std::fs::File;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use minipod_podshim::cgroup::JoinFiles;
use minipod_podshim::protocol::{ContainerSpec, IdRange, MountKind, Refused, SandboxSpec, Sysctl, Window};
use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use nix::sched::{CloneFlags, setns, unshare};
use nix::sys::stat::{Mode, umask};
use nix::unistd::{chdir, execve, setsid, write};

use self::report::{ChildReport, Context as _, Reporter, SetupError, SetupResult, c_string};
use self::users::{UserNamespace, node_id};
use crate::sys::Tree;
use crate::{sys, terminal};

/// The standard streams of a child.
#[derive(Debug)]
pub struct Stdio {
    /// Descriptor 0.
    pub stdin: OwnedFd,
    /// Descriptor 1.
    pub stdout: OwnedFd,
    /// Descriptor 2.
    pub stderr: OwnedFd,
    /// Whether the streams are a terminal, which becomes the session's controlling terminal.
    pub terminal: bool,
}

/// Settings that every child needs.
#[derive(Debug)]
pub struct ChildContext {
    /// The cgroups to join.
    pub cgroup_files: JoinFiles,
    /// The standard streams.
    pub stdio: Stdio,
    /// The pipe for the child's warnings and errors to the supervisor. It closes at exec.
    pub reporter: Reporter,
}

/// The tmpfs that the containers of a sandbox share as `/dev/shm`.
#[derive(Debug)]
pub enum SharedMemory {
    /// The sandbox has no shared memory.
    None,
    /// A tmpfs that is not mounted yet. The infra container has a new mount namespace for it.
    Unmounted(Tree),
    /// An existing mount namespace that contains only this tmpfs.
    Namespace(OwnedFd),
}

/// The settings of an infra container.
#[derive(Debug)]
pub struct PauseChild<'a> {
    /// The sandbox's spec.
    pub spec: &'a SandboxSpec,
    /// The open `minipod-pause` binary.
    pub program: &'a OwnedFd,
    /// The sandbox's `/dev/shm`.
    pub shared_memory: SharedMemory,
    /// Set if the infra container has its own user namespace.
    pub userns_setup: Option<UserNamespaceSetup>,
}

/// The descriptors that an infra container needs if it has its own user namespace.
#[derive(Debug)]
pub struct UserNamespaceSetup {
    /// The supervisor sends a byte through this pipe when it has written the namespace's `uid_map` and `gid_map`.
    pub gate: OwnedFd,
    /// A procfs through which the infra container sets the sysctls. Root of the user namespace could not mount one
    /// itself.
    pub proc: OwnedFd,
}

/// The settings of a container's main process.
#[derive(Debug)]
pub struct ContainerChild<'a> {
    /// The container's spec.
    pub spec: &'a ContainerSpec,
    /// The pidfd of the infra container.
    pub pause: BorrowedFd<'a>,
    /// The namespaces of the infra container to enter.
    pub namespaces: CloneFlags,
    /// The pod's user namespace, if it has one.
    pub users: Option<UserNamespace<'a>>,
    /// The directories of the container's cgroup, by controller.
    pub cgroups: Vec<(String, PathBuf)>,
    /// The socket on which to send the terminal to the supervisor. `None` if the container has no terminal.
    pub console: Option<UnixStream>,
    /// A pre-created `/dev` mount, if there is one.
    pub dev: Option<Tree>,
}

/// The settings of a command that runs in an existing container (exec).
#[derive(Debug)]
pub struct ExecChild<'a> {
    /// The container's spec.
    pub spec: &'a ContainerSpec,
    /// The command and its arguments.
    pub argv: &'a [String],
    /// Environment variables to add to those of the container.
    pub env: &'a [String],
    /// The pidfd of the container's main process.
    pub init: BorrowedFd<'a>,
    /// The namespaces of the main process to enter. The supervisor has already selected the PID namespace.
    pub namespaces: CloneFlags,
    /// The id range of the pod's user namespace, if the pod has one.
    pub range: Option<IdRange>,
    /// See [`minipod_podshim::protocol::Exec::is_probe`].
    pub is_probe: bool,
}

/// Runs the steps in a new child. If a step fails, reports the failure to the supervisor and exits.
pub fn run(mut common: ChildContext, steps: impl FnOnce(&mut ChildContext) -> SetupResult<Infallible>) -> ! {
    // From now on, this process dies with the supervisor. A change of user ids clears this setting, and `identity` then
    // sets it again. If the supervisor has already died, the cleanup kills this process with the pod's cgroups.
    let _ = sys::die_with_parent();
    // The child has inherited the supervisor's signal mask, which blocks all signals.
    sys::unblock_signals();
    let Err(failure) = steps(&mut common);
    common.reporter.fail(failure);
    sys::exit_now(127)
}

/// The steps of the infra container.
pub fn pause(child: &PauseChild<'_>, common: &mut ChildContext) -> SetupResult<Infallible> {
    if let Some(own) = &child.userns_setup {
        users::wait_for_ids(&own.gate)?;
    }
    if !child.spec.host_network {
        nix::unistd::sethostname(&child.spec.hostname).or_container_error("set hostname", &child.spec.hostname)?;
    }
    match &child.userns_setup {
        Some(own) => set_sysctls_and_become_root(&own.proc, &child.spec.sysctls)?,
        None => set_sysctls(&child.spec.sysctls)?,
    }

    // For an infra container with its own user namespace, the supervisor sets the OOM score adjustment: lowering it
    // needs privileges on the node.
    if child.userns_setup.is_none() {
        identity::set_oom_score(child.spec.oom_score_adj, &mut common.reporter)?;
    }

    match &child.shared_memory {
        SharedMemory::None => {}
        SharedMemory::Unmounted(memory) => shared_memory::make_only_mount(memory)?,
        SharedMemory::Namespace(memory) => {
            setns(memory, CloneFlags::CLONE_NEWNS).or_node_error("enter the mount namespace of", "shared memory")?;
        }
    }

    common.reporter.send(&ChildReport { has_hostname: true, ..ChildReport::default() });
    // The supervisor can now start the containers, in parallel with the following steps.
    join_cgroups(&common.cgroup_files)?;
    chdir("/").or_node_error("enter", "/")?;
    begin_session(&common.stdio)?;
    sys::die_with_parent().or_node_error("bind the infra container's life to its supervisor", "")?;
    sys::close_from_on_exec(3).or_node_error("close descriptors", "")?;
    let errno = sys::exec_fd(child.program, &[CString::from(c"pause")]);
    Err(SetupError::node("run the infra container's program", "", errno))
}

/// Sets sysctls through the node's procfs, which shows the namespaces of the calling process. This procfs may be
/// read-only (in a container) or covered by another mount. In that case the function mounts a new procfs, which adds
/// latency to each pod start.
fn set_sysctls(sysctls: &[Sysctl]) -> SetupResult<()> {
    let node = rootfs::open_dir("/proc")?;
    let mut refused = sysctls.iter().filter(|sysctl| set_sysctl(&node, sysctl).is_err()).peekable();
    if refused.peek().is_none() {
        return Ok(());
    }
    let proc = sys::new_mount(c"proc", &[], 0).or_node_error("make procfs for", "sysctls")?;
    refused.try_for_each(|sysctl| set_sysctl(&proc, sysctl))
}

/// Sets the sysctls and becomes root of the user namespace. Some sysctls require the host's root UID, which this
/// process still has. Others require the namespace's root (IPC sysctls since Linux 6.9), so a rejected sysctl is
/// retried after switching users.
fn set_sysctls_and_become_root(proc: &OwnedFd, sysctls: &[Sysctl]) -> SetupResult<()> {
    let mut to_retry = Vec::new();
    for sysctl in sysctls {
        match set_sysctl(proc, sysctl) {
            Err(SetupError(refused)) if matches!(refused.errno, libc::EACCES | libc::EPERM) => to_retry.push(sysctl),
            result => result?,
        }
    }
    sys::set_user(0, 0, &[]).or_node_error("become root of the pod's user namespace", "")?;
    to_retry.into_iter().try_for_each(|sysctl| set_sysctl(proc, sysctl))
}

fn set_sysctl(proc: &OwnedFd, sysctl: &Sysctl) -> SetupResult<()> {
    let path = Path::new("sys").join(sysctl.name.replace('.', "/"));
    let how = OpenHow::new().flags(OFlag::O_WRONLY | OFlag::O_CLOEXEC).resolve(ResolveFlag::RESOLVE_BENEATH);
    let file = openat2(proc, &path, how).or_container_error("open sysctl", &sysctl.name)?;
    write(&file, sysctl.value.as_bytes()).or_container_error("set sysctl", &sysctl.name)?;
    Ok(())
}

/// The steps of a container's main process.
pub fn container(mut child: ContainerChild<'_>, common: &mut ChildContext) -> SetupResult<Infallible> {
    let spec = child.spec;
    join_cgroups(&common.cgroup_files)?;

    // Device setup and hooks run host binaries, which must not inherit the container's AppArmor profile.
    let runs_programs = !spec.devices.is_empty() || !spec.hooks.is_empty();
    if !runs_programs {
        identity::set_apparmor_profile(&spec.apparmor_profile)?;
    }

    let range = child.users.as_ref().map(|users| &users.range);
    let owner = node_id(range, spec.user.as_ref().map_or(0, |user| user.uid))?;
    users::chown_streams(&common.stdio, owner)?;
    if child.users.is_none() {
        unshare(CloneFlags::CLONE_NEWCGROUP).or_node_error("make a cgroup namespace", "")?;
    }
    if !child.namespaces.is_empty() {
        setns(child.pause, child.namespaces).or_node_error("enter the sandbox's namespaces", "")?;
    }

    identity::set_oom_score(spec.oom_score_adj, &mut common.reporter)?;
    umask(Mode::from_bits_truncate(0o022));
    let memory = match spec.mounts.iter().any(|mount| mount.kind() == MountKind::SharedMemory) {
        true => Some(shared_memory::copy_from(child.pause)?),
        false => None,
    };

    let dev = RefCell::new(child.dev.take());
    let resources = rootfs::MountResources { cgroups: &child.cgroups, memory, users: child.users.as_ref(), dev };
    let root = rootfs::make(spec, &resources)?;
    if runs_programs {
        identity::set_apparmor_profile(&spec.apparmor_profile)?;
    }

    rootfs::change_root(&root)?;
    drop(root);
    let mut more_env = Vec::new();
    if let (Some(window), Some(console)) = (spec.terminal, &child.console) {
        open_terminal(owner, window, (console, &mut common.stdio))?;
        if !spec.env.iter().any(|pair| pair.starts_with("TERM=")) {
            more_env.push("TERM=xterm".to_owned());
        }
    }

    if let Some(users) = &child.users {
        users.enter()?;
    }
    exec_program(spec, (&spec.argv, &more_env), common)
}

/// Creates a terminal in the container's own devpts and sends its master side to the supervisor.
fn open_terminal(owner: u32, window: Window, (console, stdio): (&UnixStream, &mut Stdio)) -> SetupResult<()> {
    let (master, stdin) = terminal::open_below("/", owner, window)?;
    terminal::send(console, &master).or_node_error("hand over", "the terminal")?;
    let copy = || stdin.try_clone().or_node_error("copy", "the terminal");
    let stdout = copy()?;
    let stderr = copy()?;
    *stdio = Stdio { stdin, stdout, stderr, terminal: true };
    Ok(())
}

/// The setup steps of a command that runs in an existing container (exec).
pub fn exec(child: &ExecChild<'_>, common: &mut ChildContext) -> SetupResult<Infallible> {
    join_cgroups(&common.cgroup_files)?;
    identity::set_apparmor_profile(&child.spec.apparmor_profile)?;
    let owner = node_id(child.range.as_ref(), child.spec.user.as_ref().map_or(0, |user| user.uid))?;
    users::chown_streams(&common.stdio, owner)?;
    identity::set_oom_score(child.spec.oom_score_adj, &mut common.reporter)?;
    if child.is_probe {
        reaper::set_process_name();
    }

    setns(child.init, child.namespaces).or_node_error("enter the container's namespaces", "")?;
    umask(Mode::from_bits_truncate(0o022));
    if child.is_probe {
        reaper::fork_with_reaper(child.spec, common)?;
    }
    exec_program(child.spec, (child.argv, child.env), common)
}

fn exec_program(
    spec: &ContainerSpec,
    (argv, more_env): (&[String], &[String]),
    common: &mut ChildContext,
) -> SetupResult<Infallible> {
    let cwd = rootfs::working_dir(spec);
    chdir(cwd).or_container_error("enter the working directory", cwd)?;
    rootfs::check_cwd()?;
    identity::set_rlimits(&spec.rlimits, &mut common.reporter)?;
    begin_session(&common.stdio)?;

    let env = spec.env.iter().chain(more_env).map(|pair| c_string("env", pair)).collect::<SetupResult<Vec<_>>>()?;
    let texts = argv.iter().map(|text| c_string("argv", text)).collect::<SetupResult<Vec<_>>>()?;

    // Do this before the seccomp filter is loaded, so that the filter need not allow this system call.
    sys::close_from_on_exec(3).or_node_error("close descriptors", "")?;
    identity::drop_privileges(spec, &mut common.reporter)?;
    run_program(&texts, &env)
}

/// Looks up the command in PATH like a shell, and executes it.
fn run_program(argv: &[CString], env: &[CString]) -> SetupResult<Infallible> {
    let empty = || SetupError::container(Refused::STEP_RUN, "", Errno::ENOENT).because("there is no command");
    let program = argv.first().filter(|program| !program.is_empty()).ok_or_else(empty)?;
    let name = String::from_utf8_lossy(program.to_bytes()).into_owned();
    let failure = |file: &CStr, errno: Errno| {
        let failure = match errno {
            Errno::ENOMEM | Errno::EAGAIN | Errno::ENFILE => SetupError::node(Refused::STEP_RUN, &name, errno),
            errno => SetupError::container(Refused::STEP_RUN, &name, errno),
        };
        match hint::explain(errno, file, (argv, env)) {
            Some(hint) => failure.because(&hint),
            None => failure,
        }
    };
    if program.to_bytes().contains(&b'/') {
        let Err(errno) = execve(program, argv, env);
        return Err(failure(program, errno));
    }

    let path = env.iter().rev().find_map(|pair| pair.to_bytes().strip_prefix(b"PATH=")).unwrap_or(b"/usr/bin:/bin");
    let mut error_to_report: Option<(CString, Errno)> = None;
    for dir in path.split(|byte| *byte == b':') {
        let dir = if dir.is_empty() { std::ffi::OsStr::new(".") } else { std::ffi::OsStr::from_bytes(dir) };
        let Ok(candidate) = CString::new(PathBuf::from(dir).join(&name).into_os_string().into_encoded_bytes()) else {
            continue;
        };

        let Err(errno) = execve(&candidate, argv, env);
        match errno {
            Errno::ENOENT | Errno::ENOTDIR if error_to_report.is_some() || !hint::exists(&candidate) => {}
            // A later PATH entry may have an executable file. If none does, report the error for this one.
            Errno::ENOENT | Errno::ENOTDIR | Errno::EACCES => {
                if error_to_report.as_ref().is_none_or(|(_, error_to_report)| *error_to_report != Errno::EACCES) {
                    error_to_report = Some((candidate, errno));
                }
            }
            errno => return Err(failure(&candidate, errno)),
        }
    }

    Err(match error_to_report {
        Some((file, errno)) => failure(&file, errno),
        None => SetupError::container(Refused::STEP_RUN, &name, Errno::ENOENT).because("it is not in the PATH either"),
    })
}

/// Joins the v1 cgroups. For cgroup v2, clone3 has done so already.
fn join_cgroups(cgroup_files: &JoinFiles) -> SetupResult<()> {
    for tasks in &cgroup_files.tasks {
        write(tasks, b"0").or_node_error("join cgroup", format!("/proc/self/fd/{}", tasks.as_raw_fd()))?;
    }
    Ok(())
}

fn begin_session(stdio: &Stdio) -> SetupResult<()> {
    setsid().or_node_error("begin a session", "")?;
    // dup2 clears close-on-exec only if the two descriptors differ. So first move the descriptors to numbers above 2.
    let dup_above_stdio = |fd: &OwnedFd| -> SetupResult<File> {
        let fd = nix::fcntl::fcntl(fd.as_fd(), nix::fcntl::FcntlArg::F_DUPFD_CLOEXEC(10))
            .or_node_error("copy a descriptor", "")?;
        Ok(sys::file_of(fd))
    };
    let stdin = dup_above_stdio(&stdio.stdin)?;
    let stdout = dup_above_stdio(&stdio.stdout)?;
    let stderr = dup_above_stdio(&stdio.stderr)?;
    nix::unistd::dup2_stdin(&stdin).or_node_error("set up", "stdin")?;
    nix::unistd::dup2_stdout(&stdout).or_node_error("set up", "stdout")?;
    nix::unistd::dup2_stderr(&stderr).or_node_error("set up", "stderr")?;
    if stdio.terminal { sys::set_controlling_terminal().or_node_error("take", "the terminal") } else { Ok(()) }
}
