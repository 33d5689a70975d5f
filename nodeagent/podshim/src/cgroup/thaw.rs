//! Thaws a pod that the node agent has paused with the cgroup freezer.

use std::path::Path;

use super::{Cgroups, dirs::write_value};

/// The mount point of the cgroup v1 freezer controller.
pub const V1_FREEZER: &str = "/sys/fs/cgroup/freezer";

impl Cgroups {
    /// Thaws a pod. A frozen process receives no signals, and in cgroup v1 not even SIGKILL. A pod that is not frozen
    /// may have no freezer file, so errors are ignored.
    pub fn thaw_pod(&self, cgroup_root: &str, uid: &str) {
        let _ = match self {
            Cgroups::V2(top) => write_value(&top.join(cgroup_root).join(uid).join("cgroup.freeze"), "0"),
            Cgroups::V1(_) => {
                write_value(&Path::new(V1_FREEZER).join(cgroup_root).join(uid).join("freezer.state"), "THAWED")
            }
        };
    }
}
