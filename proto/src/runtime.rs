//! The container runtime and the operating system of minipod's nodes.

use crate::v1::PodSpec;

/// The RuntimeClass handlers that nodes support. All of them run ordinary Linux containers.
pub const HANDLERS: [&str; 3] = ["minipod", "runc", "crun"];

/// Pod annotation prefix, followed by a container name. The annotation overrides the user in that container's image.
/// Its value is `USER` or `USER:GROUP`, each a number or a name defined in the image. `runAsUser` takes precedence.
pub const USER_ANNOTATION_PREFIX: &str = "user.minipod.dev/";

/// The handler of the pod's RuntimeClass, if nodes do not support it.
#[must_use]
pub fn missing_handler(spec: &PodSpec) -> Option<&str> {
    let handler = spec.additions.as_ref()?.runtime_handler.as_str();
    (!handler.is_empty() && !HANDLERS.contains(&handler)).then_some(handler)
}

/// The operating system that the pod requests, if that is not Linux.
#[must_use]
pub fn other_system(spec: &PodSpec) -> Option<&str> {
    Some(spec.os.as_ref()?.name.as_str()).filter(|name| *name != "linux")
}
