//! Replaces NVIDIA's container runtime by using Container Device Interface (CDI) specs.
//!
//! That runtime selects GPUs by an environment variable of the container, which any pod or image can set. The agent
//! reads the variable only from a device plugin's response.

use minipod_nodeagent_seccomp::privileges::is_privileged;
use minipod_proto::v1::{Container, PodSpec};

use super::api::ContainerResponse;

/// The handlers of NVIDIA's RuntimeClasses.
pub const HANDLERS: [&str; 2] = ["nvidia", "nvidia-cdi"];
/// The kind of the spec that `nvidia-ctk cdi generate` writes.
pub(super) const KIND: &str = "nvidia.com/gpu";
const VARIABLE: &str = "NVIDIA_VISIBLE_DEVICES";
/// If the variable has this value, the plugin lists each GPU as a mount in this directory.
const MOUNTS_DIR: &str = "/var/run/nvidia-container-devices";

/// Whether the container gets the driver's files without an allocation, as the plugin itself needs. It gains no device
/// by that, because a privileged container has them all.
pub(super) fn gets_driver_without_allocation(spec: &PodSpec, container: &Container) -> bool {
    spec.additions.as_ref().is_some_and(|additions| HANDLERS.contains(&additions.runtime_handler.as_str()))
        && container.security_context.as_deref().is_some_and(is_privileged)
}

pub(super) fn cdi_name(gpu: &str) -> String {
    if gpu.contains('=') { gpu.to_owned() } else { format!("{KIND}={gpu}") }
}

/// The CDI devices for the GPUs that a plugin has allocated.
pub(super) fn names_in(response: &ContainerResponse) -> Vec<String> {
    match response.envs.get(VARIABLE).map_or("", String::as_str) {
        "" | "void" | "none" => Vec::new(),
        MOUNTS_DIR => {
            let targets = response.mounts.iter().map(|mount| &mount.container_path);
            targets.filter_map(|path| path.strip_prefix(MOUNTS_DIR)?.strip_prefix('/')).map(cdi_name).collect()
        }
        list => list.split(',').map(cdi_name).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::super::api::Mount;
    use super::*;

    #[test]
    fn each_strategy_of_the_plugin_gives_cdi_names() {
        for (value, wanted) in [
            ("void", ""),
            ("GPU-a,1", "nvidia.com/gpu=GPU-a nvidia.com/gpu=1"),
            ("a.com/b=c", "a.com/b=c"),
            (MOUNTS_DIR, "nvidia.com/gpu=GPU-m"),
        ] {
            let mounts = vec![Mount { container_path: format!("{MOUNTS_DIR}/GPU-m"), ..Mount::default() }];
            let envs = [(VARIABLE.to_owned(), value.to_owned())].into();
            assert_eq!(names_in(&ContainerResponse { envs, mounts, ..ContainerResponse::default() }).join(" "), wanted);
        }
    }
}
