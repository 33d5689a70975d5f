//! Limits the system calls that a container may make.
//!
//! [`default`] has the RuntimeDefault profile, and [`profile`] reads the Localhost profiles that the node's operator
//! installs. Both produce rules by system call number, and [`bpf`] compiles these rules to a filter for the kernel. The
//! pod supervisor (shim) loads the filter just before exec.
//!
//! If a container's filter cannot be built, the container does not start. It never runs without its filter.

mod architectures;
mod bpf;
mod default;
mod profile;

use std::collections::HashMap;
use std::io;
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use minipod_proto::v1::{Container, Pod, SeccompProfile};

use crate::privileges::is_privileged;
use bpf::Action;
use profile::{Profile, ProfileContext, ProfileError};

/// Size limit for a profile file.
const MAX_PROFILE_BYTES: u64 = 1 << 20;

/// The profile that applies to a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProfileChoice {
    /// No filter.
    Unconfined,
    /// The RuntimeDefault profile.
    RuntimeDefault,
    /// A file in the node's profile directory.
    Localhost(String),
}

/// The profile for a container: its own, else the pod's, else the node's default. `node_default` says whether the
/// node's default is RuntimeDefault instead of Unconfined. A privileged container is always unconfined.
#[must_use]
pub fn choice(pod: &Pod, container: &Container, node_default: bool) -> ProfileChoice {
    let own = container.security_context.as_deref();
    if own.is_some_and(is_privileged) {
        return ProfileChoice::Unconfined;
    }

    let of_pod = || pod.spec.as_ref()?.security_context.as_ref()?.seccomp_profile.as_ref();
    let requested: Option<&SeccompProfile> = own.and_then(|context| context.seccomp_profile.as_ref()).or_else(of_pod);
    match requested {
        Some(profile) if profile.r#type == "Unconfined" => ProfileChoice::Unconfined,
        Some(profile) if profile.r#type == "Localhost" => ProfileChoice::Localhost(profile.localhost_profile.clone()),
        // An unknown type, perhaps from a newer API server, counts as RuntimeDefault, so that the container still has a
        // filter.
        Some(_) => ProfileChoice::RuntimeDefault,
        None if node_default => ProfileChoice::RuntimeDefault,
        None => ProfileChoice::Unconfined,
    }
}

/// A container's filter cannot be built.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SeccompError {
    /// The profile's file cannot be read.
    #[error("seccompProfile: read {}: {why}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The operating system's error.
        why: String,
    },
    /// The profile's name is not a valid path.
    #[error("seccompProfile.localhostProfile {0:?}: want a relative path without \"..\"")]
    Name(String),
    /// The profile is invalid.
    #[error("seccompProfile {name:?}")]
    Profile {
        /// The name from the manifest.
        name: String,
        /// The error.
        #[source]
        source: ProfileError,
    },
}

/// Compiles the profiles of this node to filters.
#[derive(Debug)]
pub struct Profiles {
    dir: PathBuf,
    kernel: (u32, u32),
    /// The compiled filters for RuntimeDefault, by the container's capabilities. The pods of a node usually need two or
    /// three different filters.
    defaults: Mutex<HashMap<u64, Arc<Vec<u8>>>>,
}

impl Profiles {
    /// `dir` is the directory with the Localhost profiles, which the node's operator provides.
    #[must_use]
    pub fn new(dir: PathBuf) -> Self {
        Self { dir, kernel: kernel(), defaults: Mutex::default() }
    }

    /// The filter for a container with these capabilities, as an array of `struct sock_filter`. Empty for no filter.
    /// For [`ProfileChoice::Localhost`] this reads the file each time, so that a changed file applies to the next start.
    ///
    /// # Errors
    /// See [`SeccompError`].
    pub fn filter(&self, choice: &ProfileChoice, capabilities: u64) -> Result<Arc<Vec<u8>>, SeccompError> {
        match choice {
            ProfileChoice::Unconfined => Ok(Arc::default()),
            ProfileChoice::RuntimeDefault => {
                let mut defaults = self.defaults.lock().unwrap_or_else(PoisonError::into_inner);
                if let Some(filter) = defaults.get(&capabilities) {
                    return Ok(Arc::clone(filter));
                }
                let filter = Arc::new(self.compile("RuntimeDefault", &default::profile(), capabilities)?);
                defaults.insert(capabilities, Arc::clone(&filter));
                Ok(filter)
            }
            ProfileChoice::Localhost(name) => {
                let path = Path::new(name);
                if name.is_empty() || !path.components().all(|part| matches!(part, Component::Normal(_))) {
                    return Err(SeccompError::Name(name.clone()));
                }

                let path = self.dir.join(path);
                let text =
                    read(&path).map_err(|error| SeccompError::Read { path: path.clone(), why: error.to_string() })?;
                let invalid = |source| SeccompError::Profile { name: name.clone(), source };
                let profile = Profile::parse(&text).map_err(invalid)?;
                self.compile(name, &profile, capabilities).map(Arc::new)
            }
        }
    }

    fn compile(&self, name: &str, profile: &Profile, capabilities: u64) -> Result<Vec<u8>, SeccompError> {
        let invalid = |source| SeccompError::Profile { name: name.to_owned(), source };
        let profile_context = ProfileContext { capabilities, kernel: self.kernel, processor: architectures::NODE };
        let tables = profile.tables(profile_context).map_err(invalid)?;
        // The profile has no rules for other architectures, so it allows none of their system calls.
        bpf::compile(&tables, Action::KillProcess).map_err(|error| invalid(ProfileError::TooLong(error)))
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    use std::io::Read as _;
    let mut text = Vec::new();
    std::fs::File::open(path)?.take(MAX_PROFILE_BYTES + 1).read_to_end(&mut text)?;
    if text.len() as u64 > MAX_PROFILE_BYTES {
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("more than {MAX_PROFILE_BYTES} bytes")));
    }
    Ok(text)
}

/// Major and minor version of the running kernel.
fn kernel() -> (u32, u32) {
    let release = nix::sys::utsname::uname().map(|name| name.release().to_string_lossy().into_owned());
    let release = release.unwrap_or_default();
    let mut numbers = release.split(|c: char| !c.is_ascii_digit()).map(|number| number.parse().unwrap_or(0));
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{PodSecurityContext, PodSpec, SecurityContext};

    use super::bpf::tests::run;
    use super::*;
    use crate::privileges::capability_bit;

    #[cfg(target_arch = "x86_64")]
    const HERE: u32 = 0xc000_003e;
    #[cfg(target_arch = "aarch64")]
    const HERE: u32 = 0xc000_00b7;

    fn filter_action(filter: &[u8], call: libc::c_long, first: u64) -> u32 {
        run(filter, HERE, u32::try_from(call).expect("a number"), [first, 0, 0, 0, 0, 0]).0
    }

    #[test]
    fn the_default_profile() {
        let profiles = Profiles::new("/nonexistent".into());
        let of = |capabilities: &[&str]| {
            let set = capabilities.iter().map(|name| capability_bit(name).expect("known")).sum();
            profiles.filter(&ProfileChoice::RuntimeDefault, set).expect("a filter")
        };
        let plain = of(&[]);
        let admin = of(&["SYS_ADMIN"]);
        let refused = |errno: i32| libc::SECCOMP_RET_ERRNO | errno.cast_unsigned();
        let allowed = libc::SECCOMP_RET_ALLOW;

        for (call, first, wanted) in [
            (libc::SYS_read, 0, allowed),
            (libc::SYS_execve, 0, allowed),
            (libc::SYS_mount, 0, refused(libc::EPERM)),
            (libc::SYS_unshare, 0, refused(libc::EPERM)),
            (libc::SYS_bpf, 0, refused(libc::EPERM)),
            (libc::SYS_io_uring_setup, 0, refused(libc::EPERM)),
            (libc::SYS_userfaultfd, 0, refused(libc::EPERM)),
            (libc::SYS_keyctl, 0, refused(libc::EPERM)),
            (libc::SYS_clone3, 0, refused(libc::ENOSYS)),
            (libc::SYS_clone, 17, allowed),
            (libc::SYS_clone, 17 | 0x1000_0000, refused(libc::EPERM)),
            (libc::SYS_personality, 0, allowed),
            (libc::SYS_personality, 0x4_0000, refused(libc::EPERM)),
            (libc::SYS_socket, 2, allowed),
            (libc::SYS_socket, 38, refused(libc::EPERM)),
            (libc::SYS_socket, 39, allowed),
            (libc::SYS_socket, 40, refused(libc::EPERM)),
            (libc::SYS_socket, 1 << 32 | 38, refused(libc::EPERM)),
            (libc::SYS_socket, 1 << 32 | 2, allowed),
            (9999, 0, refused(libc::ENOSYS)),
        ] {
            assert_eq!(filter_action(&plain, call, first), wanted, "system call {call} with {first:#x}");
        }

        for (call, first) in [(libc::SYS_mount, 0), (libc::SYS_clone, 17 | 0x1000_0000), (libc::SYS_clone3, 0)] {
            assert_eq!(filter_action(&admin, call, first), allowed);
        }

        assert_eq!(filter_action(&of(&["SYS_CHROOT"]), libc::SYS_chroot, 0), allowed);
        assert_eq!(run(&plain, 0x1234, 0, [0; 6]).0, libc::SECCOMP_RET_KILL_PROCESS);

        // Each call needs about a dozen instructions, whatever its number.
        let most = (0..470).map(|number| run(&plain, HERE, number, [0; 6]).1).max().expect("some");
        assert!(most <= 25, "{most} steps");
        assert!(Arc::ptr_eq(&plain, &of(&[])), "compiled once");
    }

    #[test]
    fn localhost_profiles_are_loaded_from_files() {
        let dir = tempfile::tempdir().expect("tempdir");
        let profiles = Profiles::new(dir.path().to_owned());
        std::fs::create_dir(dir.path().join("team")).expect("make");
        let text =
            r#"{"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["mkdir"], "action": "SCMP_ACT_ERRNO"}]}"#;
        std::fs::write(dir.path().join("team/a.json"), text).expect("write");
        std::fs::write(dir.path().join("bad.json"), "{}").expect("write");

        let of = |name: &str| profiles.filter(&ProfileChoice::Localhost(name.to_owned()), 0);
        let filter = of("team/a.json").expect("a filter");
        assert_eq!(filter_action(&filter, libc::SYS_read, 0), libc::SECCOMP_RET_ALLOW);
        #[cfg(target_arch = "x86_64")]
        assert_eq!(filter_action(&filter, libc::SYS_mkdir, 0), libc::SECCOMP_RET_ERRNO | 1);

        for (name, part) in [
            ("../a.json", "without \"..\""),
            ("", "want a relative path"),
            ("none.json", "No such file"),
            ("bad.json", "seccompProfile \"bad.json\""),
        ] {
            let error = of(name).expect_err(name).to_string();
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn the_most_specific_profile_wins() {
        let profile = |kind: &str, file: &str| {
            Some(SeccompProfile { r#type: kind.to_owned(), localhost_profile: file.to_owned() })
        };
        let made = |of_pod: Option<SeccompProfile>, own: Option<SeccompProfile>, privileged: bool, default: bool| {
            let context = PodSecurityContext { seccomp_profile: of_pod, ..PodSecurityContext::default() };
            let spec = PodSpec { security_context: Some(context), ..PodSpec::default() };
            let own =
                SecurityContext { seccomp_profile: own, privileged: Some(privileged), ..SecurityContext::default() };
            let container = Container { security_context: Some(Box::new(own)), ..Container::default() };
            choice(&Pod { spec: Some(spec), ..Pod::default() }, &container, default)
        };
        assert_eq!(made(None, None, false, true), ProfileChoice::RuntimeDefault);
        assert_eq!(made(None, None, false, false), ProfileChoice::Unconfined);
        assert_eq!(made(profile("Unconfined", ""), None, false, true), ProfileChoice::Unconfined);

        let own = made(profile("Unconfined", ""), profile("Localhost", "a"), false, true);
        assert_eq!(own, ProfileChoice::Localhost("a".to_owned()));
        assert_eq!(
            made(profile("Localhost", "a"), profile("RuntimeDefault", ""), true, true),
            ProfileChoice::Unconfined
        );
    }
}
