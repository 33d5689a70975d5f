//! Resolves the user that an `exec` requests, with the container's current /etc/passwd and /etc/group.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _};
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};

use minipod_proto::v1::{Pod, PodSecurityContext, SecurityContext};
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};

use crate::image::{ImageError, ResolvedUser, resolve_user};
use crate::pod::container::{ConfigError, process};

/// The most that is read of /etc/passwd or /etc/group.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// Why a command cannot run as the requested user.
#[derive(Debug, thiserror::Error)]
pub(super) enum ExecUserError {
    #[error(transparent)]
    Unknown(#[from] ImageError),
    #[error(transparent)]
    Forbidden(#[from] ConfigError),
}

/// Resolves `USER[:GROUP]`. `root` is the container's root directory. This function blocks.
pub(super) fn resolve(root: &OwnedFd, pod: &Pod, container: &str, text: &str) -> Result<ResolvedUser, ExecUserError> {
    // Numbers work without these files.
    let passwd = read_public_file(root, "/etc/passwd").unwrap_or_default();
    let group = read_public_file(root, "/etc/group").unwrap_or_default();

    Ok(within_pod(&resolve_user(text, &passwd, &group)?, pod, container)?)
}

/// Adds the pod's supplementary groups, and obeys `runAsNonRoot`.
fn within_pod(user: &ResolvedUser, pod: &Pod, container: &str) -> Result<ResolvedUser, ConfigError> {
    let spec = pod.spec();
    let own = spec.container(container).and_then(|container| container.security_context.as_deref());
    let of_container =
        SecurityContext { run_as_non_root: own.and_then(|own| own.run_as_non_root), ..SecurityContext::default() };
    let of_pod = spec.security_context.clone().unwrap_or_default();
    let of_pod = PodSecurityContext { run_as_user: None, run_as_group: None, ..of_pod };

    process::user(Some(&of_container), Some(&of_pod), user)
}

/// Reads a regular file that every process of the container may read. No link leads out of the container.
fn read_public_file(root: &OwnedFd, path: &str) -> io::Result<String> {
    let within_root = ResolveFlag::RESOLVE_IN_ROOT | ResolveFlag::RESOLVE_NO_MAGICLINKS;
    let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(within_root);
    let location = File::from(openat2(root, path, how)?);

    // The kernel's pseudo files have the size 0.
    let metadata = location.metadata()?;
    if !metadata.is_file() || metadata.len() == 0 || metadata.permissions().mode() & 0o004 == 0 {
        return Err(io::ErrorKind::InvalidInput.into());
    }

    let reopened = format!("/proc/self/fd/{}", location.as_raw_fd());
    let file = OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(reopened)?;
    let mut bytes = Vec::new();
    file.take(MAX_FILE_BYTES).read_to_end(&mut bytes)?;

    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_user_comes_from_the_container_and_obeys_the_pod() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("etc")).unwrap();
        std::fs::write(directory.path().join("users"), "web:x:33:34::/srv:/bin/sh\n").unwrap();
        std::fs::set_permissions(directory.path().join("users"), std::fs::Permissions::from_mode(0o644)).unwrap();
        std::os::unix::fs::symlink("/users", directory.path().join("etc/passwd")).unwrap();
        let root = OwnedFd::from(File::open(directory.path()).unwrap());

        for (context, text, expected) in [
            (json!({"runAsUser": 5, "runAsGroup": 6}), "web", Some((33, 34, vec![34]))),
            (json!({"runAsUser": 5}), "0", Some((0, 0, vec![0]))),
            (json!({"supplementalGroups": [9]}), "7:8", Some((7, 8, vec![8, 9]))),
            (json!({"runAsNonRoot": true, "runAsUser": 5}), "0", None),
            (json!({}), "nobody", None),
        ] {
            let pod = json!({"spec": {"securityContext": context, "containers": [{"name": "app"}]}});
            let user = resolve(&root, &serde_json::from_value(pod).unwrap(), "app", text);
            assert_eq!(user.ok().map(|user| (user.uid, user.gid, user.groups)), expected, "{text} with {context}");
        }
    }
}
