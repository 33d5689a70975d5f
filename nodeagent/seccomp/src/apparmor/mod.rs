//! Chooses the AppArmor profile of a container.
//!
//! The RuntimeDefault profile is minipod's own, `minipod-default`. When the node agent starts, `apparmor_parser`
//! compiles and loads it. The agent does not embed the compiled profile, because its format depends on the kernel's
//! features. Every system with AppArmor has the parser, because it compiles the system's own profiles at boot.
//!
//! The pod supervisor (shim) passes the profile's name to the kernel before it runs the container's command, and also
//! before each exec command.

use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use minipod_proto::v1::{AppArmorProfile, Container, Pod};

use crate::privileges::is_privileged;

/// The status reason of a pod that the node rejects, the same as the kubelet's.
pub const REFUSAL_REASON: &str = "AppArmor";
/// The name of the RuntimeDefault profile.
pub const DEFAULT_PROFILE: &str = "minipod-default";
const DEFAULT_TEXT: &str = include_str!("minipod-default");
/// The feature ABI file of AppArmor 3. Without one, the parser drops socket rules, unless the distribution has pinned
/// another feature set for all profiles. AppArmor 2 has no such file.
const FEATURES: &str = "/etc/apparmor.d/abi/3.0";
/// Paths where the kernel describes its AppArmor support. The second one exists only if securityfs is mounted.
const ENABLED: &str = "/sys/module/apparmor/parameters/enabled";
const POLICY: &str = "/sys/kernel/security/apparmor";
const PARSER: &str = "apparmor_parser";
/// Directories that can contain the parser. A service's PATH does not always have them.
const PARSER_DIRS: [&str; 3] = ["/sbin", "/usr/sbin", "/usr/local/sbin"];
/// How long the parser may take to compile a profile. A slow machine needs a second.
const PARSER_TIMEOUT: Duration = Duration::from_secs(20);

/// The node's support for AppArmor.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Support {
    /// The kernel has AppArmor turned off, or securityfs is not mounted.
    None,
    /// AppArmor can be used.
    Enabled {
        /// Whether the RuntimeDefault profile is loaded. If not, the reason.
        default: Result<(), String>,
    },
}

/// The reason why a container cannot get its AppArmor profile.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AppArmorError {
    /// The node does not support AppArmor.
    #[error("appArmorProfile: AppArmor is not enabled on the host")]
    NotEnabled,
    /// The RuntimeDefault profile is not loaded.
    #[error("appArmorProfile: the profile {DEFAULT_PROFILE} of RuntimeDefault is not loaded: {0}")]
    NoDefault(String),
    /// The requested Localhost profile is not loaded in the kernel.
    #[error("appArmorProfile.localhostProfile {0:?}: no profile of that name is loaded on the node")]
    NotLoaded(String),
}

/// The AppArmor profile that the manifest specifies for a container: the container's own, else the pod's.
#[must_use]
pub fn requested_profile<'a>(pod: &'a Pod, container: &'a Container) -> Option<&'a AppArmorProfile> {
    let own = container.security_context.as_ref().and_then(|context| context.app_armor_profile.as_ref());
    own.or_else(|| pod.spec.as_ref()?.security_context.as_ref()?.app_armor_profile.as_ref())
}

/// The name of a container's AppArmor profile. Empty if the container runs without a profile.
///
/// A privileged container never gets the RuntimeDefault profile, as in other container runtimes. But it does get a
/// Localhost profile that its manifest specifies.
///
/// # Errors
/// When the manifest requests a profile, but the node has no AppArmor or could not load the RuntimeDefault profile. If
/// the manifest requests no profile there is no error: a container that cannot have the RuntimeDefault profile starts
/// without a profile.
pub fn profile(pod: &Pod, container: &Container, node: &Support) -> Result<String, AppArmorError> {
    let requested = requested_profile(pod, container);
    let kind = requested.map(|requested| requested.r#type.as_str());
    let privileged = container.security_context.as_deref().is_some_and(is_privileged);
    match (kind, node) {
        (Some("Unconfined"), _) | (None, Support::None) => Ok(String::new()),
        (Some(_), Support::None) => Err(AppArmorError::NotEnabled),
        (Some("Localhost"), _) => {
            Ok(requested.map(|requested| requested.localhost_profile.clone()).unwrap_or_default())
        }
        // The remaining cases are RuntimeDefault, no type, and an unknown type, perhaps from a newer API server. An
        // unknown type counts as RuntimeDefault, so that the container is still confined.
        (_, _) if privileged => Ok(String::new()),
        (_, Support::Enabled { default: Ok(()) }) => Ok(DEFAULT_PROFILE.to_owned()),
        (None, Support::Enabled { .. }) => Ok(String::new()),
        (Some(_), Support::Enabled { default: Err(why) }) => Err(AppArmorError::NoDefault(why.clone())),
    }
}

/// The message for a new pod that this node rejects, in the kubelet's wording: the pod needs AppArmor, and the node
/// does not support it. `None` if the node accepts the pod.
#[must_use]
pub fn refusal(pod: &Pod, node: &Support) -> Option<&'static str> {
    if *node != Support::None {
        return None;
    }

    let needs_apparmor =
        |profile: Option<&AppArmorProfile>| profile.is_some_and(|profile| profile.r#type != "Unconfined");
    let spec = pod.spec.as_ref()?;
    let of_pod = spec.security_context.as_ref().and_then(|context| context.app_armor_profile.as_ref());

    // Skip injected sidecars ("helpers" in the API): their profile fails only their own start, not the whole pod.
    let own = spec.all_containers().filter(|container| spec.helper_run_as(&container.name).is_none());
    let mut of_containers = own.map(|container| requested_profile(pod, container));
    (needs_apparmor(of_pod) || of_containers.any(needs_apparmor))
        .then_some("Cannot enforce AppArmor: AppArmor is not enabled on the host")
}

impl Support {
    /// Checks the kernel and loads the RuntimeDefault profile. Blocks until the parser exits, for a fraction of a
    /// second.
    #[must_use]
    pub fn detect() -> Self {
        let enabled = std::fs::read_to_string(ENABLED).is_ok_and(|text| text.starts_with('Y'));
        if !enabled || !Path::new(POLICY).is_dir() {
            if enabled {
                tracing::warn!("the kernel has AppArmor, but {POLICY} is not there: mount securityfs to use it");
            }
            return Self::None;
        }

        let default = load();
        if let Err(why) = &default {
            tracing::warn!(why, "containers that name no AppArmor profile run without one");
        }
        Self::Enabled { default }
    }
}

/// Checks that the kernel has a profile of this name. If the kernel's list cannot be read, the check succeeds, and the
/// supervisor notices a missing profile when it starts the container.
///
/// # Errors
/// [`AppArmorError::NotLoaded`].
pub fn check_loaded(name: &str) -> Result<(), AppArmorError> {
    match std::fs::read_to_string(Path::new(POLICY).join("profiles")) {
        Ok(list) if !is_listed(&list, name) => Err(AppArmorError::NotLoaded(name.to_owned())),
        _ => Ok(()),
    }
}

/// Whether the kernel's list has a profile. Its lines are `NAME (MODE)`, and a name can contain any characters.
fn is_listed(list: &str, name: &str) -> bool {
    list.lines().filter_map(|line| line.rsplit_once(" (")).any(|(listed, _)| listed == name)
}

/// Unloads the RuntimeDefault profile from the kernel, if it is loaded.
pub fn unload_default() {
    // An error means that the kernel has no AppArmor, or does not have the profile.
    let file = std::fs::File::options().write(true).open(Path::new(POLICY).join(".remove"));
    let _ = file.and_then(|mut file| file.write_all(DEFAULT_PROFILE.as_bytes()));
}

/// Loads the RuntimeDefault profile, replacing any older version.
fn load() -> Result<(), String> {
    let program = PARSER_DIRS.iter().map(|dir| Path::new(dir).join(PARSER)).find(|path| path.is_file());
    let program = program.unwrap_or_else(|| PARSER.into());
    let describe = |operation: &str, error: io::Error| format!("{operation} {}: {error}", program.display());
    let mut command = Command::new(&program);

    // The parser's caches belong to the distribution, so they are not used.
    command.args(["--replace", "--skip-cache", "--quiet"]);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => format!("{PARSER} is not installed (Debian: the package apparmor)"),
        _ => describe("start", error),
    })?;

    let features = if Path::new(FEATURES).is_file() { format!("abi \"{FEATURES}\",\n") } else { String::new() };
    // The profile fits in the pipe's buffer, so this does not wait for the parser.
    let written = child.stdin.take().map_or(Ok(()), |mut stdin| write!(stdin, "{features}{DEFAULT_TEXT}"));
    let deadline = Instant::now() + PARSER_TIMEOUT;
    while child.try_wait().map_err(|error| describe("wait for", error))?.is_none() {
        if Instant::now() > deadline {
            // An error means that the parser has already exited.
            let _ = child.kill();
        }
        std::thread::sleep(Duration::from_millis(5));
    }

    let output = child.wait_with_output().map_err(|error| describe("wait for", error))?;
    match written {
        Ok(()) if output.status.success() => Ok(()),
        _ => {
            let stderr = String::from_utf8_lossy(&output.stderr);
            Err(format!("{}: {}: {}", program.display(), output.status, stderr.trim()))
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{EphemeralContainer, PodSecurityContext, PodSpec, SecurityContext};

    use super::*;

    fn named(kind: &str) -> Option<AppArmorProfile> {
        let (kind, name) = kind.split_once(' ').unwrap_or((kind, ""));
        let profile = AppArmorProfile { r#type: kind.to_owned(), localhost_profile: name.to_owned() };
        (!kind.is_empty()).then_some(profile)
    }

    fn pod(of_pod: &str, own: &str, privileged: bool) -> Pod {
        let context = PodSecurityContext { app_armor_profile: named(of_pod), ..PodSecurityContext::default() };
        let own = SecurityContext {
            app_armor_profile: named(own),
            privileged: Some(privileged),
            ..SecurityContext::default()
        };
        let container = Container { security_context: Some(Box::new(own)), ..Container::default() };
        let spec = PodSpec { security_context: Some(context), containers: vec![container], ..PodSpec::default() };
        Pod { spec: Some(spec), ..Pod::default() }
    }

    /// Each row has the pod's profile, the container's profile, and whether the container is privileged. The last three
    /// columns are the results on a node without AppArmor, on a node with it, and on a node that could not load the
    /// RuntimeDefault profile.
    #[test]
    fn the_most_specific_profile_and_node_support_decide() {
        let enabled = Support::Enabled { default: Ok(()) };
        let bare = Support::Enabled { default: Err("no parser".to_owned()) };
        for (of_pod, own, privileged, without, with, unloaded) in [
            ("", "", false, "", "minipod-default", ""),
            ("", "", true, "", "", ""),
            ("", "RuntimeDefault", false, "not enabled", "minipod-default", "no parser"),
            ("RuntimeDefault", "", false, "not enabled", "minipod-default", "no parser"),
            ("RuntimeDefault", "", true, "not enabled", "", ""),
            ("RuntimeDefault", "Unconfined", false, "", "", ""),
            ("Unconfined", "", false, "", "", ""),
            ("Unconfined", "Localhost a", false, "not enabled", "a", "a"),
            ("Localhost a", "", false, "not enabled", "a", "a"),
            ("Localhost a", "Localhost b", false, "not enabled", "b", "b"),
            ("Localhost a", "", true, "not enabled", "a", "a"),
            ("", "Whatever", false, "not enabled", "minipod-default", "no parser"),
        ] {
            let pod = pod(of_pod, own, privileged);
            for (node, wanted) in [(&Support::None, without), (&enabled, with), (&bare, unloaded)] {
                let what = format!("pod {of_pod:?}, container {own:?}, privileged {privileged}, {node:?}");
                let container = &pod.spec().containers[0];
                match profile(&pod, container, node) {
                    Ok(name) => assert_eq!(name, wanted, "{what}"),
                    Err(error) => assert!(error.to_string().contains(wanted) && !wanted.is_empty(), "{what}: {error}"),
                }
            }
        }
    }

    #[test]
    fn a_pod_is_refused_if_the_kernel_lacks_its_apparmor_profile() {
        let enabled = Support::Enabled { default: Err("no parser".to_owned()) };
        for (of_pod, own, refused) in [
            ("", "", false),
            ("Unconfined", "Unconfined", false),
            ("Unconfined", "", false),
            ("", "RuntimeDefault", true),
            ("", "Localhost a", true),
            ("Unconfined", "Localhost a", true),
            // The kubelet rejects this pod too, although AppArmor would not confine any of its containers.
            ("RuntimeDefault", "Unconfined", true),
        ] {
            let pod = pod(of_pod, own, false);
            assert_eq!(refusal(&pod, &Support::None).is_some(), refused, "{of_pod:?} {own:?}");
            assert_eq!(refusal(&pod, &enabled), None);
        }

        let mut debugged = pod("", "", false);
        let context = SecurityContext { app_armor_profile: named("RuntimeDefault"), ..SecurityContext::default() };
        let debug = EphemeralContainer { security_context: Some(Box::new(context)), ..EphemeralContainer::default() };
        debugged.spec_mut().ephemeral_containers.push(debug);
        assert_eq!(refusal(&debugged, &Support::None), None, "one that is added later fails alone");
    }

    #[test]
    fn loaded_profiles_are_found_by_their_whole_name() {
        let list = "minipod-default (enforce)\n/usr/bin/man (complain)\na b (odd) (enforce)\n";
        for (name, listed) in [
            ("minipod-default", true),
            ("/usr/bin/man", true),
            ("a b (odd)", true),
            ("a b", false),
            ("minipod", false),
            ("", false),
        ] {
            assert_eq!(is_listed(list, name), listed, "{name}");
        }

        assert!(DEFAULT_TEXT.contains(&format!("profile {DEFAULT_PROFILE} flags")));
    }
}
