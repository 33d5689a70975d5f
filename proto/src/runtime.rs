//! The container runtime and the operating system of minipod's nodes.

use crate::v1::PodSpec;

/// The handlers that a RuntimeClass may name for its pods to start. They all stand for ordinary Linux containers.
pub const HANDLERS: [&str; 3] = ["minipod", "runc", "crun"];

/// The prefix of a pod's annotation; a container's name follows it. The annotation replaces the user of that
/// container's image. Its value is `USER` or `USER:GROUP`, each a number or a name that the image knows. `runAsUser`
/// overrides it.
pub const USER_ANNOTATION_PREFIX: &str = "user.minipod.dev/";

/// The handler of the pod's RuntimeClass, if nodes do not have it.
#[must_use]
pub fn missing_handler(spec: &PodSpec) -> Option<&str> {
    let handler = spec.additions.as_ref()?.runtime_handler.as_str();
    (!handler.is_empty() && !HANDLERS.contains(&handler)).then_some(handler)
}

/// The operating system that the pod asks for, if that is not Linux.
#[must_use]
pub fn other_system(spec: &PodSpec) -> Option<&str> {
    Some(spec.os.as_ref()?.name.as_str()).filter(|name| *name != "linux")
}
