//! Drops the privileges of a container's new process before exec: sets rlimits, user, capabilities and seccomp filter.
//! The process starts with the privileges of its parent, the pod supervisor (shim). The order matters, because later
//! steps remove privileges that earlier ones need. `or_node_error` blames a failed step on the node rather than the
//! container.

use minipod_podshim::protocol::{Capabilities, ContainerSpec, Rlimit};
use nix::errno::Errno;

use super::report::{Context as _, Reporter, SetupError, SetupResult};
use crate::sys;

/// The highest possible capability number. The loops stop earlier, at the first number that the kernel does not know.
const MAX_CAPABILITY: u32 = 63;
/// Resource limit names for messages, indexed by `RLIMIT_*` number.
const RLIMITS: [&str; 16] = [
    "CPU",
    "FSIZE",
    "DATA",
    "STACK",
    "CORE",
    "RSS",
    "NPROC",
    "NOFILE",
    "MEMLOCK",
    "AS",
    "LOCKS",
    "SIGPENDING",
    "MSGQUEUE",
    "NICE",
    "RTPRIO",
    "RTTIME",
];

/// Sets the OOM score adjustment. Lowering it needs a capability that the node may not have. In this case the process
/// reports a warning and continues.
pub fn set_oom_score(score: i32, reporter: &mut Reporter) -> SetupResult<()> {
    let path = "/proc/self/oom_score_adj";
    match std::fs::write(path, score.to_string()) {
        Err(error) if matches!(error.raw_os_error(), Some(libc::EACCES | libc::EPERM)) => {
            reporter.warn(format!("oom_score_adj {score} is not permitted on this node"));
            Ok(())
        }
        result => result.or_node_error("set", path),
    }
}

/// Sets the AppArmor profile for the next exec. This must happen before the process enters the container's mount
/// namespace, because a container could replace the file in /proc (CVE-2019-16884). Until the exec, the process is not
/// restricted.
pub fn set_apparmor_profile(profile: &str) -> SetupResult<()> {
    if profile.is_empty() {
        return Ok(());
    }

    // The second path is for kernels before 5.8, which have one such file for all security modules.
    let paths = ["/proc/thread-self/attr/apparmor/exec", "/proc/thread-self/attr/exec"];
    let files = paths.map(|path| (path, std::fs::OpenOptions::new().write(true).open(path)));
    let opened = files.into_iter().find(|(_, file)| file.is_ok()).unwrap_or((paths[0], Err(Errno::ENOENT.into())));
    let path = opened.0;
    let file = opened.1.or_node_error("open", opened.0)?;

    match nix::unistd::write(&file, format!("exec {profile}").as_bytes()) {
        Ok(_) => Ok(()),
        Err(Errno::ENOENT) => {
            let failure = SetupError::container("set the AppArmor profile", profile, Errno::ENOENT);
            Err(failure.because("the node has loaded no profile of that name"))
        }
        Err(errno) => Err(SetupError::node("set the AppArmor profile through", path, errno)),
    }
}

/// Sets resource limits. If the node does not permit a limit, uses the process's current hard limit instead and reports
/// a warning.
pub fn set_rlimits(limits: &[Rlimit], reporter: &mut Reporter) -> SetupResult<()> {
    for limit in limits {
        let name = usize::try_from(limit.resource).ok().and_then(|number| RLIMITS.get(number)).unwrap_or(&"unknown");
        match sys::prlimit(limit.resource, Some((limit.soft, limit.hard))) {
            Ok(_) => {}
            Err(Errno::EPERM) => {
                let (_, hard) = sys::prlimit(limit.resource, None).or_node_error("read resource limit", name)?;
                let soft = limit.soft.min(hard);
                sys::prlimit(limit.resource, Some((soft, hard))).or_node_error("set resource limit", name)?;
                reporter.warn(format!("resource limit {name} above {hard} is not permitted on this node"));
            }
            Err(errno) => return Err(SetupError::container("set resource limit", name, errno)),
        }
    }

    Ok(())
}

/// Changes to the container's user and capabilities, and drops all other privileges.
pub fn drop_privileges(spec: &ContainerSpec, reporter: &mut Reporter) -> SetupResult<()> {
    let requested = spec.capabilities.unwrap_or_default();
    let capabilities = permitted(requested, reporter)?;
    let user = spec.user.clone().unwrap_or_default();

    // Without no_new_privs, loading a filter needs capabilities that the following steps remove.
    if !spec.no_new_privs && !spec.seccomp_filter.is_empty() {
        load_filter(&spec.seccomp_filter)?;
    }

    for capability in 0..=MAX_CAPABILITY {
        if capabilities.bounding >> capability & 1 == 0
            && !sys::drop_bounding(capability).or_node_error("drop a capability from the bounding set", "")?
        {
            break;
        }
    }

    sys::keep_capabilities(true).or_node_error("keep capabilities", "")?;
    let uid_and_gid = format!("{}:{}", user.uid, user.gid);
    sys::set_user(user.uid, user.gid, &user.groups).or_node_error("become user", &uid_and_gid)?;
    sys::set_capabilities(capabilities.effective, capabilities.permitted, capabilities.inheritable)
        .or_node_error("set capabilities", "")?;
    sys::clear_ambient().or_node_error("clear ambient capabilities", "")?;
    for capability in (0..=MAX_CAPABILITY).filter(|capability| capabilities.ambient >> capability & 1 == 1) {
        sys::raise_ambient(capability).or_container_error("raise ambient capability", capability.to_string())?;
    }

    sys::keep_capabilities(false).or_node_error("keep no capabilities", "")?;
    sys::die_with_parent().or_node_error("bind the process' life to its supervisor", "")?;
    if spec.no_new_privs {
        sys::set_no_new_privs().or_node_error("set no_new_privs", "")?;
        if !spec.seccomp_filter.is_empty() {
            load_filter(&spec.seccomp_filter)?;
        }
    }

    Ok(())
}

fn load_filter(filter: &[u8]) -> SetupResult<()> {
    sys::load_seccomp(filter).or_container_error("load the seccomp filter", "")
}

/// Limits the requested capabilities to those that the supervisor itself has.
fn permitted(requested: Capabilities, reporter: &mut Reporter) -> SetupResult<Capabilities> {
    let (_, own, _) = sys::capabilities().or_node_error("read own capabilities", "")?;
    let missing = requested.permitted & !own;
    if missing != 0 {
        reporter.warn(format!("this node cannot give the capabilities {missing:#x}"));
    }

    let permitted = requested.permitted & own;
    let inheritable = requested.inheritable & own;
    Ok(Capabilities {
        bounding: requested.bounding,
        permitted,
        effective: requested.effective & permitted,
        inheritable,
        ambient: requested.ambient & permitted & inheritable,
    })
}
