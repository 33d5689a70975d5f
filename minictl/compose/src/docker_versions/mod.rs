//! Keeps each service's image version when a project moves between Docker (or podman) and the cluster. Another version
//! may refuse the data, or migrate it for good.
//!
//! | file | purpose |
//! |---|---|
//! | `adoption.rs` | the step of `up` that gives a new service Docker's version |
//! | `export.rs` | `compose export-images`, and the checks that ask for it |

use minictl_core::volumes::engine::{EngineContainer, VolumeEngine};

mod adoption;
mod export;

pub use self::adoption::{AdoptedVersions, adopt};
pub use self::export::{EngineArgs, check_export, export_images, warn_of_other_versions};

/// The containers of a project's services, the newest first. Empty if the engine does not respond.
fn containers_of(engine: Option<&std::path::Path>, namespace: &str) -> Vec<EngineContainer> {
    let mut containers = VolumeEngine::find(engine).and_then(|engine| engine.containers().ok()).unwrap_or_default();
    containers.retain(|container| is_of_project(container, namespace));
    containers
}

fn is_of_project(container: &EngineContainer, namespace: &str) -> bool {
    !container.is_one_off()
        && container.project().is_some_and(|project| minipod_compose::object_name(project) == namespace)
}
