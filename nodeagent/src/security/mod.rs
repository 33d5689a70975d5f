//! Security settings for the pods on this node: user ids, seccomp and AppArmor profiles, and sysctls.

#[allow(unsafe_code, reason = "the one module that may: see there")]
pub mod identity;
pub mod sysctls;
pub mod unprivileged;
pub mod users;

use std::collections::HashSet;
use std::sync::Mutex;

use minipod_component_base::lock;
use minipod_podshim::protocol::IdRange;
use minipod_proto::v1::Pod;

use crate::apparmor;
use crate::manifest::Uid;
use crate::seccomp::Profiles;
use sysctls::SysctlPattern;
use users::{UserRanges, UsersError};

/// The node's security settings for pods, and the user ids that it has assigned.
#[derive(Debug)]
pub struct Security {
    /// The ranges of user ids that are assigned to pods with their own user namespace (`hostUsers: false`).
    pub users: Mutex<UserRanges>,
    /// The seccomp profiles of the node.
    pub seccomp: Profiles,
    /// Whether containers without a seccomp profile in their manifest get the profile RuntimeDefault.
    pub seccomp_default: bool,
    /// The node's support for AppArmor.
    pub apparmor: apparmor::Support,
    /// The kernel parameters that pods may set in addition to the safe ones.
    pub allowed_sysctls: Vec<SysctlPattern>,
}

impl Security {
    /// The pod's range of user ids. Reserves a range if the pod has none yet. `None` if the pod uses the node's user
    /// ids.
    ///
    /// # Errors
    /// When no range is free or the reservation cannot be saved.
    pub fn reserve_users(&self, pod: &Pod, uid: &Uid) -> Result<Option<IdRange>, UsersError> {
        if !pod.spec().has_own_users() {
            return Ok(None);
        }
        lock(&self.users).reserve(&uid.0).map(Some)
    }

    /// The pod's range of user ids, if it has its own.
    #[must_use]
    pub fn users_of(&self, uid: &Uid) -> Option<IdRange> {
        lock(&self.users).get(&uid.0)
    }

    /// Frees the pod's range of user ids. Call this only when no process and no file of the pod is left.
    ///
    /// # Errors
    /// When the change cannot be saved.
    pub fn release_users(&self, uid: &Uid) -> Result<(), UsersError> {
        lock(&self.users).release(&uid.0)
    }

    /// Frees the ranges of user ids of pods that are no longer on this node. Returns the uids of these pods. `live`
    /// lists the uids of the node's pods.
    ///
    /// # Errors
    /// When the change cannot be saved.
    pub fn reconcile_users(&self, live: impl FnOnce() -> HashSet<String>) -> Result<Vec<String>, UsersError> {
        let mut users = lock(&self.users);
        // The pods are listed while `users` is locked, so that no pod can reserve a range in the meantime. A pod that
        // arrives after the list was made has no range yet, so it cannot lose one here.
        users.reconcile(&live())
    }
}
